"""Writes the audit log: a JSON line for each requested change, with the user, the address and the result.

    {"time": "2026-11-28T06:00:00.000Z", "user": "joe@pve!ci", "address": "10.0.0.7", "method": "POST",
     "path": "/nodes/n1/qemu/100/status/start", "parameters": {"timeout": "30", "password": null},
     "status": 200, "task": "UPID:…"}

Only the values of ``LOGGED_PARAMETERS`` are logged, because these are known to contain no secrets. Any other
parameter appears as ``null``, so a new parameter can't reveal a secret by mistake.

Unauthenticated clients must not fill the log. So their failed calls get at most one line a minute per IPv4
address or IPv6 /64 network. The field ``more`` counts the failures that were skipped in between.
"""

from __future__ import annotations

import logging
import os
import re
from collections.abc import Mapping
from datetime import UTC, datetime
from http import HTTPStatus
from pathlib import Path

import msgspec

from kvorum.api.access.networks import network_of
from kvorum.api.access.signing import Clock, wall_clock
from kvorum.api.declaration import NOBODY, Auditor, Identity
from kvorum.core.whole_lines import append, open_log

log = logging.getLogger(__name__)

ROTATE_AT_BYTES = 16 << 20
ROTATED_FILES = 4
"""The number of rotated files to keep: ``audit.log.1`` and so on."""
MAX_VALUE_CHARS = 256
MAX_OUTCOME_CHARS = 1000
MAX_LINE_BYTES = 4096
MAX_PARAMETERS = 64
ANONYMOUS_LOG_INTERVAL_S = 60.0
MAX_ANONYMOUS_NETWORKS = 1000
"""Failed, unauthenticated calls are counted per client network, for up to this many networks.

All further networks share one counter.
"""

LOGGED_PARAMETERS = frozenset(
    re.findall(
        r"[^,]+",
        "allow-move,append,archive,bwlimit,default,delete,digest,enable,expire,filename,force,format,groupid,"
        "groups,id,iface,keyboard,link0,link1,name,new,newid,node,nodeid,online,path,poolid,privs,privsep,"
        "propagate,realm,roleid,roles,role,service,sid,size,skiplock,snapname,start,state,storage,storages,"
        "target,targetstorage,timeout,tokenid,tokens,type,upid,userid,username,users,vmid,vms,votes,volume,"
        "with-local-disks",
    )
)
"""The parameters whose values are logged."""


class AuditLog(Auditor):
    """Writes the audit log to a file, and rotates the file at 16 MiB.

    The file is reopened for each line, so logrotate may rename it at any time.
    """

    def __init__(self, path: Path, clock: Clock = wall_clock) -> None:
        self._path = path
        self._clock = clock
        self._anonymous_failures: dict[str, tuple[float, int]] = {}
        """The rate limit's state for failed, unauthenticated calls.

        Each client network maps to a pair: the time of its last logged failure, and the number of failures
        that have been skipped since then.
        """

    def note(
        self,
        identity: Identity,
        verb: str,
        path: str,
        parameters: Mapping[str, str],
        status: int,
        outcome: str,
    ) -> None:
        """Append a line for one API call.

        If the line can't be written, for example on a full disk, the error is logged and not raised.
        """
        skipped = self._rate_limit(identity, status)
        if skipped is None:
            return
        timestamp = datetime.fromtimestamp(self._clock(), UTC).isoformat(timespec="milliseconds")
        entry: dict[str, object] = {
            "time": timestamp.replace("+00:00", "Z"),
            "user": identity.name,
            "address": identity.address,
            "method": verb,
            "path": path,
            "parameters": {
                name: value[:MAX_VALUE_CHARS] if name in LOGGED_PARAMETERS else None
                for name, value in list(parameters.items())[:MAX_PARAMETERS]
            },
            "status": status,
        }
        if outcome:
            entry["task" if outcome.startswith("UPID:") else "error"] = outcome[:MAX_OUTCOME_CHARS]
        if skipped:
            entry["more"] = skipped
        line = msgspec.json.encode(entry)
        if len(line) >= MAX_LINE_BYTES:
            line = msgspec.json.encode(
                {**entry, "parameters": dict.fromkeys(list(parameters)[:MAX_PARAMETERS])}
            )
        try:
            self._append(line + b"\n")
        except OSError as error:
            log.error("can't write a change by %s to the audit log: %s", identity.name, error.strerror)

    def _rate_limit(self, identity: Identity, status: int) -> int | None:
        """Limit how often failed, unauthenticated calls are logged. For any other call, returns 0.

        Returns ``None`` if the call must be skipped. Otherwise, returns how many calls from the same network
        were skipped since that network's last log line.
        """
        if identity.user != NOBODY.user or status == HTTPStatus.OK:
            return 0
        now, network = self._clock(), network_of(identity.address)
        if (
            network not in self._anonymous_failures
            and len(self._anonymous_failures) >= MAX_ANONYMOUS_NETWORKS
        ):
            self._anonymous_failures = {
                key: failures
                for key, failures in self._anonymous_failures.items()
                if now - failures[0] < ANONYMOUS_LOG_INTERVAL_S
            }
            network = network if len(self._anonymous_failures) < MAX_ANONYMOUS_NETWORKS else ""
        last_logged, skipped = self._anonymous_failures.get(network, (-ANONYMOUS_LOG_INTERVAL_S, 0))
        if 0 <= now - last_logged < ANONYMOUS_LOG_INTERVAL_S:
            self._anonymous_failures[network] = last_logged, skipped + 1
            return None
        self._anonymous_failures[network] = now, 0
        return skipped

    def _append(self, line: bytes) -> None:
        descriptor = open_log(self._path)
        try:
            is_full = append(descriptor, line) >= ROTATE_AT_BYTES
        finally:
            os.close(descriptor)
        if is_full:
            self._rotate()

    def _rotate(self) -> None:
        for number in range(ROTATED_FILES - 1, 0, -1):
            older = self._numbered(number)
            if older.exists():
                older.replace(self._numbered(number + 1))
        self._path.replace(self._numbered(1))

    def _numbered(self, number: int) -> Path:
        return self._path.with_name(f"{self._path.name}.{number}")

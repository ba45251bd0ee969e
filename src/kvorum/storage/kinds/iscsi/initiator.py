"""Discovers iSCSI targets and logs in to them, with open-iscsi. All functions block, but have deadlines."""

from __future__ import annotations

import contextlib
import re
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import TypedDict

from kvorum.storage.errors import StorageError
from kvorum.storage.host import programs
from kvorum.storage.host.programs import ProgramFailed, ProgramTimedOut
from kvorum.storage.kinds.iscsi import devices
from kvorum.storage.model import InvalidSetting

DEADLINE_S = 10.0
"""How long a portal may take to answer, and udev to examine a LUN."""
MULTIPATH_S = 3.0
"""How long multipathd may take to join the paths of a LUN after a login."""
MORE_PORTALS_EVERY_S = 60.0
_PAUSE_S = 0.05
_PORTAL = re.compile(
    r"(?:[A-Za-z0-9](?:[A-Za-z0-9._-]*[A-Za-z0-9])?|\[[0-9A-Fa-f:.]+\])(?::(?P<port>[0-9]{1,5}))?"
    r"|[0-9A-Fa-f]*:[0-9A-Fa-f]*:[0-9A-Fa-f:.]*"
)
_RECORD = re.compile(r"^(\S+),-?\d+ (\S+)$", re.MULTILINE)
_RULES = """\
# Written by Kvorum. Keeps LVM, mdadm and btrfs from activating what they find on the LUNs of one target.
ACTION=="remove", GOTO="kvorum_end"
SUBSYSTEM!="block", GOTO="kvorum_end"
ENV{{ID_PATH}}=="*-iscsi-{target}-lun-*", ENV{{.KVORUM_LUN}}="1"
ENV{{.KVORUM_LUN}}=="1", ENV{{DEVTYPE}}=="disk", SYMLINK+="kvorum/luns/$env{{ID_SERIAL}}"
ENV{{DM_SERIAL}}=="?*", TEST=="/dev/kvorum/luns/$env{{DM_SERIAL}}", ENV{{.KVORUM_LUN}}="1"
ENV{{.KVORUM_LUN}}=="1", ENV{{ID_FS_TYPE}}=="LVM2_member|*_raid_member|btrfs", \\
  ENV{{ID_FS_TYPE}}="$env{{ID_FS_TYPE}}_on_lun"
LABEL="kvorum_end"
"""


class Target(TypedDict):
    """An iSCSI target, and one of its portals."""

    target: str
    portal: str


@dataclass
class _Attempts:
    """The logins of this process to one target."""

    lock: threading.Lock = field(default_factory=threading.Lock)
    ended_at: float = float("-inf")
    error: str = ""


_attempts: dict[str, _Attempts] = {}


def portal_error(portal: str) -> InvalidSetting | None:
    """Returns an error if ``portal`` is not the address of a portal. Does no I/O."""
    if (match := _PORTAL.fullmatch(portal)) and 0 < int(match["port"] or 1) < 1 << 16:
        return None
    allowed = "a host name or an IP address, with an optional port, such as 192.0.2.10:3260"
    return InvalidSetting("portal", f"'{portal}' is not a portal", allowed)


def discover(portal: str, *, remember: bool = False) -> list[Target]:
    """Returns the targets that a portal offers to this node. Raises ``StorageError``.

    ``remember`` adds the missing records to open-iscsi's database. Existing records are never changed,
    because they may hold CHAP secrets.
    """
    operation = "new" if remember else "nonpersistent"
    try:
        return _records(
            _iscsiadm("discovery", "--type", "sendtargets", "--portal", portal, "--op", operation)
        )
    except (ProgramFailed, ProgramTimedOut) as error:
        if "No portals found" in error.errors:
            return []
        raise StorageError(explain(error, f"portal '{portal}'")) from None


def explain(error: ProgramFailed | ProgramTimedOut, peer: str) -> str:
    """Returns the sentence for a failure of iscsiadm. ``peer`` names the portal or the target."""
    text = error.errors.lower()
    if "authoriz" in text or "authenticat" in text:
        return f"{peer} refused the login; check the CHAP settings of open-iscsi and the access list"
    if "iscsid" in text or "iscsi daemon" in text or "initiatorname" in text:
        return "the iSCSI daemon does not answer; run 'systemctl restart iscsid' on this node"
    if "resolve" in text:
        return f"the name of {peer} can't be resolved; check the name, or use an IP address"
    if isinstance(error, ProgramTimedOut) or "connect" in text or "timed out" in text:
        return f"{peer} does not answer; check the address, and whether the iSCSI server is on"
    return f"the login to {peer} failed: {str(error).removeprefix('iscsiadm: ')}"


def connect(portal: str, target: str) -> None:
    """Log in to all portals of a target, unless a session is up. Raises ``StorageError`` if none is then.

    While a session is up, the other portals are tried in the background, so a dead one delays nobody.
    """
    attempts, asked_at = _attempts.setdefault(target, _Attempts()), time.monotonic()
    if _is_up(target):
        if asked_at - attempts.ended_at > MORE_PORTALS_EVERY_S:
            attempts.ended_at = asked_at
            threading.Thread(target=_add_portals, args=(target,), name="iscsi login", daemon=True).start()
        return
    with attempts.lock:
        if attempts.ended_at < asked_at:  # otherwise this caller has waited for an attempt, and shares it
            try:
                _first_login(portal, target)
                attempts.error = ""
            except StorageError as error:
                attempts.error = str(error)
                raise
            finally:
                attempts.ended_at = time.monotonic()
        elif not _is_up(target):
            raise StorageError(attempts.error or lost(target))


def prepare_undo(target: str) -> Callable[[], None]:
    """Returns a function that undoes a later ``connect``: its login, its records and its udev rules.

    A record keeps the CHAP settings that it was made with, so one that stayed would make the next try fail.
    """
    had_session, had_rules, old_records = devices.sessions(target), _rules(target).exists(), _known()

    def undo() -> None:
        with _attempts.setdefault(target, _Attempts()).lock:  # waits for a login that is still under way
            if devices.sessions(target):
                _iscsiadm("node", "--targetname", target, "--logout")
            for name, portal in sorted(_known() - old_records):
                if not devices.sessions(name):
                    _iscsiadm("node", "--targetname", name, "--portal", portal, "--op", "delete")
            if not had_rules:
                _rules(target).unlink(missing_ok=True)

    return (lambda: None) if had_session else undo


def lost(target: str) -> str:
    """Returns the sentence for a target whose sessions are all down."""
    return f"target '{target}' does not answer; check the iSCSI server and the network to it"


def rescan(target: str) -> None:
    """Let the kernel find a target's new LUNs and their new sizes, and wait until udev knows them."""
    for session in devices.sessions(target):
        if session.is_up:
            with contextlib.suppress(ProgramFailed, ProgramTimedOut):  # what the kernel knew stays valid
                _iscsiadm("session", "--sid", session.id, "--rescan")
    wait_until(lambda: _are_examined(target), DEADLINE_S)


def wait_until(condition: Callable[[], bool], deadline_s: float) -> bool:
    """Wait for a condition in sysfs or /dev, and return whether it came true."""
    deadline = time.monotonic() + deadline_s
    while not condition():
        if time.monotonic() > deadline:
            return False
        time.sleep(_PAUSE_S)
    return True


def _first_login(portal: str, target: str) -> None:
    if any(session.devices for session in devices.sessions(target)):
        raise StorageError(lost(target))  # iscsid keeps trying, and a new session would have new devices
    try:
        offered = sorted({each["target"] for each in discover(portal, remember=True)})
    except StorageError:
        if not _known_portals(target):  # the target's other portals may be up
            raise
    else:
        if not _known_portals(target):
            raise StorageError(
                f"portal '{portal}' offers no target '{target}' to this node, only: "
                f"{', '.join(offered[:5]) or 'none'}; check the name, and the target's access list"
            )
    _protect(target)
    try:
        _iscsiadm("node", "--targetname", target, "--login")
    except (ProgramFailed, ProgramTimedOut) as error:
        if not _is_up(target):
            raise StorageError(explain(error, f"target '{target}'")) from None
    rescan(target)
    if devices.has_multipathd():
        wait_until(lambda: _are_joined(target), MULTIPATH_S)


def _add_portals(target: str) -> None:
    with contextlib.suppress(StorageError):  # the target is usable, and the next attempt follows
        _protect(target)
        if len(_known_portals(target)) > len(devices.sessions(target)):
            _iscsiadm("node", "--targetname", target, "--login")


def _protect(target: str) -> None:
    """Give udev the rules for a target's LUNs. They run after its probe (60), and before mdadm's (64)."""
    file, text = _rules(target), _RULES.format(target=target)
    try:
        if not file.exists() or file.read_text() != text:
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_text(text)
        programs.run(("udevadm", "control", "--reload"), DEADLINE_S)
    except OSError as error:
        raise StorageError(f"can't write '{file}': {error.strerror}") from None
    except (ProgramFailed, ProgramTimedOut):
        raise StorageError(
            "udev does not answer; run 'systemctl restart systemd-udevd' on this node"
        ) from None


def _is_up(target: str) -> bool:
    return any(session.is_up for session in devices.sessions(target))


def _are_examined(target: str) -> bool:
    return all(disk.wwid or not disk.is_up for each in devices.sessions(target) for disk in each.devices)


def _are_joined(target: str) -> bool:
    return all(lun.multipath or len(lun.paths) < 2 for lun in devices.luns(devices.sessions(target)).values())


def _rules(target: str) -> Path:
    return devices.ROOT / f"run/udev/rules.d/62-kvorum-{target}.rules"


def _known_portals(target: str) -> set[str]:
    return {portal for name, portal in _known() if name == target}


def _known() -> set[tuple[str, str]]:
    """Returns the target and the portal of each record in open-iscsi's database."""
    try:
        return {(each["target"], each["portal"]) for each in _records(_iscsiadm("node"))}
    except ProgramFailed:  # the database is empty
        return set()


def _records(output: str) -> list[Target]:
    return [Target(target=target, portal=portal) for portal, target in sorted(set(_RECORD.findall(output)))]


def _iscsiadm(mode: str, *arguments: str) -> str:
    return programs.run(("iscsiadm", "--mode", mode, *arguments), DEADLINE_S)

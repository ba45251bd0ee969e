"""Provides the virtual files and symbolic links in the root of /etc/pve.

A virtual file, such as ``.members``, is not stored. Its content is generated when it is read.
"""

from __future__ import annotations

import json
import logging
from collections.abc import Callable, Mapping

import msgspec

from kvorum.store import cluster_log
from kvorum.store.fuse.corosync_conf import REFUSED
from kvorum.store.group.membership import WARNINGS_KEY, MembershipSource
from kvorum.store.replica_driver import ReplicaDriver

_STORE_LOG = logging.getLogger("kvorum.store")
DEBUG = ".debug"
LINKS = ("local", "qemu-server", "lxc")

OBSERVED = (
    "corosync.conf", "corosync.conf.new", "storage.cfg", "user.cfg", "domains.cfg", "notifications.cfg",
    "priv/notifications.cfg", "priv/shadow.cfg", "priv/acme/plugins.cfg", "priv/tfa.cfg", "priv/token.cfg",
    "priv/ipam.db", "datacenter.cfg", "vzdump.cron", "vzdump.conf", "jobs.cfg", "ha/crm_commands",
    "ha/manager_status", "ha/resources.cfg", "ha/rules.cfg", "ha/groups.cfg", "ha/fence.cfg", "status.cfg",
    "replication.cfg", "ceph.conf", "sdn/vnets.cfg", "sdn/zones.cfg", "sdn/controllers.cfg",
    "sdn/subnets.cfg", "sdn/ipams.cfg", "sdn/mac-cache.json",
    "sdn/dns.cfg", "sdn/.running-config", "firewall/cluster.fw",
    "virtual-guest/cpu-models.conf", "mapping/directory.cfg", "mapping/pci.cfg", "mapping/usb.cfg",
)  # fmt: skip
"""The files whose versions are in ``.version``."""


def link_target(name: str, node: str) -> str:
    """Returns the target of one of the symbolic links in ``LINKS``."""
    return f"nodes/{node}" if name == "local" else f"nodes/{node}/{name}"


class VirtualFiles:
    """Generates the current content of each virtual file."""

    def __init__(self, driver: ReplicaDriver, membership: MembershipSource) -> None:
        self._driver = driver
        self._membership = membership
        self._guest_lines: dict[str, tuple[str, int, str]] = {}
        """A cache for ``.vmlist``. Maps each VM id to (configuration path, configuration version, line)."""
        self._vmlist_cache = (b"", b"")
        """The last generated ``.vmlist``, as a pair: the tree's checksum at that time, and the content."""
        self._generators: Mapping[str, Callable[[], bytes]] = {
            ".members": self._members,
            ".vmlist": self._vmlist,
            ".version": self._version,
            ".clusterlog": self._clusterlog,
            ".rrd": self._rrd,
            DEBUG: self._debug,
        }
        self.reserved = (*LINKS, *self._generators)
        """The top-level names that programs can't create, move or remove."""

    @property
    def names(self) -> tuple[str, ...]:
        """The names of the virtual files."""
        return tuple(self._generators)

    def content(self, name: str) -> bytes:
        """Returns the current content of a file."""
        return self._generators[name]()

    @staticmethod
    def writable(name: str) -> bool:
        """Returns whether the file can be written, which is true only for ``.debug``."""
        return name == DEBUG

    def write(self, name: str, data: bytes) -> bool:
        """Handle a write to ``.debug``: ``1`` turns the store's debug messages on, and ``0`` turns them off.

        This affects only this node. Returns ``False`` for any other data or file.
        """
        value = data.strip()
        if name != DEBUG or value not in (b"0", b"1"):
            return False
        _STORE_LOG.setLevel(logging.DEBUG if value == b"1" else logging.NOTSET)
        return True

    def _debug(self) -> bytes:
        return b"1\n" if _STORE_LOG.level == logging.DEBUG else b"0\n"

    def _members(self) -> bytes:
        membership = self._membership.current
        content: dict[str, object] = {"nodename": self._driver.node, "version": membership.version}
        if membership.cluster is not None:
            cluster: dict[str, object] = {
                "name": membership.cluster,
                "version": membership.config_version,
                "nodes": len(membership.members),
                "quorate": int(membership.quorate),
            }
            if not membership.quorate:
                cluster["reason"] = membership.reason
            if refused := self._refused():
                cluster["refused"] = refused
            if warnings := self._warnings():
                cluster["warnings"] = warnings
            content["cluster"] = cluster
            content["nodelist"] = {
                member.name: {"id": member.nodeid, "online": int(member.online), "ip": member.address}
                for member in membership.members
            }
        return _json(content)

    def _refused(self) -> dict[str, str]:
        """Returns a mapping from node name to the reason why that node refused an edit of corosync.conf."""
        values = self._driver.values.current().items()
        return {node: value.decode() for (node, key), (value, _) in values if key == REFUSED and value}

    def _warnings(self) -> list[str]:
        """Returns the warnings that nodes have published (``WARNINGS_KEY``)."""
        values = self._driver.values.current().items()
        lines = {
            line
            for (_, key), (value, _) in values
            if key == WARNINGS_KEY
            for line in value.decode().split("\n")
        }
        return sorted(line for line in lines if line)

    def _vmlist(self) -> bytes:
        """Returns the content of ``.vmlist``, the list of all guests.

        Each guest's line is cached, because there may be thousands of guests. Even stat(2) calls this method,
        to get the file's size.
        """
        if self._vmlist_cache[0] == self._driver.root:
            return self._vmlist_cache[1]
        tree = self._driver.tree
        guests = tree.guests()
        newest_version = 0
        for vmid, path in guests.items():
            file = tree.read(path)
            version = file.version if file else 0
            newest_version = max(newest_version, version)
            cached = self._guest_lines.get(vmid)
            if cached is None or cached[:2] != (path, version):
                self._guest_lines[vmid] = (path, version, _guest_line(vmid, path, version))
        for vmid in self._guest_lines.keys() - guests.keys():
            del self._guest_lines[vmid]
        lines = ",\n".join(self._guest_lines[vmid][2] for vmid in sorted(guests, key=int))
        ids = f"{{\n{lines}\n }}" if lines else "{}"
        self._vmlist_cache = (
            self._driver.root,
            f'{{\n "version": {newest_version},\n "ids": {ids}\n}}\n'.encode(),
        )
        return self._vmlist_cache[1]

    def _version(self) -> bytes:
        tree = self._driver.tree
        guests = (tree.read(path) for path in tree.guests().values())
        content: dict[str, object] = {
            "starttime": int(self._driver.started),
            "clinfo": self._membership.current.version,
            "vmlist": max((file.version for file in guests if file), default=0),
        }
        for path in OBSERVED:
            file = tree.read(path)
            content[path] = file.version if file else 0
        kvstore: dict[str, dict[str, int]] = {}
        for node, key in self._driver.values.current():
            kvstore.setdefault(node, {})[key] = self._driver.values.version(node, key)
        return _json({**content, "kvstore": kvstore})

    def _clusterlog(self) -> bytes:
        values = self._driver.values.current().items()
        logs = {node: value for (node, key), (value, _) in values if key == cluster_log.KEY}
        return _json({"data": msgspec.to_builtins(cluster_log.merged(logs))})

    def _rrd(self) -> bytes:
        """Returns the content of ``.rrd``: the lines that the nodes have published under the key ``rrd``."""
        values = self._driver.values.current().items()
        return b"".join(
            value.rstrip(b"\n") + b"\n" for (_, key), (value, _) in values if key == "rrd" and value
        )


def _guest_line(vmid: str, path: str, version: int) -> str:
    _, node, kind, _ = path.split("/")
    content = {"node": node, "type": "qemu" if kind == "qemu-server" else kind, "version": version}
    return f'  "{vmid}": {json.dumps(content)}'


def _json(value: object) -> bytes:
    return json.dumps(value, indent=1).encode() + b"\n"

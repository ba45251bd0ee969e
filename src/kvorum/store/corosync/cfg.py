"""Wraps Corosync's cfg service, which reloads the configuration and looks up addresses."""

from __future__ import annotations

import ipaddress

from kvorum.store.corosync.handle import Handle
from kvorum.store.corosync.native.library import ffi

_MAX_ADDRESSES = 16
_AF_INET, _AF_INET6 = 2, 10


class Cfg(Handle):
    """A connection to Corosync's cfg service.

    The constructor raises ``CorosyncGone`` if Corosync is not running.
    """

    _service = "cfg"
    _prefix = "corosync_cfg"

    def __init__(self) -> None:
        super().__init__()
        callbacks = ffi.new("corosync_cfg_callbacks_t *")
        self._callback_refs.append(callbacks)
        self._open("corosync_cfg_initialize", callbacks)

    def reload(self) -> None:
        """Make corosync on every node of the partition reload its corosync.conf.

        Raises ``CorosyncError`` if the local Corosync rejects its file and keeps the old configuration.
        Errors on other nodes are not reported.
        """
        self._call("corosync_cfg_reload_config")

    def addresses(self, nodeid: int) -> tuple[str, ...]:
        """Returns a node's addresses, one per link. Raises ``CorosyncNotFound`` for an unknown node."""
        count, entries = ffi.new("int *"), ffi.new(f"corosync_cfg_node_address_t[{_MAX_ADDRESSES}]")
        self._call("corosync_cfg_get_node_addrs", nodeid, _MAX_ADDRESSES, count, entries)
        addresses = (_address(bytes(ffi.buffer(entries[i].address))) for i in range(count[0]))
        return tuple(address for address in addresses if address)


def _address(sockaddr: bytes) -> str:
    """Returns the address in a ``struct sockaddr``, or "" if it is not an IP address."""
    family = int.from_bytes(sockaddr[:2], "little")
    if family == _AF_INET:
        return str(ipaddress.IPv4Address(sockaddr[4:8]))
    if family == _AF_INET6:
        return str(ipaddress.IPv6Address(sockaddr[8:24]))
    return ""

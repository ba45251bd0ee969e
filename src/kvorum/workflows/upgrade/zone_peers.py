"""Names the peers of the zones that Kvorum 0.6 has spanned over public addresses by itself."""

from __future__ import annotations

import contextlib
import ipaddress
import socket
from collections.abc import Callable, Iterator

from msgspec.structs import replace

from kvorum.core.errors import KvorumError
from kvorum.store import Edit, File, Store, openings

FILE = "sdn/.running-config"
_OLD_MARK = '"kvorum": 1,'


def changes(store: Store) -> Iterator[Callable[[Edit], None]]:
    """Yields the change of the networks in force, if an earlier release has written them."""
    if _OLD_MARK in Edit(store).text(FILE):
        yield _name_peers


def as_migrated(store: Store, file: File | None) -> File | None:
    """Returns the networks in force as the migration will write them, but with their present version.

    A node can't migrate without quorum, and must keep its tunnels meanwhile.
    """
    if file is None or _OLD_MARK not in file.text:
        return file
    from kvorum.host_network.vnets import config

    try:
        _name_peers(preview := Edit(store))
    except (ValueError, KvorumError):  # the list of problems has the damaged file
        return file
    entries, version = config.decode_running(preview.text(FILE))[0], config.decode_running(file.text)[1]
    return replace(file, data=config.encode_running(entries, version).encode())


def _name_peers(edit: Edit) -> None:
    from kvorum.host_network.vnets import config, model  # lazy: most starts have nothing to do
    from kvorum.network.sdn.openings import ZONE, change_zone

    if _OLD_MARK not in edit.text(FILE):
        return
    entries, version = config.decode_running(edit.text(FILE))
    edit.write(FILE, config.encode_running(entries, version))
    ends, vnets = _ends(edit.store), model.build(entries).vnets.values()
    for zone, vnet in {each.zone: each for each in vnets if each.type == "vxlan" and not each.peers}.items():
        own = [end for node, end in ends.items() if vnet.is_on(node)]
        if len(own) > 1 and any(end.is_global for end in own):
            peers = {"peers": ",".join(map(str, own))}
            change_zone(edit, zone, lambda options: {**options, **peers})  # noqa: B023
            openings.record(edit, ZONE, zone)


def _ends(store: Store) -> dict[str, ipaddress.IPv4Address | ipaddress.IPv6Address]:
    """Returns each node's address on Corosync's first link."""
    from kvorum.host_network.vnets import stored

    reports, found = stored.reports(store), {}
    for member in store.membership.members if store.membership.cluster else ():
        name = (reports[member.name].tunnel if member.name in reports else "") or member.address
        with contextlib.suppress(OSError, ValueError):
            found[member.name] = ipaddress.ip_address(socket.getaddrinfo(name, None)[0][4][0])
    return found

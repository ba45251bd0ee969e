"""Tells which of the node's bridges are meant for guests."""

from kvorum.host_network.steps import Running


def guest_bridges(running: Running) -> list[str]:
    """Returns the bridges that are meant for guests. Those of Docker and libvirt lead to no card."""
    uplinks = uplinks_of(running)
    bridges = (name for name, link in running.links.items() if link.kind == "bridge" and not link.is_vnet)
    return sorted(name for name in bridges if name.startswith("vmbr") or name in uplinks)


def uplinks_of(running: Running) -> set[str | None]:
    return {running.master(name) for name, link in running.links.items() if link.kind in ("", "bond", "vlan")}

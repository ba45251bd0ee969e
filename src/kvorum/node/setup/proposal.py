"""Derives from a server's facts what it has, and what its setup offers. Does no I/O."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from ipaddress import ip_address
from typing import Literal, NotRequired, TypedDict

from kvorum.cluster.keys.node_files import default_address
from kvorum.host_network.bridge import Caution, has_public_address
from kvorum.node.setup.facts import Disk, Facts, Pool, StorageType

GIB = 1 << 30
MIN_BYTES = GIB
"""The smallest disk or free space that is offered. Card readers and the rest of a full group are smaller."""
STORAGE_NAMES: Mapping[StorageType, str] = {"lvmthin": "local-lvm", "zfspool": "local-zfs"}
_WITH_SNAPSHOTS = frozenset({"lvmthin", "zfspool", "btrfs", "rbd"})
_MAY_BE_ACTIVE = frozenset({
    "mounted", "swap", "LVM", "ZFS", "RAID", "multipath", "iSCSI", "SAN", "device mapper", "crypto_LUKS",
    "btrfs", "bcache", "ceph_bluestore", "drbd", "isw_raid_member", "ddf_raid_member",
})  # fmt: skip
"""The contents with which a disk can be in use. The setup never offers to erase such a disk."""


class SetupSource(TypedDict):
    """A place for a storage: a disk, a volume group's free space, or a pool that has lost its storage."""

    name: str
    kind: Literal["disk", "group", "pool"]
    size: int
    model: str
    serial: str
    wwn: str
    holds: list[str]
    """What erasing the disk would destroy."""


class SetupStorage(TypedDict):
    """A storage of the node that takes snapshots by itself."""

    storage: str
    type: str
    group: str


class PublicGuards(TypedDict):
    """What protects root's login on a public address."""

    firewall: bool
    second_factor: bool


class Proposal(TypedDict):
    """What a node has, and what its setup offers. An empty text means that there is no such thing."""

    node: str
    has_password: bool
    addresses: list[str]
    address: str
    """The address that the node's name stands for."""
    needs_address: bool
    """Whether /etc/hosts lacks the line that maps the name to ``address``."""
    bridge: str
    card: str
    """The card for a new bridge. Without ``bridge`` and ``card``, ``obstacle`` has the reason."""
    obstacle: str
    caution: NotRequired[Caution]
    """What speaks against a bridge. With a caution, ``card`` is possible but not proposed."""
    networks: NotRequired[list[str]]
    """The node's networks for guests that have DHCP. With one of them, guests need no bridge."""
    cluster: str
    members: list[str]
    identifiers: list[str]
    """The members' addresses, and the fingerprints of their certificates."""
    storages: list[SetupStorage]
    sources: list[SetupSource]
    """The places for a storage, the proposed one first."""
    pooled: list[str]
    """The serial numbers and WWNs of the disks that ZFS or a volume group with a thin pool has."""
    installed: list[StorageType]
    targets: list[str]
    has_heartbeat: NotRequired[bool]
    public: NotRequired[PublicGuards]
    """Missing unless the node has a public address."""


def propose(facts: Facts) -> Proposal:
    """Returns the proposal for a server."""
    network = facts.network
    address = default_address(network.addresses, network.resolved) if network.resolved else None
    with_pool = {pool.group for pool in facts.pools}
    devices = {device for group in facts.groups if group.name in with_pool for device in group.devices}
    pooled = [disk for disk in facts.disks if "ZFS" in disk.uses or f"/dev/{disk.name}" in devices]
    proposal = Proposal(
        node=facts.node,
        has_password=facts.has_password,
        addresses=list(network.addresses),
        address=address or next(iter(network.addresses), ""),
        needs_address=address is None and bool(network.addresses) and not facts.cluster,
        bridge=network.bridge,
        card="" if network.bridge else network.card,
        obstacle="" if network.bridge else network.obstacle,
        caution="" if network.bridge else network.caution,
        networks=list(network.vnets),
        cluster=facts.cluster,
        members=list(facts.members),
        identifiers=list(facts.identifiers),
        storages=list(_storages(facts)),
        sources=_sources(facts),
        pooled=[text for disk in pooled for text in (disk.serial, disk.wwn) if text],
        installed=list(facts.installed),
        targets=list(facts.targets),
        has_heartbeat=facts.has_heartbeat,
    )
    if has_public_address(map(ip_address, network.addresses)):
        proposal["public"] = PublicGuards(firewall=facts.is_filtered, second_factor=facts.has_second_factor)
    return proposal


def offers_network(proposal: Proposal) -> bool:
    """Returns whether the guests lack a network, and no bridge is proposed for them."""
    has_one = proposal["bridge"] or proposal.get("networks")
    return not has_one and bool(proposal.get("caution") or not proposal["card"])


def is_own_name(name: str) -> bool:
    """Returns whether the setup gives such a name to a pool or storage."""
    return any(name == own or name.startswith(f"{own}-") for own in STORAGE_NAMES.values())


def unclaimed_pools(facts: Facts) -> list[Pool]:
    """Returns the setup's pools that have no storage here, as after a crash or a join."""
    return [
        pool
        for pool in facts.pools
        if is_own_name(pool.name) and not any(each.is_here and each.is_on(pool) for each in facts.storages)
    ]


def share_of(free: int) -> int:
    """Returns the bytes that a thin pool takes of a group. A tenth stays, so that any volume can grow."""
    return free - free // 10


def _storages(facts: Facts) -> Iterator[SetupStorage]:
    for each in facts.storages:
        has_pool = each.type not in STORAGE_NAMES or any(map(each.is_on, facts.pools))
        if each.is_here and each.is_usable and each.type in _WITH_SNAPSHOTS and has_pool:
            yield SetupStorage(storage=each.id, type=each.type, group=each.options.get("vgname", ""))


def _sources(facts: Facts) -> list[SetupSource]:
    """What loses no data comes first, and among equals the largest."""
    pools = unclaimed_pools(facts)
    taken = {each.options.get("vgname") for each in facts.storages if each.is_shared or each.type == "lvm"}
    taken |= {pool.group for pool in facts.pools if is_own_name(pool.name)}
    groups = [
        _source(group.name, "group", share_of(group.free))
        for group in facts.groups
        if group.is_local and group.name not in taken and share_of(group.free) >= MIN_BYTES
    ]
    disks = [
        _disk(disk)
        for disk in facts.disks
        if disk.size >= MIN_BYTES and not disk.has_guest and _MAY_BE_ACTIVE.isdisjoint(disk.uses)
    ]
    others = sorted([*disks, *groups], key=lambda source: (bool(source["holds"]), -source["size"]))
    return [*(_source(pool.name, "pool", pool.size) for pool in pools), *others]


def _source(name: str, kind: Literal["disk", "group", "pool"], size: int) -> SetupSource:
    return SetupSource(name=name, kind=kind, size=size, model="", serial="", wwn="", holds=[])


def _disk(disk: Disk) -> SetupSource:
    holds = [use for use in disk.uses if use != "partitions"] or list(disk.uses)
    source = _source(disk.name, "disk", disk.size)
    return {**source, "model": disk.model, "serial": disk.serial, "wwn": disk.wwn, "holds": holds}

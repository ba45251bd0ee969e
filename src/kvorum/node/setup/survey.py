"""Collects a server's facts. It changes nothing, and opens no disk by itself."""

from __future__ import annotations

import asyncio
import shutil
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path

from kvorum.api.access.changes import read_factors
from kvorum.api.declaration import ROOT
from kvorum.cluster.keys.node_files import local_addresses, node_fingerprints
from kvorum.cluster.status.current import configuration_of
from kvorum.core.errors import KvorumError, ParameterError
from kvorum.core.guest_types import GuestType
from kvorum.core.host_files import HostFiles
from kvorum.host_network import bridge as network_bridge
from kvorum.host_network.apply import CURRENT
from kvorum.host_network.host import NetworkHost
from kvorum.host_network.vnets import stored
from kvorum.node.disks import guard, zpool
from kvorum.node.disks.changes import Changes
from kvorum.node.disks.inventory import Row
from kvorum.node.disks.tools import DiskError, Tools
from kvorum.node.guest_bridges import guest_bridges
from kvorum.node.host_identity import resolve, root_has_password
from kvorum.node.setup.facts import Disk, Facts, Group, Network, Pool, Storage, StorageType
from kvorum.notifications.cluster_files import HEARTBEAT_FILE
from kvorum.notifications.notifier import configuration
from kvorum.storage import Storages
from kvorum.store import Store

_PROGRAMS: Mapping[StorageType, Sequence[str]] = {"lvmthin": ("lvm", "thin_check"), "zfspool": ("zpool",)}
_SHARED = ("/dev/mapper/mpath", "/dev/mapper/3", "/dev/drbd")
"""How the devices of DRBD and multipath begin. Multipath names a LUN by a number or by its WWID."""


@dataclass(frozen=True, slots=True)
class Survey:
    """Looks at this server. Only a daemon that ``owns_host`` may set it up; ``kvorum serve`` does not."""

    store: Store
    storages: Storages
    changes: Changes
    files: HostFiles
    host: NetworkHost
    owns_host: bool
    is_filtered: Callable[[], bool]
    """Returns whether the firewall filters this server's own traffic."""

    async def facts(self) -> Facts:
        """Returns the server's facts. Raises ``KvorumError``."""
        store, cluster = self.store, configuration_of(self.store)
        rows = await asyncio.to_thread(_present_disks, guard.guest_devices(store))
        groups, pools = await self._groups_and_pools()
        targets, members = configuration(store).targets.values(), cluster.nodes if cluster else ()
        return Facts(
            node=store.node,
            has_password=await asyncio.to_thread(root_has_password, self.files),
            network=await self._network(),
            cluster=cluster.cluster_name if cluster else "",
            members=[node.name for node in members],
            identifiers=[
                text
                for node in members
                for text in (*node.addresses.values(), *node_fingerprints(store, node.name))
            ],
            disks=disks_of(rows),
            groups=groups,
            pools=pools,
            storages=[
                Storage(
                    entry.id, entry.type, entry.options, not entry.nodes or store.node in entry.nodes,
                    entry.holds_disks and not entry.disabled, entry.shared,
                )
                for entry in self.storages.config().entries
            ],
            installed=await _installed(self.changes.tools),
            targets=[target.name for target in targets if target.origin == "user-created"],
            has_heartbeat=store.read(HEARTBEAT_FILE) is not None,
            is_filtered=self.is_filtered(),
            has_second_factor=has_second_factor(store),
        )  # fmt: skip

    async def _network(self) -> Network:
        running = await self.host.running()
        routed = {
            str(own.interface.ip)
            for link in running.links.values()
            if link.gateways
            for own in link.addresses
        }
        local = await asyncio.to_thread(local_addresses)
        vnets = stored.applied(self.store).vnets.values()
        network = Network(
            sorted(local, key=lambda address: (":" in address, address not in routed)),
            await resolve(self.store.node),
            bridge=next(iter(guest_bridges(running)), ""),
            vnets=[each.name for each in vnets if each.has_dnsmasq and each.is_on(self.store.node)],
        )
        try:
            facts = await self.host.facts(self.files, await asyncio.to_thread(self.files.read, CURRENT))
            network = replace(network, caution=network_bridge.caution(facts))
            return replace(network, card=network_bridge.plan(facts, network_bridge.DEFAULT_BRIDGE, None).card)
        except ParameterError as error:
            return replace(network, obstacle="; ".join(error.errors.values()))
        except KvorumError as error:
            return replace(network, obstacle=str(error))

    async def _groups_and_pools(self) -> tuple[list[Group], list[Pool]]:
        changes = self.changes
        own = await changes.without_guests(self.store)
        members = await changes.report("pv", "pv_name,vg_name,vg_free", *own)
        volumes = await changes.report("lv", "lv_name,vg_name,lv_attr,lv_size", *own) if members else []
        pools = [
            Pool("lvmthin", row["lv_name"], row["vg_name"], int(row["lv_size"]))
            for row in volumes
            if row["lv_attr"].startswith("t")
        ]
        with suppress(DiskError):  # the programs may be there without the kernel's module
            pools += [Pool("zfspool", name) for name in await zpool.states(changes.tools)]
        remote = await asyncio.to_thread(set, filter(guard.is_remote, (row["pv_name"] for row in members)))
        return groups_of(members, remote), pools


def has_second_factor(store: Store) -> bool:
    """Returns whether root has a second factor. A damaged file has its own entry in the list of problems."""
    with suppress(KvorumError):
        return read_factors(store).of(ROOT).is_required
    return False


def disks_of(rows: Sequence[Row]) -> list[Disk]:
    """Returns the whole disks among the rows of the list of disks."""
    disks = []
    for row in (row for row in rows if "parent" not in row):
        family = [row, *(part for part in rows if part.get("parent") == row["devpath"])]
        disks.append(
            Disk(
                str(row["devpath"]).removeprefix("/dev/"),
                int(str(row["size"])),
                model=str(row.get("model", "")),
                serial=str(row.get("serial", "")),
                wwn=str(row.get("wwn", "")),
                uses=list(dict.fromkeys(str(each["used"]) for each in family if "used" in each)),
                has_guest=any("vmid" in each for each in family),
            )
        )
    return disks


def groups_of(members: Sequence[Mapping[str, str]], remote: Collection[str]) -> list[Group]:
    """Returns the volume groups of LVM's report of physical volumes."""
    shared = {
        row["vg_name"] for row in members if row["pv_name"] in remote or row["pv_name"].startswith(_SHARED)
    }
    free = {row["vg_name"]: int(row["vg_free"]) for row in members if row["vg_name"]}
    return [
        Group(name, size, name not in shared, [row["pv_name"] for row in members if row["vg_name"] == name])
        for name, size in free.items()
    ]


def _present_disks(guests: Mapping[str, tuple[GuestType, str]]) -> list[Row]:
    """A container sees its host's disks in sysfs, but has no devices for them."""
    rows = guard.listing(guests)
    return [
        row | ({"used": "SAN"} if guard.is_remote(str(row["devpath"])) else {})
        for row in rows
        if Path(str(row["devpath"])).exists()
    ]


async def _installed(tools: Tools) -> list[StorageType]:
    def with_programs() -> list[StorageType]:
        return [type for type, programs in _PROGRAMS.items() if all(map(shutil.which, programs))]

    found = await asyncio.to_thread(with_programs)
    return [type for type in found if type != "zfspool" or await has_zfs(tools)]


async def has_zfs(tools: Tools) -> bool:
    """Returns whether ZFS runs or has a module. Without the kernel's headers, apt installs it without one."""
    for command in (("modinfo", "zfs"), ("zpool", "list")):
        with suppress(DiskError):
            await tools.run(*command)
            return True
    return False

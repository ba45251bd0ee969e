"""Decides which PCI functions a guest gets on this node. Changes nothing. All calls block."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from pathlib import Path

from kvorum.core.findings import Finding
from kvorum.guests.model.obstacles import Mapped, Unavailable
from kvorum.guests.model.vm_config.passthrough import MAX_FUNCTIONS, HostPci
from kvorum.guests.vm.passthrough.claims import Binding, Claim
from kvorum.guests.vm.passthrough.host_use import NO_GROUPS, HostUse, VolumeGroups
from kvorum.guests.vm.passthrough.mappings import Entry, ResourceMapping
from kvorum.guests.vm.passthrough.sysfs import VFIO, Function, Sysfs


class PciView:
    """The node's PCI devices at one moment. For the keyword arguments, see ``HostUse``."""

    def __init__(
        self,
        node: str,
        sysfs: Sysfs,
        claims: Mapping[int, Sequence[Claim]],
        *,
        probe: bool = False,
        volume_groups: VolumeGroups = NO_GROUPS,
        passed: Collection[Path] | None = None,
    ) -> None:
        self._node, self._sysfs, self._claims, self._probe = node, sysfs, claims, probe
        taken = (sysfs.function(address) for each in claims.values() for c in each for address in c.former)
        lent = [function.folder for function in taken if function is not None]
        self._use = HostUse(sysfs.root, lent, probe=probe, volume_groups=volume_groups, passed=passed)

    def choose(self, vmid: int, key: str, setting: HostPci, entries: Sequence[Entry]) -> Claim:
        """Returns the claim on the first entry that the guest can get. Raises ``Unavailable``."""
        errors = []
        for entry in entries:
            try:
                functions = self.usable(entry, setting.mapping, mediated=bool(setting.mdev))
                if setting.mdev:
                    return self._mediated(vmid, key, setting.mdev, functions[0])
                return self._whole(vmid, key, setting, functions)
            except Unavailable as error:
                errors.append(error)
        if len(errors) == 1:
            raise errors[0]
        reasons = ", and ".join(error.obstacle.message for error in errors)
        raise Unavailable(
            f"no device of PCI mapping '{setting.mapping}' is free: {reasons}", errors[0].obstacle.remedy
        )

    def usable(self, entry: Entry, mapping: str = "", *, mediated: bool = False) -> list[Function]:
        """Returns an entry's functions if the node can spare them, even if a guest has them at the moment.

        Raises ``Unavailable``.
        """
        functions = self._present(entry, mapping)
        if mediated:
            return functions
        for function in functions:
            if function.is_bridge:
                raise Unavailable(f"PCI device {function.address} is a bridge", "choose a device behind it")
            if function.group is None:
                raise Unavailable(
                    f"node '{self._node}' has no active IOMMU for PCI device {function.address}",
                    self._sysfs.iommu_remedy(),
                )
        members = self._members(functions)
        for function in functions:
            if controller := _controller(function, members):
                raise Unavailable(
                    f"PCI device {function.address} exists only while the node drives {controller}",
                    f"pass {controller} through instead, or disable it (VMD) in the firmware's setup",
                )
        for member in members:
            need = self._use.of(member.folder, [each.folder for each in members])
            if need is None and member.is_bridge:
                need = Finding("device", f"it is a part of the chipset, with the driver {member.driver}", "")
            if need is not None and member in functions:
                raise Unavailable(
                    f"node '{self._node}' needs PCI device {member.address}, because {need.message}",
                    need.remedy,
                )
            if need is not None:
                raise Unavailable(
                    f"PCI device {functions[0].address} shares IOMMU group {member.group} with "
                    f"{member.address}, which node '{self._node}' needs because {need.message}",
                    "put one of them into another slot, or enable ACS in the firmware's setup",
                )
        return functions

    def user(self, functions: Sequence[Function]) -> int | None:
        """Returns the guest that has one of these functions or their groups, or a mediated device of them."""
        members = self._members(functions)
        addresses, groups = {each.address for each in members}, {each.group for each in members}
        for vmid, claims in self._claims.items():
            if any(addresses & {*claim.addresses} or groups & {*claim.groups} for claim in claims):
                return vmid
        return None

    def taken_by(self, entry: Entry) -> list[Function]:
        """Returns the functions that the node loses with an entry. An entry that is missing has none."""
        try:
            return self._members(self._present(entry, ""))
        except Unavailable:
            return []

    def state(self, mapping: ResourceMapping) -> Mapped:
        """Returns the state of a mapping that has entries for this node."""
        obstacles, users = [], []
        for entry in mapping.on(self._node):
            try:
                users.append(self.user(self.usable(entry, mapping.name, mediated=mapping.mdev)))
            except Unavailable as error:
                obstacles.append(error.obstacle)
        if mapping.mdev:
            return Mapped(tuple(obstacles), bool(users))
        return Mapped(tuple(obstacles), bool(users), users.count(None), tuple(filter(None, users)))

    def _present(self, entry: Entry, mapping: str) -> list[Function]:
        """Returns an entry's functions, if they exist and are what the mapping expects."""
        functions: dict[str, Function] = {}
        of_mapping = f" of mapping '{mapping}'" if mapping else ""
        remedy = (
            f"find its address with 'pvesh get /nodes/{self._node}/hardware/pci', and correct the "
            f"{'mapping' if mapping else 'setting'}"
        )
        for address in entry.path.split(";"):
            if not (found := self._sysfs.functions(address)):
                raise Unavailable(
                    f"PCI device {address}{of_mapping} is missing on node '{self._node}'", remedy
                )
            functions |= {function.address: function for function in found}
        first, *_ = listed = list(functions.values())
        for label, expected, actual in (
            ("ids", entry.ids, first.ids),
            ("subsystem ids", entry.subsystem, first.subsystem),
        ):
            if expected and expected != actual:
                raise Unavailable(
                    f"PCI device {first.address} on node '{self._node}' has the {label} {actual}, but "
                    f"mapping '{mapping}' expects {expected}",
                    remedy,
                )
        if len(listed) > MAX_FUNCTIONS:
            raise Unavailable(
                f"{entry.path} has {len(listed)} functions", f"give a setting at most {MAX_FUNCTIONS}"
            )
        return listed

    def _members(self, functions: Sequence[Function]) -> list[Function]:
        """Returns the functions, and after them the others that the node loses with their groups."""
        groups = sorted({function.group for function in functions if function.group is not None})
        others = (each for group in groups for each in self._sysfs.members(group) if not each.stays_with_host)
        return list({each.address: each for each in (*functions, *others)}.values())

    def _whole(self, vmid: int, key: str, setting: HostPci, functions: Sequence[Function]) -> Claim:
        members, own = self._members(functions), self._claims.get(vmid, ())
        groups = sorted({function.group for function in functions if function.group is not None})
        addresses = tuple(function.address for function in functions)
        for other, claims in self._claims.items():
            for claim in claims:
                if shared := sorted({*addresses} & {*claim.addresses}):
                    raise _taken(shared[0], vmid, other, claim)
                if other != vmid and {each.address for each in members} & {*claim.addresses}:
                    raise Unavailable(
                        f"PCI device {addresses[0]} shares its IOMMU group with {claim.addresses[0]}, which "
                        f"VM {other} uses",
                        f"stop VM {other} first",
                    )
        if self._probe and any(map(self._sysfs.is_open, groups)):
            raise Unavailable(f"another program uses PCI device {addresses[0]} through VFIO", "end it first")
        kept = addresses if setting.keeps_driver else ()
        for function in functions:
            if function.address in kept and "vfio" not in function.driver:
                raise Unavailable(
                    f"driver=keep needs a VFIO driver, but PCI device {function.address} has "
                    f"{function.driver or 'none'}",
                    "bind one to it, or remove driver=keep",
                )
        settled = {*kept, *(address for claim in own for address in (*claim.former, *claim.addresses))}
        former = {
            each.address: Binding(each.driver, self._sysfs.override(each.address))
            for each in members
            if each.address not in settled and each.driver != VFIO and not _controller(each, members)
        }
        return Claim(key, addresses, tuple(groups), former)

    def _mediated(self, vmid: int, key: str, type: str, parent: Function) -> Claim:
        for other, claims in self._claims.items():
            for claim in claims:
                if not claim.mediated and parent.address in (*claim.addresses, *claim.former):
                    raise _taken(parent.address, vmid, other, claim)
        types = {each.type: each.available for each in self._sysfs.mediated_types(parent.address)}
        if type not in types:
            remedy = (
                f"choose one of {', '.join(types)}" if types else "load a driver that offers such devices"
            )
            raise Unavailable(f"PCI device {parent.address} has no mediated devices of type {type}", remedy)
        if not types[type]:
            raise Unavailable(
                f"PCI device {parent.address} has no room for another mediated device of type {type}",
                "stop a VM that has one",
            )
        uuid = f"{int(key.removeprefix('hostpci')):08}-0000-0000-0000-{vmid:012}"
        return Claim(key, (parent.address,), mediated=uuid)


def _controller(function: Function, members: Sequence[Function]) -> str:
    """Returns the address of the member whose driver provides a function, as Intel's VMD does, or ""."""
    return next((each.address for each in members if each.folder in function.folder.parents), "")


def _taken(address: str, vmid: int, other: int, claim: Claim) -> Unavailable:
    if other == vmid:
        return Unavailable(
            f"PCI device {address} is already {claim.key} of this VM", "remove one of the settings"
        )
    return Unavailable(f"PCI device {address} is in use by VM {other}", f"stop VM {other} first")

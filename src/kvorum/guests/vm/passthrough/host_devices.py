"""Lends this node's devices and directories to guests, and takes PCI devices back."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import os
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path

from kvorum.core import clock
from kvorum.core.error_codes import ErrorCode
from kvorum.core.errors import KvorumError
from kvorum.core.guest_errors import GuestError
from kvorum.core.guest_types import GuestType
from kvorum.core.memo import MemoEach
from kvorum.core.paths import Paths
from kvorum.core.reconciler import Reconciler, Signal
from kvorum.guests.model.obstacles import Mapped, Unavailable
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.model.vm_config.hardware import Usb
from kvorum.guests.model.vm_config.passthrough import HostPci
from kvorum.guests.vm.passthrough import mappings, usb
from kvorum.guests.vm.passthrough.claims import Binding, Claim, Claims
from kvorum.guests.vm.passthrough.host_use import HostUse, VolumeGroups, obtainable_mib
from kvorum.guests.vm.passthrough.initramfs import Initramfs
from kvorum.guests.vm.passthrough.mappings import Entry, Kind, ResourceMapping
from kvorum.guests.vm.passthrough.model import Directory, no_entry
from kvorum.guests.vm.passthrough.pci import PciView
from kvorum.guests.vm.passthrough.reservations import Reservations
from kvorum.guests.vm.passthrough.sysfs import VFIO, Function, Sysfs
from kvorum.storage import Storages
from kvorum.storage.host.probe import Probe
from kvorum.storage.kinds.lvm.locator import known_uuids
from kvorum.store import Store

log = logging.getLogger(__name__)

VIRTIOFSD = "usr/libexec/virtiofsd"
RETRY_S = 30.0
SETTLE_S = 2.0
"""The pause after a change of a configuration. An editor removes a file for a moment when it saves it."""
CHECK_DEADLINE_S = 30.0
DIRECTORY_DEADLINE_S = 5.0
_CLOSE_TRIES, _CLOSE_PAUSE_S = 30, 0.1


class HostDevices:
    """The devices and directories that this node can give to guests.

    ``root`` contains the folders ``sys``, ``dev``, ``proc`` and ``usr``. ``is_running`` returns whether a
    guest has a QEMU on this node. ``configs`` returns the next start's configuration of each guest on this
    node that may have a PCI device.
    """

    def __init__(
        self,
        store: Store,
        storages: Storages,
        root: Path,
        paths: Paths,
        is_running: Callable[[int], bool],
        configs: Callable[[], Sequence[VmConfig]],
    ) -> None:
        self.sysfs = Sysfs(root)
        self.virtiofsd = root / VIRTIOFSD
        self.changed = Signal()
        """Tells that a PCI device was taken or given back."""
        self.usb_changed = Signal()
        """Tells that a running guest may get or lose a USB device."""
        self.stuck: dict[int, str] = {}
        """Why the devices of a guest that has ended are not back yet, by VM id."""
        self.unreturned: dict[int, str] = {}
        """Why a device that no guest names any more is not back yet, by the id of its last guest."""
        self._store, self._storages, self._is_running = store, storages, is_running
        self._configs = configs
        self._claims = Claims(paths.run / "pci")
        self._reservations = Reservations(paths.state / "pci-devices.json", self.sysfs)
        self.initramfs = Initramfs(root, paths.state / "pci-initramfs")
        self._mutex = asyncio.Lock()
        self._holders: set[int] = set()
        """The guests that have taken devices from this daemon. Their QEMU may not exist yet."""
        self._files: MemoEach[Kind, str, dict[str, ResourceMapping]] = MemoEach(mappings.read)
        self._directories: dict[str, Probe[Directory]] = {}

    # Mappings

    def mappings(self, kind: Kind) -> dict[str, ResourceMapping]:
        """Returns the cluster's mappings of one kind, by name."""
        file = self._store.read(kind.file)
        return self._files.of(kind, file.text if file else "")

    def entries(self, kind: Kind, name: str) -> tuple[Entry, ...]:
        """Returns a mapping's entries for this node. Raises ``Unavailable`` if there are none."""
        if (mapping := self.mappings(kind).get(name)) is None:
            raise Unavailable(
                f"{kind.noun} '{name}' does not exist",
                f"create it with 'pvesh create /cluster/mapping/{kind} --force 1', or remove it from the VM",
            )
        if not (entries := mapping.on(self._store.node)):
            obstacle = no_entry(kind.noun, name, self._store.node)
            raise Unavailable(obstacle.message, obstacle.remedy)
        return entries

    async def offered(self) -> dict[str, Mapped]:
        """Returns the state of each mapping that has an entry for this node, by ``Kind.id``."""
        own = [each for kind in Kind for each in self.mappings(kind).values() if each.on(self._store.node)]
        states = await asyncio.gather(*map(self._state, own))
        return {each.kind.id(each.name): state for each, state in zip(own, states, strict=True)}

    async def _state(self, mapping: ResourceMapping) -> Mapped:
        try:
            if mapping.kind is Kind.PCI:
                return await asyncio.to_thread(lambda: self.view().state(mapping))
            if mapping.kind is Kind.USB:
                await self.usb_port(Usb("", mapping=mapping.name))
            else:
                await self.directory(mapping.name)
        except Unavailable as error:
            return Mapped((error.obstacle,), works=False)
        return Mapped()

    # PCI devices

    def view(self) -> PciView:
        """Returns the PCI devices as they are now. Asks no disk. This call blocks."""
        return PciView(self._store.node, self.sysfs, self._claims.all(), volume_groups=self._volume_groups())

    def pci_entries(self, setting: HostPci) -> Sequence[Entry]:
        """Returns the devices from which a setting may choose. Raises ``Unavailable``."""
        if not setting.mapping:
            return [Entry(self._store.node, ";".join(setting.addresses))]
        entries = self.entries(Kind.PCI, setting.mapping)
        if self.mappings(Kind.PCI)[setting.mapping].mdev and not setting.mdev:
            raise Unavailable(
                f"PCI mapping '{setting.mapping}' offers only mediated devices",
                "add mdev=TYPE to the setting",
            )
        return entries

    def check_pinnable(self, memory_mib: int) -> None:
        """Raise ``Unavailable`` if pinning this much memory would make the kernel end other guests."""
        free_mib = obtainable_mib(self.sysfs.root)
        if free_mib is not None and free_mib < memory_mib:
            raise Unavailable(
                f"a VM with a PCI device takes its {memory_mib} MiB at once, but node '{self._store.node}' "
                f"has only {free_mib} MiB free",
                "give the VM less memory, or stop or move other VMs",
            )

    async def take_pci(self, vmid: int, key: str, setting: HostPci, give: Callable[[Path], None]) -> Claim:
        """Take a PCI device from the node. Call ``release`` later, also after an error.

        ``give`` makes the guest the owner of a device file. Raises ``Unavailable`` or ``GuestError``.
        """
        entries = self.pci_entries(setting)
        async with self._mutex:
            await self._reservations.adopt()
            await self._release_abandoned()
            await self._return_unnamed()  # the setting may need the device's own driver now
            if vmid in self.stuck:
                raise Unavailable(f"its last run still has a device: {self.stuck[vmid]}", "try again later")
            claim = await self._choose(vmid, key, setting, entries)
            self._holders.add(vmid)
            self._claims.save(vmid, [*self._claims.of(vmid), claim])
            self.changed.notify()
            await self.sysfs.load_vfio()
            if claim.mediated:  # under the mutex, because it changes the number of available devices
                await self.sysfs.create_mediated(claim.addresses[0], setting.mdev, claim.mediated)
        await self._bind(vmid, claim)
        for group in self._groups(claim):
            give(self.sysfs.group_file(group))
        return claim

    async def _bind(self, vmid: int, claim: Claim) -> None:
        """Reserve the functions in ``claim.former``, and give them to vfio-pci."""
        await self._reservations.add(vmid, claim.former)
        functions = [function for function in map(self.sysfs.function, claim.former) if function is not None]
        if functions:
            await self._deactivate_layers([function.folder for function in functions])
        for address in claim.former:
            log.info("VM %d: taking PCI device %s from the node", vmid, address)
            await self.sysfs.bind(address, VFIO, VFIO)
            if (function := self.sysfs.function(address)) is None or function.driver != VFIO:
                raise Unavailable(f"the driver {VFIO} did not take PCI device {address}", "see 'dmesg'")

    async def _choose(self, vmid: int, key: str, setting: HostPci, entries: Sequence[Entry]) -> Claim:
        node, claims, groups = self._store.node, self._claims.all(), self._volume_groups()
        passed = [function.folder for function in (await self._named()).values()]

        def choose() -> Claim | Unavailable:
            try:
                view = PciView(node, self.sysfs, claims, probe=True, volume_groups=groups, passed=passed)
                return view.choose(vmid, key, setting, entries)
            except Unavailable as error:
                return error

        result = await Probe("a disk", choose).ask(CHECK_DEADLINE_S)
        if result.value is None:
            raise _unknown_use(result.error)
        if isinstance(result.value, Unavailable):
            raise result.value
        return result.value

    async def _named(self) -> dict[str, Function]:
        """Returns the functions that the settings of this node's guests would take from it, by address.

        A function is left out if any setting needs its own driver, as a mediated device does.
        """
        whole, with_own_driver = list[Entry](), list[Entry]()
        for config in self._configs():
            for value in (value for key, value in config.settings.items() if key.startswith("hostpci")):
                with contextlib.suppress(ValueError, Unavailable):
                    setting = HostPci.parse(value)
                    entries = with_own_driver if setting.mdev or setting.keeps_driver else whole
                    entries += self.pci_entries(setting)

        def find() -> dict[str, Function]:
            view = PciView(self._store.node, self.sysfs, {})
            spared = {each.address for entry in with_own_driver for each in view.taken_by(entry)}
            return {f.address: f for entry in whole for f in view.taken_by(entry) if f.address not in spared}

        return await asyncio.to_thread(find)

    def _volume_groups(self) -> VolumeGroups:
        entries = [each for each in self._storages.config().entries if each.available_on(self._store.node)]
        names = {entry.options["vgname"] for entry in entries if "vgname" in entry.options}
        return {name: known_uuids(self._storages.node_folder, name) for name in names}

    def _groups(self, claim: Claim) -> Sequence[int]:
        group = self.sysfs.mediated_group(claim.mediated) if claim.mediated else None
        return claim.groups if group is None else (group,)

    async def release(self, vmid: int) -> None:
        """Free a guest's PCI devices. What fails is noted in ``stuck``, and tried again.

        The node gets a device back only if no guest's configuration names it.
        """
        if vmid in self._holders or self._claims.of(vmid):
            self._holders.discard(vmid)
            async with self._mutex:
                if vmid not in self._holders:  # otherwise the guest's next start has come first
                    await self._release(vmid)
                    await self._return_unnamed()

    def reconciler(self) -> Reconciler:
        """Returns the reconciler that calls ``settle`` while any PCI device is taken or reserved."""

        async def step() -> float | None:
            if self._reservations.of_earlier_boot():
                await self.settle()
            elif self._reservations.of_this_boot() or self._claims.all():
                await clock.sleep(SETTLE_S)
                await self.settle()
            else:
                return None if await self.update_initramfs() else RETRY_S
            await self.update_initramfs()
            return RETRY_S

        store = self._store
        files = store.on_files("mapping/", GuestType.VM.config_folder(store.node))
        changes = [files, store.watch_membership, self.changed.watch]
        return Reconciler("return of PCI devices", step, on=changes, pause_s=0.1)

    async def update_initramfs(self) -> bool:
        """Let the next boot take the reserved devices. Returns whether nothing is left to do."""
        return await self.initramfs.update(self._reservations.ids())

    async def settle(self) -> None:
        """Free the devices of guests that have ended, and bring the drivers in line with the reservations."""
        async with self._mutex:
            await self._reservations.adopt()
            await self._release_abandoned()
            await self._retake_after_boot()
            await self._return_unnamed()

    async def _retake_after_boot(self) -> None:
        """Take the devices that were reserved before the node's boot, with the same checks as a start."""
        if not (earlier := self._reservations.of_earlier_boot()) or not self._store.membership.quorate:
            return
        named = await self._named()
        for address, reservation in earlier.items():
            vmid, setting = reservation.vmid, HostPci.parse(address)
            if (function := named.get(address)) is None or function.ids != reservation.ids:
                continue
            if function.driver == VFIO or address in self._reservations.of_this_boot():
                continue
            try:
                claim = await self._choose(vmid, "", setting, self.pci_entries(setting))
                await self.sysfs.load_vfio()
                await self._bind(vmid, claim)
            except KvorumError as error:
                log.warning("VM %d: PCI device %s stays with the node: %s", vmid, address, error)
        await self._reservations.remove(self._reservations.of_earlier_boot())

    async def _return_unnamed(self) -> None:
        """Give the node the reserved devices that no guest names or has."""
        errors: dict[int, str] = {}
        # Without quorum, the store may be out of date or empty.
        if (reserved := self._reservations.of_this_boot()) and self._store.membership.quorate:
            named, view = await self._named(), PciView(self._store.node, self.sysfs, self._claims.all())
            for address, reservation in reserved.items():
                if address not in named and view.user(self.sysfs.functions(address)) is None:
                    try:
                        await self._return(address, reservation.former)
                    except KvorumError as error:
                        errors[reservation.vmid] = str(error)
        self.unreturned = errors

    async def _return(self, address: str, former: Binding) -> None:
        function = self.sysfs.function(address)
        if function is not None and function.group is not None and self.sysfs.is_open(function.group):
            raise GuestError(f"a process still uses PCI device {address}")
        # The administrator may have bound another driver meanwhile, whose device the node may be using.
        driver = function.driver if function and function.driver not in ("", VFIO) else former.driver
        await self.sysfs.bind(address, driver, former.override)
        await self._reservations.remove([address])
        log.info("PCI device %s is back with the node", address)
        self.changed.notify()

    async def _release_abandoned(self) -> None:
        for vmid in self._claims.all():
            if vmid not in self._holders and not self._is_running(vmid):
                await self._release(vmid)

    async def _release(self, vmid: int) -> None:
        claims = self._claims.of(vmid)
        try:
            while claims:
                await self._give_back(vmid, claims[-1])
                claims.pop()
                self._claims.save(vmid, claims)
                self.changed.notify()
        except (KvorumError, OSError) as error:
            if self.stuck.get(vmid) != str(error):
                log.warning("VM %d: a PCI device is not back with the node yet: %s", vmid, error)
            self.stuck[vmid] = str(error)
        else:
            self.stuck.pop(vmid, None)

    async def _give_back(self, vmid: int, claim: Claim) -> None:
        for group in self._groups(claim):
            # Unbinding would block for as long as a process has the device. The kernel closes the files of a
            # process a moment after its end.
            for tries_left in reversed(range(_CLOSE_TRIES)):
                if not self.sysfs.is_open(group):
                    break
                if not tries_left:
                    raise GuestError(f"a process still uses PCI device {claim.addresses[0]}")
                await clock.sleep(_CLOSE_PAUSE_S)
            with contextlib.suppress(FileNotFoundError):
                os.chown(self.sysfs.group_file(group), os.geteuid(), os.getegid())
        if claim.mediated:
            await self.sysfs.remove_mediated(claim.mediated)
        functions = [function for function in map(self.sysfs.function, claim.former) if function is not None]
        if all(function.driver == VFIO for function in functions):
            await self._reservations.add(vmid, claim.former)  # a very old QEMU's start has reserved none
        else:  # the start has failed halfway
            for address, former in claim.former.items():
                await self._return(address, former)

    # USB devices

    async def usb_port(self, setting: Usb) -> str:
        """Returns the port of the device that a setting means here. Raises ``Absent`` or ``Unavailable``."""
        wanted = Entry(self._store.node, setting.port, setting.ids)
        if setting.mapping:
            wanted = self.entries(Kind.USB, setting.mapping)[0]
        return await asyncio.to_thread(usb.find, self.sysfs, wanted, setting.mapping)

    async def usb_status(self, setting: Usb) -> os.stat_result:
        """Returns the status of a device's file. Raises ``Unavailable`` or ``OSError``."""
        port = await self.usb_port(setting)
        return await asyncio.to_thread(lambda: usb.device_file(self.sysfs, port).stat())

    async def open_usb(self, setting: Usb) -> int:
        """Open a device that neither the node nor a guest uses. The caller closes the descriptor.

        Raises ``Absent`` if the device is not connected, and otherwise ``Unavailable`` or ``GuestError``.
        """
        port = await self.usb_port(setting)
        descriptor = await asyncio.to_thread(usb.open_locked, self.sysfs, port)
        try:
            await self._free_usb(port)
        except BaseException:
            os.close(descriptor)
            raise
        return descriptor

    async def _free_usb(self, port: str) -> None:
        folder = self.sysfs.usb_folder(port).resolve()
        use = HostUse(self.sysfs.root, probe=True, volume_groups=self._volume_groups())
        result = await Probe("a disk", lambda: use.of(folder)).ask(CHECK_DEADLINE_S)
        if result.error:
            raise _unknown_use(result.error)
        if need := result.value:
            message = f"node '{self._store.node}' needs USB device {port}, because {need.message}"
            raise Unavailable(message, need.remedy)
        await self._deactivate_layers([folder])

    # Both kinds of devices

    async def _deactivate_layers(self, folders: Sequence[Path]) -> None:
        """Stop the idle RAIDs and logical volumes on devices. A RAID would mark vanished disks as bad."""
        for layer in await asyncio.to_thread(HostUse(self.sysfs.root).idle_layers, folders):
            log.info("deactivating /dev/%s, whose disks go to a VM", layer.name)
            await self.sysfs.deactivate(layer)

    # Directories

    async def directory(self, name: str) -> Directory:
        """Returns the directory that a directory mapping means here. Raises ``Unavailable``."""
        path = self.entries(Kind.DIRECTORY, name)[0].path
        if path not in self._directories:
            self._directories[path] = Probe("it", partial(_find_directory, path))
        result = await self._directories[path].ask(DIRECTORY_DEADLINE_S)
        if result.error or result.value is None:
            raise Unavailable(
                f"directory {path} of mapping '{name}' can't be used on node '{self._store.node}': "
                f"{result.error}",
                "create or mount it, or correct the mapping",
            )
        if not await asyncio.to_thread(self.virtiofsd.exists):
            error = Unavailable(
                f"node '{self._store.node}' has no virtiofsd", "install Debian's package virtiofsd"
            )
            raise error.because(ErrorCode.PACKAGE_MISSING, package="virtiofsd")
        return result.value


def _find_directory(path: str) -> Directory:
    """Raises ``ValueError`` for a symbolic link on the way. A guest that has a parent may have made it."""
    flags = os.O_PATH | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC
    with contextlib.ExitStack() as opened:
        reached, parent = Path("/"), None
        for name in Path(path).parts:
            reached /= name
            try:
                parent = os.open(name, flags, dir_fd=parent)
            except FileNotFoundError:
                raise ValueError("it does not exist") from None
            except NotADirectoryError:
                if reached.is_symlink():
                    raise ValueError(
                        f"{reached} is a symbolic link, and only a real path is shared"
                    ) from None
                raise ValueError("it is not a directory") from None
            opened.callback(os.close, parent)
        assert parent is not None
        return Directory(path, os.fstat(parent))


def _unknown_use(reason: str) -> Unavailable:
    return Unavailable(
        f"it is not known whether the node needs the device: {reason}", "check the node's disks"
    )

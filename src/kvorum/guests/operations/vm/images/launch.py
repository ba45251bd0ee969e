"""Creates a VM from an image, starts it, and reports its address.

While the image is downloaded and copied, the VM has only a name and the lock ``create``, which reserve its
id. If the task fails or is stopped before the VM is complete, the VM vanishes.
"""

from __future__ import annotations

import contextlib
from collections import deque
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, field

from kvorum.api.access import put_in_pool
from kvorum.api.declaration import TaskLog, Work
from kvorum.core.error_codes import CodedWarning, ErrorCode
from kvorum.core.ids import VolumeId
from kvorum.core.task_lines import detail, result
from kvorum.guests.lifecycle import power
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model import addresses as guest_addresses
from kvorum.guests.model.config import Disk
from kvorum.guests.model.config.devices import render_size
from kvorum.guests.model.gate import Kind, Operation, Origin
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.model.vm_config.cloud import IpConfig
from kvorum.guests.operations.vm.images import addresses, plan
from kvorum.guests.operations.vm.images.bases import ImageBases
from kvorum.guests.operations.vm.images.catalogue import Image
from kvorum.guests.operations.vm.images.downloads import Cached, Downloads
from kvorum.guests.operations.volumes.creation import VolumeCreator
from kvorum.guests.operations.volumes.unfinished import CREATE_LOCK, Unfinished, VolumeOperation
from kvorum.host_network.links.tap import tap_name
from kvorum.host_network.vnets import stored
from kvorum.host_network.vnets.ipam import Lease
from kvorum.host_network.vnets.model import Vnet
from kvorum.storage import Storages
from kvorum.storage.roles.disks import GuestDisks

MAX_REMEMBERED = 100


@dataclass(frozen=True, slots=True, kw_only=True)
class Launch:
    """A checked request. In ``settings``, the image's disk names its storage and format."""

    vmid: int
    image: Image
    settings: Mapping[str, str]
    passwords: Mapping[str, str] = field(repr=False)
    """The plain text of ``cipassword``, by its hash."""
    disk_bytes: int
    full: bool
    may_download: bool
    refresh: bool
    rate_kib_s: int
    pool: str
    start: bool
    wait_s: float
    who: str


@dataclass(frozen=True, slots=True)
class Reached:
    """How people reach a launched VM. ``way`` is a command, a URL, or ""."""

    vmid: int
    who: str
    address: str
    way: str


class Launcher:
    """Runs this node's launches. The caller has checked the permissions."""

    def __init__(
        self, manager: GuestManager, storages: Storages, unfinished: Unfinished, downloads: Downloads,
        free_id: Callable[[Collection[int]], int],
    ) -> None:  # fmt: skip
        """``free_id`` returns the next free guest id that is not among its argument."""
        self._manager, self._storages, self._unfinished = manager, storages, unfinished
        self.downloads, self.bases = downloads, ImageBases(manager.store, storages)
        self._free_id = free_id
        self._taken: list[int] = []
        self.reached: deque[Reached] = deque(maxlen=MAX_REMEMBERED)
        """The addresses that the latest launches have found."""

    def next_id(self) -> int:
        """Returns an id that no guest and no launch has. Call ``work`` before the next ``await``."""
        return self._free_id(self._taken)

    def work(self, launch: Launch) -> Work:
        """Returns the task for a launch."""
        vmid = launch.vmid
        self._taken.append(vmid)

        async def run(log: TaskLog) -> None:
            try:
                await self._create(launch, log)
            finally:
                self._taken.remove(vmid)
            await self._bring_up(launch, log)

        return Work("qmlaunch", str(vmid), run, on_skipped=lambda: self._taken.remove(vmid))

    async def _create(self, launch: Launch, log: TaskLog) -> None:
        vmid, image, registry = launch.vmid, launch.image, self._manager.registry
        for earlier in [each for each in self.reached if each.vmid == vmid]:
            self.reached.remove(earlier)
        async with (
            self._manager.gate.hold(Operation(Kind.CREATE, vmid, Origin.USER)),
            self._unfinished.operation(vmid, "launch", creates_guest=True, log=log) as operation,
        ):
            empty = VmConfig.parse(vmid, "", registry.path(vmid))
            await registry.create(
                empty.edit({"lock": CREATE_LOCK, "name": launch.settings["name"]}), launch.who
            )
            creator = VolumeCreator(self._storages, vmid, operation, log.line)
            async with self.downloads.using(
                image, log, may_download=launch.may_download, refresh=launch.refresh
            ) as cached:
                disk = await self._system_disk(launch, cached, creator, operation, log)
            others = {key: value for key, value in launch.settings.items() if key != image.disk}
            settings = await creator.create_volumes(others) | {image.disk: str(disk)}
            await registry.edit(
                vmid, settings, frozenset({"lock"}), who=launch.who, passwords=launch.passwords
            )
        log.line(result(f"created VM {vmid} ({settings['name']}) from {image.title}"))

    async def _system_disk(
        self, launch: Launch, cached: Cached, creator: VolumeCreator, operation: VolumeOperation, log: TaskLog
    ) -> Disk:
        key, record = launch.image.disk, cached.record
        wanted = Disk.parse(launch.settings[key])
        assert wanted.volume is not None
        kind, format = self._storages.of(wanted.volume), wanted.options["format"]

        async def copy() -> VolumeId:
            log.line(f"copying the image to storage '{kind.id}'")
            return await creator.import_image(
                str(cached.path), kind, format, launch.rate_kib_s * 1024,
                lambda fraction: log.progress(fraction, "copy"),
            )  # fmt: skip

        if is_linked := not launch.full and format in kind.capabilities.clones:
            volume = await self.bases.clone(
                kind, format, launch.image.name, record.version, operation, copy, log
            )
        else:
            volume = await copy()
        size_bytes = max(launch.disk_bytes, record.size_bytes)
        if size_bytes > record.size_bytes:
            async with self._storages.space.reserve([kind.need(size_bytes - record.size_bytes, 0)]):
                await GuestDisks.of(kind).grow(volume, size_bytes)
        if not kind.capabilities.files:  # a device has whole extents
            size_bytes = await kind.size(volume)
        log.line(
            detail(f"{key}: {'linked clone' if is_linked else 'copy'} '{volume}', {render_size(size_bytes)}")
        )
        return wanted.with_volume(volume, size_bytes)

    async def _bring_up(self, launch: Launch, log: TaskLog) -> None:
        vmid, store, settings = launch.vmid, self._manager.store, launch.settings
        if launch.pool:
            await put_in_pool(store, launch.pool, vmid, who=launch.who)
        if launch.image.has_cloudinit and not {"sshkeys", "cipassword", "cicustom"} & {*settings}:
            log.warn(
                f"nobody can log in to VM {vmid}, because it has no SSH key and no password; run "
                f"'qm set {vmid} --sshkeys FILE', and then 'qm reboot {vmid}'"
            )
        if not launch.start:
            return
        log.progress(1.0, "start")
        await power.start(self._manager, vmid, launch.who, log)
        log.line(detail(f"VM {vmid} is running"))
        config = IpConfig.parse(settings.get("ipconfig0", "ip=dhcp"))
        if leased := next(guest_addresses.leases_of(store, self._manager.registry.config(vmid)), None):
            self._report_lease(launch, *leased[1:], log)
        elif fixed := next((text.partition("/")[0] for text in (config.ip, config.ip6) if "/" in text), ""):
            self._report(launch, fixed, "will have the address {} when it has booted", log)
        elif launch.wait_s and (address := await self._find_address(launch, log)):
            self._report(launch, address, "has the address {}", log)

    def _report_lease(self, launch: Launch, vnet: Vnet, lease: Lease, log: TaskLog) -> None:
        store = self._manager.store
        self._report(launch, str(lease.address), f"has the address {{}} in network '{vnet.name}'", log)
        gateway = stored.gateways(store.read(stored.GATEWAYS)).get(vnet.name)
        if vnet.is_private and gateway:
            log.line(
                f"Only node {gateway.node} and the network's guests reach that address. For other machines, "
                f"run 'pvecm forward add PORT {launch.vmid} --to-port {launch.image.port or 22}'."
            )

    async def _find_address(self, launch: Launch, log: TaskLog) -> str:
        """Returns the VM's address, or warns and returns ""."""
        vmid, manager = launch.vmid, self._manager
        guest, address = manager.require_qemu(vmid), ""
        nic, agent = guest.config.nics["net0"], manager.agent(vmid) if guest.config.agent.enabled else None
        has_taps = manager.starter.resources.bridges() is not None
        frames = addresses.listen(tap_name(vmid, 0)) if has_taps else None
        reason = "this node can't watch its network card, and it has no guest agent"
        if frames is not None or agent is not None:
            log.line(f"waiting up to {launch.wait_s:g} s for its address")
            log.progress(1.0, "address")
            with frames or contextlib.nullcontext():
                address = await addresses.find(
                    nic.mac, frames, agent, lambda: manager.qemu(vmid) is guest, launch.wait_s
                )
            reason = "it no longer runs on this node"
            if manager.qemu(vmid) is guest:
                reason = (
                    f"its card {nic.mac} used none within {launch.wait_s:g} s; look at its console, and "
                    f"check that the bridge '{nic.bridge}' reaches a DHCP server, and what "
                    "'pvenode problems' says"
                )
        if not address:
            text = f"the address of VM {vmid} is unknown, because {reason}"
            log.warn(CodedWarning(text, ErrorCode.ADDRESS_UNKNOWN.cause(vmid=vmid)))
        return address

    def _report(self, launch: Launch, address: str, sentence: str, log: TaskLog) -> None:
        way = plan.way_in(launch.image, launch.settings, launch.vmid, address)
        if way.startswith(plan.CONSOLE):
            user = launch.settings.get("ciuser", "its user")
            log.line(f"cloud images take no password over SSH, so log in on the console, as {user}")
        self.reached.append(Reached(launch.vmid, launch.who, address, way))
        log.line(result(f"VM {launch.vmid} {sentence.format(address)}{f': {way}' if way else ''}"))

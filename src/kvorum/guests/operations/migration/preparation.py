"""Prepares this node to receive a migrating guest.

The node checks the request, creates the disks, and starts a QEMU that waits for the guest's memory.
"""

from __future__ import annotations

import asyncio
import tempfile
from collections.abc import Iterable
from pathlib import Path

import msgspec

from kvorum.core import durable, node_memory, transfer_ports
from kvorum.core.errors import KvorumError
from kvorum.core.guest_errors import GuestError, MigrationFailed
from kvorum.core.ids import VolumeId
from kvorum.core.keep import rules
from kvorum.core.keep.permit import Thing
from kvorum.core.waiting import until_done
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.config import Disk, GuestConfig
from kvorum.guests.model.config.drives import is_cloudinit
from kvorum.guests.model.configs import parse_config
from kvorum.guests.model.fit import Node
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.operations.migration import history_receiver, network, processors
from kvorum.guests.operations.migration.request import (
    KEPT,
    Answer,
    DiskRequest,
    Request,
    TargetFacts,
    copied,
    copied_attached,
    copied_unused,
    needs,
    problems,
)
from kvorum.guests.operations.migration.session import Session
from kvorum.guests.operations.snapshots.states import copy_snapshots
from kvorum.guests.operations.volumes.names import claim_name
from kvorum.guests.placement import offers
from kvorum.guests.qemu import secret
from kvorum.guests.qemu.disks import node_name
from kvorum.guests.qemu.guest import RunningGuest
from kvorum.guests.vm.cloudinit.drive import CloudInit, allocate_drive
from kvorum.guests.vm.synchronous.graph import Graph
from kvorum.storage import StorageError, Storages, names
from kvorum.storage.blocks.block_set import BLOCK_BYTES
from kvorum.storage.images.operations import convert
from kvorum.storage.renames import Renames
from kvorum.storage.roles.allocation import Allocation
from kvorum.storage.roles.clones import Bases
from kvorum.storage.storages import CONTENT_DEADLINE_S


class Preparation:
    """Prepares this node for guests that migrate to it."""

    def __init__(self, manager: GuestManager, storages: Storages, renames: Renames) -> None:
        self._manager = manager
        self._storages = storages
        self._renames = renames

    async def check(self, request: Request, *, already_incoming: bool) -> list[str]:
        """Returns all reasons why the guest can't migrate to this node. Changes nothing.

        ``already_incoming`` is true if another migration of the guest to this node is under way.
        """
        errors, present = {}, {}
        for disk in request.disks:
            if disk.storage not in errors:
                errors[disk.storage] = await self._check_storage(disk.storage)
            if disk.shared and not errors[disk.storage]:
                volume = VolumeId.parse(disk.volid)
                present[disk.volid] = await self._storages.of(volume).exists(volume)
        starter = self._manager.starter
        if request.accelerator == "kvm":
            await starter.check_kvm()
        name, offer = self._manager.store.node, offers.own(starter)
        if "cicustom" in request.config:
            offer = msgspec.structs.replace(offer, files=await offers.local_files(name, self._storages))
        node = Node(
            name,
            offer,
            storage_errors=errors,
            volumes=present,
            qemu_version=starter.facts.version,
            machine_types=starter.facts.machine_types,
            has_spice=starter.facts.has_spice,
        )
        thin, space = self._thin([name for name in errors if not errors[name]]), self._storages.space
        facts = TargetFacts(
            node=node,
            storages={entry.id: entry for entry in self._storages.config().entries},
            space=await space.look(need.storage for need in needs(request, thin) if not errors[need.storage]),
            promised=space.promised,
            thin_storages=thin,
            busy=self._manager.running(request.vmid) is not None or already_incoming,
            owner=self._manager.registry.owner(request.vmid),
            memory_free_mib=node_memory.read().available >> 20,
            addresses=network.own_addresses() if request.network else (),
        )
        return problems(request, facts)

    def _thin(self, storages: Iterable[str]) -> list[str]:
        return [name for name in storages if self._storages.get(name).is_sparse]

    async def _check_storage(self, name: str) -> str:
        """Check a storage on this node. Returns an error message, which is empty if the storage works."""
        try:
            state = await self._storages.state(self._storages.config().get(name), CONTENT_DEADLINE_S)
        except StorageError as error:
            return str(error)
        if state.error or state.status is None:
            return state.error or f"storage '{name}' does not answer"
        return ""

    async def make_disks(self, session: Session) -> None:
        """Reserve the space, and create a volume for each disk that will be copied.

        Each volume's id is written to the migration's on-disk record before the volume is created.
        """
        request = session.request
        thin = self._thin({disk.storage for disk in request.disks})
        await session.reserved.enter_async_context(self._storages.space.reserve(needs(request, thin)))
        for disk in request.disks:
            if disk.key in request.copies:
                session.volumes[disk.key] = VolumeId.parse(request.copies[disk.key])
            elif not disk.shared:
                session.volumes[disk.key] = await self._allocate(session, disk)

    async def seed(self, session: Session) -> list[str]:
        """Give the new volumes the snapshots in ``Request.seeds``. Returns these disks' keys, or none.

        The volumes are empty afterwards. A failure costs only the snapshots, and not the migration.
        """
        request = session.request
        seeded = [disk for disk in request.disks if disk.key in request.seeds]
        try:
            for disk in seeded:
                volume = session.volumes[disk.key]
                states = [(VolumeId.parse(name), snapshot) for name, snapshot in request.seeds[disk.key]]
                await copy_snapshots(self._storages, states, volume, "a migration")
                await self._clear(volume)
        except KvorumError as error:
            session.warnings.append(f"the earlier replicas in '{volume}' can't be copied: {error}")
            permit = rules.scratch(Thing.of_volume(session.volumes[disk.key]) for disk in seeded)
            for disk in seeded:
                await self._storages.volumes.remove(
                    session.volumes[disk.key], permit, releasing=request.token
                )
                session.volumes[disk.key] = await self._allocate(session, disk)
            return []
        return [disk.key for disk in seeded]

    async def _clear(self, volume: VolumeId) -> None:
        """Fill a small volume with zeroes, because the source takes it for a new one."""
        with tempfile.NamedTemporaryFile() as zeroes:
            zeroes.truncate(await self._storages.of(volume).size(volume))
            async with self._storages.volumes.writing(volume, "a migration") as target:
                await convert(Path(zeroes.name), "raw", target.as_target())

    async def _allocate(self, session: Session, disk: DiskRequest) -> VolumeId:
        def on_reserve(volume: VolumeId | None) -> None:
            if volume is None:
                del session.volumes[disk.key]
            else:
                self._storages.volumes.check_not_awaited(volume)
                session.volumes[disk.key] = volume
            session.save()

        vmid = session.request.vmid
        volume = VolumeId.parse(disk.volid)
        if is_cloudinit(Disk(disk.volid, {})):  # this drive is generated, so an old one can be replaced
            return await allocate_drive(self._storages, vmid, disk.storage, on_reserve, volume)
        kind, size = self._storages.get(disk.storage), disk.first_size or disk.size
        content = parse_config(vmid, session.request.config).type.content
        format = disk.format if disk.format in kind.capabilities.formats else None
        if session.request.keeps_names and disk.storage == volume.storage and names.is_own(vmid, volume):
            try:
                name = await claim_name(
                    self._renames,
                    kind,
                    vmid,
                    volume,
                    Allocation.of(kind).check_new(format, content),
                    disk.stamp,
                )
            except KvorumError as error:
                session.warnings.append(f"{disk.key} can't keep the name '{volume}': {error}")
            else:
                return await Allocation.of(kind).allocate(
                    vmid, size, format, names.file_name(name), on_reserve, content
                )
        try:
            # The copy of a base volume gets a new, unused number, and is named base-… only when complete.
            same_name = None
            if disk.history and names.is_own(vmid, volume):
                same_name = names.file_name(
                    Allocation.of(kind).volume_for(vmid, f"vm-{vmid}-{names.rest(volume)}", disk.format)
                )
            elif format == disk.format and not (names.is_base(volume) or _is_converted(volume, disk.format)):
                same_name = names.file_name(volume)
            return await Allocation.of(kind).allocate(vmid, size, format, same_name, on_reserve, content)
        except StorageError:
            return await Allocation.of(kind).allocate(vmid, size, format, None, on_reserve, content)

    async def listen(self, session: Session) -> Answer:
        """Start the QEMU that receives the guest's memory and disks. Returns where that QEMU listens."""
        request = session.request
        volumes = {key: str(volume) for key, volume in session.volumes.items()}
        config = moved_config(request.vmid, request.config, volumes)
        template = config.template
        if template:  # QEMU only serves the disks; they become base volumes when they are complete
            config = config.edit({}, frozenset({"template"}))
            volumes = {
                key: str(Bases.of(self._storages.of(v)).name_as_base(v)) for key, v in session.volumes.items()
            }
        starter = self._manager.starter
        await starter.tracker.begin_anew(
            request.vmid, request.bitmap, {} if request.online else request.copies
        )
        if not isinstance(config, VmConfig):
            await asyncio.to_thread(session.save)
            address, port = self.address(request), 0
            if keys := copied(request):
                port = await history_receiver.serve(
                    self._storages, session, keys, address, starter.files.directory
                )
            return Answer(address=address, disk_port=port, volumes=volumes)
        for key in session.volumes.keys() & config.disks.keys():
            if is_cloudinit(config.disks[key]):
                await CloudInit(self._storages, self._manager.store).write(config, key)
        cpu = ""
        if request.online:
            cpu = processors.argument_on_target(request.cpu, request.processor, starter.facts.processor)
        exact = {*copied_attached(request), *(request.turn.disks if request.turn else ())}
        saving = asyncio.create_task(asyncio.to_thread(session.save))
        try:
            guest = await starter.start(
                config,
                machine=request.machine,
                accel_override=request.accelerator,
                cpu=cpu,
                incoming=True,
                only_disks=not request.online,
                source=request.source,
                sizes={disk.key: disk.size for disk in request.disks if disk.key in exact},
                announcer=session.announcer if request.online else None,
            )
            session.guest = guest
            if not request.online:
                starter.update_record(guest, msgspec.structs.replace(guest.record, only_disks=True))
            self._manager.adopt(guest)
        finally:
            await until_done(saving)
        saving.result()
        monitor, address = guest.monitor, self.address(request)
        if request.secure or session.volumes:
            folder = secret.folder(starter.files.directory, request.vmid)
            await durable.in_thread(secret.write, folder, starter.resources, request.vmid, request.key)
            await secret.add(monitor, folder, "server")
        for key in copied_unused(request):
            await self._open_unused(guest, key, config.unused[key])
        disk_port = await self._export_disks(session, address) if session.volumes else 0
        if not request.online:
            return Answer(address=address, disk_port=disk_port, volumes=volumes)
        if request.turn is not None:
            await Graph(guest, starter).join_before_arrival(request.turn)
        return Answer(
            address=address,
            memory_port=await self._await_memory(guest, request, address),
            disk_port=disk_port,
            volumes=volumes,
        )

    async def _await_memory(self, guest: RunningGuest, request: Request, address: str) -> int:
        """Have QEMU listen for the guest's memory, and return the port."""
        monitor, config = guest.monitor, guest.config
        for key in request.copies.keys() & config.bus_disks.keys() if request.bitmap else ():
            # It also records the migration's own writes. That does no harm, and keeps it out of the pause.
            bitmap = {"node": node_name(key), "name": request.bitmap, "granularity": BLOCK_BYTES}
            await monitor.execute("block-dirty-bitmap-add", bitmap)
        capabilities = ["late-block-activate", "events", *(["multifd"] if request.channels else [])]
        await monitor.execute(
            "migrate-set-capabilities",
            {"capabilities": [{"capability": n, "state": True} for n in capabilities]},
        )
        parameters: dict[str, object] = {"tls-creds": secret.OBJECT if request.secure else ""}
        if request.channels:
            parameters["multifd-channels"] = request.channels
        await monitor.execute("migrate-set-parameters", parameters)
        first, *_, last = transfer_ports.usable()  # QEMU takes the first free one
        await monitor.execute("migrate-incoming", {"uri": f"tcp:{_bracket(address)}:{first},to={last}"})
        addresses = (await monitor.execute("query-migrate")).get("socket-address", [])
        ports = [int(item["port"]) for item in addresses if item.get("type") == "inet"]
        if not ports:
            raise MigrationFailed(
                f"VM {request.vmid}: QEMU on the target node does not report its listening address"
            )
        return ports[0]

    async def _open_unused(self, guest: RunningGuest, key: str, disk: Disk) -> None:
        """Have QEMU open a detached volume (``unusedN``), so that the source node can copy to it over NBD."""
        drive = await self._manager.starter.drive(guest.vmid, key, disk)
        assert drive is not None
        await self._manager.starter.add_drive(guest, key, disk, drive)

    async def _export_disks(self, session: Session, address: str) -> int:
        """Start an NBD server with TLS, and return its port.

        The migration's source node copies the guest's disks to this server.
        """
        assert session.guest is not None
        monitor = session.guest.monitor
        with transfer_ports.listen(address) as server:
            await monitor.send_fd(server.fileno(), "getfd", {"fdname": "nbd-listen"})
            port = int(server.getsockname()[1])
        await monitor.execute(
            "nbd-server-start",
            {"addr": {"type": "fd", "data": {"str": "nbd-listen"}}, "tls-creds": secret.OBJECT},
        )
        for key in (*copied(session.request), *session.request.changed):
            export = {
                "type": "nbd",
                "id": f"export-{key}",
                "node-name": node_name(key),
                "name": node_name(key),
            }
            await monitor.execute("block-export-add", {**export, "writable": True})
        return port

    def address(self, request: Request) -> str:
        """Returns the address at which this node receives the guest. Raises ``GuestError``."""
        if request.network:
            addresses = network.within(request.network, network.own_addresses())
            if len(addresses) != 1:  # the node's addresses have changed since the request was checked
                raise GuestError(network.problem(request.network, addresses, self._manager.store.node))
            return addresses[0]
        store = self._manager.store
        return store.membership.address_of(store.node) or "127.0.0.1"


def moved_config(vmid: int, text: str, volumes: dict[str, str]) -> GuestConfig:
    """Returns the guest's configuration for the migration's target node.

    The setting ``lock`` is removed, and each copied disk refers to its new volume.
    """
    config = parse_config(vmid, text)
    changes = {}
    for key, volid in volumes.items():
        if key.startswith(KEPT):
            continue
        disk = {**config.disks, **config.unused}[key]
        changes[key] = ",".join([volid, *(f"{name}={value}" for name, value in disk.options.items())])
    return config.edit(changes, frozenset({"lock"}) & config.settings.keys())


def _bracket(address: str) -> str:
    return f"[{address}]" if ":" in address else address


def _is_converted(volume: VolumeId, format: str) -> bool:
    """Returns whether a qcow2 file arrives in another format, which its name would not tell."""
    return volume.name.endswith(".qcow2") and format != "qcow2"

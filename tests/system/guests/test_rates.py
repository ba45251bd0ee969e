"""Tests that clones, moves, migrations and imports obey the bandwidth limits of storages and cluster."""

from __future__ import annotations

from collections.abc import AsyncIterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import guests_world
import pytest

from kvorum.api.declaration import Caller, Identity, NoAudit, Router, Work
from kvorum.guests.operations.clone.clone import Clones
from kvorum.guests.operations.disk_move.move import Mover
from kvorum.guests.operations.migration import source
from kvorum.guests.operations.volumes.creation import with_generated_values
from kvorum.guests.vm.machine.commandline import NodeFacts
from kvorum.storage.images import operations

ROUTER = Router.generated()
ROOT, USER = Identity("root@pam"), Identity("kim@pve")
FACTS = NodeFacts("qemu-system-x86_64", "10.0.2", "tcg", {"pc": "pc-i440fx-10.0"})


class Rights:
    """Root may do everything. Other users lack only Datastore.Allocate and Sys.Modify."""

    def allowed(self, identity: Identity, path: str, privilege: str) -> bool:
        return identity == ROOT or privilege not in ("Datastore.Allocate", "Sys.Modify")

    def groups(self, user: str) -> frozenset[str] | None:
        return frozenset()


@dataclass
class RateProbe:
    """Calls methods to learn which bandwidth limit they choose.

    Clones, moves and migrations only record their options, and copy nothing.
    """

    world: guests_world.World
    caller: Caller
    queued_work: list[Work] = field(default_factory=list)
    options: list[Any] = field(default_factory=list)

    async def rate(self, action: str, identity: Identity = ROOT, **params: str) -> int:
        match = ROUTER.match("POST", f"/nodes/n1/qemu/100/{action}")
        pairs = [
            (key.replace("_", "-") if key == "with_local_disks" else key, value)
            for key, value in params.items()
        ]
        self.caller.authorise(match, identity, pairs)
        await self.caller.call(match, identity, pairs)
        await self.queued_work[-1].run(guests_world.Lines())
        rate: int = self.options[-1].rate_kib_s
        return rate

    async def import_rate(self, path: str, identity: Identity = ROOT, **params: str) -> int:
        """Returns the rate in KiB/s that qemu-img gets when a call imports an image."""
        rates: list[int] = []
        real = operations.convert

        async def convert(*arguments: Any, rate_bytes_s: int, **options: Any) -> None:
            rates.append(rate_bytes_s // 1024)
            await real(*arguments, **options)

        verb, _, path = path.partition(" ")
        match, pairs = ROUTER.match(verb, path), list(params.items())
        self.caller.authorise(match, identity, pairs)
        before = len(self.queued_work)
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(operations, "convert", convert)
            await self.caller.call(match, identity, pairs)
            for work in self.queued_work[before:]:
                await work.run(guests_world.Lines())
        (rate,) = rates
        return rate


@pytest.fixture
async def probe(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[RateProbe]:
    world = guests_world.World(tmp_path, FACTS)
    await world.setup()
    node = world.nodes["n1"]
    config = world.shared.read("storage.cfg")
    assert config is not None
    limited = config.text.replace("dir: local\n", "dir: local\n\tbwlimit clone=300,migration=200\n")
    await world.shared.write("storage.cfg", limited)
    await world.shared.write("datacenter.cfg", "bwlimit: default=1000,move=500\n")
    volume = await node.storages.get("local").allocate(100, 1 << 20, "raw")
    await world.shared.write("nodes/n1/qemu-server/100.conf", f"memory: 32\nscsi0: {volume},size=1M\n")
    await world.shared.write("nodes/n1/qemu-server/101.conf", "memory: 32\n")
    services = node.services
    probe = RateProbe.__new__(RateProbe)

    class Runner:
        def start(self, work: Work, user: str) -> str:
            probe.queued_work.append(work)
            return "UPID:kept"

    RateProbe.__init__(probe, world, Caller(node.store, services, Rights(), Runner(), NoAudit()))  # type: ignore[arg-type]

    async def note(self: object, options: object, *rest: object, **more: object) -> None:
        probe.options.append(options)

    class Noted:
        def __init__(self, services: object, options: object, log: object) -> None:
            probe.options.append(options)

        async def run(self) -> None:
            return

    monkeypatch.setattr(Clones, "make", note)
    monkeypatch.setattr(Mover, "move", note)
    # A module that is imported meanwhile would keep a replaced class.
    monkeypatch.setattr(source.Migration, "__init__", Noted.__init__)
    monkeypatch.setattr(source.Migration, "run", Noted.run)
    yield probe
    await world.close()


async def test_without_a_requested_rate_the_smallest_limit_applies(probe: RateProbe) -> None:
    assert await probe.rate("clone", newid="200", full="1", storage="shared") == 300
    assert await probe.rate("move_disk", disk="scsi0", storage="shared") == 500
    assert await probe.rate("migrate", target="n2", with_local_disks="1") == 200


@pytest.mark.parametrize(
    ("disk", "targetstorage", "rate"),
    [
        ("local", "slow", 70),
        ("local", "local:slow", 70),
        ("local", "shared:slow", 200),
        ("local", "missing", 200),  # the migration's own check reports it
        ("shared", "slow", 1000),
        ("shared", "shared:slow", 70),
    ],
)
async def test_a_migration_keeps_the_limit_of_each_storage_that_it_writes_to(
    probe: RateProbe, tmp_path: Path, disk: str, targetstorage: str, rate: int
) -> None:
    store = probe.world.shared
    slow = f"\ndir: slow\n\tpath {tmp_path}/slow\n\tcontent images\n\tbwlimit migration=70\n"
    await store.write("storage.cfg", store.read("storage.cfg").text + slow)
    await store.write("nodes/n1/qemu-server/100.conf", f"scsi0: {disk}:100/vm-100-disk-0.raw,size=1M\n")
    assert await probe.rate("migrate", target="n2", targetstorage=targetstorage) == rate


async def test_a_clones_mac_addresses_have_the_clusters_prefix(probe: RateProbe) -> None:
    await probe.world.shared.write("datacenter.cfg", "mac_prefix: 02:AB\n")
    await probe.rate("clone", newid="200")
    assert probe.options[-1].mac_prefix == "02:AB"
    generated = with_generated_values(200, {"net0": "virtio,bridge=vmbr0"}, probe.options[-1].mac_prefix)
    assert generated["net0"].startswith("virtio=02:AB:")


async def test_a_user_who_may_allocate_there_chooses_any_rate(probe: RateProbe) -> None:
    assert await probe.rate("clone", newid="200", full="1", storage="shared", bwlimit="0") == 0
    assert await probe.rate("move_disk", disk="scsi0", storage="shared", bwlimit="9000") == 9000
    assert await probe.rate("migrate", target="n2", with_local_disks="1", bwlimit="9000") == 9000


async def test_other_users_may_only_lower_the_rate(probe: RateProbe) -> None:
    assert await probe.rate("clone", USER, newid="200", full="1", storage="shared", bwlimit="0") == 300
    assert await probe.rate("move_disk", USER, disk="scsi0", storage="shared", bwlimit="9000") == 500
    assert await probe.rate("migrate", USER, target="n2", with_local_disks="1", bwlimit="50") == 50


CREATE, CONFIG = "POST /nodes/n1/qemu", "/nodes/n1/qemu/101/config"
IMPORT = "POST /kvorum/nodes/n1/qemu/101/import-disk"


@pytest.fixture
async def image(tmp_path: Path, probe: RateProbe) -> str:
    """Returns the path of an image to import.

    Also creates a volume on the storage ``shared``, and sets bandwidth limits for restores.
    """
    config = probe.world.shared.read("storage.cfg")
    assert config is not None
    limited = config.text.replace("bwlimit clone=300", "bwlimit restore=700,clone=300")
    limited = limited.replace("\tshared 1\n", "\tshared 1\n\tbwlimit restore=600\n")
    await probe.world.shared.write("storage.cfg", limited)
    await probe.world.nodes["n1"].storages.get("shared").allocate(100, 1 << 20, "raw")
    path = tmp_path / "image.raw"
    path.write_bytes(bytes(1 << 20))
    return str(path)


async def test_an_import_keeps_to_the_storage_s_limit_for_restores(probe: RateProbe, image: str) -> None:
    disk = f"local:0,import-from={image}"
    assert await probe.import_rate(CREATE, vmid="200", scsi0=disk) == 700
    assert await probe.import_rate(f"PUT {CONFIG}", scsi0=disk) == 700
    assert await probe.import_rate(f"POST {CONFIG}", scsi1=disk) == 700
    assert await probe.import_rate(IMPORT, source=image, storage="local") == 700


async def test_a_user_who_may_allocate_there_imports_at_any_rate(probe: RateProbe, image: str) -> None:
    disk = f"local:0,import-from={image}"
    assert await probe.import_rate(CREATE, vmid="200", scsi0=disk, bwlimit="0") == 0
    assert await probe.import_rate(CREATE, vmid="201", scsi0=disk, bwlimit="9000") == 9000
    source = {"source": image, "storage": "local"}
    assert await probe.import_rate(IMPORT, bwlimit="0", **source) == 0
    assert await probe.import_rate(IMPORT, bwlimit="50", **source) == 50


async def test_an_import_from_a_storage_keeps_to_its_limit_too(probe: RateProbe, image: str) -> None:
    disk = "local:0,import-from=shared:100/vm-100-disk-0.raw"
    assert await probe.import_rate(CREATE, USER, vmid="200", scsi0=disk) == 600
    assert await probe.import_rate(CREATE, USER, vmid="201", scsi0=disk, bwlimit="9000") == 600
    assert await probe.import_rate(CREATE, USER, vmid="202", scsi0=disk, bwlimit="50") == 50


async def test_without_storage_limits_the_clusters_limit_applies(probe: RateProbe, image: str) -> None:
    await probe.world.shared.write("datacenter.cfg", "bwlimit: default=1000,restore=800\n")
    config = probe.world.shared.read("storage.cfg")
    assert config is not None
    await probe.world.shared.write("storage.cfg", config.text.replace("restore=700,", ""))
    disk = f"local:0,import-from={image}"
    assert await probe.import_rate(CREATE, vmid="200", scsi0=disk) == 800

"""Tests that a guest boots from its first disk, unless the user has chosen another order."""

from __future__ import annotations

from pathlib import Path

import pytest
from method_world import World
from skips import needs_qemu

from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.model.vm_config.boot import boot_order_for_new_disk
from kvorum.guests.operations.vm.methods import configuration, disks

CARD = "net0: virtio=BC:24:11:00:00:01\n"
DRIVE = "ide2: none,media=cdrom\n"
DISK = "local:100/vm-100-disk-0.raw,size=1M"


@pytest.mark.parametrize(
    ("settings", "boot"),
    [
        (f"boot: order=net0\n{CARD}", "order=scsi0;net0"),
        (f"boot: order=ide2;net0\n{DRIVE}{CARD}", "order=scsi0;ide2;net0"),
        (f"boot: order=net0\nefidisk0: {DISK}\n{CARD}", "order=scsi0;net0"),
        (f"boot: order=net0;ide2\n{DRIVE}{CARD}", None),
        (f"boot: order=net0\nscsi5: {DISK}\n{CARD}", None),
        (f"boot: order=net0\n{CARD}\n[PENDING]\nscsi5: {DISK}\n", None),
        (f"boot: order=net0;scsi0\n{CARD}", None),
        (f"boot: cdn\n{CARD}", None),
        (CARD, None),
    ],
)
def test_the_first_disk_joins_the_default_boot_order(settings: str, boot: str | None) -> None:
    config = VmConfig.parse(100, settings)
    assert boot_order_for_new_disk(config, {"scsi10": DISK, "scsi0": DISK})[0].get("boot") == boot


@pytest.mark.parametrize(
    "changes", [{"ide0": "none,media=cdrom"}, {"efidisk0": DISK}, {"scsi0": DISK, "boot": "order=net0"}]
)
def test_other_drives_and_explicit_orders_change_nothing(changes: dict[str, str]) -> None:
    assert boot_order_for_new_disk(VmConfig.parse(100, f"boot: order=net0\n{CARD}"), changes) == ({}, "")


@pytest.mark.parametrize("new", ["ide0", "sata0", "scsi0", "scsi3", "virtio0"])
def test_a_further_disk_never_takes_the_place_of_the_one_that_the_guest_boots_from(new: str) -> None:
    config = VmConfig.parse(100, f"{DRIVE}{CARD}scsi1: {DISK}\n")
    edited = config.edit({new: DISK}).edit(boot_order_for_new_disk(config, {new: DISK})[0])
    assert edited.boot_devices == config.boot_devices == ("scsi1", "ide2", "net0")


@needs_qemu
@pytest.mark.parametrize("operation", ["import with a target", "import, then attach", "import-from"])
@pytest.mark.parametrize(
    ("order", "expected_order", "message"),
    [
        ("ide2;net0", "scsi0;ide2;net0", "is now first"),
        ("net0;ide2", "net0;ide2", "'net0;ide2' is unchanged"),
    ],
)
async def test_every_kind_of_import_respects_the_order_and_reports_it(
    tmp_path: Path, operation: str, order: str, expected_order: str, message: str
) -> None:
    world = World(tmp_path)
    await world.setup()
    source = tmp_path / "source.raw"
    source.write_bytes(bytes(1 << 20))
    await world.do(
        configuration.create, {"net0": "virtio", "ide2": "none,media=cdrom", "boot": f"order={order}"}
    )
    image = {"source": str(source), "storage": "local"}
    if operation == "import with a target":
        await world.do(disks.import_disk, {**image, "target-disk": "scsi0"})
    elif operation == "import-from":
        await world.do(configuration.update_task, {"scsi0": f"local:0,import-from={source}"})
    else:
        await world.do(disks.import_disk, image)
        config = world.config()
        assert config is not None
        await world.do(configuration.update_task, {"scsi0": config.settings["unused0"]})
    config = world.config()
    assert config is not None
    assert config.settings["boot"] == f"order={expected_order}"
    assert sum(message in line for line in world.log.lines) == 1

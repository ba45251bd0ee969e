"""Tests that no operation on a guest moves or removes an attached volume of another owner.

This module lists every method that changes a guest. A new method must be added.
"""

from __future__ import annotations

import contextlib
import functools
import shutil
import subprocess
import tempfile
from collections.abc import AsyncIterator, Mapping
from pathlib import Path

import guests_world
import pytest
from generators.declarations import all_methods
from guests_world import World
from skips import needs_qemu
from stand_ins import Everything

from kvorum.api.declaration import Context, Identity, Work
from kvorum.core.errors import KvorumError
from kvorum.core.guest_errors import MigrationFailed
from kvorum.guests.model.config import Disk
from kvorum.guests.model.config.drives import is_foreign, owned
from kvorum.guests.model.vm_config import VmConfig
from kvorum.storage.names import owner

pytestmark = needs_qemu

FOREIGN = "local:9998/vm-9998-pvc-0c5e-100-bb.qcow2"
"""A name in the style of the Kubernetes CSI plugin. It contains the guest's id by chance."""
OWN = "local:100/vm-100-disk-0.qcow2"
REFERENCES = {
    "drive": f"scsi1: {FOREIGN},size=1M\n",
    "unused": f"unused0: {FOREIGN}\n",
    "drive that waits": f"\n[PENDING]\nscsi1: {FOREIGN},size=1M\n",
    "drive to be destroyed": f"scsi1: {FOREIGN},size=1M\n\n[PENDING]\ndelete: !scsi1\n",
    "snapshot": f"parent: one\n\n[one]\nscsi0: {OWN},size=1M\nscsi1: {FOREIGN},size=1M\nsnaptime: 1\n",
    "memory of a snapshot": f"parent: one\n\n[one]\nscsi0: {OWN},size=1M\nsnaptime: 1\nvmstate: {FOREIGN}\n",
}
_VM = "/nodes/{node}/qemu/{vmid}"
CALLS: Mapping[str, list[dict[str, object]]] = {
    f"POST {_VM}/migrate": [{"target": "n2"}, {"target": "n2", "targetstorage": "shared"}],
    f"POST {_VM}/clone": [{"newid": 101}, {"newid": 101, "snapname": "one"}],
    f"POST {_VM}/template": [{}, {"disk": "scsi1"}],
    f"POST {_VM}/move_disk": [
        {"disk": key, "delete": 1, **target}
        for key in ("scsi1", "unused0")
        for target in ({"storage": "shared"}, {"storage": "local", "format": "raw"})
    ] + [{"disk": key, "target-vmid": 102} for key in ("scsi1", "unused0")],
    f"PUT {_VM}/unlink": [{"idlist": "scsi1,unused0", "force": 1}],
    f"PUT {_VM}/config": [
        {"delete": "scsi1", "force": 1}, {"delete": "unused0"}, {"scsi1": "local:0.001"}, {"revert": "scsi1"},
    ],
    f"POST {_VM}/config": [{"delete": "scsi1", "force": 1}],
    f"POST {_VM}/snapshot": [{"snapname": "two"}],
    f"POST {_VM}/snapshot/{{snapname}}/rollback": [{"snapname": "one"}],
    f"DELETE {_VM}/snapshot/{{snapname}}": [{"snapname": "one"}, {"snapname": "one", "force": 1}],
    f"POST {_VM}/status/start": [{}],
    f"DELETE {_VM}": [{}],
    f"POST /kvorum{_VM}/import-disk": [{"source": "IMAGE", "storage": "local", "target-disk": "scsi1"}],
    f"POST /kvorum{_VM}/virtio": [{"step": "undo"}, {"step": "switch"}],
    "POST /kvorum/nodes/{node}/rescan": [{}],
    "POST /kvorum/nodes/{node}/leftovers": [{"orphans": 1}],
}  # fmt: skip
"""For each method, the parameters with which the tests call it."""
TOUCH_NO_VOLUMES = frozenset({
    f"PUT {_VM}/resize",  # only enlarges a volume; the volume's owner uses this method itself
    f"PUT {_VM}/cloudinit", f"POST {_VM}/monitor", f"PUT {_VM}/sendkey", f"POST {_VM}/spiceproxy",
    f"PUT {_VM}/snapshot/{{snapname}}/config", f"POST {_VM}/termproxy", f"POST {_VM}/vncproxy",
    f"POST /kvorum{_VM}/import-ovf", f"POST /kvorum{_VM}/restore",  # they make a new guest
    f"POST /kvorum{_VM}/import",
    f"POST /kvorum{_VM}/enroll-efi-keys",  # only reads the old disk, and makes a new one
    f"POST /kvorum{_VM}/unlock", f"PUT /kvorum{_VM}/check", f"DELETE /kvorum{_VM}/check",
    *(f"POST {_VM}/status/{verb}" for verb in ("reboot", "reset", "resume", "shutdown", "stop", "suspend")),
})  # fmt: skip


@functools.cache
def declared() -> dict[str, object]:
    methods = {f"{method.verb} {method.path}": method for method in all_methods() if method.verb != "GET"}
    node_wide = [f"POST /kvorum/nodes/{{node}}/{name}" for name in ("rescan", "leftovers")]
    return {
        name: method
        for name, method in methods.items()
        if name in node_wide
        or ("/qemu/{vmid}" in name and not any(p in name for p in ("/agent", "guest-exec")))
    }


def test_every_method_that_changes_a_guest_is_tried_or_touches_no_volumes() -> None:
    incoming = {name for name in declared() if "/incoming/" in name}
    firewall = {name for name in declared() if "/firewall/" in name}  # these change only its own files
    assert declared().keys() - incoming - firewall == CALLS.keys() | TOUCH_NO_VOLUMES


@functools.cache
def image(*, with_snapshot: bool) -> bytes:
    with tempfile.NamedTemporaryFile() as file:
        subprocess.run(["qemu-img", "create", "-q", "-f", "qcow2", file.name, "1M"], check=True)
        if with_snapshot:
            subprocess.run(["qemu-img", "snapshot", "-c", "one", file.name], check=True)
        return file.read()


class Guest:
    """VM 100 with its own disk, and one of the ``REFERENCES`` to another owner's volume."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.node = world.nodes["n1"]
        self.ctx = Context(self.node.store, self.node.services, Identity("root@pam"), Everything())

    async def setup(self, reference: str) -> None:
        for path in (self.foreign_path, self.own_path, self.world.root / "new.qcow2"):
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(image(with_snapshot=path == self.own_path))
        main, _, sections = REFERENCES[reference].partition("\n\n")
        text = f"memory: 32\nscsi0: {OWN},size=1M\nvga: none\n{main.strip()}\n"
        await self.world.shared.write("nodes/n1/qemu-server/100.conf", f"{text}\n{sections}")
        await self.world.shared.write("nodes/n1/qemu-server/102.conf", "memory: 32\nvga: none\n")

    @property
    def foreign_path(self) -> Path:
        return self.world.root / "local/images" / FOREIGN.partition(":")[2]

    @property
    def own_path(self) -> Path:
        return self.world.root / "local/images" / OWN.partition(":")[2]

    async def call(self, name: str, parameters: Mapping[str, object]) -> None:
        method = declared()[name]
        accepted = {field.alias or key for key, field in method.parameters.model_fields.items()}
        params = {key: value for key, value in {"node": "n1", "vmid": 100}.items() if key in accepted}
        params |= {key: str(self.world.root / "new.qcow2") if value == "IMAGE" else value
                  for key, value in parameters.items()}  # fmt: skip
        done = await method.handler(self.ctx, method.parameters.model_validate(params))
        if isinstance(done, Work):
            await done.run(self.world.log)


@pytest.fixture
async def guest(tmp_path: Path) -> AsyncIterator[Guest]:
    world = World(tmp_path, await guests_world.qemu_facts())
    await world.setup()
    yield Guest(world)
    await world.close()


@pytest.mark.parametrize("reference", REFERENCES)
@pytest.mark.parametrize("name", CALLS)
async def test_a_foreign_volume_survives_every_operation_on_the_guest(
    guest: Guest, name: str, reference: str
) -> None:
    for parameters in CALLS[name]:
        shutil.rmtree(guest.world.root / "local/images", ignore_errors=True)
        for vmid in (100, 101, 102):
            for node in ("n1", "n2"):
                with contextlib.suppress(KvorumError):
                    await guest.world.nodes[node].manager.registry.remove(vmid, "root@pam")
        await guest.setup(reference)
        before = guest.foreign_path.read_bytes()
        with contextlib.suppress(KvorumError):
            await guest.call(name, parameters)
        assert guest.foreign_path.read_bytes() == before, parameters
        for node in ("n1", "n2"):
            with contextlib.suppress(KvorumError):
                await guest.world.nodes[node].manager.stop(100)
        with contextlib.suppress(KvorumError):
            await guest.call(f"DELETE {_VM}", {})
        await guest.call("POST /kvorum/nodes/{node}/leftovers", {"orphans": 1})
        assert guest.foreign_path.read_bytes() == before, parameters


@pytest.mark.parametrize("running", [False, True])
@pytest.mark.parametrize(
    ("reference", "message"),
    [
        (
            "drive",
            r"scsi1 is .* belongs to another VM \(9998\); detach it \(qm disk unlink 100",
        ),
        ("unused", "unused0 is"),
        ("drive that waits", r"revert the pending change \(qm set 100 --revert scsi1\)"),
        ("snapshot", r"scsi1 of snapshot 'one' is .* delete the snapshot \(qm delsnapshot 100 one\) first"),
    ],
)
async def test_a_migration_is_refused_with_the_volume_its_owner_and_the_remedy(
    guest: Guest, reference: str, message: str, running: bool
) -> None:
    await guest.setup(reference)
    if running:
        if "waits" in reference:
            text = guest.node.manager.registry.file(100).text
            await guest.world.shared.write("nodes/n1/qemu-server/100.conf", text.partition("\n\n")[0] + "\n")
        await guest.node.manager.start(100)
        if "waits" in reference:
            await guest.world.shared.write("nodes/n1/qemu-server/100.conf", text)
    with pytest.raises(MigrationFailed, match=message):
        await guest.world.migration(with_local_disks=True).run()
    assert guest.foreign_path.exists() and guest.own_path.exists()


async def test_a_foreign_volume_on_a_shared_storage_does_not_hinder_a_migration(guest: Guest) -> None:
    await guest.setup("drive")
    shared = guest.world.root / "shared/images/9998" / guest.foreign_path.name
    shared.parent.mkdir(parents=True)
    guest.foreign_path.rename(shared)
    text = guest.node.manager.registry.file(100).text.replace("local:9998", "shared:9998")
    await guest.world.shared.write("nodes/n1/qemu-server/100.conf", text)
    await guest.world.migration().run()
    file = guest.world.shared.read("nodes/n2/qemu-server/100.conf")
    assert file is not None and "scsi1: shared:9998/" in file.text and shared.exists()


@pytest.mark.parametrize(
    ("volume", "belongs_to", "goes_with_100"),
    [
        ("local:100/vm-100-disk-0.raw", 100, True),
        ("zp:vm-100-disk-0", 100, True),
        ("zp:base-99-disk-0/vm-100-disk-0", 100, True),
        ("local:99/base-99-disk-0.raw/100/vm-100-disk-0.qcow2", 100, True),
        ("local:100/base-100-disk-0.raw/101/vm-101-disk-0.qcow2", 101, False),
        ("local:9998/vm-9998-pvc-100-x.raw", 9998, False),
        ("zp:vm-9998-pvc-100-x", 9998, False),
        ("local:100/vm-9998-pvc-x.raw", 100, False),  # in the guest's folder, but with another guest's name
        ("local:9998/vm-100-disk-0.raw", 9998, False),
        ("local:iso/vm-100-disk-0.iso", None, False),
        ("local:import/vm-100-disk-0.raw", None, False),
    ],
)
def test_a_volumes_name_decides_its_owner(volume: str, belongs_to: int | None, goes_with_100: bool) -> None:
    disk = Disk(volume, {})
    assert disk.volume is not None and owner(disk.volume) == belongs_to
    assert is_foreign(100, disk) == (belongs_to != 100)
    assert (owned(100, disk) is not None) == goes_with_100


def test_a_foreign_volume_is_not_kept_as_unused() -> None:
    config = VmConfig.parse(100, f"scsi0: {OWN}\nscsi1: {FOREIGN}\n")
    after = config.changed({}, frozenset({"scsi0", "scsi1"}))
    assert [disk.file for disk in after.unused.values()] == [OWN]

"""Tests that a call fails at once, and not in its task, if the error can be known beforehand.

Every method that starts a task is called with valid and invalid values, for a guest in each state. If a task
starts, it must not fail.
"""

from __future__ import annotations

import itertools
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import msgspec
import pytest
from fake_qemu import Qemu
from generators.declarations import all_methods
from guests_world import Node, World
from stand_ins import Everything, Lines

from kvorum.api.declaration import Context, Identity, Method, Work
from kvorum.core.errors import KvorumError
from kvorum.core.guest_errors import DiskDamaged
from kvorum.guests.vm.machine.commandline import NodeFacts

DISK = "local:100/vm-100-disk-0.raw"
TEXT = f"name: web\nmemory: 32\nscsi0: {DISK},size=1M\nide2: none,media=cdrom\n"
FACTS = NodeFacts("qemu", "10.0.2", "tcg", {"pc": "pc-i440fx-10.0"})
STATES = {
    "stopped": TEXT,
    "running": TEXT,
    "missing": "",
    "locked": f"{TEXT}lock: backup\n",
    "protected": f"{TEXT}protection: 1\n",
    "template": f"{TEXT}template: 1\n",
    "without quorum": TEXT,
    "without its disk": TEXT.replace("disk-0", "disk-7"),
}
_QEMU, _VM = "/nodes/{node}/qemu", "/nodes/{node}/qemu/{vmid}"
CALLS: dict[str, list[dict[str, object]]] = {
    f"POST {_QEMU}": [
        {"vmid": 200},
        {"vmid": 200, "scsi0": "nowhere:1"},
        {"vmid": 200, "scsi0": "local:1,format=qed"},
        {"vmid": 200, "scsi0": "local:0,import-from=/nowhere.img"},
        {"vmid": 200, "scsi0": "local:200/vm-200-disk-0.raw"},
        {"vmid": 200, "ide2": "nowhere:cloudinit"},
        {"vmid": 100},
    ],
    f"DELETE {_VM}": [{}, {"destroy-unreferenced-disks": True}],
    f"POST {_VM}/config": [
        {"cores": "2"}, {"scsi1": "nowhere:1"}, {"scsi1": "local:100/vm-100-disk-9.raw"},
        {"cores": "2", "delete": "cores"}, {"digest": "0" * 40, "cores": "2"},
    ],
    f"PUT {_VM}/resize": [
        {"disk": "scsi0", "size": "2M"}, {"disk": "scsi0", "size": "512K"}, {"disk": "ide2", "size": "2M"},
        {"disk": "scsi7", "size": "2M"}, {"disk": "tpmstate0", "size": "2M"},
    ],
    f"POST {_VM}/clone": [{"newid": 200}, {"newid": 100}, {"newid": 200, "storage": "nowhere"}],
    f"POST {_VM}/template": [{}, {"disk": "scsi7"}],
    f"POST {_VM}/migrate": [{"target": "n1"}, {"target": "n9"}],
    f"POST {_VM}/move_disk": [
        {"disk": "scsi0", "storage": "nowhere"}, {"disk": "scsi7", "storage": "shared"},
        {"disk": "scsi0", "target-vmid": 300},
    ],
    f"POST {_VM}/snapshot": [{"snapname": "s1"}, {"snapname": "current"}],
    f"DELETE {_VM}/snapshot/{{snapname}}": [{"snapname": "s9"}],
    f"POST {_VM}/snapshot/{{snapname}}/rollback": [{"snapname": "s9"}],
    f"POST {_VM}/status/start": [{}],
    f"POST {_VM}/status/stop": [{}],
    f"POST {_VM}/status/shutdown": [{}],
    f"POST {_VM}/status/reboot": [{}],
    f"POST {_VM}/status/reset": [{}],
    f"POST {_VM}/status/suspend": [{}, {"todisk": True, "statestorage": "nowhere"}],
    f"POST {_VM}/status/resume": [{}],
    "POST /kvorum/nodes/{node}/qemu/{vmid}/import-disk": [
        {"source": "/nowhere.img", "storage": "local"}, {"source": "/nowhere.img", "storage": "nowhere"},
    ],
    "POST /kvorum/nodes/{node}/qemu/{vmid}/import-ovf": [{"manifest": "/nowhere.ovf", "storage": "local"}],
    f"POST /kvorum{_VM}/import": [{"vmid": 200, "source": "/nowhere.vmx", "storage": "local"}],
    "DELETE /kvorum/nodes/{node}/imports": [{"source": "/nowhere.vmx"}],
    f"POST /kvorum{_VM}/enroll-efi-keys": [{}],
    "POST /kvorum/nodes/{node}/launch": [{"image": "none"}, {"storage": "nowhere"}],
    "DELETE /kvorum/nodes/{node}/vm-images/{image}": [{"image": "debian"}],
    "POST /kvorum/nodes/{node}/rescan": [{"vmid": 999}],
}  # fmt: skip
COPIES_A_RUNNING_DISK = (f"POST {_VM}/clone", "running")
MANY = ("startall", "stopall", "suspendall", "migrateall", "/guests/", "bulk", "leftovers", "host")
"""Parts of the paths of methods that act on many guests.

These methods are not tested here, because their tasks log a warning for each guest that fails.
"""
BEGIN_TASKS = {
    f"{method.verb} {method.path}": method
    for method in all_methods()
    if method.task
    and method.handler.__module__.startswith(
        ("kvorum.guests.operations.methods", "kvorum.guests.operations.vm")
    )
    and not any(word in method.path for word in MANY)
}


class ReachedQemuError(KvorumError):
    """The task has reached the point where it starts QEMU."""


@pytest.fixture
async def world(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[World]:
    world = World(tmp_path, FACTS)
    await world.setup()
    images = tmp_path / "local/images/100"
    images.mkdir(parents=True)
    (images / "vm-100-disk-0.raw").write_bytes(bytes(1 << 20))

    async def begin(*_: object, **__: object) -> None:
        raise ReachedQemuError

    monkeypatch.setattr(world.nodes["n1"].manager.starter, "start", begin)
    yield world
    await world.nodes["n1"].manager.detach()


async def enter_state(world: World, state: str) -> None:
    node = world.nodes["n1"]
    if STATES[state]:
        await world.shared.write("nodes/n1/qemu-server/100.conf", STATES[state])
    if state == "running":
        qemu: Any = Qemu(node.manager.registry.config(100))
        node.manager.starter.files.directory.mkdir(parents=True, exist_ok=True)
        node.manager.adopt(qemu)
    if state == "without quorum":
        world.shared.set_membership(msgspec.structs.replace(world.shared.membership, quorate=False))


def context(world: World, node: Node) -> Context:
    return Context(node.store, node.services, Identity("root@pam"), Everything())


def test_every_method_that_starts_a_task_is_covered() -> None:
    assert BEGIN_TASKS.keys() == CALLS.keys()


@pytest.mark.parametrize(
    ("state", "name", "values"),
    [
        (state, name, values)
        for name, variants in CALLS.items()
        for values in variants
        for state in STATES
        if (name, state) != COPIES_A_RUNNING_DISK  # the stand-in for QEMU copies no disks
    ],
    ids=(f"{number}" for number in itertools.count()),
)
async def test_predictable_errors_are_raised_before_a_task_starts(
    world: World, state: str, name: str, values: dict[str, object]
) -> None:
    await enter_state(world, state)
    method: Method = BEGIN_TASKS[name]
    params = {"node": "n1", "vmid": 100, **values}
    accepted = {field.alias or key for key, field in method.parameters.model_fields.items()}
    parameters = method.parameters.model_validate({k: v for k, v in params.items() if k in accepted})
    try:
        work = await method.handler(context(world, world.nodes["n1"]), parameters)
    except KvorumError as error:
        assert 400 <= error.code < 600 and str(error)
        return
    assert isinstance(work, Work)
    try:
        await work.run(Lines())
    except ReachedQemuError:
        pass
    except DiskDamaged as error:  # a failed start looks at the disks
        assert isinstance(error.__cause__, ReachedQemuError)

"""Tests the parameter ``digest``, which is an optimistic lock.

It must work wherever the Proxmox VE API has it, and an outdated digest must be refused.
"""

from __future__ import annotations

from pathlib import Path

import pytest
from built import services_in
from generators.declarations import all_methods
from memory_store import MemoryStore

from kvorum.api.access import AccessAuthority
from kvorum.api.declaration import Context, Identity
from kvorum.core.errors import Conflict
from kvorum.guests.operations.vm.methods import configuration, reading
from kvorum.guests.operations.vm.methods.configuration import ConfigParameters
from kvorum.guests.operations.vm.methods.reading import ReadParameters
from kvorum.storage.methods import storages as storage
from kvorum.storage.methods.storages import StoragePath, UpdateParameters

METHODS_WITH_DIGEST = """
POST /nodes/{node}/hosts
POST /nodes/{node}/qemu/{vmid}/config
POST /nodes/{node}/qemu/{vmid}/move_disk
PUT /access/domains/{realm}
PUT /cluster/acme/plugins/{id}
PUT /cluster/ha/groups/{group}
PUT /cluster/ha/resources/{sid}
PUT /cluster/ha/rules/{rule}
PUT /cluster/metrics/server/{id}
PUT /cluster/replication/{id}
PUT /nodes/{node}/config
PUT /nodes/{node}/qemu/{vmid}/config
PUT /nodes/{node}/qemu/{vmid}/resize
PUT /storage/{storage}
"""
"""The methods of the Proxmox VE API that take ``digest``, except those for SDN, the firewall and the like."""

REFUSED = r"^detected modified configuration - file changed by other user\? Try again\.$"
OLD = "0" * 40
VM = "name: before\nmemory: 64\n"


@pytest.fixture
async def ctx(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Context:
    store = MemoryStore("n1")
    await store.write("nodes/n1/qemu-server/100.conf", VM)
    await store.write("storage.cfg", f"dir: local\n\tpath {tmp_path}\n\tcontent images\n")
    services = services_in(tmp_path, store)
    return Context(store, services, Identity("root@pam"), AccessAuthority(store))


def test_every_method_that_should_takes_a_digest() -> None:
    expected = set(METHODS_WITH_DIGEST.split("\n")) - {""}
    declared = {f"{method.verb} {method.path}": method.parameters.model_fields for method in all_methods()}
    without_digest = [key for key in sorted(expected & declared.keys()) if "digest" not in declared[key]]
    assert without_digest == []
    assert len(expected & declared.keys()) >= 3


async def test_a_guests_configuration_is_changed_only_with_the_current_digest(
    ctx: Context, tmp_path: Path
) -> None:
    seen = (await reading.read(ctx, ReadParameters(node="n1", vmid=100)))["digest"]
    await configuration.update(ctx, ConfigParameters(node="n1", vmid=100, name="after", digest=seen))
    for change in ({"name": "late"}, {"delete": "memory"}, {"scsi0": "local:1"}):
        with pytest.raises(Conflict, match=REFUSED) as refused:
            await configuration.update(ctx, ConfigParameters(node="n1", vmid=100, digest=seen, **change))
        assert refused.value.code == 500
        with pytest.raises(Conflict, match=REFUSED):
            await configuration.update_task(ctx, ConfigParameters(node="n1", vmid=100, digest=seen, **change))
    file = ctx.store.read("nodes/n1/qemu-server/100.conf")
    assert file is not None and file.text == VM.replace("before", "after")
    assert not list(tmp_path.rglob("vm-100-disk*")), "no disk was made for a change that is refused"


async def test_a_change_that_comes_between_the_check_and_the_write_is_refused_too(
    ctx: Context, monkeypatch: pytest.MonkeyPatch
) -> None:
    store = ctx.store
    seen = (await reading.read(ctx, ReadParameters(node="n1", vmid=100)))["digest"]
    transact = store.transact

    async def overtaken(*args: object, **kwargs: object) -> int:
        monkeypatch.undo()
        await store.write("nodes/n1/qemu-server/100.conf", VM + "onboot: 1\n")
        return await transact(*args, **kwargs)  # type: ignore[arg-type]

    monkeypatch.setattr(store, "transact", overtaken)
    with pytest.raises(Conflict, match="another user changed"):
        await configuration.update(ctx, ConfigParameters(node="n1", vmid=100, name="late", digest=seen))
    file = store.read("nodes/n1/qemu-server/100.conf")
    assert file is not None and file.text == VM + "onboot: 1\n"


async def test_a_storage_is_changed_only_with_the_current_digest(ctx: Context) -> None:
    seen = (await storage.read(ctx, StoragePath(storage="local")))["digest"]
    await storage.update(ctx, UpdateParameters(storage="local", content="images,iso", digest=str(seen)))
    for digest in (str(seen), OLD):
        with pytest.raises(Conflict, match=REFUSED):
            await storage.update(ctx, UpdateParameters(storage="local", content="iso", digest=digest))
    file = ctx.store.read("storage.cfg")
    assert file is not None and "content images,iso" in file.text

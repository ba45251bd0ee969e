"""Tests that destroying a guest removes the permissions on it, because its id may be reused."""

from __future__ import annotations

from pathlib import Path

import pytest
from guests_world import Lines
from stand_ins import Everything
from tenants import MINE, Tenants

from kvorum.api.access import read_users
from kvorum.api.declaration import Context, Identity, Work
from kvorum.core.errors import Conflict, ParameterError, PermissionDenied
from kvorum.guests.operations.vm.methods import configuration
from kvorum.store import Expect, Operation

USERS = """user:root@pam:1:0::::::
user:a@pve:1:0::::::
user:b@pve:1:0::::::
# a note
pool:both::100,200:local:
acl:1:/vms:a@pve:PVEAuditor:
acl:1:/vms/100:a@pve,b@pve:PVEVMAdmin:
acl:0:/vms/1000:b@pve:PVEVMAdmin:
"""
REMAINING_RIGHTS = """user:root@pam:1:0::::::
user:a@pve:1:0::::::
user:b@pve:1:0::::::
# a note
pool:both::200:local:
acl:1:/vms:a@pve:PVEAuditor:
acl:0:/vms/1000:b@pve:PVEVMAdmin:
"""


@pytest.fixture
async def tenants(tmp_path: Path) -> Tenants:
    world = Tenants(tmp_path)
    await world.setup()
    await world.store.write("user.cfg", USERS)
    return world


async def destroy(tenants: Tenants, **more: object) -> None:
    work = await tenants.call("DELETE /nodes/{node}/qemu/{vmid}", {(f"/vms/{MINE}", "VM.Allocate")}, **more)
    assert isinstance(work, Work)
    await work.run(Lines())


def users(tenants: Tenants) -> str:
    file = tenants.store.read("user.cfg")
    assert file is not None
    return file.text


@pytest.mark.parametrize("purge", [False, True])
async def test_permissions_and_pool_membership_are_removed_with_the_guest(
    tenants: Tenants, purge: bool
) -> None:
    await destroy(tenants, purge=purge)
    assert users(tenants) == REMAINING_RIGHTS


async def test_rights_granted_meanwhile_on_other_guests_are_kept(
    tenants: Tenants, monkeypatch: pytest.MonkeyPatch
) -> None:
    transact, added = tenants.store.transact, "acl:1:/vms/200:b@pve:PVEVMUser:\n"

    async def racing_transact(
        operations: list[Operation], expect: tuple[Expect, ...] = (), **more: object
    ) -> int:
        monkeypatch.setattr(tenants.store, "transact", transact)
        await tenants.store.write("user.cfg", USERS + added)
        return await transact(operations, expect, **more)  # type: ignore[arg-type]

    monkeypatch.setattr(tenants.store, "transact", racing_transact)
    await destroy(tenants)
    assert users(tenants) == REMAINING_RIGHTS + added


async def test_a_guest_that_was_changed_meanwhile_is_not_removed(
    tenants: Tenants, monkeypatch: pytest.MonkeyPatch
) -> None:
    transact = tenants.store.transact

    async def racing_transact(
        operations: list[Operation], expect: tuple[Expect, ...] = (), **more: object
    ) -> int:
        monkeypatch.setattr(tenants.store, "transact", transact)
        await tenants.store.write("nodes/n1/qemu-server/100.conf", "cores: 2\n")
        return await transact(operations, expect, **more)  # type: ignore[arg-type]

    monkeypatch.setattr(tenants.store, "transact", racing_transact)
    with pytest.raises(Conflict):
        await destroy(tenants)
    assert users(tenants) == USERS and tenants.settings(MINE) == {"cores": "2"}


async def test_creating_a_guest_reports_existing_rights_on_its_id(tenants: Tenants) -> None:
    await tenants.store.write("user.cfg", USERS.replace("/vms/100", "/vms/101").replace("100,200", "101,200"))
    granted = {("/vms/101", "VM.Allocate")}
    work = await tenants.call("POST /nodes/{node}/qemu", granted, vmid=101, memory="32")
    assert isinstance(work, Work)
    log = Lines()
    await work.run(log)
    message = "a@pve has PVEVMAdmin; b@pve has PVEVMAdmin; it is in pool 'both'"
    assert f"VM 101: these permissions already exist: {message}" in log.lines
    assert read_users(tenants.store).pools["both"].vms == {101, 200}


async def test_a_new_guest_joins_the_pool_whose_right_allowed_its_creation(tenants: Tenants) -> None:
    granted, create_method = {("/pool/both", "VM.Allocate")}, "POST /nodes/{node}/qemu"
    with pytest.raises(PermissionDenied, match=r"/vms/101, VM.Allocate"):
        await tenants.call(create_method, granted, vmid=101, memory="32")
    with pytest.raises(ParameterError, match="pool 'none' does not exist"):
        await tenants.call(create_method, {("/vms/101", "VM.Allocate")}, vmid=101, pool="none")
    work = await tenants.call(create_method, granted, vmid=101, memory="32", pool="both")
    assert isinstance(work, Work)
    await work.run(Lines())
    assert read_users(tenants.store).pools["both"].vms == {100, 101, 200}


JOBS = (
    "vzdump: alone\n\tvmid 100\n\n"
    "vzdump: several\n\tvmid 1000,100,200\n\n"
    "vzdump: others\n\tall 1\n\texclude 100,200\n\n"
    "vzdump: rest\n\texclude 100\n\n"
    "vzdump: apart\n\tvmid 200 1000\n\n"
    "realm-sync: corp\n\tvmid 100\n"
)
JOBS_LEFT = (
    "vzdump: several\n\tvmid 1000,200\n\n"
    "vzdump: others\n\tall 1\n\texclude 200\n\n"
    "vzdump: rest\n\tall 1\n\n"
    "vzdump: apart\n\tvmid 200 1000\n\n"
    "realm-sync: corp\n\tvmid 100\n"
)


@pytest.mark.parametrize("purge", [False, True])
async def test_purge_takes_the_guest_out_of_backup_jobs(tenants: Tenants, purge: bool) -> None:
    await tenants.store.write("jobs.cfg", JOBS)
    node, services = tenants.node, tenants.node.services
    ctx = Context(node.store, services, Identity("root@pam"), Everything())
    params = configuration.DestroyParameters.model_validate({"node": "n1", "vmid": MINE, "purge": purge})
    await (await configuration.destroy(ctx, params)).run(Lines())
    file = tenants.store.read("jobs.cfg")
    named = JOBS.replace("exclude 100,200", "exclude 200").replace("exclude 100", "all 1")
    assert file is not None and file.text == (JOBS_LEFT if purge else named)

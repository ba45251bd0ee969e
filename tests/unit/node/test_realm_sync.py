"""Tests the API of realm sync jobs, and the tasks that they start."""

from __future__ import annotations

from typing import Any

import pytest
from access_world import World
from memory_store import MemoryStore

from kvorum.api.declaration import Caller, Identity, NoAudit, Services, Work
from kvorum.core.errors import KvorumError, ParameterError, PermissionDenied
from kvorum.node import realm_sync
from kvorum.server.cluster_files import add_file_checks

JOBS = "/cluster/jobs/realm-sync"
CORP = "ldap: corp\n\tserver1 ldap.example.com\n\tbase_dn dc=example\n\tuser_attr uid\n"


@pytest.fixture
async def world() -> World:
    store = MemoryStore("n1")
    await store.write("domains.cfg", f"pam: pam\n\npve: pve\n\n{CORP}")
    await store.write("user.cfg", "user:root@pam:1:0:::::\nuser:joe@pve:1:0:::::\n")
    world = World(store)
    add_file_checks(world.services, store)
    return world


async def test_a_job_is_made_shown_changed_and_deleted(world: World) -> None:
    parameters = {"realm": "corp", "schedule": "daily", "scope": "both", "remove__vanished": "acl;entry"}
    await world.call("POST", f"{JOBS}/nightly", **parameters, enable__new=0, comment="all")
    rows: Any = await world.call("GET", JOBS)
    next_run = rows[0].pop("next-run")
    expected = {"id": "nightly", "enabled": 1, "realm": "corp", "schedule": "daily", "scope": "both"}
    expected |= {"remove-vanished": "acl;entry", "enable-new": 0, "comment": "all"}
    assert rows == [expected] and next_run > 0
    await world.call("PUT", f"{JOBS}/nightly", schedule="hourly", enabled=0, delete="comment")
    changed: Any = await world.call("GET", f"{JOBS}/nightly")
    assert (changed["schedule"], changed["enabled"], "comment" in changed) == ("hourly", 0, False)
    assert "next-run" not in (await world.call("GET", JOBS))[0]  # type: ignore[index]
    await world.call("DELETE", f"{JOBS}/nightly")
    assert await world.call("GET", JOBS) == []
    with pytest.raises(KvorumError, match="no such realm-sync job 'nightly'"):
        await world.call("GET", f"{JOBS}/nightly")


@pytest.mark.parametrize(
    ("parameters", "message"),
    [
        ({"realm": "corp", "schedule": "now and then", "scope": "both"}, "schedule"),
        ({"realm": "corp", "schedule": "daily"}, "choose what to sync: users, groups or both"),
        ({"schedule": "daily", "scope": "both"}, "choose the realm"),
        (
            {"realm": "pve", "schedule": "daily", "scope": "both"},
            "only realms of type ldap and ad have a directory",
        ),
        (
            {"realm": "corp", "schedule": "daily", "scope": "both", "remove__vanished": "all"},
            "remove-vanished",
        ),
    ],
)
async def test_a_job_that_could_not_run_is_refused(
    world: World, parameters: dict[str, str], message: str
) -> None:
    with pytest.raises(ParameterError, match=message):
        await world.call("POST", f"{JOBS}/nightly", **parameters)
    assert world.store.read("jobs.cfg") is None


async def test_an_id_is_used_once_also_by_other_kinds_of_jobs(world: World) -> None:
    await world.store.write("jobs.cfg", "vzdump: nightly\n\tschedule daily\n\tall 1\n")
    with pytest.raises(ParameterError, match="'nightly' already exists"):
        await world.call("POST", f"{JOBS}/nightly", realm="corp", schedule="daily", scope="both")


async def test_a_user_who_may_not_sync_a_realm_creates_no_job_for_it(world: World) -> None:
    with pytest.raises(PermissionDenied):
        await world.call(
            "POST", f"{JOBS}/nightly", Identity("joe@pve"), realm="corp", schedule="daily", scope="both"
        )


async def test_rights_on_another_realm_change_no_job(world: World) -> None:
    await world.call("POST", f"{JOBS}/nightly", realm="corp", schedule="daily", scope="both")
    for path in ("/access/realm/staff", "/access/groups"):
        await world.call("PUT", "/access/acl", path=path, users="joe@pve", roles="Administrator")
    joe = Identity("joe@pve")
    with pytest.raises(ParameterError, match="syncs realm 'corp'"):
        await world.call("PUT", f"{JOBS}/nightly", joe, realm="staff", schedule="hourly")
    with pytest.raises(PermissionDenied):
        await world.call("PUT", f"{JOBS}/nightly", joe, realm="corp", schedule="hourly")


class Runner:
    """Collects the tasks without running them."""

    def __init__(self) -> None:
        self.works: list[Work] = []

    def start(self, work: Work, user: str) -> str:
        self.works.append(work)
        return "UPID"


async def test_a_job_starts_the_sync_of_its_realm_as_a_task(world: World) -> None:
    runner = Runner()
    caller = Caller(world.store, Services(), world.authority, runner, NoAudit())
    options = {
        "realm": "corp",
        "scope": "users",
        "remove-vanished": "acl",
        "schedule": "daily",
        "enabled": "1",
    }
    await realm_sync.start_job(world.router, caller, options)
    assert [(work.type, work.id) for work in runner.works] == [("auth-realm-sync", "corp")]
    for bad in ({"realm": "gone", "scope": "users"}, {"scope": "users"}, {"realm": "corp", "scope": "x"}):
        with pytest.raises(KvorumError):
            await realm_sync.start_job(world.router, caller, bad)

"""Tests that an edit is repeated after a conflict, so that concurrent edits of one file all succeed."""

from __future__ import annotations

import asyncio
import typing
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
from memory_store import MemoryStore
from stand_ins import Everything

from kvorum.api.access.methods import groups
from kvorum.api.declaration import Context, Identity, Services
from kvorum.backup.methods import jobs as backup_jobs
from kvorum.core.errors import Conflict, KvorumError
from kvorum.core.keep.permit import NOTHING
from kvorum.core.paths import Paths
from kvorum.guests.model.registry import config_path
from kvorum.guests.model.vm_config import VmConfig
from kvorum.ha.methods import groups as ha_groups
from kvorum.node.methods import datacenter, realm_sync
from kvorum.notifications.methods import matchers
from kvorum.replication.copies.promotion import commit
from kvorum.replication.methods import jobs as replication_jobs
from kvorum.replication.records.config import jobs
from kvorum.replication.records.primary import Branch, Move
from kvorum.replication.records.record import Failover
from kvorum.storage import Storages
from kvorum.storage.methods import storages
from kvorum.store import Delete, Edit, Expect, Member, Membership, Operation, edit_file, edit_files

WRITERS = range(100, 120)


class SlowStore(MemoryStore):
    """Lets all other tasks run before each transaction, so that concurrent edits read the same version."""

    async def transact(
        self, operations: Sequence[Operation], expect: Sequence[Expect] = (), **more: Any
    ) -> int:
        await asyncio.sleep(0)
        return await super().transact(operations, expect, **more)

    def text(self, path: str) -> str:
        return Edit(self).text(path)


@dataclass(frozen=True)
class Case:
    """An API method, and the lines of its file before and after a call. ``{n}`` is the writer's number."""

    path: str
    method: Callable[..., Awaitable[object]]
    values: Mapping[str, str]
    before: str = ""
    after: str = ""


STORAGE, MATCHER = "dir: s{n}\n\tpath /s{n}\n", "matcher: m{n}\n\tmode all\n"
BACKUP, REPLICATION = "vzdump: j{n}\n\tall 1\n", "local: {n}-0\n\ttarget n2\n"
COMMENT = "\tcomment c{n}\n"
CASES = {
    "add a storage": Case(
        "storage.cfg",
        storages.create,
        {"type": "dir", "storage": "s{n}", "path": "/s{n}", "disable": "1"},  # a test would create the folder
        after="dir: s{n}\n",
    ),
    "change a storage": Case(
        "storage.cfg", storages.update, {"storage": "s{n}", "nodes": "n1"}, STORAGE, STORAGE + "\tnodes n1\n"
    ),
    "remove a storage": Case("storage.cfg", storages.delete, {"storage": "s{n}"}, STORAGE),
    "add a matcher": Case("notifications.cfg", matchers.create, {"name": "m{n}"}, after="matcher: m{n}\n"),
    "change a matcher": Case(
        "notifications.cfg", matchers.change, {"name": "m{n}", "comment": "c{n}"}, MATCHER, MATCHER + COMMENT
    ),
    "remove a matcher": Case("notifications.cfg", matchers.delete, {"name": "m{n}"}, MATCHER),
    "change a backup job": Case(
        "jobs.cfg", backup_jobs.update, {"id": "j{n}", "comment": "c{n}"}, BACKUP, BACKUP + COMMENT
    ),
    "remove a backup job": Case("jobs.cfg", backup_jobs.delete, {"id": "j{n}"}, BACKUP),
    "remove a sync job": Case(
        "jobs.cfg", realm_sync.delete_job, {"id": "j{n}"}, "realm-sync: j{n}\n\trealm a\n"
    ),
    "change a replication job": Case(
        "replication.cfg",
        replication_jobs.update,
        {"id": "{n}-0", "comment": "c{n}"},
        REPLICATION,
        REPLICATION + COMMENT,
    ),
    "add an HA group": Case(
        "ha/groups.cfg", ha_groups.create, {"group": "g{n}", "nodes": "n1"}, after="group: g{n}\n\tnodes n1\n"
    ),
    "add a group of users": Case("user.cfg", groups.create_group, {"groupid": "g{n}"}, after="group:g{n}:"),
    "set an option": Case(
        "datacenter.cfg", datacenter.set_options, {"keyboard": "de"}, after="keyboard: de\n"
    ),
}


async def call(ctx: Context, method: Callable[..., Awaitable[object]], **values: str) -> None:
    await method(ctx, typing.get_type_hints(method)["p"].model_validate(values))


@pytest.fixture
def store() -> SlowStore:
    return SlowStore("n1")


@pytest.fixture
def ctx(store: SlowStore, tmp_path: Path) -> Context:
    services = Services()
    services.add(Storages, Storages(store, Paths.under(tmp_path), ()))
    return Context(store, services, Identity("root@pam"), Everything())


@pytest.mark.parametrize("case", CASES.values(), ids=CASES)
async def test_twenty_concurrent_edits_of_one_file_all_succeed(
    case: Case, store: SlowStore, ctx: Context
) -> None:
    await store.write(case.path, "# by hand\n\n" + "\n".join(case.before.format(n=n) for n in WRITERS))
    await asyncio.gather(
        *(
            call(ctx, case.method, **{key: text.format(n=n) for key, text in case.values.items()})
            for n in WRITERS
        )
    )
    text = store.text(case.path)
    assert text.startswith("# by hand\n")
    if case.after:
        assert [n for n in WRITERS if case.after.format(n=n) not in text] == []
    else:
        assert text.strip() == "# by hand"


async def test_many_guests_that_fail_over_at_once_all_get_their_job_reversed(store: SlowStore) -> None:
    members = tuple(Member(f"n{id}", id, "127.0.0.1", id == 1) for id in (1, 2))
    store.set_membership(Membership("test", members, True, 1))
    await store.write(
        "replication.cfg", "".join(f"local: {n}-0\n\ttarget n1\n\tsource n2\n" for n in WRITERS)
    )

    async def fail_over(vmid: int) -> None:
        await store.write(config_path("n1", vmid), "lock: rollback\n")
        file = store.read(config_path("n1", vmid))
        assert file is not None
        record = Failover(vmid=vmid, job=f"{vmid}-0", source="n2", target="n1", at=1.0, lost_s=0.0)
        move = Move("n1", VmConfig.parse(vmid, "cores: 2\n"), {}, None, Branch(), record, permit=NOTHING)
        await commit(store, file, move, "root@pam")

    await asyncio.gather(*map(fail_over, WRITERS))
    assert [(job.source, job.target) for job in jobs(store).values()] == [("n1", "n2")] * len(WRITERS)


async def test_a_change_does_not_bring_back_a_job_that_was_removed_meanwhile(
    store: SlowStore, ctx: Context
) -> None:
    await store.write("replication.cfg", REPLICATION.format(n=100))
    with pytest.raises(KvorumError, match="no such replication job '100-0'"):
        await asyncio.gather(
            call(ctx, replication_jobs.delete, id="100-0", force="1"),
            call(ctx, replication_jobs.update, id="100-0", comment="late"),
        )
    assert store.text("replication.cfg") == ""


async def test_of_concurrent_edits_with_one_digest_only_the_first_succeeds(store: SlowStore) -> None:
    await store.write("a", "old\n")
    file = store.read("a")
    assert file is not None
    edits = (edit_file(store, "a", lambda text: text + "new\n", who="", digest=file.digest) for _ in range(3))
    results = await asyncio.gather(*edits, return_exceptions=True)
    assert [type(result) for result in results] == [type(None), Conflict, Conflict]
    assert store.text("a") == "old\nnew\n"


async def test_an_edit_is_repeated_if_a_file_changes_that_it_only_read(store: SlowStore) -> None:
    await asyncio.gather(
        store.write("a", "new"), edit_files(store, lambda edit: edit.write("b", edit.text("a")), who="")
    )
    assert store.text("b") == "new"


async def test_a_refusal_that_no_other_writer_caused_is_raised(store: SlowStore) -> None:
    with pytest.raises(Conflict, match="'none' does not exist"):
        await edit_files(store, lambda edit: edit.add(Delete("none")), who="")


async def test_an_edit_sees_its_own_changes_and_writes_only_their_result(store: SlowStore) -> None:
    await store.write("a", b"B\xfcro\n")
    edit = Edit(store)
    edit.write("b", edit.text("a"))
    edit.delete("a")
    edit.update("a", "")
    edit.write("c", edit.text("b"))
    edit.delete("b")
    assert (edit.exists("a"), edit.exists("b"), edit.exists("c")) == (False, False, True)
    await store.transact(edit.operations, edit.preconditions)
    file = store.read("c")
    assert store.names("") == ("c",) and file is not None and file.data == b"B\xfcro\n"

"""Tests who may list and open which tasks."""

from pathlib import Path

import msgspec
import pytest
from memory_store import MemoryStore

from kvorum.api.access import AccessAuthority
from kvorum.api.declaration import Context, Identity, NoParameters, Page, Services, TaskLog, Work
from kvorum.api.tasks import TaskRunner, methods
from kvorum.api.tasks.archive import Archive
from kvorum.api.tasks.cluster_tasks import KEY
from kvorum.api.tasks.record import row
from kvorum.core.error_codes import Cause, CodedText, CodedWarning, ErrorCode
from kvorum.core.errors import Failure, KvorumError, PermissionDenied
from kvorum.store.cluster_log import ClusterLog


async def nothing(log: TaskLog) -> None:
    pass


@pytest.mark.parametrize(
    ("caller", "owners"),
    [
        (Identity("joe@pve"), {"joe@pve", "joe@pve!ci", "joe@pve!other"}),
        (Identity("joe@pve", token="ci"), {"joe@pve!ci"}),
    ],
)
async def test_a_user_owns_the_tasks_of_its_tokens_and_a_token_only_its_own(
    tmp_path: Path, caller: Identity, owners: set[str]
) -> None:
    store, services = MemoryStore("n1"), Services()
    runner = TaskRunner(lambda: "n1", Archive(tmp_path), lambda: None, lambda *entry: None)
    runner.recover()
    services.add(TaskRunner, runner)
    ctx = Context(store, services, caller, AccessAuthority(store))
    users = ("joe@pve", "joe@pve!ci", "joe@pve!other", "ann@pve")
    upids = {user: runner.start(Work("x", "", nothing), user) for user in users}
    rows = [row(await runner.wait(upid, 5)) for upid in upids.values()]
    await store.publish(KEY, msgspec.json.encode(rows), 60)
    own_upids = {upids[user] for user in owners}

    assert {r["upid"] for r in await methods.cluster_tasks(ctx, NoParameters())} == own_upids
    assert (await methods.node_tasks(ctx, methods.TaskList(node="n1"))).total == len(own_upids)
    for upid in upids.values():
        path = methods.TaskPath(node="n1", upid=upid)
        for call in (methods.task_status, methods.stop_task):
            if upid in own_upids:
                await call(ctx, path)
            else:
                with pytest.raises(PermissionDenied):
                    await call(ctx, path)


@pytest.mark.parametrize("failure", [*Failure, None])
async def test_a_tasks_status_gives_the_kind_of_failure(tmp_path: Path, failure: Failure | None) -> None:
    async def work(log: TaskLog) -> None:
        if failure is not None:
            raise KvorumError("no luck").meaning(failure)

    store, services = MemoryStore("n1"), Services()
    runner = TaskRunner(lambda: "n1", Archive(tmp_path), lambda: None, lambda *entry: None)
    services.add(TaskRunner, runner).recover()
    ctx = Context(store, services, Identity("root@pam"), AccessAuthority(store))
    upid = runner.start(Work("x", "", work), "root@pam")
    await runner.wait(upid, 60)
    status = await methods.task_status(ctx, methods.TaskPath(node="n1", upid=upid))
    assert (status.get("failure"), status["exitstatus"]) == (failure, "no luck" if failure else "OK")
    assert await runner.lines(upid) == ["TASK ERROR: no luck" if failure else "TASK OK"]


async def test_a_warning_in_a_tasks_log_keeps_its_code(tmp_path: Path) -> None:
    cause = ErrorCode.NODE_NOT_SHUT_DOWN.cause(node="n2")

    async def work(log: TaskLog) -> None:
        log.warn(CodedWarning("n2 is offline", cause))
        log.warn("something else")

    store, services = MemoryStore("n1"), Services()
    runner = TaskRunner(lambda: "n1", Archive(tmp_path), lambda: None, lambda *entry: None)
    services.add(TaskRunner, runner).recover()
    ctx = Context(store, services, Identity("root@pam"), AccessAuthority(store))
    services.add(Archive, Archive(tmp_path))
    upid = runner.start(Work("x", "", work), "root@pam")
    await runner.wait(upid, 60)
    page = await methods.task_log(ctx, methods.TaskLogPart(node="n1", upid=upid, limit=2))
    lines = [{"n": 1, "t": "WARN: n2 is offline", "cause": cause}, {"n": 2, "t": "WARN: something else"}]
    assert page == Page(lines, 3)


async def test_the_common_entries_of_the_cluster_log_have_codes() -> None:
    store, fenced = MemoryStore("n1"), Cause(code="fence-ack", values={"node": "n2"})
    log = ClusterLog(store, "pvedaemon")
    for text in ("other", CodedText("HA: n2 is off", fenced), "end task UPID:n1:x: no space left"):
        log.note("root@pam", text)
    await log.publisher.step()
    ctx = Context(store, Services(), Identity("root@pam"), AccessAuthority(store))
    ended = {"code": "task-ended", "values": {"upid": "UPID:n1:x:", "status": "no space left"}}
    entries = await methods.cluster_log(ctx, methods.LogParameters())
    assert [entry.get("cause") for entry in entries] == [ended, fenced, None]

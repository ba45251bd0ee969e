import asyncio
from pathlib import Path

import pytest

from kvorum.api.declaration import TaskLog, Work
from kvorum.api.tasks import TaskRunner
from kvorum.api.tasks import runner as runner_module
from kvorum.api.tasks.archive import Archive
from kvorum.api.tasks.process import start_ticks
from kvorum.api.tasks.record import TaskRecord
from kvorum.core.errors import DeadlineExceeded, KvorumError
from kvorum.core.ids import Upid


@pytest.fixture
def archive(tmp_path: Path) -> Archive:
    return Archive(tmp_path / "tasks")


@pytest.fixture
def runner(archive: Archive) -> TaskRunner:
    runner = TaskRunner(lambda: "n1", archive, lambda: None, lambda *entry: None)
    runner.recover()
    return runner


async def succeed(log: TaskLog) -> None:
    log.line("one\ntwo")


async def test_a_task_leaves_its_log_and_its_end(runner: TaskRunner, archive: Archive) -> None:
    upid = runner.start(Work("qmstart", "100", succeed), "root@pam")
    parsed = Upid.parse(upid)
    assert parsed.pstart >> 16 == start_ticks(parsed.pid)
    assert [record.upid for record in archive.active()] == [parsed]
    record = await runner.wait(upid, 5)
    assert (record.status, record.endtime is not None) == ("OK", True)
    assert archive.log_lines(parsed) == ["one", "  two", "TASK OK"]
    assert archive.log_file(parsed).parent.name == f"{parsed.starttime:08X}"[-1]
    assert archive.active() == []
    assert [ended_task.upid for ended_task in archive.ended()] == [parsed]


async def test_a_task_has_the_name_that_its_node_has_at_that_moment(archive: Archive) -> None:
    """A new task's id must contain the node's current name.

    Former names are not enough, because a node forgets them after ``pvecm leave``.
    """
    archive.prepare()
    node = "n3"
    runner = TaskRunner(lambda: node, archive, lambda: None, lambda *entry: None)
    before = runner.start(Work("x", "", succeed), "root@pam")
    node = "server3"
    after = runner.start(Work("x", "", succeed), "root@pam")
    assert [Upid.parse(task).node for task in (before, after)] == ["n3", "server3"]
    await runner.wait(after, 5)


async def test_two_tasks_of_one_second_differ(runner: TaskRunner) -> None:
    first, second = (runner.start(Work("x", "", succeed), "root@pam") for _ in range(2))
    assert first != second
    await runner.wait(first, 5)
    await runner.wait(second, 5)


@pytest.mark.parametrize(
    ("error", "status"),
    [
        (KvorumError("VM 100 is locked (migrate)"), "VM 100 is locked (migrate)"),
        (ValueError("oops"), "ValueError: oops"),
    ],
)
async def test_an_error_ends_the_task_with_its_message(
    runner: TaskRunner, archive: Archive, error: Exception, status: str
) -> None:
    async def fails(log: TaskLog) -> None:
        raise error

    upid = runner.start(Work("qmstart", "100", fails), "root@pam")
    assert (await runner.wait(upid, 5)).status == status
    assert archive.log_lines(Upid.parse(upid)) == [f"TASK ERROR: {status}"]


async def test_warnings_are_counted(runner: TaskRunner, archive: Archive) -> None:
    async def warns(log: TaskLog) -> None:
        log.warn("first")
        log.warn("second")

    upid = runner.start(Work("x", "", warns), "root@pam")
    assert (await runner.wait(upid, 5)).status == "WARNINGS: 2"
    assert archive.log_lines(Upid.parse(upid)) == ["WARN: first", "WARN: second", "TASK WARNINGS: 2"]


class Sleeper:
    """A task that runs until it is stopped, and then cleans up."""

    def __init__(self) -> None:
        self.started = asyncio.Event()
        self.cleaned = False

    async def run(self, log: TaskLog) -> None:
        log.progress(0.25, "copying")
        self.started.set()
        try:
            await asyncio.get_running_loop().create_future()
        finally:
            self.cleaned = True


async def test_a_stopped_task_cleans_up_and_logs_the_user_who_stopped_it(
    runner: TaskRunner, archive: Archive
) -> None:
    sleeper = Sleeper()
    upid = runner.start(Work("x", "", sleeper.run), "root@pam")
    await asyncio.wait_for(sleeper.started.wait(), 5)
    record = runner.find(upid)
    assert (record.progress, record.activity, record.endtime) == (0.25, "copying", None)
    with pytest.raises(DeadlineExceeded):
        await runner.wait(upid, 0.01)
    await runner.stop(upid, "joe@pve")
    assert sleeper.cleaned
    assert runner.find(upid).status == "interrupted: stopped by joe@pve"
    assert archive.log_lines(Upid.parse(upid)) == ["TASK ERROR: interrupted: stopped by joe@pve"]
    await runner.stop(upid, "joe@pve")


@pytest.mark.parametrize("daemon_ends", [False, True])
async def test_a_second_stop_does_not_interrupt_the_clean_up(runner: TaskRunner, daemon_ends: bool) -> None:
    started, cleaning, resume, cleaned = (asyncio.Event() for _ in range(4))

    async def work(log: TaskLog) -> None:
        started.set()
        try:
            await asyncio.get_running_loop().create_future()
        finally:
            cleaning.set()
            await resume.wait()
            cleaned.set()

    upid = runner.start(Work("x", "", work), "root@pam")
    async with asyncio.timeout(5), asyncio.TaskGroup() as group:
        await started.wait()
        group.create_task(runner.stop(upid, "joe@pve"))
        await cleaning.wait()
        group.create_task(runner.shut_down() if daemon_ends else runner.stop(upid, "ann@pve"))
        await asyncio.sleep(0)
        resume.set()
    assert cleaned.is_set()
    assert runner.find(upid).status == "interrupted: stopped by joe@pve"


async def test_a_task_stopped_before_its_first_step_ends_too(runner: TaskRunner, archive: Archive) -> None:
    upid = runner.start(Work("x", "", succeed), "root@pam")
    await runner.stop(upid, "root@pam")
    assert runner.find(upid).status == "interrupted: stopped by root@pam"
    assert archive.active() == []


async def test_the_daemons_end_ends_its_tasks(runner: TaskRunner) -> None:
    sleepers = [Sleeper() for _ in range(3)]
    upids = [runner.start(Work("x", "", sleeper.run), "root@pam") for sleeper in sleepers]
    for sleeper in sleepers:
        await asyncio.wait_for(sleeper.started.wait(), 5)
    await runner.shut_down(5)
    assert all(sleeper.cleaned for sleeper in sleepers)
    assert {runner.find(upid).status for upid in upids} == {"interrupted: stopped by the end of pvedaemon"}


async def test_tasks_of_a_killed_daemon_are_marked_at_the_next_start(
    runner: TaskRunner, archive: Archive
) -> None:
    sleeper = Sleeper()
    upid = runner.start(Work("x", "", sleeper.run), "root@pam")
    await asyncio.wait_for(sleeper.started.wait(), 5)
    active = archive.active()
    await runner.stop(upid, "the test")
    other = Archive(archive.log_file(Upid.parse(upid)).parents[1].with_name("other"))
    other.prepare()
    other.write_active(active)  # as a daemon leaves it after SIGKILL
    restarted = TaskRunner(lambda: "n1", other, lambda: None, lambda *entry: None)
    restarted.recover()
    assert restarted.find(upid).status == "interrupted: pvedaemon restarted"
    assert other.log_lines(Upid.parse(upid)) == ["TASK ERROR: interrupted: pvedaemon restarted"]
    assert other.active() == []
    assert [record.status for record in restarted.latest()] == ["interrupted: pvedaemon restarted"]


async def test_too_many_tasks_are_refused(runner: TaskRunner, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(runner_module, "MAX_RUNNING", 1)
    sleeper = Sleeper()
    runner.start(Work("x", "", sleeper.run), "root@pam")
    with pytest.raises(KvorumError, match="1 tasks are already running"):
        runner.start(Work("x", "", succeed), "root@pam")
    await runner.shut_down(5)


async def test_one_user_leaves_tasks_for_the_others(
    runner: TaskRunner, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(runner_module, "MAX_RUNNING_PER_USER", 1)
    for user in ("anna@pve", "ben@pve", "root@pam", "root@pam"):
        runner.start(Work("x", "", Sleeper().run), user)
    with pytest.raises(KvorumError, match="'anna@pve' already has 1 running tasks"):
        runner.start(Work("x", "", succeed), "anna@pve!token")
    await runner.shut_down(5)


async def test_unknown_tasks_are_named(runner: TaskRunner) -> None:
    unknown = "UPID:n1:00000001:00000001:00000001:x::root@pam:"
    with pytest.raises(KvorumError, match="no such task"):
        runner.find(unknown)
    with pytest.raises(KvorumError, match="unable to parse worker upid"):
        await runner.wait("nonsense")


@pytest.mark.parametrize("twenty_bytes", ["x" * 20, "ä" * 10, "😀" * 5])
async def test_a_flooding_task_is_cut_short(
    runner: TaskRunner, archive: Archive, monkeypatch: pytest.MonkeyPatch, twenty_bytes: str
) -> None:
    monkeypatch.setattr("kvorum.api.tasks.log_file.MAX_BYTES", 100)

    async def floods(log: TaskLog) -> None:
        for _ in range(1000):
            log.line(twenty_bytes)

    upid = runner.start(Work("x", "", floods), "root@pam")
    await runner.wait(upid, 5)
    lines = archive.log_lines(Upid.parse(upid)) or []
    assert len(lines) == 7
    assert lines[-1] == "TASK OK"


def test_a_long_index_is_turned_over(archive: Archive, monkeypatch: pytest.MonkeyPatch) -> None:
    from kvorum.api.tasks.record import TaskRecord

    monkeypatch.setattr("kvorum.api.tasks.archive.INDEX_BYTES", 200)
    archive.prepare()
    for number in range(8):
        upid = Upid("n1", 1, number + 1, number, "x", "", "root@pam")
        archive.append(TaskRecord(upid).ended(number, "OK"))
    start_times = [record.upid.starttime for record in archive.ended()]
    assert start_times == sorted(start_times, reverse=True)
    assert start_times[0] == 7
    assert 3 <= len(start_times) <= 8


def test_only_whole_lines_of_a_log_are_read(tmp_path: Path) -> None:
    archive = Archive(tmp_path)
    archive.prepare()
    upid = Upid("n1", 1, 2, 3, "qmstart", "100", "root@pam")
    archive.log_file(upid).write_text("")
    assert archive.log_lines(upid) == []
    archive.log_file(upid).write_text("one\ntw")
    assert archive.log_lines(upid) == ["one"]


async def test_a_tasks_start_and_end_are_noted_for_the_clusters_log(archive: Archive) -> None:
    entries: list[tuple[str, str, bool]] = []
    runner = TaskRunner(lambda: "n1", archive, lambda: None, cluster_log=lambda *entry: entries.append(entry))
    runner.recover()

    async def bad(log: TaskLog) -> None:
        raise KvorumError("VM 100 is locked")

    good = runner.start(Work("qmstart", "100", succeed), "root@pam")
    await runner.wait(good, 5)
    failed = runner.start(Work("qmstop", "100", bad), "joe@pve")
    await runner.wait(failed, 5)
    assert entries == [
        ("root@pam", f"starting task {good}", True),
        ("root@pam", f"end task {good} OK", True),
        ("joe@pve", f"starting task {failed}", True),
        ("joe@pve", f"end task {failed} VM 100 is locked", False),
    ]


@pytest.mark.parametrize(
    ("before", "status", "lines"),
    [
        ("one\nTASK OK\n", "OK", ["one", "TASK OK"]),
        ("TASK WARNINGS: 2\n", "WARNINGS: 2", ["TASK WARNINGS: 2"]),
        ("TASK ERROR: no room\n", "no room", ["TASK ERROR: no room"]),
        ("one\ntw", runner_module.INTERRUPTED, ["one", "tw", f"TASK ERROR: {runner_module.INTERRUPTED}"]),
    ],
    ids=["ok", "warnings", "error", "torn line"],
)
async def test_a_log_gets_one_end_whenever_the_daemon_was_killed(
    archive: Archive, before: str, status: str, lines: list[str]
) -> None:
    """The daemon may die after it wrote a task's final log line, but before it updated the task index.

    The status in that line then counts. A log without a final line gets an error as its final line.
    """
    upid = Upid("n1", 1, 1 << 16, 1, "x", "", "root@pam")
    archive.prepare()
    archive.log_file(upid).write_text(before)
    archive.write_active([TaskRecord(upid)])
    restarted = TaskRunner(lambda: "n1", archive, lambda: None, lambda *entry: None)
    restarted.recover()
    assert restarted.find(str(upid)).status == status
    assert archive.log_lines(upid) == lines


async def test_a_torn_line_of_the_index_swallows_no_other(archive: Archive, tmp_path: Path) -> None:
    archive.prepare()
    (tmp_path / "tasks" / "index").write_text("UPID:n1:00000001:0000")
    record = TaskRecord(Upid("n1", 1, 1 << 16, 1, "x", "", "root@pam")).ended(2, "OK")
    archive.append(record)
    assert list(archive.ended()) == [record]


@pytest.mark.parametrize("keep_count", range(10))
async def test_a_task_whose_index_line_is_cut_before_the_status_gets_its_end_from_its_log(
    runner: TaskRunner, archive: Archive, keep_count: int
) -> None:
    upid = runner.start(Work("x", "", succeed), "root@pam")
    ended = await runner.wait(upid, 5)
    (archive.directory / "index").write_text(ended.line()[: len(upid) + keep_count])
    archive.write_active([TaskRecord(ended.upid)])
    restarted = TaskRunner(lambda: "n1", archive, lambda: None, lambda *entry: None)
    restarted.recover()
    assert restarted.find(upid).status == "OK"
    assert [record.status for record in restarted.ended()] == ["OK"]

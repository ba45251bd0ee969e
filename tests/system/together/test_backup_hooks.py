"""Tests the hook scripts of backups as people use them, and scheduled jobs that can't start."""

from __future__ import annotations

import asyncio
import os
import re
import sys
from pathlib import Path
from typing import Any

import pytest
from stream_server import unix_server
from three_nodes import ThreeNodes, until

from kvorum.api.declaration import Identity
from kvorum.api.tasks import TaskRunner, scheduler
from kvorum.backup.jobs import scripts, watch
from kvorum.backup.vzdump.guest import GuestBackups
from kvorum.backup.vzdump.job import BackupJobs
from kvorum.core import clock
from kvorum.core.errors import KvorumError
from kvorum.notifications.delivery import Deliveries
from kvorum.notifications.notifier import Notifier
from kvorum.store import cluster_log

MANUAL = Path(__file__).parents[3] / "docs/reference/backup.md"
PVESM = """\
import socket, sys
with socket.socket(socket.AF_UNIX) as server:
    server.connect({socket!r})
    server.sendall(" ".join(sys.argv[1:]).encode() + b"\\n")
    sys.exit(int(server.recv(1)))
"""


def script(path: Path, text: str) -> str:
    path.write_text(text)
    path.chmod(0o755)
    return str(path)


async def test_the_manuals_script_wakes_a_nas_for_each_job(
    three_nodes: ThreeNodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    root, call = three_nodes.root, three_nodes.call
    recipe = re.search(r"### A NAS that sleeps.*?```sh\n(.*?)```", MANUAL.read_text(), re.DOTALL)
    assert recipe is not None
    calls = f'echo "$1|$STOREID|$DUMPDIR" >> {root}/phases\nexec {script(root / "nas.sh", recipe[1])} "$@"\n'
    hook = script(root / "hook", f"#!/bin/sh\n{calls}")
    script(root / "wakeonlan", f"#!/bin/sh\nmkdir -p {root}/nas/dump\n")
    script(root / "pvesm", f"#!{sys.executable} -S\n" + PVESM.format(socket=str(root / "api")))
    monkeypatch.setenv("PATH", f"{root}:{os.environ['PATH']}")

    async def pvesm(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        command, storage, *options = (await reader.readline()).decode().split()
        if command == "set":
            await call("PUT", f"/storage/{storage}", {options[0].removeprefix("--"): options[1]})
        else:
            await call("GET", f"/nodes/n1/storage/{storage}/content")
        writer.write(b"0")

    nas = {"storage": "nas", "type": "dir", "path": f"{root}/nas", "content": "backup", "disable": 1}
    await call("POST", "/storage", {**nas, "create-base-path": 0})
    for vmid in (100, 101):
        await three_nodes.create(vmid)
    job = {"id": "nightly", "schedule": "2099-1-1", "all": 1, "storage": "nas", "script": hook}
    await call("POST", "/cluster/backup", job | {"second-copy": 0, "settings": 0})
    with pytest.raises(KvorumError, match="storage 'nas' is disabled"):
        await call("POST", "/nodes/n1/vzdump", {"vmid": 100, "storage": "nas"})
    async with unix_server(pvesm, root / "api"):
        options = {"storage": "nas", "script": hook, "maxfiles": 1}
        tasks = await asyncio.gather(
            *(three_nodes.run("POST", "/nodes/n1/vzdump", {"vmid": vmid, **options}) for vmid in (100, 101))
        )
    assert len(list(root.glob("nas/dump/*.vma.zst"))) == 2
    assert "retention: keep-last=1" in tasks[0].log
    phases = [line for line in (root / "phases").read_text().splitlines() if line.startswith("job-")]
    assert phases == ["job-init|nas|", f"job-start|nas|{root}/nas/dump", f"job-end|nas|{root}/nas/dump"] * 2
    assert (await call("GET", "/storage/nas"))["disable"] == 1
    await call("POST", "/cluster/problems")
    assert not re.search(r"\bnas\b|nightly|backup-failed", str(await call("GET", "/cluster/problems")))

    # A script that leaves the storage disabled still gets to clean up.
    idle = script(root / "idle", '#!/bin/sh\necho "phase $1"\n')
    task = await three_nodes.wait(
        await call("POST", "/nodes/n1/vzdump", {**options, "vmid": 100, "script": idle})
    )
    assert "storage 'nas' is disabled" in task.status
    assert re.findall(r"phase (\S+)", task.log) == ["job-init", "job-start", "job-abort"]

    # A phase has no time limit, but the task can be stopped.
    waits = '#!/bin/sh\necho "phase $1"\n[ "$1" != job-init ] || sleep 1000\n'
    upid = await call(
        "POST", "/nodes/n1/vzdump", {**options, "vmid": 100, "script": script(root / "slow", waits)}
    )
    while "phase job-init" not in str(await call("GET", f"/nodes/n1/tasks/{upid}/log")):
        await asyncio.sleep(0.05)
    await call("DELETE", f"/nodes/n1/tasks/{upid}")
    task = await three_nodes.wait(upid)
    assert not task.succeeded and re.findall(r"phase (\S+)", task.log) == ["job-init", "job-abort"]


async def test_a_scheduled_job_that_cannot_start_leaves_a_failed_task_and_a_notification(
    three_nodes: ThreeNodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    events: list[Any] = []
    real_due = scheduler.due

    def due_at_once(jobs: Any, states: Any, *arguments: Any, **options: Any) -> Any:
        _, new_states, next_time = real_due(jobs, states, *arguments, **options)
        return [id for id in new_states if id not in states], new_states, next_time

    async def notify(self: Notifier, event: Any) -> None:
        events.extend([event] if event.fields.get("job-id") else [])

    monkeypatch.setattr(scheduler, "due", due_at_once)
    monkeypatch.setattr(Notifier, "notify", notify)
    await three_nodes.create(100, "n2")
    await three_nodes.call("PUT", "/storage/shared", {"disable": 1})
    jobs = {"off": "vmid 100\n\tstorage shared", "typo": "vmid 100\n\tmode fast", "lost": "pool gone"}
    text = "".join(f"vzdump: {id}\n\tschedule 2099-1-1\n\t{options}\n\n" for id, options in jobs.items())
    await three_nodes.store.write("jobs.cfg", text)

    def count(node: str) -> int:
        return sum(record.upid.type == "vzdump" for record in three_nodes[node].service(TaskRunner).latest())

    await until(lambda: [count(node) for node in ("n1", "n2", "n3")] == [1, 2, 0])
    tasks = [*await three_nodes.tasks("n1", "vzdump"), *await three_nodes.tasks("n2", "vzdump")]
    lost, off, typo = sorted(task.status for task in tasks)
    assert "job 'lost' could not start" in lost and "pool 'gone' does not exist" in lost
    assert "job 'off' could not start: storage 'shared' is disabled" in off
    assert "job 'typo' could not start" in typo and "mode: value 'fast' is not one of" in typo
    assert sorted((event.fields["job-id"], event.severity) for event in events) == [
        (id, "error") for id in sorted(jobs)
    ]
    assert watch.last_backups(three_nodes.store)[100].last_failure


async def test_a_job_that_died_with_its_node_is_reported_once(
    three_nodes: ThreeNodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    events: list[Any] = []

    async def notify(self: Notifier, event: Any) -> None:
        events.extend([event] if event.type == "vzdump" else [])

    monkeypatch.setattr(Notifier, "notify", notify)
    for vmid in (100, 101):
        await three_nodes.create(vmid)
    # The script saves the record as a power cut would leave it. VM 101 gets no backup.
    runs, kept = three_nodes["n1"].paths.state / "backup-runs", three_nodes.root / "kept.json"
    hook = script(three_nodes.root / "hook", f'#!/bin/sh\ncp {runs}/*.json {kept}\n[ "$3" != 101 ]\n')
    options = {"vmid": "100,101", "storage": "shared", "script": hook}
    await three_nodes.wait(await three_nodes.call("POST", "/nodes/n1/vzdump", options))
    assert len(events) == 1 and not list(runs.iterdir())
    failed_before = watch.last_backups(three_nodes.store)[101].last_failure

    kept.rename(runs / kept.name)
    for _ in range(2):
        await three_nodes["n1"].service(BackupJobs).finisher.finish(None)
    assert [event.severity for event in events[1:]] == ["error"] and not list(runs.iterdir())
    assert "pvedaemon; not backed up: VM 101'" in str(events[1])
    states = watch.last_backups(three_nodes.store)
    assert not states[100].last_failure and states[101].last_failure > failed_before


@pytest.mark.parametrize("end", ["restart", "restart with a slow script", "bug"])
async def test_a_job_that_ends_early_is_reported_once(
    three_nodes: ThreeNodes, monkeypatch: pytest.MonkeyPatch, end: str
) -> None:
    node, events, queue = three_nodes["n1"], [], Deliveries.put

    async def put(self: Deliveries, notification: Any, *arguments: Any) -> None:
        await queue(self, notification, *arguments)
        events.extend(
            [notification] if "interrupted" in str(notification) or "Error" in str(notification) else []
        )

    monkeypatch.setattr(Deliveries, "put", put)
    # The untouched target would rest, because these nodes have no mail server.
    await three_nodes.store.write("notifications.cfg", "sendmail: mail-to-root\n\tmailto a@example.com\n")
    await three_nodes.create(100)
    began = three_nodes.root / "began"
    phases = "job-start|job-abort" if "slow" in end else "job-start"
    hook = script(
        three_nodes.root / "hook", f"#!/bin/sh\ncase $1 in {phases}) : >{began}; exec sleep 3; esac\n"
    )
    options = {"vmid": "100", "storage": "shared"}
    if end == "bug":
        monkeypatch.setattr(GuestBackups, "target", lambda *arguments: 1 / 0)
        await three_nodes.wait(await three_nodes.call("POST", "/nodes/n1/vzdump", options))
    else:
        monkeypatch.setattr(TaskRunner.shut_down, "__defaults__", (0.5,))
        await three_nodes.call("POST", "/nodes/n1/vzdump", {**options, "script": hook})
        await until(began.exists)
        await node.restart_daemon()
    await until(lambda: not list((node.paths.state / "backup-runs").iterdir()))
    assert len(events) == 1 and watch.last_backups(three_nodes.store)[100].last_failure


async def test_a_script_that_a_node_cannot_run_is_reported_before_the_job_is_due(
    three_nodes: ThreeNodes,
) -> None:
    await three_nodes.create(100, "n2")
    hook = three_nodes.root / "hook"
    job = {"id": "nightly", "schedule": "2199-1-1", "all": 1, "storage": "shared", "script": str(hook)}
    await three_nodes.call("POST", "/cluster/backup", job)
    await until(lambda: b"false" in three_nodes["n1"].store.published(scripts.KEY).get("n2", b""))
    (row,) = await three_nodes.call("GET", "/cluster/backup")
    assert "is no executable file on n2, so" in row["kvorum-trouble"] and "next-run" not in row
    assert len(await three_nodes.call("GET", "/cluster/backup-info/not-backed-up")) == 1
    assert "no executable file" in str(await three_nodes.call("POST", "/cluster/problems"))
    await until(
        lambda: b"no executable file" in three_nodes["n2"].store.published(cluster_log.KEY).get("n2", b"")
    )
    assert "no executable file" in str(await three_nodes.call("GET", "/cluster/log", on="n2"))
    script(hook, "#!/bin/sh\n")
    clock.current().advance(scripts.EVERY_S)
    await until(lambda: b"true" in three_nodes["n1"].store.published(scripts.KEY).get("n2", b""))
    assert "kvorum-trouble" not in await three_nodes.call("GET", "/cluster/backup/nightly")


async def test_a_storages_maxfiles_means_keep_last(three_nodes: ThreeNodes) -> None:
    daemon, new = (
        three_nodes["n1"].daemon,
        {"storage": "usb", "type": "dir", "path": f"{three_nodes.root}/usb"},
    )
    for verb, path, values in (("POST", "/storage", new), ("PUT", "/storage/shared", {})):
        fields = [*values.items(), ("maxfiles", "3")]
        answer = await daemon.caller.answer(daemon.router.match(verb, path), Identity("root@pam"), fields)
        entry = await three_nodes.call("GET", path if verb == "PUT" else "/storage/usb")
        assert entry["prune-backups"] == "keep-last=3" and "maxfiles" not in f"{entry}{answer.warnings}"

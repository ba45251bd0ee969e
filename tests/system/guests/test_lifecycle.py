"""Tests with real QEMUs: start, reattachment by a later daemon, stop, and detection of crashes."""

from __future__ import annotations

import asyncio
import json
import logging
import os
import signal
from collections.abc import AsyncIterator
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import guests_world
import pytest
from guests_world import MemoryStore, Node
from permits import ANYTHING
from skips import needs_qemu

from kvorum.core.errors import NoQuorum
from kvorum.core.guest_errors import GuestError, GuestLocked, StartFailed
from kvorum.guests.lifecycle.vm.attach import attach_all
from kvorum.guests.model.gate import Kind, Operation, Origin
from kvorum.guests.model.status.statistics import read_records
from kvorum.guests.qemu.arguments import Link
from kvorum.guests.qemu.process import left_over
from kvorum.storage import StorageError
from kvorum.store import ClusterLog

pytestmark = needs_qemu
SMALL = "memory: 32\nvga: none\nserial0: socket\n"


@pytest.fixture
async def node(tmp_path: Path) -> AsyncIterator[Node]:
    facts = await guests_world.qemu_facts()
    node = Node("n1", tmp_path, MemoryStore("n1"), facts)
    yield node
    await node.close()


async def configure(node: Node, text: str) -> None:
    await node.store.write("nodes/n1/qemu-server/100.conf", text)


@pytest.mark.parametrize(
    "text",
    [
        SMALL,
        "memory: 32\nscsihw: virtio-scsi-single\nscsi0: DISK\nscsi3: DISK\nagent: 1\nvga: virtio\n",
        "memory: 32\nide0: DISK\nide2: none,media=cdrom\nsata1: DISK\nscsi0: DISK\nvirtio0: DISK\n"
        "virtio7: DISK\n"
        "net0: e1000=BC:24:11:00:00:01\nnet7: virtio=BC:24:11:00:00:07,bridge=vmbr0\nvga: qxl\nballoon: 0\n",
        "memory: 32\nmachine: q35\nide0: DISK\nsata0: DISK\nscsi0: DISK,cache=unsafe,discard=on,serial=A1\n"
        "net0: virtio=BC:24:11:00:00:01\ncores: 2\nsockets: 2\nvcpus: 3\nostype: win11\n"
        "smbios1: uuid=11111111-2222-3333-4444-555555555555\nvmgenid: 11111111-2222-3333-4444-555555555556\n",
        "memory: 64\nmachine: q35,viommu=intel,aw-bits=48,enable-s3=1\nrng0: source=/dev/urandom\n"
        "watchdog: model=i6300esb,action=pause\naudio0: device=ich9-intel-hda,driver=none\n"
        "vga: std,clipboard=vnc\n"
        "keyboard: de\nstartdate: 2026-11-28T1:2:3\ntdf: 1\naffinity: 0\ncpu: max,phys-bits=40\n"
        "cores: 2\nnuma: 1\nnuma0: cpus=0,memory=32\nnuma1: cpus=1,memory=32\n"
        "args: -device 'pvpanic,id=a-b'\n",
        "memory: 1536\nhotplug: cpu,memory\nnuma: 1\nsockets: 2\nvcpus: 1\nwatchdog: ib700\n"
        "audio0: device=AC97,driver=none\nrng0: /dev/random,max_bytes=0\n",
    ],
    ids=["small", "single", "every-bus", "q35", "peripherals", "modules"],
)
async def test_qemu_has_the_configured_hardware(node: Node, text: str) -> None:
    while "DISK" in text:
        volume = await node.storages.get("local").allocate(100, 1 << 20, "qcow2")
        text = text.replace("DISK", str(volume), 1)
    await configure(node, text)
    await node.manager.start(100)
    record = node.manager.record(100)
    assert (record.status, record.qmpstatus, record.accelerator) == ("running", "running", "tcg")
    assert (node.paths.guests_run / "100.pid").read_text() == f"{record.pid}\n"
    await node.manager.stop(100)
    assert node.manager.record(100).status == "stopped"
    assert [p.name for p in node.paths.guests_run.iterdir()] == ["100.log"]


async def test_a_later_daemon_reattaches_to_a_guest(node: Node) -> None:
    await configure(node, SMALL)
    await node.manager.start(100)
    pid = node.manager.record(100).pid
    await node.manager.detach()
    node.rebuild()
    await attach_all(node.manager)
    assert node.manager.record(100).pid == pid
    assert await node.manager.require_running(100).refresh() == "running"


async def test_a_guest_whose_start_was_interrupted_is_ended_by_the_later_daemon(node: Node) -> None:
    await configure(node, SMALL)
    guest = await node.manager.starter.start(node.manager.registry.config(100))
    await guest.detach()  # the daemon dies before it lets the guest run
    await attach_all(node.manager)
    assert node.manager.record(100).status == "stopped"
    assert not node.manager.starter.files.vmids()
    await node.manager.start(100)


async def test_a_process_left_over_by_a_killed_daemon_is_ended_and_no_other(tmp_path: Path) -> None:
    groups = {
        "10": "0::/system.slice/pvedaemon.service\n",
        "11": "0::/system.slice/pvedaemon.service\n",
        "12": "0::/qemu.slice/100.scope\n",
        "13": "0::/system.slice/pvedaemon.service.other\n",
        **dict.fromkeys(("8", "14", "15"), "0::/system.slice/pvedaemon.service\n"),
    }
    parents = {"14": 10, "8": 14, "15": 11}
    for pid, text in groups.items():
        (tmp_path / pid).mkdir()
        (tmp_path / pid / "cgroup").write_text(text)
        (tmp_path / pid / "stat").write_text(f"{pid} (a) b) S {parents.get(pid, 1)} 0 0\n")
    assert left_over(tmp_path, 10) == [11, 15], "the new daemon's own descendants stay"
    assert left_over(tmp_path, 12) == [], "a scope is not a service of ours: nothing there is left over"


async def test_a_crash_is_noticed_and_logged_within_a_second(
    node: Node, caplog: pytest.LogCaptureFixture
) -> None:
    await configure(node, SMALL)
    await node.manager.start(100)
    logged: list[str] = []
    node.services.get(ClusterLog).note = lambda user, text, severity: logged.append(text)
    with caplog.at_level(logging.ERROR):
        os.kill(pid := node.manager.record(100).pid, signal.SIGKILL)
        await asyncio.wait_for(asyncio.gather(*node.manager._watchers.values()), 1.0)
    assert f"VM 100: QEMU (pid {pid}) crashed by SIGKILL" in caplog.text and logged[0] in caplog.text
    assert node.manager.record(100).status == "stopped"


async def test_two_starts_at_once_make_one_guest(node: Node) -> None:
    await configure(node, SMALL)
    results = await asyncio.gather(node.manager.start(100), node.manager.start(100), return_exceptions=True)
    assert sorted(str(r) for r in results) == ["None", "VM 100 already running"]


async def test_obstacles_to_a_start_are_reported(node: Node) -> None:
    with pytest.raises(GuestError, match=r"'nodes/n1/qemu-server/100.conf' does not exist"):
        await node.manager.start(100)
    await configure(node, SMALL + "lock: backup\n")
    with pytest.raises(GuestLocked, match=r"VM is locked \(backup\)"):
        await node.manager.start(100)
    await configure(node, SMALL + "scsi0: local:100/vm-100-disk-9.raw\n")
    with pytest.raises(GuestError, match=r"vm-100-disk-9\.raw' does not exist"):
        await node.manager.start(100)
    await configure(node, SMALL + "ide2: local:iso/gone.iso,media=cdrom\n")
    with pytest.raises(GuestError, match=r"ide2: volume 'local:iso/gone\.iso' does not exist"):
        await node.manager.start(100)
    await configure(node, SMALL + "scsi0: gone:100/vm-100-disk-0.raw\n")
    with pytest.raises(StorageError, match=r"storage 'gone' does not exist; storage.cfg has: local"):
        await node.manager.start(100)
    for option in ("tag=5", "trunks=2;3"):
        await configure(node, SMALL + f"net0: virtio=BC:24:11:00:00:01,{option}\n")
        with pytest.raises(GuestError, match="net0: VLANs need a bridge"):
            await node.manager.start(100)
    await configure(node, SMALL + "cpu: pentium9000\n")
    with pytest.raises(StartFailed, match="pentium9000"):
        await node.manager.start(100)
    assert list(node.paths.guests_run.glob("100.qmp")) == []


SCRIPT = """#!/bin/sh
echo "$2 of VM $1"
echo "$2" >> PHASES
[ "$2" != "FAILS" ]
"""


async def hookscript(node: Node, fails: str = "") -> Path:
    """Gives the guest a hook script, and returns the file in which the script logs its phases."""
    storage = node.storages.get("local")
    script, phases = storage.root / "snippets/hook.sh", storage.root / "phases"
    script.parent.mkdir(parents=True, exist_ok=True)
    script.write_text(SCRIPT.replace("PHASES", str(phases)).replace("FAILS", fails))
    script.chmod(0o755)
    await configure(node, SMALL + "hookscript: local:snippets/hook.sh\n")
    return phases


async def test_a_hookscript_runs_in_every_phase(node: Node) -> None:
    phases = await hookscript(node)
    output: list[str] = []
    await node.manager.start(100, log_line=output.append)
    await node.manager.stop(100, log_line=output.append)
    assert phases.read_text().split() == ["pre-start", "post-start", "pre-stop", "post-stop"]
    assert {"pre-start of VM 100", "post-start of VM 100", "pre-stop of VM 100"} <= set(output)


async def test_a_hookscript_that_fails_before_the_start_stops_it_and_later_changes_nothing(
    node: Node,
) -> None:
    await hookscript(node, fails="pre-start")
    with pytest.raises(
        GuestError, match=r"snippets/hook.sh', phase pre-start: the script failed with exit code 1"
    ):
        await node.manager.start(100)
    assert node.manager.running(100) is None
    await hookscript(node, fails="post-start")
    output: list[str] = []
    await node.manager.start(100, log_line=output.append)
    assert node.manager.running(100) is not None
    assert any("phase post-start: the script failed" in line for line in output)


async def test_an_invalid_hookscript_is_reported(node: Node) -> None:
    for volume, reason in (
        ("local:snippets/none.sh", "can't be run: No such file"),
        ("local:iso/x.iso", "is not a snippet"),
    ):
        await configure(node, SMALL + f"hookscript: {volume}\n")
        with pytest.raises(GuestError, match=reason):
            await node.manager.start(100)


async def test_a_guest_that_starts_frozen_waits_for_its_resume(node: Node) -> None:
    await configure(node, SMALL + "freeze: 1\n")
    await node.manager.start(100)
    assert await node.manager.require_running(100).refresh() == "prelaunch"
    await node.manager.resume(100)
    assert await node.manager.require_running(100).refresh() == "running"


@pytest.mark.parametrize("start", ["complete", "by-the-last-release", "interrupted"])
async def test_a_new_daemon_keeps_a_frozen_guest_only_if_its_start_was_complete(
    node: Node, monkeypatch: pytest.MonkeyPatch, start: str
) -> None:
    """The disks, cables and limits of an interrupted start may be unfinished."""
    await configure(node, SMALL + "freeze: 1\n")
    starter = node.manager.starter
    if start == "interrupted":
        monkeypatch.setattr(starter, "update_record", Mock())  # the daemon dies before its last step
    await node.manager.start(100)
    if start == "by-the-last-release":
        (file,) = node.paths.run.glob("**/100.json")
        record = json.loads(file.read_text())
        del record["needs_setup"]
        file.write_text(json.dumps(record))
    await node.manager.detach()
    node.rebuild()
    await attach_all(node.manager)
    assert (node.manager.running(100) is None) == (start == "interrupted")


async def test_all_threads_of_a_guest_follow_its_affinity(node: Node) -> None:
    await configure(node, SMALL + "affinity: 0\n")
    await node.manager.start(100)
    pid = node.manager.require_running(100).record.pid
    for task in Path(f"/proc/{pid}/task").iterdir():
        assert os.sched_getaffinity(int(task.name)) == {0}
    await node.manager.stop(100)
    await configure(node, SMALL + "affinity: 8000\n")
    with pytest.raises(GuestError, match="none of the CPUs 8000 is available on this node"):
        await node.manager.start(100)
    assert node.manager.running(100) is None


async def test_limits_that_cannot_be_applied_are_reported(node: Node) -> None:
    await configure(node, SMALL + "cpulimit: 0.5\ncpuunits: 50\n")
    output: list[str] = []
    await node.manager.start(100, log_line=output.append)
    assert "cpulimit and cpuunits need a node with systemd" in output


async def test_without_quorum_nothing_starts(node: Node) -> None:
    await configure(node, SMALL)
    shared = node.store._shared
    shared.set_membership(
        guests_world.Membership(cluster="c", members=(), quorate=False, version=2, reason="1 of 3")
    )
    with pytest.raises(NoQuorum, match="1 of 3"):
        await node.manager.start(100)


async def test_a_guest_that_ignores_the_power_button_is_stopped_only_by_force(node: Node) -> None:
    await configure(node, SMALL)
    await node.manager.start(100)
    with pytest.raises(GuestError, match="timeout"):
        await node.manager.shutdown(Operation(Kind.SHUTDOWN, 100, Origin.USER, timeout=0.1))
    assert node.manager.record(100).status == "running"
    await node.manager.shutdown(Operation(Kind.SHUTDOWN, 100, Origin.USER, timeout=0.1, force=True))
    assert node.manager.record(100).status == "stopped"


async def test_a_guests_state_is_published_to_all_nodes(node: Node) -> None:
    await configure(node, SMALL + "name: told\n")
    task = asyncio.create_task(node.manager.publisher.run())
    await asyncio.sleep(0)
    await node.manager.start(100)
    async with asyncio.timeout(5):
        while not any(r.status == "running" for r in read_records(node.store).get("n1", [])):
            await asyncio.sleep(0.01)
    task.cancel()
    assert [r.name for r in read_records(node.store)["n1"]] == ["told"]


async def test_a_guest_is_suspended_resumed_and_queried(node: Node) -> None:
    await configure(node, SMALL)
    with pytest.raises(GuestError, match="not running"):
        await node.manager.suspend(100)
    await node.manager.start(100)
    await node.manager.suspend(100)
    assert await node.manager.require_running(100).refresh() == "paused"
    await node.manager.resume(100)
    assert await node.manager.require_running(100).refresh() == "running"
    with pytest.raises(GuestError, match="No QEMU guest agent configured"):
        node.manager.agent(100)


async def test_a_hookscript_runs_for_a_rollback_with_memory(
    node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def without_memory(manager: object, config: object, machine: str, cpu: str) -> object:
        guest = await node.manager.starter.start(config)
        node.manager.adopt(guest)
        return guest

    monkeypatch.setattr("kvorum.guests.operations.snapshots.snapshots.start_incoming_qemu", without_memory)
    monkeypatch.setattr("kvorum.guests.operations.snapshots.memory.load", AsyncMock())
    phases = await hookscript(node)
    state = await node.storages.get("local").allocate(100, 1 << 20, "raw", "vm-100-state-one.raw")
    text = SMALL + "hookscript: local:snippets/hook.sh\n"
    await configure(node, f"{text}\n[one]\n{text}vmstate: {state}\n")
    await node.snapshots.roll_back(100, "one", ANYTHING, who="root@pam", log=guests_world.Lines())
    assert node.manager.running(100) is not None
    assert phases.exists()
    assert phases.read_text().split() == ["pre-start", "post-start"]


@pytest.mark.parametrize("more", ["agent: 1", "vga: std,clipboard=vnc", "vga: qxl", "agent: 1\nmachine: q35"])
async def test_every_scsi_controller_fits_beside_sata_and_the_agents(node: Node, more: str) -> None:
    drives = "".join(
        f"{key}: none,media=cdrom\n" for key in ("sata0", *(f"scsi{n}" for n in range(0, 31, 7)))
    )
    await configure(node, f"memory: 32\n{drives}{more}\n")
    await node.manager.start(100)


async def test_a_start_that_cannot_create_its_sockets_closes_taps_and_usb_devices(
    node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    starter, (tap, device) = node.manager.starter, os.pipe()
    monkeypatch.setattr(starter.resources, "open_link", AsyncMock(return_value=Link((tap,))))
    monkeypatch.setattr(starter.host_devices, "open_usb", AsyncMock(return_value=device))
    monkeypatch.setattr(starter.files, "listen", Mock(side_effect=OSError("no space left")))
    await configure(node, f"{SMALL}net0: virtio=BC:24:11:00:00:01\nusb0: host=1-2\n")
    with pytest.raises(OSError, match="no space left"):
        await node.manager.start(100)
    for descriptor in (tap, device):
        with pytest.raises(OSError, match="Bad file descriptor"):
            os.fstat(descriptor)


async def test_a_later_daemon_keeps_a_guest_that_was_reset_while_paused(node: Node) -> None:
    await configure(node, SMALL)
    await node.manager.start(100)
    await node.manager.suspend(100)
    async with node.manager.require_running(100).monitor.listen("RESET") as events:
        await node.manager.reset(100)
        await events.next(10)
    await node.manager.detach()
    node.rebuild()
    await attach_all(node.manager)
    assert await node.manager.require_running(100).refresh() == "prelaunch"
    await node.manager.resume(100)
    assert await node.manager.require_running(100).refresh() == "running"

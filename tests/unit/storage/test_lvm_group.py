"""Tests how operations on a volume group take turns. tests/soak/lvm/test_lvm.py runs real LVM."""

from __future__ import annotations

import asyncio
import threading
import time
from pathlib import Path

import lvm_facts
import pytest
from fake_lvm import FakeLvm
from lvm_facts import plain_group
from memory_store import MemoryStore
from patient_loop import fast_forward
from permits import ANYTHING

from kvorum.core.errors import NoQuorum
from kvorum.core.paths import Paths
from kvorum.storage import StorageError, Storages
from kvorum.storage.kinds.lvm import commands, group, health, report, reporter
from kvorum.storage.kinds.lvm.report import Logical, Report
from kvorum.storage.kinds.registry import entry_of


@pytest.fixture
def lvm(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> FakeLvm:
    fake = FakeLvm(tmp_path / "lvm", monkeypatch)
    fake.add_group("pve", pool="data")
    return fake


class Held:
    """Holds back the answers of one of LVM's commands."""

    def __init__(self, name: str, monkeypatch: pytest.MonkeyPatch) -> None:
        self.reached, self.release = threading.Event(), threading.Event()
        execute = commands.execute

        def held(arguments: list[str], abort: threading.Event | None) -> tuple[int, str, str]:
            answer = execute(arguments, abort)
            if arguments[0] == name:
                self.reached.set()
                self.release.wait(60)
            return answer

        monkeypatch.setattr(commands, "execute", held)


def create(name: str) -> tuple[str, ...]:
    return ("lvcreate", "--name", name, "--size", "1b", "pve")


def test_the_fake_behaves_like_lvm(lvm: FakeLvm) -> None:
    lvm.add_group("empty")
    lvm_facts.thick("empty")
    lvm_facts.thin("pve")


async def test_readers_share_a_report_that_began_after_they_asked(
    lvm: FakeLvm, monkeypatch: pytest.MonkeyPatch
) -> None:
    pve, held = plain_group("pve"), Held("vgs", monkeypatch)
    early = asyncio.create_task(pve.read())
    await asyncio.to_thread(held.reached.wait, 60)
    commands.run(create("new"))
    impatient, *late = (asyncio.create_task(pve.read()) for _ in range(20))
    await asyncio.sleep(0)
    impatient.cancel()
    held.release.set()
    assert "new" not in (await early).volumes
    assert all("new" in each.volumes for each in await asyncio.gather(*late))
    assert lvm.commands == ["vgs", "lvcreate", "pvs", "vgs"]


async def test_the_readers_of_a_group_that_hangs_cost_one_thread(
    lvm: FakeLvm, monkeypatch: pytest.MonkeyPatch
) -> None:
    fast_forward(2000)
    pve, held, before = plain_group("pve"), Held("vgs", monkeypatch), set(threading.enumerate())
    for _ in range(5):
        with pytest.raises(StorageError, match="volume group 'pve' did not answer within"):
            await pve.read()
    assert len(set(threading.enumerate()) - before) == 1
    held.release.set()


async def test_a_reader_waits_only_for_a_change_whose_caller_has_left(lvm: FakeLvm) -> None:
    pve, reached, release = plain_group("pve"), threading.Event(), threading.Event()

    def slow() -> None:
        reached.set()
        release.wait(60)
        pve.run(*create("new"))

    change = asyncio.create_task(pve.change(slow, None))
    await asyncio.to_thread(reached.wait, 60)
    assert "new" not in (await pve.read()).volumes
    change.cancel()
    await asyncio.wait([change])
    reader = asyncio.create_task(pve.read())
    await asyncio.wrap_future(pve.reporter.ask())
    release.set()
    assert "new" in (await reader).volumes


async def test_an_activation_does_not_wait_behind_a_change_that_lacks_the_lease() -> None:
    store, san = MemoryStore(), plain_group("san")
    await store.hold("lvm:san", "a dead node", 60)
    change = asyncio.create_task(san.change(lambda: "changed", store))
    await asyncio.sleep(0)
    assert await san.call(lambda: "activated") == "activated" and not change.done()
    await store.release_lease("lvm:san", "a dead node")
    assert await change == "changed"


async def test_a_long_queue_that_moves_is_no_fault(monkeypatch: pytest.MonkeyPatch) -> None:
    pve, loop, skipped = plain_group("pve"), asyncio.get_running_loop(), [0.0]
    monkeypatch.setattr(loop, "time", lambda: time.monotonic() + sum(skipped))
    await asyncio.gather(*(pve.change(lambda: skipped.append(group.DEADLINE_S / 2), None) for _ in range(9)))
    assert len(skipped) == 10


async def test_creating_opening_and_listing_disks_takes_few_commands(
    lvm: FakeLvm, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(reporter, "RECENT_S", 1e6)
    storages = Storages(MemoryStore(), Paths.under(tmp_path), ())
    kind = storages.open(entry_of("lvmthin", "s1", {"vgname": "pve", "thinpool": "data"}))
    disk = await kind.allocate(100, 1)
    assert lvm.commands == ["vgs", "pvs", "vgs", "lvcreate"]
    async with storages.volumes.opened.using(kind, disk, "a test"):
        assert len(kind.list_blocking()) == 1
    assert lvm.commands[4:] == ["vgs", "vgs"]


async def test_two_nodes_never_change_a_shared_group_at_once() -> None:
    store, inside, seen = MemoryStore(), list[int](), set[int]()

    def change() -> None:
        inside.append(1)
        time.sleep(0.005)
        seen.add(len(inside))
        inside.pop()

    nodes = [plain_group("san"), plain_group("san")]
    await asyncio.gather(*(nodes[number % 2].change(change, store) for number in range(20)))
    assert seen == {1}


async def test_a_change_that_hangs_keeps_the_lease_and_costs_one_thread(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(group, "DEADLINE_S", 0.2)
    store, here, there, calls, back = (
        MemoryStore(),
        plain_group("san"),
        plain_group("san"),
        list[int](),
        threading.Event(),
    )

    def hang() -> None:
        calls.append(1)
        back.wait()

    try:
        for node in (here, here, there):
            with pytest.raises(StorageError, match="volume group 'san' did not answer within"):
                await node.change(hang, store)
        assert calls == [1]
        assert await there.call(lambda: "read") == "read"
    finally:
        back.set()
    monkeypatch.setattr(group, "DEADLINE_S", 60.0)
    assert await there.change(lambda: "changed", store) == "changed" and calls == [1]


@pytest.mark.parametrize("status", [0, 1])
async def test_a_node_that_loses_the_lease_kills_its_command_and_resumes_the_old_tables(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, status: int
) -> None:
    (tmp_path / "lvm").write_text("#!/bin/sh\nexec sleep 600\n")
    devices = {
        "san-vm--1--disk--0": "LIsw",
        "san-vm--1--disk--0_rimage_0": "L-sw",
        "san-vm--2--disk--0": "LI-w",
        "san-vm--3--disk--0": "L--w",
        "san-vm--4--disk--0": "-Isw",
        "san-home": "LIsw",
        "san--vm-vm--1--disk--0": "LIsw",
    }
    listing = " ".join(f"{name}:{state}" for name, state in devices.items())
    (tmp_path / "dmsetup").write_text(
        f'#!/bin/sh\n[ $1 = info ] && exec printf "%s\\n" {listing}\necho "$@" >>"$0.log"\nexit {status}\n'
    )
    for program in ("lvm", "dmsetup"):
        (tmp_path / program).chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    monkeypatch.setattr(group, "LEASE_S", 1.0)
    store, san = MemoryStore(), plain_group("san")
    hold, answers = store.hold, [True]

    async def only_once(name: str, owner: str, seconds: float) -> float:
        if not answers:
            raise NoQuorum("the other nodes are away")
        answers.pop()
        return await hold(name, owner, seconds)

    monkeypatch.setattr(store, "hold", only_once)
    with pytest.raises(StorageError, match="has lost the cluster's lock") as failure:
        await san.change(lambda: san.run("lvextend"), store)
    assert ("lvchange --refresh" in str(failure.value)) == bool(status)
    assert (tmp_path / "dmsetup.log").read_text().splitlines() == [
        "resume --noudevsync san-vm--1--disk--0_rimage_0",
        "clear san-vm--1--disk--0",
        *([] if status else ["resume --noudevsync san-vm--1--disk--0"]),
        "clear san-vm--2--disk--0",
    ]
    with pytest.raises(StorageError, match="can't be changed: the other nodes are away"):
        await san.change(lambda: san.run("lvcreate"), store)


async def test_growing_again_loads_the_size_that_a_killed_command_has_committed(
    lvm: FakeLvm, tmp_path: Path
) -> None:
    storages = Storages(MemoryStore(), Paths.under(tmp_path), ())
    kind = storages.open(entry_of("lvm", "s1", {"vgname": "pve", "shared": "1"}))
    disk = await kind.allocate(100, 1)
    await kind.activate_volume(disk)
    size = await kind.size(disk)
    lvm.commands.clear()
    await kind.before_growing(disk, size)
    assert lvm.commands == ["vgs", "lvchange"]


@pytest.mark.parametrize("shared", ["0", "1"])
async def test_a_disk_that_any_program_has_open_is_not_erased(
    lvm: FakeLvm, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, shared: str
) -> None:
    storages = Storages(MemoryStore(), Paths.under(tmp_path), ())
    kind = storages.open(entry_of("lvm", "s1", {"vgname": "pve", "saferemove": "1", "shared": shared}))
    disk = await kind.allocate(100, 1)
    await kind.activate_volume(disk)
    with (
        kind.path(disk).open("r+b", buffering=0) as user,
        lvm.files("pve")[disk.name].open("rb", 0) as extents,
    ):
        user.write(b"data")
        with pytest.raises(StorageError, match="in use"):
            await kind.free(disk, ANYTHING)
        assert extents.read(4) == b"data"
        execute = commands.execute

        def after_a_short_probe(arguments: list[str], abort: threading.Event | None) -> tuple[int, str, str]:
            answer = execute(arguments, abort)
            user.close()
            return answer

        monkeypatch.setattr(commands, "execute", after_a_short_probe)
        assert await kind.free(disk, ANYTHING)
        extents.seek(0)
        assert extents.read(4) == bytes(4)


def test_a_snapshot_belongs_to_the_disk_with_the_longest_fitting_name() -> None:
    names = ("vm-100-a", "vm-100-a_b", "snap_vm-100-a_b_cc", "snap_vm-100-a_c_d", "snap_vm-100-ab_ee")
    found = Report(0, 0, 0, {name: Logical(name, "Vwi-a-tz--", 1) for name in names})
    assert (list(found.snapshots("vm-100-a")), list(found.snapshots("vm-100-a_b"))) == (["c_d"], ["cc"])


@pytest.mark.parametrize("output", ["", "[]", '{"report": []}', '{"report": [{"vg": [{}]}]}'])
def test_an_unreadable_report_is_one_sentence(output: str) -> None:
    with pytest.raises(StorageError, match="report can't be read"):
        report.parse(output)


@pytest.mark.parametrize(
    ("attributes", "data", "metadata", "codes"),
    [
        ("twi-aotz--", 79.9, 79.9, []),
        ("twi-aotz--", 80.0, 1.0, ["thin-pool-filling"]),
        ("twi-aotzM-", 1.0, 100.0, ["thin-pool-broken", "thin-pool-metadata"]),
        ("twi-cotz--", 1.0, 1.0, ["thin-pool-broken"]),
        ("twi-aot---", 1.0, 1.0, ["thin-pool-unzeroed"]),
    ],
)
def test_a_pool_in_danger_is_a_problem(
    attributes: str, data: float, metadata: float, codes: list[str]
) -> None:
    pool = Logical("data", attributes, 1, "", data, metadata)
    problems = health.pool_problems("n1", "s1", "pve", Report(1, 0, 1, {}), pool)
    assert [problem.code for problem in problems] == codes


async def test_a_pool_with_nearly_full_metadata_gets_nothing_new_but_can_be_emptied(
    lvm: FakeLvm, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    storages = Storages(MemoryStore(), Paths.under(tmp_path), ())
    kind = storages.open(entry_of("lvmthin", "s1", {"vgname": "pve", "thinpool": "data"}))
    disk, parse = await kind.allocate(100, 1), report.parse
    await kind.snapshot(disk, "one")
    nearly_full = ('"metadata_percent": "1.00"', '"metadata_percent": "90.00"')
    monkeypatch.setattr(report, "parse", lambda output: parse(output.replace(*nearly_full)))
    for operation in (kind.allocate(101, 1), kind.snapshot(disk, "two"), kind.clone(disk, "one", 101)):
        with pytest.raises(StorageError, match="the metadata of thin pool 'pve/data' is 90 % full"):
            await operation
    assert await kind.delete_snapshot(disk, "one", ANYTHING) and await kind.free(disk, ANYTHING)

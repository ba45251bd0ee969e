"""Tests automatic ballooning: the division of memory, and its rounds with a real QEMU."""

from __future__ import annotations

import random
from collections.abc import AsyncIterator
from pathlib import Path

import guests_world
import pytest
from guests_world import MemoryStore, Node
from skips import needs_qemu

from kvorum.guests.lifecycle.vm.ballooning import CALM_ROUNDS, Ballooning
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.operations.vm.change import Changes, ConfigChange
from kvorum.guests.vm.machine.balloon import Limits, next_sizes


@pytest.mark.parametrize(
    ("text", "least", "most"),
    [
        ("", 4096, 4096),
        ("balloon: 0", 4096, 4096),
        ("balloon: 1024", 1024, 4096),
        ("balloon: 9000", 4096, 4096),
        ("balloon: 1024\nshares: 0", 1024, 1024),
        ("balloon: 1024\nhostpci0: 01:00", 4096, 4096),
    ],
)
def test_the_settings_give_the_limits(text: str, least: int, most: int) -> None:
    limits = Limits.of(VmConfig.parse(100, f"memory: 4096\n{text}\n"))
    assert (limits.least, limits.most) == (least, most)


def test_a_round_keeps_the_limits_the_direction_and_the_budget() -> None:
    chance = random.Random(1)
    for _ in range(200):
        limits = {
            vmid: Limits(least := chance.randint(16, 8000), least + chance.randint(1, 9000), shares)
            for vmid in range(chance.randint(1, 20))
            for shares in [chance.choice((1, 1000, 50000))]
        }
        sizes = {vmid: chance.randint(one.least, one.most) for vmid, one in limits.items()}
        spare = chance.choice((0, chance.randint(-300, 300), chance.randint(-50000, 50000)))
        new, sign = next_sizes(limits, sizes, spare), 1 if spare > 0 else -1
        for vmid, one in limits.items():
            assert one.least <= new[vmid] <= one.most
            assert -one.step <= new[vmid] - sizes[vmid] <= (0 if spare < 0 else one.step)
        possible = sum(
            abs(one.clamped(sizes[vmid] + sign * one.step) - sizes[vmid]) for vmid, one in limits.items()
        )
        change = sum(new.values()) - sum(sizes.values())
        assert 0 <= sign * min(abs(spare), possible) - change <= len(limits)


@pytest.mark.parametrize("start", [1000, 9000])
def test_scarce_memory_is_divided_by_shares(start: int) -> None:
    limits = {100: Limits(1000, 9000, 3000), 101: Limits(1000, 9000, 1000)}
    sizes = dict.fromkeys(limits, start)
    for _ in range(20):
        sizes = next_sizes(limits, sizes, 10000 - sum(sizes.values()))
    assert sizes == {100: pytest.approx(7000, abs=2), 101: pytest.approx(3000, abs=2)}


def test_a_guest_without_a_driver_does_not_keep_the_others_from_shrinking() -> None:
    limits = dict.fromkeys((100, 101), Limits(1000, 9000, 1000))
    sizes = dict.fromkeys(limits, 9000)
    for _ in range(20):
        sizes = next_sizes(limits, sizes, 11000 - 9000 - sizes[101])
    assert sizes[101] == pytest.approx(2000, abs=2)


@pytest.fixture
async def node(tmp_path: Path) -> AsyncIterator[Node]:
    node = Node("n1", tmp_path, MemoryStore("n1"), await guests_world.qemu_facts())
    node.manager.starter.files.prepare()
    await node.store.write("nodes/n1/qemu-server/100.conf", "memory: 512\nballoon: 256\nvga: none\n")
    await node.manager.start(100)
    yield node
    await node.close()


@needs_qemu
async def test_a_guest_grows_while_there_is_room_and_shrinks_above_the_target(node: Node) -> None:
    used, guest = 1000, node.manager.require_running(100)
    ballooning = Ballooning(node.manager, lambda: (used, 10000))

    async def after(rounds: int) -> int:
        for _ in range(rounds):
            await ballooning.adjust()
        return guest.balloon_mib

    assert [await after(0), await after(1), await after(5)] == [256, 384, 512]
    used = 8050
    assert [await after(1), await after(9)] == [462, 256]
    await node.store.write("nodes/n1/config", "ballooning-target: 95\n")
    assert [await after(CALM_ROUNDS), await after(1)] == [256, 384]
    await node.manager.suspend(100)
    assert await after(1) == 384


@needs_qemu
async def test_a_guest_that_the_daemon_finds_running_keeps_its_size(node: Node) -> None:
    guest = node.manager.require_running(100)
    guest.balloon_mib = 0
    await Ballooning(node.manager, lambda: (8000, 10000)).adjust()
    assert guest.balloon_mib == await guest.usable_mib() == 512  # it has no driver


@needs_qemu
async def test_new_limits_change_the_size_only_if_it_is_outside_of_them(node: Node) -> None:
    guest, sizes = node.manager.require_running(100), []
    for settings in ({"balloon": "400"}, {"balloon": "128"}, {"shares": "5"}, {"shares": "0"}):
        await Changes(node.manager, node.storages, node.unfinished).make(
            100, ConfigChange(settings), who="a@pam"
        )
        sizes.append(guest.balloon_mib)
    assert sizes == [400, 400, 400, 128] and not node.manager.registry.config(100).pending

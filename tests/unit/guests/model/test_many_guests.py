"""Tests that scanning thousands of guests with snapshots does not block the daemon."""

from __future__ import annotations

import asyncio
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from guests_world import MemoryStore, Node

from kvorum.guests.model.config.document import Document

FACTS: Any = None
GUESTS = 300
MAIN = "cores: 2\nmemory: 512\nname: vm\nnet0: virtio=BC:24:11:00:00:01,bridge=vmbr0\nparent: s19\n"
TEXT = MAIN + "".join(f"\n[s{number}]\n{MAIN}snaptime: {1000 + number}\n" for number in range(20))


@pytest.fixture
async def node(tmp_path: Path) -> Node:
    node = Node("n1", tmp_path, MemoryStore("n1"), FACTS)
    for vmid in range(100, 100 + GUESTS):
        await node.store.write(f"nodes/n1/qemu-server/{vmid}.conf", TEXT)
    return node


async def test_the_daemon_answers_while_it_scans_for_leftovers(node: Node) -> None:
    iterations = 0

    async def others() -> None:
        nonlocal iterations
        while True:
            iterations += 1
            await asyncio.sleep(0)

    running = asyncio.create_task(others())
    for work in (
        node.manager.registry.read_all,
        *(partial(each.finisher.finish, None) for each in (node.snapshots, node.hibernator, node.templates)),
        node.snapshots.finisher.pending,
    ):
        iterations = 0
        await work()
        assert iterations >= GUESTS, work
    running.cancel()


async def test_each_file_is_split_once(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    parse, split = Document.parse, 0

    def counted(text: str, file: str = "") -> Document:
        nonlocal split
        split += 1
        return parse(text, file)

    monkeypatch.setattr(Document, "parse", counted)
    await node.manager.registry.read_all()
    for _ in range(3):
        await node.snapshots.finisher.finish(None)
        node.manager.records()
    assert split == GUESTS

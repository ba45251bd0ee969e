"""Provides a node with stopped guests and real disk images.

To simulate a crash, a test copies the node in the middle of an operation.
"""

from __future__ import annotations

import shutil
import subprocess
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
from guests_world import Lines, MemoryStore, Node
from moments import around

from kvorum.guests.model.vm_config import VmConfig

FACTS: Any = None
"""A placeholder for the facts about the node's QEMU. They are not needed, because no guest is started."""
VMIDS = (100, 101)


class ImagesWorld:
    """A node in a directory, with the storages ``local`` and ``other`` and optionally VMs 100 and 101."""

    def __init__(self, root: Path) -> None:
        self.root = root
        (root / "vz").mkdir(parents=True, exist_ok=True)
        self.store = MemoryStore("n1")
        self.node = Node("n1", root / "node", self.store, FACTS)
        self.log = Lines()

    async def configure(self, texts: dict[int, str]) -> None:
        """Writes storage.cfg and the given guest configurations."""
        storages = f"dir: local\n\tpath {self.root}/vz\n\tcontent images\n\n"
        storages += f"dir: other\n\tpath {self.root}/other\n\tcontent images\n"
        await self.store.write("storage.cfg", storages)
        for vmid, text in texts.items():
            await self.store.write(config_path(vmid), text)

    async def next_daemon(self) -> None:
        """Runs the recovery that the daemon runs at start-up."""
        await self.node.unfinished.recover_interrupted()
        await self.node.snapshots.finisher.finish(None)
        await self.node.templates.finisher.finish(None)
        await self.node.unfinished.recover_interrupted()

    @property
    def texts(self) -> dict[int, str]:
        """The guests' configurations."""
        files = {vmid: self.store.read(config_path(vmid)) for vmid in VMIDS}
        return {vmid: file.text for vmid, file in files.items() if file is not None}

    def config(self, vmid: int = 100) -> VmConfig:
        return VmConfig.parse(vmid, self.texts[vmid])

    def assert_nothing_noted(self) -> None:
        assert list(self.node.paths.state.glob("unfinished/*")) == []


@dataclass(frozen=True, slots=True)
class Moment:
    """The state after a crash of the daemon: a copy of the node's directory, and the guest configurations."""

    at: Path
    texts: dict[int, str]
    when: str


async def copy_of(world: ImagesWorld, at: Path) -> Any:
    """Returns a complete copy of ``world`` in the directory ``at``."""
    shutil.copytree(world.root, at)
    return await opened(type(world), at, world.texts)


async def opened(kind: type[ImagesWorld], at: Path, texts: dict[int, str]) -> Any:
    """Opens the node in the directory ``at``, as a restarted daemon would find it."""
    world = kind(at)
    await world.configure(texts)
    return world


async def moments_of(
    world: ImagesWorld,
    writes: Iterable[tuple[Any, str]],
    step: Callable[[Any], Awaitable[None]],
    folder: Path,
) -> list[Moment]:
    """Run ``step``, and return a copy of the node from before and after each call in ``writes``."""
    moments: list[Moment] = []

    def take_copy(when: str) -> None:
        at = folder / f"copy{len(moments)}"
        shutil.copytree(world.root, at)
        moments.append(Moment(at, world.texts, when))

    with pytest.MonkeyPatch.context() as patch:
        around(patch, writes, take_copy)
        await step(world)
    return moments


async def fails_at(
    world: ImagesWorld,
    writes: Iterable[tuple[Any, str]],
    step: Callable[[Any], Awaitable[None]],
    number: int,
    error: BaseException,
) -> bool:
    """Run ``step``, and raise ``error`` in it at the point with this ``number``.

    Point 0 is before the first write, point 1 is after it, point 2 is before the second write, and so on.
    Returns True if ``step`` ended without reaching the point.
    """
    count = 0

    def maybe_fail(when: str) -> None:
        nonlocal count
        count += 1
        if count == number + 1:
            raise error

    with pytest.MonkeyPatch.context() as patch:
        around(patch, writes, maybe_fail)
        await step(world)
    return count <= number


def config_path(vmid: int) -> str:
    return f"nodes/n1/qemu-server/{vmid}.conf"


def image_io(path: Path, format: str, command: str) -> str:
    """Runs a qemu-io command and returns its output. Raises if the command fails."""
    flags = ["-r"] if command.startswith("read") else []
    arguments = ["qemu-io", *flags, "-f", format, "-c", command, str(path)]
    return subprocess.run(arguments, check=True, capture_output=True, text=True).stdout

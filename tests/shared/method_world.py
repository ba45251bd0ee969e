"""Calls the guest API methods as root on one node without QEMU."""

from __future__ import annotations

import sys
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

from guests_world import Lines, MemoryStore, Node
from stand_ins import Everything

from kvorum.api.declaration import Context, Identity, Work
from kvorum.guests.model.vm_config import VmConfig

CONF = "nodes/n1/qemu-server/100.conf"
FACTS: Any = None
"""A placeholder for the facts about the node's QEMU. They are not needed, because no guest is started."""


class World:
    """A node in a directory. Its methods are called as root."""

    def __init__(self, root: Path) -> None:
        self.root = root
        (root / "vz").mkdir(parents=True, exist_ok=True)
        self.store = MemoryStore("n1")
        self.node = Node("n1", root / "node", self.store, FACTS)
        self.log = Lines()
        self.context = Context(self.node.store, self.node.services, Identity("root@pam"), Everything())

    async def setup(self) -> None:
        text = f"dir: local\n\tpath {self.root}/vz\n\tcontent images\n"
        await self.store.write("storage.cfg", text)

    async def do(self, method: Callable[..., Awaitable[Work | None]], values: dict[str, object]) -> None:
        """Calls a method and runs the task that it returns."""
        kind = method.__annotations__["p"]
        if isinstance(kind, str):
            kind = getattr(sys.modules[method.__module__], kind)
        work = await method(self.context, kind(node="n1", vmid=100, **values))
        if work is not None:
            await work.run(self.log)

    @property
    def images(self) -> set[str]:
        return {path.name for path in self.root.glob("vz/images/**/*") if path.is_file()}

    @property
    def notes(self) -> list[Path]:
        return list(self.node.paths.state.glob("unfinished/*"))

    def config(self) -> VmConfig | None:
        file = self.store.read(CONF)
        return VmConfig.parse(100, file.text) if file is not None else None

    def assert_sound(self) -> None:
        """Asserts that the guest is complete or absent, with no orphaned image and no intent log entry."""
        config, referenced = self.config(), set()
        if config is not None:
            assert config.lock is None
            referenced = {
                disk.volume.name.rpartition("/")[2]
                for disk in {**config.disks, **config.unused}.values()
                if disk.volume
            }
        assert self.images == referenced
        assert self.notes == []
        assert config is not None or not list(self.root.glob("vz/images/*")), (
            "an image folder was left behind"
        )

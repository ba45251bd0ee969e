"""Provides one node that imports VMs from VMware."""

from __future__ import annotations

import subprocess
from pathlib import Path
from typing import Any

from guests_world import Lines, MemoryStore, Node
from stand_ins import Everything

from kvorum.api.declaration import Context, Identity
from kvorum.core.ids import VolumeId
from kvorum.guests.operations.vm.methods import imports
from kvorum.storage.methods import storages


class Log(Lines):
    """Also records the progress."""

    def __init__(self) -> None:
        super().__init__()
        self.fractions: list[float] = []

    def progress(self, fraction: float, text: str = "") -> None:
        self.fractions.append(fraction)


class World:
    """A node with the storages ``local`` and ``other``."""

    def __init__(self, root: Path) -> None:
        self.root, self.store, self.log = root, MemoryStore("n1"), Log()
        self.node = Node("n1", root / "node", self.store, None)

    async def setup(self) -> World:
        text = "".join(
            f"dir: {name}\n\tpath {self.root}/{name}\n\tcontent images,import,iso\n\n"
            for name in ("local", "other")
        )
        await self.store.write("storage.cfg", text)
        return self

    @property
    def context(self) -> Context:
        return Context(self.node.store, self.node.services, Identity("root@pam"), Everything())

    async def add(self, settings: dict[str, str]) -> None:
        await storages.create(self.context, storages.CreateParameters.model_validate(settings))

    async def run(self, source: object, vmid: int = 100, **more: object) -> None:
        values = {"node": "n1", "vmid": vmid, "source": str(source), "storage": "local", **more}
        work = await imports.import_vm(self.context, imports.ImportParameters.model_validate(values))
        await work.run(self.log)

    async def plan(self, source: object) -> Any:
        return await imports.read_plan(self.context, imports.SourceParameters(node="n1", source=str(source)))

    async def interrupted(self) -> Any:
        return await imports.interrupted(self.context, imports.NodePath(node="n1"))

    def settings(self, vmid: int = 100) -> dict[str, str]:
        return dict(self.node.manager.registry.config(vmid).settings)

    def image(self, key: str, vmid: int = 100) -> Path:
        volume = VolumeId.parse(self.settings(vmid)[key].partition(",")[0])
        return self.root / volume.storage / "images" / volume.name

    def content(self, key: str = "scsi0", vmid: int = 100) -> bytes:
        if (image := self.image(key, vmid)).suffix == ".qcow2":
            subprocess.run(["qemu-img", "check", "-q", image], check=True)
            subprocess.run(["qemu-img", "convert", image, image := self.root / "content.raw"], check=True)
        return image.read_bytes()

    def images(self) -> list[str]:
        return sorted(path.name for path in self.root.glob("*/images/*/*"))

    @property
    def is_empty(self) -> bool:
        """Whether there is no VM, no disk and no record of an import."""
        records = list(self.node.paths.state.glob("imports/*"))
        return not (self.node.manager.registry.vmids() or self.images() or records)

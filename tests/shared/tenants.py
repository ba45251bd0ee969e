"""Guests of several owners on one node, for calling API methods with limited privileges."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

from command_lines import FACTS
from generators.declarations import all_methods
from guests_world import MemoryStore, Node

from kvorum.api.declaration import Context, Identity

MINE, THEIRS, TEMPLATE = 100, 200, 300


class Rights:
    """A permission check (``Authority``) that allows only the given (path, privilege) pairs."""

    def __init__(self, privileges: set[tuple[str, str]]) -> None:
        self.privileges = privileges

    def allowed(self, identity: Identity, path: str, privilege: str) -> bool:
        return (path, privilege) in self.privileges

    def rights(self, identity: Identity) -> Callable[[str, str], bool]:
        return lambda path, privilege: self.allowed(identity, path, privilege)

    def groups(self, user: str) -> frozenset[str] | None:
        return frozenset()


class Tenants:
    """Three guests on one storage: the caller's VM 100, another user's VM 200, and the template 300."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.store = MemoryStore("n1")
        self.node = Node("n1", root / "node", self.store, FACTS)

    async def setup(self) -> None:
        await self.store.write("storage.cfg", f"dir: local\n\tpath {self.root}/vz\n\tcontent images,iso\n")
        for vmid, name in ((MINE, "vm"), (THEIRS, "vm"), (TEMPLATE, "base")):
            file = self.root / f"vz/images/{vmid}/{name}-{vmid}-disk-0.raw"
            file.parent.mkdir(parents=True)
            file.write_bytes(b"%d" % vmid * 4096)
            text = f"scsi0: local:{vmid}/{file.name},size=12K\n"
            await self.store.write(f"nodes/n1/qemu-server/{vmid}.conf", text)

    async def call(self, name: str, privileges: set[tuple[str, str]], **parameters: object) -> object:
        """Call an API method as ``owner@pve`` with these ``privileges``.

        Returns the method's result. If that is a task, the task has not been started.
        """
        node = self.node
        method = next(m for m in all_methods() if f"{m.verb} {m.path}" == name)
        ctx = Context(node.store, node.services, Identity("owner@pve"), Rights(privileges))
        vmid = {"vmid": MINE} if "vmid" in method.parameters.model_fields else {}
        return await method.handler(
            ctx, method.parameters.model_validate({"node": "n1", **vmid, **parameters})
        )

    def settings(self, vmid: int) -> dict[str, str]:
        return dict(self.node.manager.registry.config(vmid).settings)

"""Starts today's daemons on what a release has stored, a minute after that release's power has failed."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import re
import shutil
import sys
import time
from collections.abc import AsyncIterator
from functools import partial
from pathlib import Path
from typing import Any

import msgspec
import pytest
from backup_server import BackupServer, Key, Snapshot
from released import archive
from three_nodes import DEADLINE_S, NAMES, ThreeNodes, running_cluster

import kvorum
from kvorum.api.access import signing
from kvorum.core.features import own_advertised, render_version_file, version_file_path
from kvorum.core.ids import VolumeId
from kvorum.core.paths import Paths
from kvorum.guests.vm.machine.commandline import NodeFacts
from kvorum.store import StoreClient
from kvorum.store.daemon import running_store

RELEASES = re.findall(r"(?m)^([\d.]+) ", (archive.FOLDER.parents[2] / "packaging/releases").read_text())


class _Clock:
    """Stands in for ``time.time``, so that tickets, queues and retention don't depend on today's date."""

    def __init__(self) -> None:
        self._real = time.time
        self._ago_s = 0.0

    def __call__(self) -> float:
        return self._real() - self._ago_s

    def turn_back(self, patch: pytest.MonkeyPatch, to: float) -> None:
        """A module that is loaded meanwhile may keep this clock, which is right again after the patch."""
        patch.setattr(self, "_ago_s", self._real() - to)
        patch.setattr(time, "time", self)
        patch.setattr(signing, "wall_clock", self)
        modules = [module for name, module in sys.modules.copy().items() if name.startswith("kvorum.")]
        for created in {
            each for module in modules for each in vars(module).values() if isinstance(each, type)
        }:
            defaults = getattr(created.__init__, "__defaults__", None) or ()
            if any(each is self._real for each in defaults):
                turned = tuple(self if each is self._real else each for each in defaults)
                patch.setattr(created.__init__, "__defaults__", turned)


_CLOCK = _Clock()


def unpack(release: str, root: Path, patch: pytest.MonkeyPatch) -> tuple[dict[str, Any], dict[bytes, bytes]]:
    """Like ``archive.unpack``, and turns the clock back to a minute after the recording."""
    manifest, moved = archive.unpack(release, root)
    _CLOCK.turn_back(patch, manifest["time"] + 60)
    return manifest, moved


@contextlib.asynccontextmanager
async def stored(root: Path) -> AsyncIterator[StoreClient]:
    """Runs today's store on the database and the journal of an unpacked archive."""
    paths = Paths.under(root / "store")
    paths.run.mkdir()
    async with (
        running_store(paths, node="n1", fuse=False, corosync=False),
        StoreClient(paths.store_socket) as store,
    ):
        yield store


class Upgraded(ThreeNodes):
    """A release's cluster with today's code. n3 is still off. ``manifest`` says what must be there."""

    def __init__(self, release: str, root: Path, facts: NodeFacts) -> None:
        super().__init__(root, facts)
        self.manifest, self._moved = unpack(release, root, self.patch)
        self.mails = root / "mails"
        self._new_ids = itertools.count(900)
        self.servers = contextlib.ExitStack()

    async def start(self) -> None:
        self._serve_backups()
        network = self.store.membership.address_of("n1").rpartition(".")[0]
        self._moved[f": {self.manifest['network']}.".encode()] = f": {network}.".encode()
        async with stored(self.root) as store:
            files = [
                msgspec.structs.replace(file, data=archive.relocated(file.data, self._moved))
                for file in store._tree.files()
            ]
            self.store._tree.patch((), store._tree.directories(), files)
            self.store._version = store.version
        for name in ("n1", "n2"):
            self.set_online(name, True)
        for name in NAMES:
            await self.store.write(
                version_file_path(name), render_version_file(own_advertised(kvorum.__version__))
            )
            (self[name].root / "sendmail").write_text(f'#!/bin/sh\n(echo "$@"; cat) >>{self.mails}\n')
            (self[name].root / "sendmail").chmod(0o755)
        await asyncio.gather(self["n1"].boot(), self["n2"].boot())

    def _serve_backups(self) -> None:
        if (before := self.manifest.get("pbs")) is None:
            return
        server = self.servers.enter_context(contextlib.closing(BackupServer(self.root / "server")))
        shutil.copytree(self.root / "pbs/chunks", server.folder / "chunks", dirs_exist_ok=True)
        listed = (self.root / "pbs/snapshots.json").read_bytes()
        server.snapshots = dict(msgspec.json.decode(listed, type=list[tuple[Key, Snapshot]]))
        self._moved[b"port %d\n" % before["port"]] = b"port %d\n" % server.port
        self._moved[before["fingerprint"].encode()] = server.fingerprint.encode()

    def noted(self, kind: str) -> list[Any]:
        """Returns the manifest's entries of a kind, or none if the release did not know that kind."""
        return self.manifest.get(kind, [])

    async def check_setting(self, setting: dict[str, Any]) -> None:
        """Assert that the API shows the values which the release has noted for a path."""
        answer = await self.call("GET", setting["path"])
        wanted = {key: str(value) for key, value in setting["values"].items()}
        rows = answer if isinstance(answer, list) else [answer]
        shown = [{key: archive.text(row.get(key)) for key in wanted} for row in rows]
        assert wanted in shown, setting["path"]

    def is_container(self, vmid: int) -> bool:
        return "/lxc/" in self.store.guests()[str(vmid)]

    def disks(self, vmid: int) -> dict[str, str]:
        """Returns the checksums of a VM's disks."""
        checksums = {}
        for key, disk in self.config(vmid).disks.items():
            name = "/".join(disk.volume.name.split("/")[-2:])  # a linked clone's begins with its base's
            checksums[key] = archive.digest(
                self.image(self.node_of(vmid), VolumeId(disk.volume.storage, name))
            )
        return checksums

    async def new_guest(self, path: str, id_key: str, parameters: dict[str, object]) -> int:
        """Run a method that creates a guest, and return the guest's id."""
        vmid = next(self._new_ids)
        await self.run("POST", path, {id_key: vmid, **parameters})
        return vmid

    async def cloned(self, vmid: int, row: dict[str, Any]) -> int:
        """Clone a row of a guest's copies."""
        request = {"copy": row["copy"], "node": row["node"]}
        return await self.new_guest(f"/kvorum/copies/{vmid}/clone", "newid", request)

    async def restored(self, backup: dict[str, Any]) -> int:
        """Restore a backup of the manifest as a new guest, after waiting for it if it is a pending copy."""
        node, volid = f"/nodes/{backup['node']}", backup["volid"]
        content = f"{node}/storage/{volid.partition(':')[0]}/content"
        async with asyncio.timeout(DEADLINE_S):
            while volid not in [
                row["volid"] for row in await self.call("GET", content, {"content": "backup"})
            ]:
                await asyncio.sleep(0.1)
        if self.is_container(backup["vmid"]):
            return await self.new_guest(
                f"{node}/lxc", "vmid", {"ostemplate": volid, "restore": 1, "storage": "local"}
            )
        return await self.new_guest(f"{node}/qemu", "vmid", {"archive": volid, "storage": "local"})

    async def copies(self, vmid: int) -> list[dict[str, Any]]:
        return [row for row in await self.call("GET", f"/kvorum/copies/{vmid}") if "copy" in row]


@contextlib.asynccontextmanager
async def upgraded(release: str, folders: pytest.TempPathFactory) -> AsyncIterator[Upgraded]:
    root = folders.mktemp("c")  # a socket's path has at most 107 bytes
    with contextlib.ExitStack() as servers:
        async with running_cluster(root, create=partial(Upgraded, release)) as cluster:
            servers.enter_context(cluster.servers)
            yield cluster
    shutil.rmtree(root)

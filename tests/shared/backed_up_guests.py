"""Has VMs whose whole content is known, and local repositories, on the cluster in one process."""

from __future__ import annotations

import asyncio
import hashlib
import random
from pathlib import Path
from typing import Any

from restic_repository import PASSWORD, create_repository
from three_nodes import DEADLINE_S, ThreeNodes

from kvorum.backup.worker import client
from kvorum.backup.worker.jobs import Extract, RawDisk
from kvorum.core.ids import VolumeId
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.storage import Storages
from kvorum.storage.backups_only import BackupStorage
from kvorum.storage.kinds.restic import own_password

MIB, PIECE, BLOCK = 1 << 20, 4 << 20, 64 << 10
STORAGE = "local-restic"


def repository(cluster: ThreeNodes, node: str) -> Path:
    return cluster[node].root / "state/vz/dump/restic"


def prepare_repositories(cluster: ThreeNodes) -> None:
    """Give each node the repository that Protect would create, but with a key that opens quickly."""
    for node in cluster.nodes:
        create_repository(repository(cluster, node))
        (repository(cluster, node) / own_password.FILE).write_text(f"{PASSWORD}\n")


async def add_repositories(cluster: ThreeNodes) -> None:
    prepare_repositories(cluster)
    settings = {"type": "restic", "repository": str(repository(cluster, "n1")), "own-password": 1}
    await cluster.call("POST", "/storage", {"storage": STORAGE, **settings})


def size_of(folder: Path) -> int:
    return sum(path.stat().st_size for path in folder.rglob("*") if path.is_file())


class KnownGuest:
    """A running VM whose data compresses to half. ``pieces`` has the seed of each piece, or 0."""

    def __init__(self, cluster: ThreeNodes, vmid: int, size_mib: int) -> None:
        self.cluster, self.vmid, self.pieces = cluster, vmid, [0] * (size_mib * MIB // PIECE)
        self.rng = random.Random(vmid)

    async def create(self, data_mib: int, node: str = "n1") -> KnownGuest:
        disk = f"local:{len(self.pieces) * PIECE / (1 << 30)},format=qcow2"
        await self.cluster.create(self.vmid, node, scsi0=disk, start=1)
        await self.write(*range(data_mib * MIB // PIECE))
        return self

    @property
    def data_bytes(self) -> int:
        return sum(map(bool, self.pieces)) * PIECE

    async def write(self, *numbers: int) -> None:
        """Give some pieces new content."""
        node = self.cluster[self.cluster.node_of(self.vmid)]
        monitor = node.service(GuestManager).require_running(self.vmid).monitor
        source = self.cluster.root / f"piece-{self.vmid}"
        for number in numbers:
            self.pieces[number] = self.rng.randrange(1, 1 << 60)
            source.write_bytes(_content(self.pieces[number]))
            source.chmod(0o644)
            for command in (f"write -s {source} {number * PIECE} {PIECE}", "flush"):
                line = {"command-line": f'qemu-io -d scsi0 "{command}"'}
                assert not (answer := await monitor.execute("human-monitor-command", line)).strip(), answer

    async def entries(self) -> list[dict[str, Any]]:
        """Returns the backups in the timeline, the newest first."""
        timeline = await self.cluster.call("GET", f"/kvorum/guests/{self.vmid}/timeline", on=self._asked())
        return [each for each in timeline["entries"] if each["kind"] == "backup"]

    def _asked(self) -> str:
        return self.cluster.node_of(self.vmid)

    async def verdict(self) -> dict[str, Any]:
        (row,) = await self.cluster.call(
            "GET", "/kvorum/cluster/protection", {"vmid": self.vmid}, on=self._asked()
        )
        return row

    async def faults(self) -> list[str]:
        """Returns the codes of what the verdict finds wrong with the backups."""
        row = await self.verdict()
        findings = [*row["backup"], *filter(None, [row.get("test")])]
        return [each["code"] for each in findings if each["level"] not in ("fine", "note")]

    async def until_faults(self, *codes: str) -> None:
        """Wait until the verdict has these faults, or none."""
        for _ in range(int(DEADLINE_S / 0.1)):
            found = await self.faults()
            if {*codes} <= {*found} and (codes or not found):
                return
            await asyncio.sleep(0.1)
        raise AssertionError(f"VM {self.vmid} should have {codes}: {await self.verdict()}")

    async def assert_restores(self, place: dict[str, Any], pieces: list[int]) -> None:
        """Read a backup in one place of the timeline, as a restore does, and compare all its bytes."""
        volume, file = VolumeId.parse(place["volid"]), self.cluster.root / "restored.raw"
        kind = self.cluster[place["node"]].service(Storages).of(volume)
        archive = (
            await kind.snapshot_of(volume) if isinstance(kind, BackupStorage) else str(kind.file(volume))
        )
        with file.open("wb") as empty:
            empty.truncate(len(pieces) * PIECE)
        disks = [RawDisk(device="drive-scsi0", path=str(file))]
        await client.extract(Extract(archive=archive, disks=disks), lambda report: None)
        assert differing(file, pieces) == [], place
        file.unlink()

    async def differing_in(self, vmid: int, pieces: list[int]) -> list[int]:
        """Returns the numbers of the pieces in which a VM's disk is not as expected."""
        cluster, raw = self.cluster, self.cluster.root / "restored.raw"
        image = cluster.image(cluster.node_of(vmid), cluster.config(vmid).disks["scsi0"].volume)
        process = await asyncio.create_subprocess_exec("qemu-img", "convert", "-U", "-O", "raw", image, raw)
        assert await process.wait() == 0
        return differing(raw, pieces)


def differing(file: Path, pieces: list[int]) -> list[int]:
    with file.open("rb") as disk:
        return [number for number, seed in enumerate(pieces) if disk.read(PIECE) != _content(seed)]


def _content(seed: int) -> bytes:
    """Random blocks take turns with blocks of one byte."""
    if not seed:
        return bytes(PIECE)
    noise = hashlib.shake_128(seed.to_bytes(8)).digest(PIECE // 2)
    return b"".join(noise[at : at + BLOCK] + b"\1" * BLOCK for at in range(0, len(noise), BLOCK))


def damage_a_pack(folder: Path, rng: random.Random | None = None) -> None:
    """Change three bytes in the middle of a repository's largest file, or of a random large one."""
    packs = sorted((folder / "data").glob("*/*"), key=lambda path: -path.stat().st_size)
    pack = rng.choice(packs[:20]) if rng else packs[0]
    pack.chmod(0o600)
    with pack.open("r+b") as file:
        file.seek(pack.stat().st_size // 2)
        file.write(b"bad")

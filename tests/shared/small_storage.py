"""Makes a node's storage seem small."""

from pathlib import Path

from replica_bytes import MIB
from three_nodes import ThreeNodes

from kvorum.storage.model import StorageStatus


class Target:
    """Gives the storage ``local`` of a node a size of 100 MiB, of which ``room`` is left to disk images."""

    def __init__(self, cluster: ThreeNodes, room_mib: int, node: str = "n2") -> None:
        self.room, self._root, real = room_mib * MIB, cluster[node].root, StorageStatus.of

        def status(directory: Path | int) -> StorageStatus:
            if isinstance(directory, int) or not directory.is_relative_to(self._root):
                return real(directory)
            avail = max(0, self.room - self.used())
            return StorageStatus(total=100 * MIB, used=100 * MIB - avail, avail=avail)

        cluster.patch.setattr(StorageStatus, "of", status)
        cluster.patch.setattr("kvorum.replication.jobs.schedule.FIRST_RETRY_S", 3600)

    def used(self) -> int:
        return sum(path.stat().st_blocks * 512 for path in self._root.glob("state/vz/images/*/*"))

"""Reads a backup whose disks another node exports over NBD. Blocks."""

from __future__ import annotations

import threading

from kvorum.backup.errors import BackupError, DamagedArchive
from kvorum.backup.pieces import PIECE_BYTES, overlapped_pieces, piece_size
from kvorum.backup.worker.jobs import SUMS_EXPORT, Exported
from kvorum.backup.worker.pieced import PiecedBackup
from kvorum.storage.blocks.nbd import NbdClient, NbdError


class ExportedBackup(PiecedBackup):
    """A backup in another node's repository. Each thread has its own connections."""

    def __init__(self, archive: Exported) -> None:
        self._archive, self._threads = archive, threading.local()
        self.sizes = archive.devices
        self._has_data = {}
        try:
            for device, size in self.sizes.items():
                with NbdClient(archive.socket, device) as client:
                    self._has_data[device] = overlapped_pieces(client.extents(), size)
        except NbdError:
            raise self._unreachable() from None

    def has_data(self, device: str, number: int) -> bool:
        return bool(self._has_data[device][number])

    def read_piece(self, device: str, number: int) -> bytes:
        clients: dict[str, NbdClient] = vars(self._threads)
        try:
            if device not in clients:
                clients[device] = NbdClient(self._archive.socket, device)
            return clients[device].read(number * PIECE_BYTES, piece_size(self.sizes[device], number))
        except NbdError:
            if (failed := clients.pop(device, None)) is not None:
                failed.close()
        try:  # a lost connection and a bad piece give the same error
            with NbdClient(self._archive.socket, SUMS_EXPORT) as client:
                client.read(0, 512)
        except NbdError:
            raise self._unreachable() from None
        raise DamagedArchive(f"can't read piece {number} of '{device}' in '{self._archive}'")

    def _unreachable(self) -> BackupError:
        return BackupError(f"can't read '{self._archive}': its node does not send it; check that node")

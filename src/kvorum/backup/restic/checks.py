"""Chooses the pieces that a backup reads back from its repository. Does no I/O.

These are the pieces with new content, and a share of the others that follows the time since the last backup.
So each piece is read once in ``CYCLE_S``, however often the job runs.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable

from kvorum.backup.restic.manifest import Manifest, Piece
from kvorum.backup.restic.sums import Sums

CYCLE_S = 30 * 86400
_STEP_S = 1_601_947
"""The golden section of the cycle. Its multiples spread any run of pieces evenly."""


def new_pieces(manifest: Manifest, sums: Sums, checked: Sums) -> list[Piece]:
    """Returns the pieces that a snapshot has read, unless an earlier backup has them with ``checked``."""
    return [each for each in manifest.pieces_to_verify() if not sums.agree(checked, each.device, each.number)]


def due_pieces(manifest: Manifest, since: int) -> list[Piece]:
    """Returns the pieces whose turn has come between the Unix time ``since`` and the backup."""
    elapsed_s = manifest.created - since
    return [each for each in manifest.pieces() if (each.number * _STEP_S - since) % CYCLE_S < elapsed_s]


def suspects_first(pieces: Iterable[Piece], suspects: Collection[str]) -> list[Piece]:
    """Returns each piece once. Those with a path in ``suspects`` lead, so that known damage ends it soon."""
    return sorted({*pieces}, key=lambda each: (each.path not in suspects, each))

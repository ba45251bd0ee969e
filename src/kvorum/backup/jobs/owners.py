"""Says which backups belong to a job.

A backup's record names its *owner*: a digest of the job's id and token. A job that is created gets a new
token, so it takes nothing over from a removed job with the same id. A job from an earlier release has no
token, but is the *heir* of the backups without a record that it has pruned there.
"""

from __future__ import annotations

import hashlib
import secrets
from collections.abc import Collection, Mapping

import msgspec

from kvorum.backup.jobs import backup_jobs
from kvorum.core import lenient
from kvorum.store import Edit, File, Store

FILE = "backup-owners.json"
"""Maps the ids of jobs to their ``Title``. A job that was written by hand has none. **A stored format.**"""


class Title(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """What belongs to one job. ``guests``, ``first`` and ``pruned`` are about backups without a record."""

    token: str = ""
    guests: tuple[int, ...] = ()
    first: str = ""
    """The storage to which the job wrote first."""
    pruned: tuple[str, ...] = ()
    """The storages on which the job pruned."""
    unchosen: tuple[str, ...] = ()
    """The settings that the job has got by default, and that clients must not read as their own."""

    def inherits(self, vmid: int, first: str, storage: str) -> bool:
        """Returns whether a run that writes to ``first`` may prune a guest's backups on ``storage``."""
        return vmid in self.guests and first == self.first and storage in self.pruned


def titles(file: File | None) -> dict[str, Title]:
    """Parses the file. A damaged one has no titles, so that their backups stay."""
    return (lenient.from_json(file.data, dict[str, Title]) if file is not None else None) or {}


def owner_of(id: str, title: Title | None) -> str:
    """Returns what a job's backups have as their owner. **A stored format.**"""
    text = f"{id} {title.token if title else ''}"
    return hashlib.sha256(text.encode(errors="replace")).hexdigest()[:16]


def of_jobs(store: Store) -> dict[str, str]:
    """Returns the owner of each job's backups, by the job's id."""
    known = titles(store.read(FILE))
    return {id: owner_of(id, known.get(id)) for id in backup_jobs(store)}


def new_title(unchosen: Collection[str] = ()) -> Title:
    """Returns the title of a job that is being created."""
    return Title(token=secrets.token_hex(8), unchosen=tuple(sorted(unchosen)))


def note_chosen(edit: Edit, id: str, keys: Collection[str]) -> None:
    """Note that somebody has set or deleted these settings of a job."""
    title = titles(edit.original(FILE)).get(id, Title())
    if (left := tuple(key for key in title.unchosen if key not in keys)) != title.unchosen:
        change(edit, {id: msgspec.structs.replace(title, unchosen=left)})


def change(edit: Edit, changed: Mapping[str, Title | None]) -> None:
    """Set or remove the titles of some jobs."""
    after = {**titles(edit.original(FILE)), **changed}
    if left := {id: title for id, title in after.items() if title is not None}:
        edit.update(FILE, msgspec.json.encode(left, order="sorted").decode())
    else:
        edit.delete(FILE)

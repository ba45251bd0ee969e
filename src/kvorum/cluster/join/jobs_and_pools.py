"""Takes a joining node's pools, backup jobs and snapshot jobs into the cluster, along with its guests.

``pack`` saves them in the join's journal, and ``unpack`` adds them once the guests are in the cluster. A job
never begins to select the cluster's own guests, because it would also prune their backups.
"""

from __future__ import annotations

import itertools
from collections.abc import Mapping
from dataclasses import replace

import msgspec

from kvorum.api.access.files import user_cfg
from kvorum.api.access.files.user_cfg import Pool, UserConfig
from kvorum.api.tasks.scheduler import FILE as JOBS
from kvorum.api.tasks.scheduler import GUARDS
from kvorum.backup.guest_jobs import GUEST_JOBS
from kvorum.backup.jobs import coverage, owners
from kvorum.core.sections import Section, SectionFile
from kvorum.guests.model.registry import owners as nodes_of
from kvorum.storage import StorageConfig
from kvorum.storage.config import FILE as STORAGES
from kvorum.store import Edit, Store

_NOTE = "jobs and pools"


class _Packed(msgspec.Struct, frozen=True):
    """The node's settings before its join. All fields have the guests' old ids."""

    jobs: str
    pools: str
    """A user.cfg that has only the pools."""
    titles: dict[str, owners.Title]
    vmids: dict[int, int]
    """Maps each guest's id to its id in the cluster."""


def pack(store: Store, renumbered: Mapping[str, str]) -> dict[str, str]:
    """Returns the notes for the join's journal. A node without guests takes nothing along."""
    edit = Edit(store)
    vmids = {vmid: int(renumbered.get(str(vmid), vmid)) for vmid in nodes_of(store.guests())}
    pools = replace(UserConfig.parse(""), pools=UserConfig.parse(edit.text(user_cfg.FILE)).pools)
    packed = _Packed(edit.text(JOBS), pools.render(), owners.titles(store.read(owners.FILE)), vmids)
    return {_NOTE: msgspec.json.encode(packed).decode()} if vmids else {}


def unpack(edit: Edit, notes: Mapping[str, str]) -> None:
    """Add what ``pack`` has saved. This may be repeated after a crash."""
    if _NOTE not in notes:
        return
    packed, node = msgspec.json.decode(notes[_NOTE], type=_Packed), edit.store.node
    guests = nodes_of(edit.store.guests())
    vmids = {old: new for old, new in packed.vmids.items() if guests.get(new) == node}
    users = _add_pools(edit, UserConfig.parse(packed.pools).pools, vmids)
    before = file = GUARDS.parse(edit.text(JOBS))
    titles = {}
    for job in (each for each in GUARDS.parse(packed.jobs).sections if each.type in GUEST_JOBS):
        covered = coverage.covered([job], dict.fromkeys(vmids, node), packed.pools, include_disabled=True)
        own = {vmids[vmid] for vmid in covered if vmid in vmids}
        if "vmid" in job.options or coverage.covered([job], guests, users, include_disabled=True) != own:
            if not own:
                continue
            job = job.changed({"vmid": ",".join(map(str, sorted(own)))}, ("all", "exclude", "pool"))
        file, id = _with_job(file, job)
        if (title := packed.titles.get(job.id)) is not None:
            kept = tuple(vmid for vmid in title.guests if vmids.get(vmid) == vmid)
            titles[id] = msgspec.structs.replace(title, guests=kept)
    if file is not before:
        edit.write(JOBS, file.render())
        owners.change(edit, titles)


def _add_pools(edit: Edit, brought: Mapping[str, Pool], vmids: Mapping[int, int]) -> str:
    """Returns the new user.cfg. A pool of the cluster gets the guests of its namesake, but no storage."""
    users = UserConfig.parse(edit.text(user_cfg.FILE))
    storages = {entry.id for entry in StorageConfig.parse(edit.text(STORAGES)).entries}
    pools = dict(users.pools)
    for name, pool in brought.items():
        here = pools.get(name, replace(pool, vms=frozenset(), storages=pool.storages & storages))
        pools[name] = replace(here, vms=here.vms | {vmids[vmid] for vmid in pool.vms if vmid in vmids})
    text = replace(users, pools=pools).render()
    if pools != users.pools:
        edit.write(user_cfg.FILE, text)
    return text


def _with_job(file: SectionFile, job: Section) -> tuple[SectionFile, str]:
    """Returns the file with a job, and the job's id there. An id that another job has gets a number."""
    present = {each.id: (each.type, each.options) for each in file.sections}
    ids = itertools.chain([job.id], (f"{job.id[:20]}-{number}" for number in itertools.count(2)))
    id = next(id for id in ids if present.get(id) in (None, (job.type, job.options)))
    if id in present:
        return file, id
    lines = "".join((*job.above, f"{job.type}: {id}\n", *job.body[1:])).strip()
    return GUARDS.parse(f"{file.render().rstrip()}\n\n{lines}\n".lstrip()), id

"""Lists the backups that no retention will remove, or whose dates are wrong, as problems."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from kvorum.backup.jobs import owners
from kvorum.core.problems import Object, Problem, ProblemType, Severity, View
from kvorum.storage import Volume
from kvorum.store import Store

CHECK = "unpruned-backups"
_AHEAD_S = 3600
_NAMED = 5
_FAILED_RECLAIMS = 3

BACKUP_FROM_FUTURE = ProblemType(
    "backup-from-future",
    Severity.WARNING,
    values="node name",
    message="Node {node} has backups that are dated in the future: {name}.",
    remedy="Check the nodes' clocks and time zones. If they are right now, keep or delete these backups.",
    view=View(datacenter="backups"),
    manual="backup.md",
)
BACKUP_UNREADABLE = ProblemType(
    "backup-unreadable",
    Severity.WARNING,
    values="node name",
    message="Node {node} can't read all about these backups, so they are not pruned: {name}.",
    remedy="Check the storage's disk or server, and run 'pvesm repair STORAGE' if it is of the type restic. "
    "Then test these backups. Pin those that you need, and delete the others.",
    view=View(datacenter="backups"),
    manual="backup.md",
)
BACKUPS_WITHOUT_JOB = ProblemType(
    "backups-without-job",
    Severity.NOTICE,
    values="node name",
    message="No job prunes these backups on node {node}: {name}.",
    remedy="Delete them when you no longer need them, or pin them. 'pvesm prune-backups STORAGE' thins out "
    "all backups on a storage.",
    page_remedy="Delete them when you no longer need them, or pin them.",
    view=View(datacenter="backups"),
    manual="backup.md",
    note="They are of a removed job, or lack a record. The latter are listed once the guest has one with a "
    "record there.",
)
BACKUP_SPACE_NOT_FREED = ProblemType(
    "backup-space-not-freed",
    Severity.WARNING,
    values="node storage",
    message="Node {node} keeps failing to free the space of removed backups on storage '{storage}'.",
    remedy="The log of the last backup job says why. For damage, run: pvesm repair {storage}",
    view=View(datacenter="backups"),
    manual="restic.md",
)


def space_problems(node: str, failed_reclaims: Mapping[str, int]) -> list[Problem]:
    """Returns a problem for each storage that fills up with removed backups."""
    return [
        BACKUP_SPACE_NOT_FREED.at(Object.node(node), node=node, storage=storage)
        for storage, count in failed_reclaims.items()
        if count >= _FAILED_RECLAIMS
    ]


def find_problems(store: Store, listed: Mapping[str, Sequence[Volume]], now: float) -> list[Problem]:
    """Returns the problems of the backups that this node has listed, by storage."""
    listed = {id: [each for each in volumes if each.vmid is not None] for id, volumes in listed.items()}
    backups = [each for volumes in listed.values() for each in volumes]
    found = (
        (BACKUP_FROM_FUTURE, [each for each in backups if each.ctime > now + _AHEAD_S]),
        (BACKUP_UNREADABLE, [each for each in backups if each.unreadable]),
        (BACKUPS_WITHOUT_JOB, [*_without_job(store, listed)] if backups else []),
    )
    node = store.node
    return [type.at(Object.node(node), node=node, name=_named(volumes)) for type, volumes in found if volumes]


def _without_job(store: Store, listed: Mapping[str, Sequence[Volume]]) -> Iterator[Volume]:
    jobs, titles = owners.of_jobs(store), owners.titles(store.read(owners.FILE))
    heirs = [title for id, title in titles.items() if id in jobs]
    for storage, volumes in listed.items():
        recorded = {each.vmid for each in volumes if each.made}
        inherited = {vmid for title in heirs if storage in title.pruned for vmid in title.guests}
        for each in volumes:
            if each.made is None:
                is_left = each.vmid in recorded and each.vmid not in inherited
            else:
                is_left = bool(each.made.owner) and each.made.owner not in jobs.values()
            if is_left and not (each.protected or each.unreadable):
                yield each


def _named(volumes: Sequence[Volume]) -> str:
    names = ", ".join(sorted(each.volid for each in volumes)[:_NAMED])
    return f"{names} (+{len(volumes) - _NAMED})" if len(volumes) > _NAMED else names

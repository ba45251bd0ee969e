"""Declares the codes of a verdict's findings, with their words for a terminal, the page and the reference.

Words have ``{name}`` for a value. A part in brackets is left out if the finding lacks its value. The page's
words may have alternatives with a bar between them, of which the first one that lacks no value counts.
"""

from __future__ import annotations

from enum import StrEnum
from typing import Any, Literal, NamedTuple, Self


class Level(StrEnum):
    """How much a finding needs the administrator, the least first."""

    FINE = "fine"
    NOTE = "note"
    """Worth knowing, but no reason to act."""
    UNKNOWN = "unknown"
    GAP = "gap"
    """Something is not set up, or leaves data out."""
    BROKEN = "broken"
    """Something is set up, but does not protect the guest now."""


class _Declared(NamedTuple):
    code: str
    part: Literal["backup", "replica", "ha"]
    level: Level
    """The usual level. ``meaning`` names the exceptions."""
    words: str
    meaning: str
    """The explanation in docs/reference/verdicts.md."""
    page: str = ""
    """The page's own words, which have ``{age}`` in place of ``{time}``."""
    of_damage: str = ""
    """The words for the cause ``damaged``."""
    is_absence: bool = False
    """Whether the finding only says that a guest does without something that it does not need."""


class Code(StrEnum):
    """What a finding says. Clients rely on these values. docs/reference/verdicts.md explains each."""

    declared: _Declared

    def __new__(cls, *fields: Any) -> Self:
        member = str.__new__(cls, fields[0])
        member._value_, member.declared = fields[0], _Declared(*fields)
        return member

    BACKUP_OK = _Declared(
        "backup-ok",
        "backup",
        Level.FINE,
        "from {time}[ on {storage}]",
        page="{age} ago[, on {storage}]",
        meaning="A job covers the guest, and the newest backup is as recent as the job's schedule asks.",
    )
    BACKUP_NONE = _Declared(
        "backup-none", "backup", Level.GAP, "none", meaning="The guest has no backup and no job."
    )
    BACKUP_NO_JOB = _Declared(
        "backup-no-job",
        "backup",
        Level.GAP,
        "from {time}[ on {storage}], but no job makes new ones",
        page="{age} ago, but in no job",
        meaning="The guest has a backup, but no enabled job will run for it on its node.",
    )
    BACKUP_PENDING = _Declared(
        "backup-pending",
        "backup",
        Level.GAP,
        "the job has made none yet[ on {storage}][; the newest is from {time}]",
        page="{age} ago; the job has not run yet|none yet[ on {storage}]",
        meaning="The job is new, and has not backed the guest up yet.",
    )
    BACKUP_MISSING = _Declared(
        "backup-missing",
        "backup",
        Level.BROKEN,
        "none is left[ on {storage}]",
        page="no backup is left[ on {storage}]",
        meaning="The guest has a job and had backups, but none is left.",
    )
    BACKUP_OVERDUE = _Declared(
        "backup-overdue",
        "backup",
        Level.BROKEN,
        "overdue[ in job {job}][; the newest is from {time}]",
        page="overdue[ on {storage}][, last {age} ago]",
        meaning="The newest backup is [too old](notifications.md#when-a-notification-is-sent) for a "
        "job's schedule.",
    )
    BACKUP_FAILED = _Declared(
        "backup-failed",
        "backup",
        Level.BROKEN,
        "the last one[ of job {job}][ to {storage}] failed at {time}",
        page="failed {age} ago[ on {storage}]",
        meaning="The last backup has failed. It is a gap if the guest has no job.",
    )
    BACKUP_TEST_FAILED = _Declared(
        "backup-test-failed",
        "backup",
        Level.BROKEN,
        "from {time}[ on {storage}], but its restore test failed",
        page="{age} ago[, on {storage}]: {cause}|{age} ago[, on {storage}]: restore test failed",
        of_damage="from {time}[ on {storage}], but it is damaged",
        meaning="The newest backup has failed its test, or is damaged (the cause `damaged`). Its second "
        "place counts once a test passes there.",
    )
    BACKUP_NEEDLESS = _Declared(
        "backup-needless",
        "backup",
        Level.NOTE,
        "not needed",
        is_absence=True,
        meaning="The guest has no job, and needs no backup.",
    )
    BACKUP_UNKNOWN = _Declared(
        "backup-unknown",
        "backup",
        Level.UNKNOWN,
        "can't be checked[ on {storage}][ of {node}] ({cause})[: {names} see different files]",
        page="unknown[ on {storage}][ ({node})]: {cause}[ ({names})]",
        meaning="A job's storage, or the storage of the last backup, can't be listed. With the cause "
        "`unshared`, the storage is called shared, but the nodes in `names` see different files.",
    )
    BACKUP_BESIDE_DISK = _Declared(
        "backup-beside-disk",
        "backup",
        Level.GAP,
        "on the same {cause} as the disks",
        page="on the same {cause} as the disks|on the same storage as the disks",
        meaning="The recent backups are all on a storage or a device that also has one of the guest's disks.",
    )
    BACKUP_ON_NODE = _Declared(
        "backup-on-node",
        "backup",
        Level.NOTE,
        "on the same node as the disks",
        meaning="They are on another device, but on the node that has the disks.",
    )
    BACKUP_SECOND_AWAY = _Declared(
        "backup-second-away",
        "backup",
        Level.NOTE,
        "its other place[, {node},] {cause}[; the backup there is from {time}]",
        page="its other place, {node}, {cause}[; the backup there is {age} old]|its other place, a node, "
        "{cause}[; the backup there is {age} old]",
        meaning="The node of the second place is rebooting, off on purpose or [asleep](../sleep.md). "
        "`time` dates its newest backup. Without one from the last eight days, it is a gap.",
    )
    BACKUP_SECOND_OFFLINE = _Declared(
        "backup-second-offline",
        "backup",
        Level.GAP,
        "its other place is offline[: {storage}][ on {node}]",
        page="one of its places is offline[: {storage}][ on {node}]",
        meaning="One of the job's further places is out of reach, disabled or gone.",
    )
    BACKUP_COPY_MISSING = _Declared(
        "backup-copy-missing",
        "backup",
        Level.GAP,
        "no recent backup[ on {storage}][ of {node}][; the newest there is from {time}]",
        page="no recent backup[ on {storage}][ ({node})][, last {age} ago]: run the job",
        meaning="The second place, or the one off site, has no sound backup that is as recent as the "
        "schedule asks.",
    )
    BACKUP_IN_CLUSTER = _Declared(
        "backup-in-cluster",
        "backup",
        Level.NOTE,
        "also keep a backup outside the cluster, such as on a USB disk or with restic",
        page="no backup outside the cluster: add a place off site",
        meaning="Another node has one, but none is outside the cluster.",
    )
    BACKUP_LACKS = _Declared(
        "backup-lacks",
        "backup",
        Level.GAP,
        "the newest lacks {names}",
        meaning="The newest backup lacks a disk that was added, included or replaced since. A "
        "replacement in an editor is not noticed.",
    )
    BACKUP_LEAVES_OUT = _Declared(
        "backup-leaves-out",
        "backup",
        Level.GAP,
        "leaves out {names}",
        meaning="Backups lack disks or mount points: those that are excluded, bind mounts, and devices "
        "of the node.",
    )
    TEST_PASSED = _Declared(
        "test-passed",
        "backup",
        Level.FINE,
        "the restore test passed at {time}[, service {service}]",
        page="an {cause} backup passed its restore test {age} ago[, service {service}]|"
        "restore test passed {age} ago[, service {service}]",
        meaning="The last [restore test](../restore.md) has passed. The cause `older` means that it was "
        "not of the newest backup. `service` is `checked` if the guest's "
        "[check](../monitoring.md#check-a-guests-service) has passed in it, and otherwise `unchecked`.",
    )
    TEST_FAILED = _Declared(
        "test-failed",
        "backup",
        Level.BROKEN,
        "the restore test failed at {time}",
        page="a backup was found {cause} {age} ago|restore test failed {age} ago",
        of_damage="a backup proved damaged at {time}",
        meaning="That test has failed, or a backup server has found damage. It is a gap if a newer "
        "backup exists.",
    )
    TEST_NONE = _Declared(
        "test-none",
        "backup",
        Level.NOTE,
        "no restore test yet",
        meaning="No existing backup was tested. A test's result is removed with its backup.",
    )
    REPLICA_OK = _Declared(
        "replica-ok",
        "replica",
        Level.FINE,
        "on {node}, as of {time}",
        page="on {node}, {age} old",
        meaning="The target has all disks as of `time`. It is a gap if the job is synchronous.",
    )
    REPLICA_COMPLETE = _Declared(
        "replica-complete",
        "replica",
        Level.FINE,
        "on {node}, has everything",
        meaning="The replica has everything of a stopped guest.",
    )
    REPLICA_IN_SYNC = _Declared(
        "replica-in-sync", "replica", Level.FINE, "on {node}, in sync", meaning="The replica gets each write."
    )
    REPLICA_NONE = _Declared(
        "replica-none", "replica", Level.NOTE, "none", is_absence=True, meaning="The guest has no replica."
    )
    REPLICA_NEEDLESS = _Declared(
        "replica-needless",
        "replica",
        Level.NOTE,
        "not needed, because no disk is local",
        page="not needed",
        is_absence=True,
        meaning="The guest has no local disk.",
    )
    REPLICA_MISSING = _Declared(
        "replica-missing",
        "replica",
        Level.GAP,
        "{node} has no complete replica",
        page="no complete replica on {node}",
        meaning="The target has no complete replica: the first run is under way, or the volumes are gone.",
    )
    REPLICA_CATCHING_UP = _Declared(
        "replica-catching-up",
        "replica",
        Level.GAP,
        "on {node}, catching up, {percent} %",
        meaning="The job makes up for its target's absence, or a [synchronous](../replication-sync.md) "
        "replica is not in sync yet.",
    )
    REPLICA_ABANDONED = _Declared(
        "replica-abandoned",
        "replica",
        Level.GAP,
        "on {node}[, as of {time}], no job updates it ({cause})",
        page="on {node}[, {age} old]: {cause}",
        meaning="The job is disabled or deleted.",
    )
    REPLICA_LEAVES_OUT = _Declared(
        "replica-leaves-out",
        "replica",
        Level.GAP,
        "leaves out {names}",
        meaning="The replica lacks excluded disks, bind mounts or devices.",
    )
    REPLICA_FAILING = _Declared(
        "replica-failing",
        "replica",
        Level.BROKEN,
        "the job to {node} fails[; the replica is from {time}]",
        page="the job to {node} fails[; the replica is {age} old]",
        meaning="The job fails.",
    )
    REPLICA_OVERDUE = _Declared(
        "replica-overdue",
        "replica",
        Level.BROKEN,
        "on {node}, overdue, as of {time}",
        page="on {node}, overdue, {age} old",
        meaning="The job has missed its runs.",
    )
    REPLICA_ALONE = _Declared(
        "replica-alone",
        "replica",
        Level.BROKEN,
        "on {node}, not in sync[ since {time}][, because {reason}]",
        page="on {node}, alone[ since {since}][, because {reason}]",
        meaning="A synchronous replica has left sync.",
    )
    REPLICA_AWAY = _Declared(
        "replica-away",
        "replica",
        Level.NOTE,
        "on {node}, which {cause}[, as of {time}]",
        page="on {node}, which {cause}[, {age} old]",
        meaning="The target is rebooting, off on purpose or [asleep](../sleep.md). `time` dates its "
        "replica. It is a gap for a synchronous job, and without a replica from the last eight "
        "days.",
    )
    REPLICA_OFFLINE = _Declared(
        "replica-offline",
        "replica",
        Level.BROKEN,
        "on {node}, which is offline",
        meaning="The target is offline.",
    )
    REPLICA_UNUSABLE = _Declared(
        "replica-unusable",
        "replica",
        Level.BROKEN,
        "on {node}, not usable ({cause})",
        page="on {node}, not usable[: {cause}]",
        meaning="The replica lacks a new or replaced disk, or is of an earlier guest.",
    )
    HA_STARTS = _Declared(
        "ha-starts",
        "ha",
        Level.FINE,
        "would start on another node[, {node}][, with its data as of {time}]",
        page="starts on {node}[, and loses the last {age}]|starts on another node[, and loses the last "
        "{age}]",
        meaning="HA would start the guest elsewhere. It is a gap if no job keeps that replica fresh.",
    )
    HA_MOVES = _Declared(
        "ha-moves",
        "ha",
        Level.FINE,
        "is off, and would move to another node[, {node}]",
        page="is off, and moves to {node} without starting|is off, and moves to another node without "
        "starting",
        meaning="HA would move the guest, which is off. It is a gap if no job keeps that replica fresh.",
    )
    HA_NONE = _Declared(
        "ha-none",
        "ha",
        Level.GAP,
        "not under HA[ ({cause})]",
        page="{cause}|not under HA",
        meaning="HA does not manage the guest.",
    )
    HA_NEEDLESS = _Declared(
        "ha-needless",
        "ha",
        Level.NOTE,
        "not needed",
        page="needs no HA",
        is_absence=True,
        meaning="The same, but the guest needs no HA.",
    )
    HA_STAYS = _Declared(
        "ha-stays",
        "ha",
        Level.GAP,
        "is off, and can't be started elsewhere[ ({cause})]",
        page="is off, and can't be started elsewhere[: {cause}]",
        meaning="The guest is off, and no other node could take it.",
    )
    HA_BOUND = _Declared(
        "ha-bound",
        "ha",
        Level.GAP,
        "kept on its node by {names}",
        meaning="A bind mount or a device keeps the guest on its node.",
    )
    HA_DEVICE_STAYS = _Declared(
        "ha-device-stays",
        "ha",
        Level.GAP,
        "a failover leaves {names} behind",
        meaning="A USB stick or another device of the node stays behind in a failover. A VM starts "
        "without a USB device, but not without any other. Give each node such a device, and a VM "
        "its [mapping](../passthrough.md#mappings).",
    )
    HA_STAYS_OFF = _Declared(
        "ha-stays-off",
        "ha",
        Level.BROKEN,
        "would stay off[ ({cause})]",
        page="stays off[: {cause}]",
        meaning="HA manages the guest, but could not start it elsewhere. It is a gap while HA takes the "
        "guest on, leaves it alone, or lacks only a node that is off as planned.",
    )
    HA_NODE_OFFLINE = _Declared(
        "ha-node-offline",
        "ha",
        Level.BROKEN,
        "its node {node} is offline",
        page="{node} is offline now",
        meaning="The guest's node is offline. It is a gap if that is planned.",
    )
    HA_UNKNOWN = _Declared(
        "ha-unknown",
        "ha",
        Level.UNKNOWN,
        "not known on this node now",
        page="unknown at the moment",
        meaning="The node that answers has no quorum, or can't read HA's state.",
    )


CAUSES = {
    "offline": "the node is offline",
    "reboot": "is rebooting",
    "off": "is off on purpose",
    "sleep": "sleeps",
    "unreachable": "the storage does not answer",
    "unusable": "the storage is disabled or gone",
    "unshared": "the nodes see different files",
    "unlisted": "being checked",
    "unreadable": "the backup can't be read",
    "damaged": "damaged",
    "folder": "it went to a folder outside all storages",
    "lacks-disk": "it lacks a disk",
    "disk-replaced": "a disk was replaced",
    "other-guest": "it is of an earlier guest",
    "no-disks": "no disk is replicated",
    "no-job": "no job updates it",
    "removing": "it is being removed",
    "disabled": "the job is disabled",
}
"""The words for the causes of findings about backups and replicas."""

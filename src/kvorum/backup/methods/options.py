"""Defines the options that ``vzdump`` and backup jobs have in common."""

from __future__ import annotations

from typing import Annotated, Literal

from pydantic import AfterValidator, Field

from kvorum.api.declaration import Boolean, NodeName, Parameters, SchemaPattern, StorageName, list_of
from kvorum.api.declaration.formats import TextList
from kvorum.backup.options import check_template
from kvorum.core import ids
from kvorum.core.ids import vmid
from kvorum.notifications.mail import checked_address, split_addresses
from kvorum.storage import prune


def _check_vmids(texts: tuple[str, ...]) -> tuple[str, ...]:
    return tuple(str(vmid(text)) for text in texts)


def _check_addresses(text: str) -> str:
    for word in split_addresses(text):
        checked_address(word)
    return text


def _check_template(text: str) -> str:
    check_template(text)
    return text


def _check_prune_rules(text: str) -> str:
    prune.parse(text)
    return text


def _split_patterns(texts: tuple[str, ...]) -> tuple[str, ...]:
    """A path may have blanks. Only commas separate patterns, as in jobs.cfg."""
    return tuple(part for text in texts for part in text.split(",") if part)


Rules = Annotated[str, AfterValidator(_check_prune_rules), SchemaPattern(prune.FORM)]
Patterns = Annotated[tuple[str, ...], AfterValidator(_split_patterns)]
Vmids = Annotated[TextList, AfterValidator(_check_vmids), SchemaPattern(list_of(ids.VMID))]
CONTAINERS = "Has no effect: Kvorum reads a container's volumes from a point in time."
CHOOSE_GUESTS = "choose the guests in exactly one way: by their ids, by 'pool' or by 'all' (with 'exclude')"
"""The error for a backup that does not select its guests in exactly one way."""


def format_value(value: object) -> str:
    """Returns an option's value as text, as it is written in a job or on the command line of ``vzdump``."""
    if isinstance(value, bool):
        return str(int(value))
    return ",".join(value) if isinstance(value, tuple) else str(value)


class BackupParameters(Parameters):
    """The options that ``vzdump`` and backup jobs share.

    Some options for containers are accepted, but have no effect.
    """

    vmid: Vmids | None = Field(None, description="The VMIDs of the guests to back up, separated by commas.")
    all: Boolean | None = Field(None, description="Back up every guest on each node where the backup runs.")
    exclude: Vmids | None = Field(
        None, description="Back up all guests except those with these VMIDs, separated by commas."
    )
    pool: str | None = Field(
        None, description="Back up the guests that are in this pool when the backup starts."
    )
    node: NodeName | None = Field(
        None, description="The only node that runs the job. By default, each node backs up its own guests."
    )
    mode: Literal["snapshot", "suspend", "stop"] | None = Field(
        None,
        description=(
            "'snapshot' and 'suspend' keep the guest running. 'stop' shuts it down first, and starts it "
            "again when the backup begins."
        ),
    )
    storage: StorageName | None = Field(
        None, description="The storage that gets the backups. It must allow the content 'backup'."
    )
    second_node: NodeName | None = Field(
        None,
        alias="second-node",
        description=(
            "Another node that also keeps each new backup, and checks it. 'auto' chooses one that is online, "
            "and also applies while the guest is on the named node."
        ),
    )
    second_storage: StorageName | None = Field(
        None,
        alias="second-storage",
        description="Another storage that also keeps each new backup; on 'second-node', if set.",
    )
    second_prune_backups: Rules | None = Field(
        None,
        alias="second-prune-backups",
        description="The rules for which backups to keep on 'second-storage'. Default: the job's rules.",
    )
    offsite_storage: StorageName | None = Field(
        None,
        alias="offsite-storage",
        description="A third place for each new backup. It keeps what its own rules keep.",
    )
    dumpdir: str | None = Field(
        None,
        description=(
            "An existing directory that gets the backups, instead of a storage. Only root may set it."
        ),
    )
    compress: Literal["0", "1", "gzip", "lzo", "zstd"] | None = Field(
        None,
        description=(
            "How to compress a backup file: gzip, lzo or zstd. 1 means zstd, which is the default, except "
            "with 'stdout'. With 0, the file has no compression and no checksums. "
            "Ignored on a restic or pbs storage."
        ),
    )
    zstd: int | None = Field(
        None,
        ge=0,
        description="How many threads compress with zstd, at most one per core. 0 uses half of the cores.",
    )
    pigz: int | None = Field(None, description="Has no effect: gzip uses one thread; use zstd.")
    bwlimit: int | None = Field(None, ge=0, description="The limit on the read rate, in KiB/s. 0: no limit.")
    ionice: int | None = Field(
        None,
        ge=0,
        le=8,
        description=(
            "I/O priority: 0 (high) to 7 (low), or 8 for idle. With 7 and 8, the backup pauses while it "
            "slows down its guest."
        ),
    )
    lockwait: int | None = Field(
        None, ge=0, description="How long to wait for another backup job on the node to finish, in minutes."
    )
    stopwait: int | None = Field(
        None, ge=0, description="How long to wait for a guest to shut down in mode 'stop', in minutes."
    )
    script: str | None = Field(
        None,
        description=(
            "The path of a script that the node runs as root in each phase of the backup, with the phase as "
            "its first argument. Only root may set it."
        ),
    )
    notes_template: Annotated[str, AfterValidator(_check_template)] | None = Field(
        None, alias="notes-template", max_length=1024,
        description="The backups' notes. {{cluster}}, {{guestname}}, {{node}} and {{vmid}} are filled in.",
    )  # fmt: skip
    protected: Boolean | None = Field(
        None,
        description=(
            "Mark the new backups as protected, so that they can't be removed or pruned. Refused with "
            "'dumpdir'."
        ),
    )
    prune_backups: Rules | None = Field(
        None,
        alias="prune-backups",
        description=(
            "The rules for which backups to keep, such as keep-last=3,keep-daily=7. They replace the "
            "storage's rules."
        ),
    )
    remove: Boolean | None = Field(
        None,
        description=(
            "After a guest's backup, remove those of its backups that the retention rules don't keep. Has "
            "no effect with 'dumpdir'."
        ),
    )
    restore_test: Boolean | None = Field(
        None,
        alias="restore-test",
        description=(
            "Afterwards, test one backup: restore it as a VM without a network, start the VM, and remove it. "
            "The newest backup that has passed is not pruned."
        ),
    )
    restore_test_days: int | None = Field(
        None,
        alias="restore-test-days",
        ge=1,
        le=3650,
        description="With 'restore-test': test a guest only after so many days, and none with empty disks.",
    )
    cluster_settings: Boolean | None = Field(
        None,
        alias="settings",
        description="Also back up /etc/pve and the nodes' own files, encrypted. See 'pvecm settings key'.",
    )
    maxfiles: int | None = Field(None, ge=1, description="An older way to write 'prune-backups keep-last=N'.")
    fleecing: str | None = Field(
        None,
        description=(
            "Where to keep the data that guests overwrite during the backup, such as '1,storage=fast'. "
            "The storage must be a local directory. Fleecing itself is always on."
        ),
    )
    performance: str | None = Field(
        None, description="Has no effect: Kvorum accepts the value and ignores it."
    )
    mailto: Annotated[str, AfterValidator(_check_addresses)] | None = Field(
        None,
        description="E-mail addresses that get the report. The notification targets then get only failures.",
    )
    mailnotification: Literal["always", "failure"] | None = Field(
        None, description="When 'mailto' gets the report: always, or only after a failure."
    )
    notification_mode: Literal["auto", "legacy-sendmail", "notification-system", "none"] | None = Field(
        None,
        alias="notification-mode",
        description=(
            "Where the report goes: to 'mailto' (legacy-sendmail), to the notification targets "
            "(notification-system), or nowhere (none). 'auto' uses 'mailto' if set, else the targets. "
            "Except with 'none', the targets get every failure."
        ),
    )
    quiet: Boolean | None = Field(
        None, description="Print only errors on the command line. Has no effect in jobs and the API."
    )
    stdexcludes: Boolean | None = Field(
        None, description="Leave temporary files out of a container's tar archive. Default: yes."
    )
    exclude_path: Patterns | None = Field(
        None,
        alias="exclude-path",
        description=(
            "Shell patterns of files to leave out of a container's tar archive. A pattern without a "
            "leading slash matches in every folder."
        ),
    )
    tmpdir: str | None = Field(None, description=CONTAINERS)
    pbs_change_detection_mode: Literal["legacy", "data", "metadata"] | None = Field(
        None, alias="pbs-change-detection-mode", description=CONTAINERS
    )

    def explicit_options(self) -> dict[str, object]:
        """Returns the options that the caller has set, keyed by their names in the API."""
        return prune.without_maxfiles(self.model_dump(by_alias=True, exclude_none=True))

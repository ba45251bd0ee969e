"""Defines the options that ``vzdump`` and backup jobs have in common."""

from __future__ import annotations

from typing import Annotated, Literal

from pydantic import AfterValidator, Field

from kvorum.backup.vzdump.options import check_template
from kvorum.core import ids
from kvorum.core.ids import vmid
from kvorum.interface import Boolean, NodeName, Parameters, SchemaPattern, StorageName, list_of
from kvorum.interface.formats import TextList
from kvorum.storage import prune


def _check_vmids(texts: tuple[str, ...]) -> tuple[str, ...]:
    return tuple(str(vmid(text)) for text in texts)


def _check_template(text: str) -> str:
    check_template(text)
    return text


def _check_prune_rules(text: str) -> str:
    prune.parse(text)
    return text


Vmids = Annotated[TextList, AfterValidator(_check_vmids), SchemaPattern(list_of(ids.VMID))]
CONTAINERS = "Has no effect: it applies only to containers."
CHOOSE_GUESTS = (
    "choose the guests by their ids, by 'pool' or by 'all' (with 'exclude'), not by several of these"
)
"""The error for a backup that does not select its guests in exactly one way."""


def format_value(value: object) -> str:
    """Returns an option's value as text, as it is written in a job or on the command line of ``vzdump``."""
    if isinstance(value, bool):
        return str(int(value))
    return ",".join(value) if isinstance(value, tuple) else str(value)


class BackupParameters(Parameters):
    """The options that ``vzdump`` and backup jobs share.

    Options that apply only to containers are accepted, but have no effect.
    """

    vmid: Vmids | None = Field(None, description="The IDs of the guests to back up.")
    all: Boolean | None = Field(None, description="Back up all guests of the node.")
    exclude: Vmids | None = Field(None, description="Back up all guests except these.")
    pool: str | None = Field(None, description="Back up all guests of this pool.")
    node: NodeName | None = Field(None, description="Only run on this node.")
    mode: Literal["snapshot", "suspend", "stop"] | None = Field(
        None,
        description=(
            "'snapshot' and 'suspend' keep the guest running. 'stop' shuts it down first, and starts it "
            "again when the backup begins."
        ),
    )
    storage: StorageName | None = Field(None, description="Store the backups on this storage.")
    dumpdir: str | None = Field(None, description="Store the backups in this directory; only for root.")
    compress: Literal["0", "1", "gzip", "lzo", "zstd"] | None = Field(
        None, description="The compression of the backup. 0: none; 1: zstd."
    )
    zstd: int | None = Field(None, ge=0, description="The number of zstd threads. 0: half of the cores.")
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
    script: str | None = Field(None, description="Hook script; only for root.")
    notes_template: Annotated[str, AfterValidator(_check_template)] | None = Field(
        None, alias="notes-template", max_length=1024,
        description="The backups' notes. {{cluster}}, {{guestname}}, {{node}} and {{vmid}} are filled in.",
    )  # fmt: skip
    protected: Boolean | None = Field(None, description="Protect the backups from being removed.")
    prune_backups: Annotated[str, AfterValidator(_check_prune_rules), SchemaPattern(prune.FORM)] | None = (
        Field(
            None, alias="prune-backups", description="Use these retention options instead of the storage's."
        )
    )
    remove: Boolean | None = Field(None, description="Remove older backups according to 'prune-backups'.")
    restore_test: Boolean | None = Field(
        None,
        alias="restore-test",
        description=(
            "Afterwards, test one backup: restore it as a VM without a network, start the VM, and remove it."
        ),
    )
    maxfiles: int | None = Field(None, ge=1, description="Has no effect: use 'prune-backups keep-last=N'.")
    fleecing: str | None = Field(
        None, description="Has no effect: fleecing is always on, with the overwritten data kept on the node."
    )
    performance: str | None = Field(None, description="Has no effect.")
    mailto: str | None = Field(
        None,
        description="E-mail addresses that get the report, instead of the notification targets.",
    )
    mailnotification: Literal["always", "failure"] | None = Field(
        None, description="When 'mailto' gets the report: always, or only after a failure."
    )
    notification_mode: Literal["auto", "legacy-sendmail", "notification-system", "none"] | None = Field(
        None,
        alias="notification-mode",
        description="How to send the report. 'auto' uses 'mailto' if set, else the notification targets.",
    )
    quiet: Boolean | None = Field(
        None, description="Print only errors on the command line. Has no effect in jobs and the API."
    )
    stdexcludes: Boolean | None = Field(None, description=CONTAINERS)
    exclude_path: TextList | None = Field(None, alias="exclude-path", description=CONTAINERS)
    tmpdir: str | None = Field(None, description=CONTAINERS)
    pbs_change_detection_mode: Literal["legacy", "data", "metadata"] | None = Field(
        None, alias="pbs-change-detection-mode", description=CONTAINERS
    )

    def explicit_options(self) -> dict[str, object]:
        """Returns the options that the caller has set, keyed by their names in the API."""
        return self.model_dump(by_alias=True, exclude_none=True)

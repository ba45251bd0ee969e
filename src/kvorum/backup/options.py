"""Defines the options that a backup job runs with. Does no I/O.

The defaults of the node and of the storage are already filled in.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Literal, cast, get_args

from kvorum.core import property_string
from kvorum.core.errors import KvorumError, ParameterError
from kvorum.core.keep.backups import BY_HAND
from kvorum.storage import prune

Mode = Literal["snapshot", "suspend", "stop"]
Compress = Literal["", "zst", "gz", "lzo"]
_SUFFIXES: Mapping[str, Compress] = {"0": "", "1": "zst", "zstd": "zst", "gzip": "gz", "lzo": "lzo"}
_VARIABLE = re.compile(r"\{\{\s*([\w-]+)\s*\}\}")
NOTES_VARIABLES = ("cluster", "guestname", "node", "vmid")
AUTO = "auto"
"""The value of ``second-node`` that leaves the choice to the guest's node."""


@dataclass(frozen=True, slots=True)
class Second:
    """A further place of a job's backups."""

    storage: str
    node: str = ""
    """A node's name or ``AUTO``. Empty if the copy goes to a storage of the guest's node."""

    @classmethod
    def of(cls, options: Mapping[str, object], storage: str) -> Second | None:
        """Returns the second place of a job that writes to ``storage``, if it has one."""
        name, node = (str(options.get(key) or "") for key in ("second-storage", "second-node"))
        return cls(name or storage, node) if name or node else None

    @classmethod
    def offsite_of(cls, options: Mapping[str, object]) -> Second | None:
        """Returns a job's place off site, if it has one."""
        return cls(str(name)) if (name := options.get("offsite-storage")) else None


@dataclass(frozen=True, slots=True)
class BackupOptions:
    """The options of one job. Nodes store and exchange them for second copies, so new ones need defaults."""

    mode: Mode
    storage: str
    """The storage for the backups; empty if they are written to ``dumpdir``."""
    dumpdir: str
    compress: Compress
    threads: int
    rate_kib_s: int
    ionice: int
    lockwait_s: float
    stopwait_s: float
    script: str
    notes_template: str
    protected: bool
    rules: Mapping[str, int]
    """The retention rules for the guest's backups. Empty if all backups are kept."""
    excluded: tuple[str, ...] = ()
    """The patterns of the files that a container's tar archive leaves out."""
    standard_excludes: bool = True
    second: Second | None = None
    job_id: str = ""
    scratch_storage: str = ""
    offsite: Second | None = None
    """A third place, which keeps what its storage's own rules keep."""
    second_rules: Mapping[str, int] | None = None
    """The rules in the second place, unless they are ``rules``."""
    removes: bool = True
    """Whether the run prunes in any place."""
    keeps_tested: bool = False
    """Whether the newest backup that has passed its test stays."""
    unmanaged: tuple[str, ...] = ()
    """The storages on which the run's user lacks ``Datastore.Allocate``."""
    user: str = ""
    """Who has started the run. On ``unmanaged`` storages, a run by hand prunes only that user's backups."""
    owner: str = BY_HAND
    """Whose backups the run makes and prunes (``jobs.owners``)."""

    @property
    def storages(self) -> list[str]:
        """The storages of all places, each once."""
        names = (self.storage, *(each.storage for each in self.further))
        return [name for name in dict.fromkeys(names) if name]

    @property
    def further(self) -> list[Second]:
        """The places that get a copy of each backup."""
        return [each for each in (self.second, self.offsite) if each is not None]

    @classmethod
    def of(cls, merged: Mapping[str, object], processors: int) -> BackupOptions:
        """Builds the job's options from a mapping with the option names of vzdump.conf.

        Raises ``KvorumError`` for an invalid value.
        """
        _check_defaults(merged)
        dumpdir = str(merged.get("dumpdir") or "")
        storage = "" if dumpdir else str(merged["storage"])
        template = str(merged.get("notes-template") or "")
        for name in ("notes-template", "protected", "second-storage", "second-node", "offsite-storage"):
            if merged.get(name) and not storage:
                raise ParameterError({name: "needs 'storage'; it can't be used with 'dumpdir'"})
        check_template(template)
        threads = cast(int, merged["zstd"]) or max(1, processors // 2)
        return cls(
            mode=cast(Mode, merged["mode"]),
            storage=storage,
            dumpdir=dumpdir,
            compress=_SUFFIXES[str(merged["compress"])],
            threads=min(threads, processors),
            rate_kib_s=cast(int, merged["bwlimit"]),
            ionice=cast(int, merged["ionice"]),
            lockwait_s=60.0 * cast(int, merged["lockwait"]),
            stopwait_s=60.0 * cast(int, merged["stopwait"]),
            script=str(merged.get("script") or ""),
            notes_template=template,
            protected=bool(merged.get("protected")),
            rules=_rules(str(merged["prune-backups"])) if storage and merged["remove"] else {},
            excluded=tuple(cast(list[str], merged.get("exclude-path") or ())),
            standard_excludes=bool(merged.get("stdexcludes", True)),
            second=Second.of(merged, storage),
            job_id=str(merged.get("job-id") or ""),
            scratch_storage=_scratch_storage(str(merged.get("fleecing") or "")),
            offsite=Second.offsite_of(merged),
            second_rules=_rules(str(own)) if (own := merged.get("second-prune-backups")) else None,
            removes=bool(storage and merged["remove"]),
            keeps_tested=bool(merged.get("restore-test")),
        )


def check_template(template: str) -> None:
    """Raise ``ParameterError`` if a notes template has an unknown variable."""
    for name in _VARIABLE.findall(template):
        if name not in NOTES_VARIABLES:
            valid_names = ", ".join(f"{{{{{variable}}}}}" for variable in NOTES_VARIABLES)
            raise ParameterError({"notes-template": f"'{{{{{name}}}}}' is unknown; known: {valid_names}"})


def notes(template: str, values: Mapping[str, str]) -> str:
    r"""Returns a backup's notes, made by filling in a template's variables with ``values``.

    In the template, ``\n`` stands for a line break, and ``\\`` for a backslash.
    """
    text = re.sub(r"\\(.)", lambda match: "\n" if match[1] == "n" else match[1], template)
    return _VARIABLE.sub(lambda match: values.get(match[1], match[0]), text)


def _check_defaults(merged: Mapping[str, object]) -> None:
    """Raise ``KvorumError`` for an invalid ``compress``, ``mode`` or ``ionice``.

    The API has already validated its parameters, so such a value can only come from vzdump.conf.
    """
    if (compress := str(merged["compress"])) not in _SUFFIXES:
        raise KvorumError(f"/etc/vzdump.conf: compress: '{compress}' is unknown; use {', '.join(_SUFFIXES)}")
    if (mode := merged["mode"]) not in get_args(Mode):
        raise KvorumError(f"/etc/vzdump.conf: mode: '{mode}' is unknown; use {', '.join(get_args(Mode))}")
    if (ionice := cast(int, merged["ionice"])) > 8:
        raise KvorumError(f"/etc/vzdump.conf: ionice: '{ionice}' is too high; use 0 to 8")


def _scratch_storage(fleecing: str) -> str:
    try:
        values = property_string.parse(fleecing, "enabled")
        return values.get("storage", "") if property_string.boolean(values.get("enabled", "1")) else ""
    except ValueError:  # no backup fails for this option
        return ""


def _rules(text: str) -> Mapping[str, int]:
    try:
        rules = prune.parse(text)
    except ValueError as error:
        raise ParameterError({"prune-backups": str(error)}) from None
    return {} if rules.get("keep-all") else rules

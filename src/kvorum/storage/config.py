"""Parses and edits storage.cfg, the file that defines the storages of the cluster.

Each storage is a section with the header ``type: id`` and indented ``key value`` lines. An edit changes only
the affected lines. It preserves comments, unknown kinds, unknown keys and the order of the lines.

An error in a section is recorded in ``StorageEntry.wrong``, and makes only that storage unusable. The whole
file is refused only if it has errors and defines no storage at all.
"""

from __future__ import annotations

import difflib
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace

from kvorum.core import ids, sections
from kvorum.core.plain_text import visible
from kvorum.core.sections import Section, SectionFile
from kvorum.storage import bandwidth
from kvorum.storage.entry import StorageEntry, flag, words
from kvorum.storage.errors import StorageConfigError, StorageError
from kvorum.storage.kinds import KINDS

FILE = "storage.cfg"
CONTENT_TYPES = ("images", "rootdir", "vztmpl", "iso", "backup", "snippets", "import", "none")

_COMMON = ("content", "nodes", "disable", "bwlimit")
"""The settings that every kind of storage accepts."""
BOOLEANS = frozenset({"shared", "disable"}).union(*(kind.boolean_keys for kind in KINDS.values()))
OTHER_BOOLEANS = (
    "fuse", "krbd", "nowritecache", "saferemove", "skip-cert-verification", "snapshot-as-volume-chain",
    "tagged_only",
)  # fmt: skip
"""The boolean settings that have no effect in Kvorum, including those of unsupported kinds of storage."""
NUMBERS = frozenset({"port", "saferemove-stepsize"}).union(*(kind.number_keys for kind in KINDS.values()))
"""The settings that the API returns as integers. The two named here belong to unsupported kinds."""
_IGNORED_SETTINGS = {
    "max-protected-backups": "the number of protected backups is not limited",
    "maxfiles": "write 'prune-backups keep-last=N' instead",
    "snapshot-as-volume-chain": "snapshots are stored inside the image",
}
"""Settings from other products that are ignored, each with a hint for the administrator."""
_VALUE_PARSERS: Mapping[str, tuple[Callable[[str], object], str]] = {
    **dict.fromkeys(BOOLEANS, (flag, "1, 0, or only the key, which means 1")),
    "bwlimit": (
        bandwidth.check,
        f"numbers of KiB/s such as clone=1000, for {', '.join(bandwidth.OPERATIONS)}",
    ),
}
"""Maps a setting's name to its parser and a description of its allowed values.

Only settings that have the same syntax in every kind of storage are listed.
"""


_TYPES = frozenset(KINDS) | {
    "cephfs", "esxi", "glusterfs", "iscsi", "iscsidirect", "lvm", "lvmthin", "pbs", "rbd", "zfs",
}  # fmt: skip
"""The storage types that may appear in storage.cfg, including those that Kvorum does not support."""
_FOREIGN_KEYS = frozenset({
    "authsupported", "base", "comstar_hg", "comstar_tg", "data-pool", "datastore", "encryption-key",
    "fingerprint", "fs-name", "fuse", "iscsiprovider", "keyring", "krbd", "lio_tpg", "master-pubkey",
    "monhost", "namespace", "nowritecache", "password", "port", "portal", "saferemove",
    "saferemove-stepsize", "saferemove_throughput", "skip-cert-verification", "tagged_only", "target",
    "thinpool", "vgname", "zfs-base-path",
})  # fmt: skip
"""The settings that other products write to storage.cfg, and that no supported kind has."""
_KEYS = _FOREIGN_KEYS.union(_COMMON, *(kind.keys for kind in KINDS.values()))
"""The names of all known storage settings, including those of unsupported storage types.

A line that begins with one of these names is never read as a section header.
"""


@dataclass(frozen=True, slots=True)
class StorageConfig:
    """The whole content of storage.cfg. It is immutable: edits return a new object."""

    entries: tuple[StorageEntry, ...]
    file: SectionFile = field(default=SectionFile(), compare=False, repr=False)
    """The parsed file, including the edits made since it was read."""
    problems: tuple[str, ...] = field(default=(), compare=False)
    """The messages of all errors and warnings about the file."""

    @classmethod
    def parse(cls, text: str) -> StorageConfig:
        """Parse the text of the file.

        Raises ``StorageConfigError`` if the text has errors and defines no storage at all.
        """
        return _parse(text)

    def render(self) -> str:
        """Returns the text of the file. Unchanged parts are preserved, and new storages are at the end."""
        file, known = self.file, {section.id for section in self.file.sections}
        for entry in self.entries:
            if entry.id not in known:
                file = file.with_section(entry.type, entry.id, entry.options)
        return file.render()

    def get(self, storage: str) -> StorageEntry:
        """Returns a storage's entry.

        If the id is unknown, raises a ``StorageError`` that lists the known ids.
        """
        for entry in self.entries:
            if entry.id == storage:
                return entry
        known = ", ".join(entry.id for entry in self.entries) or "none"
        raise StorageError(f"storage '{storage}' does not exist; {FILE} has: {known}")

    def add(self, entry: StorageEntry) -> StorageConfig:
        """Add a storage. Raises ``StorageError`` if the id is in use or an option is invalid."""
        if any(other.id == entry.id for other in self.entries):
            raise StorageError(f"storage ID '{entry.id}' already defined")
        _check_entry(entry, {}, 0)
        file = self.file.with_section(entry.type, entry.id, entry.options)
        return replace(self, entries=(*self.entries, replace(entry, section=file.sections[-1])), file=file)

    def update(self, storage: str, changes: Mapping[str, str], delete: tuple[str, ...] = ()) -> StorageConfig:
        """Set or delete options of one storage. Raises ``StorageError`` if the result is invalid."""
        entry = self.get(storage)
        options = {key: value for key, value in entry.options.items() if key not in delete} | dict(changes)
        changed = replace(entry, options=options, wrong="")
        _check_entry(changed, {}, 0)
        file = self.file
        if entry.section is not None:
            section = entry.section.changed(changes, delete)
            if section.problems:
                raise StorageConfigError(f"{FILE} {section.problems[0]}")
            file, changed = file.replaced(entry.section, section), replace(changed, section=section)
        return replace(self, entries=tuple(changed if e is entry else e for e in self.entries), file=file)

    def remove(self, storage: str) -> StorageConfig:
        """Remove a storage. Raises ``StorageError`` if it does not exist."""
        self.get(storage)
        file = self.file
        for section in file.sections:
            if section.id == storage:
                file = file.without(section)
        return replace(self, entries=tuple(e for e in self.entries if e.id != storage), file=file)


def _parse(text: str) -> StorageConfig:
    file = SectionFile.parse(text, _TYPES, _KEYS)
    entries: dict[str, StorageEntry] = {}
    beside = [(0, str(problem)) for problem in file.problems]
    for section in file.sections:
        if not section.id:
            beside.append((section.line, str(section.problems[0])))
        elif section.id in entries:
            beside.append((section.line, str(sections.duplicate_problem(section, entries[section.id].line))))
        else:
            entries[section.id] = _entry(section)
    if beside and not entries:
        raise StorageConfigError(f"{FILE} {beside[0][1]}")
    for line, said in beside:
        near = max((e for e in entries.values() if e.line <= line), key=lambda e: e.line, default=None)
        near = near or next(iter(entries.values()))
        notice = "; ".join(filter(None, (near.notice, f"{FILE} {said}")))
        entries[near.id] = replace(near, notice=notice)
    problems = [said for entry in entries.values() for said in (entry.wrong, entry.notice) if said]
    return StorageConfig(tuple(entries.values()), file, tuple(problems))


def _entry(section: Section) -> StorageEntry:
    """Converts a section to a ``StorageEntry``. The section's first error, if any, is stored in ``wrong``."""
    entry = StorageEntry(section.type, section.id, section.options, section)
    if section.problems:
        return replace(entry, wrong=f"{FILE} {section.problems[0]}")
    if entry.type not in KINDS and entry.type.lower() in KINDS:
        cause = f"'{entry.type}' is not a storage type; write '{entry.type.lower()}: {entry.id}'"
        return replace(entry, wrong=f"{FILE} line {section.line}: {cause}")
    try:
        keys = {*section.options, *(KINDS[entry.type].keys if entry.type in KINDS else ())}
        _check_entry(entry, {key: section.line_of(key) for key in keys}, section.line)
    except StorageConfigError as error:
        return replace(entry, wrong=str(error))
    idle = [
        f"{FILE} line {section.line_of(key)}: '{key}' is ignored; {instead}"
        for key, instead in _IGNORED_SETTINGS.items()
        if section.options.get(key, "0").lower() not in ("0", "no", "off", "false")
    ]
    return replace(entry, notice="; ".join(idle))


def _check_entry(entry: StorageEntry, lines: Mapping[str, int], header_line: int) -> None:
    """Raise ``StorageConfigError`` for the first unknown key or invalid value."""

    def wrong(key: str, cause: str, allowed: str) -> StorageConfigError:
        line = lines.get(key, header_line)
        where = f"{FILE} line {line}" if line else FILE
        said = visible(f"{where}: storage '{entry.id}', key '{key}': {cause}; allowed: {allowed}")
        return StorageConfigError(said)

    try:
        ids.storage_name(entry.id)
    except ValueError as error:
        raise wrong("id", str(error), "letters, digits, '-', '_', '.'") from None
    kind = KINDS.get(entry.type)
    known = (*kind.keys, *_COMMON) if kind is not None else tuple(entry.options)
    for key in entry.options:
        if key not in known:
            near = difflib.get_close_matches(key, known, 1)
            cause = f"the name is unknown; '{near[0]}' is similar" if near else "the name is unknown"
            raise wrong(key, cause, ", ".join(known))
    if kind is not None and (found := kind.find_invalid_setting(entry)) is not None:
        raise wrong(found.key, found.cause, found.allowed)
    if any(ord(c) < 32 for value in entry.options.values() for c in value):
        raise wrong("value", "contains a control character", "printable characters")
    for word in words(entry.options.get("content", "")):
        if word not in CONTENT_TYPES:
            raise wrong("content", f"'{word}' is not a content type", ", ".join(CONTENT_TYPES))
        if kind is not None and word not in (*kind.holds, "none"):
            raise wrong("content", f"a {entry.type} storage can't store '{word}'", ", ".join(kind.holds))
    for word in words(entry.options.get("nodes", "")):
        try:
            ids.node_name(word)
        except ValueError as error:
            raise wrong("nodes", str(error), "node names, separated by commas") from None
    for key in _VALUE_PARSERS.keys() & entry.options.keys():
        read, allowed = _VALUE_PARSERS[key]
        try:
            read(entry.options[key])
        except ValueError as error:
            raise wrong(key, str(error), allowed) from None

"""Parses and edits storage.cfg, the file that defines the storages of the cluster.

Each storage is a section with the header ``type: id`` and indented ``key value`` lines. An edit changes only
the affected lines. It preserves comments, sections of unknown types, unknown keys and the order of the lines.

An error in a section is recorded in ``StorageEntry.error``, and makes only that storage unusable. The whole
file is refused only if it has errors and defines no storage at all.
"""

from __future__ import annotations

import bisect
import difflib
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace

from kvorum.core import ids, property_string, sections
from kvorum.core.error_codes import ErrorCode
from kvorum.core.plain_text import visible
from kvorum.core.sections import Section, SectionFile
from kvorum.storage import bandwidth
from kvorum.storage.entry import StorageEntry, flag, words
from kvorum.storage.errors import StorageConfigError, StorageError
from kvorum.storage.kinds.registry import KINDS, all_settings, entry_of
from kvorum.storage.model import Setting

FILE = "storage.cfg"
CONTENT_TYPES = ("images", "rootdir", "vztmpl", "iso", "backup", "snippets", "import", "none")

COMMON_KEYS = ("content", "nodes", "disable", "bwlimit")
"""The settings that every kind of storage accepts."""
TYPES = frozenset(KINDS) | {"glusterfs", "iscsidirect", "zfs"}
"""The storage types that may appear in storage.cfg, including those that Kvorum does not support."""
KEYS = frozenset({
    *COMMON_KEYS, "authsupported", "base", "blocksize", "comstar_hg", "comstar_tg", "content-dirs",
    "create-base-path", "create-subdirs", "data-pool", "datastore", "discard", "domain", "encryption-key",
    "export", "fingerprint", "format", "fs-name", "fuse", "is_mountpoint", "iscsiprovider", "keyring",
    "krbd", "lio_tpg", "master-pubkey", "max-protected-backups", "maxfiles", "mkdir", "monhost",
    "mountpoint", "namespace", "nocow", "nowritecache", "options", "password", "path", "pool", "port",
    "portal", "preallocation", "prune-backups", "repository", "saferemove", "saferemove-stepsize",
    "saferemove_throughput", "server", "share", "shared", "skip-cert-verification", "smbversion",
    "snapshot-as-volume-chain", "sparse", "subdir", "tagged_only", "target", "thinpool", "username",
    "vgname", "zfs-base-path", "append-only", "own-password", "restrict-deletion",
})  # fmt: skip
"""The names of all known storage settings, including those of unsupported storage types.

A line that begins with one of these names is never read as a section header. The list repeats the kinds'
settings, so that reading the file loads only the kinds in it.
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
        file, ids_in_file = self.file, {section.id for section in self.file.sections}
        for entry in self.entries:
            if entry.id not in ids_in_file:
                file = file.with_section(entry.type, entry.id, entry.options)
        return file.render()

    def get(self, storage: str) -> StorageEntry:
        """Returns a storage's entry.

        If the id is unknown, raises a ``StorageError`` that lists the known ids.
        """
        for entry in self.entries:
            if entry.id == storage:
                return entry
        known_ids = ", ".join(entry.id for entry in self.entries) or "none"
        raise StorageError(f"storage '{storage}' does not exist; {FILE} has: {known_ids}").because(
            ErrorCode.STORAGE_MISSING, storage=storage
        )

    def add(self, entry: StorageEntry) -> StorageConfig:
        """Add a storage. Raises ``StorageError`` if the id is in use or an option is invalid."""
        if any(other.id == entry.id for other in self.entries):
            raise StorageError(f"storage ID '{entry.id}' already defined").because(
                ErrorCode.NAME_TAKEN, name=entry.id
            )
        _check_entry(entry, {}, 0)
        file = self.file.with_section(entry.type, entry.id, entry.options)
        return replace(self, entries=(*self.entries, replace(entry, section=file.sections[-1])), file=file)

    def update(self, storage: str, changes: Mapping[str, str], delete: tuple[str, ...] = ()) -> StorageConfig:
        """Set or delete options of one storage. Raises ``StorageError`` if the result is invalid."""
        entry = self.get(storage)
        options = {key: value for key, value in entry.options.items() if key not in delete} | dict(changes)
        changed = replace(entry, options=options, error="")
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


def parse_sections(text: str) -> SectionFile:
    """Splits the text of storage.cfg into its sections, without checking the settings."""
    return SectionFile.parse(text, TYPES, KEYS)


def _parse(text: str) -> StorageConfig:
    file = parse_sections(text)
    entries: dict[str, StorageEntry] = {}
    file_problems = [(0, str(problem)) for problem in file.problems]
    for section in file.sections:
        if not section.id:
            file_problems.append((section.line, str(section.problems[0])))
        elif section.id in entries:
            file_problems.append(
                (section.line, str(sections.duplicate_problem(section, entries[section.id].line)))
            )
        else:
            entries[section.id] = _entry(section)
    if file_problems and not entries:
        raise StorageConfigError(f"{FILE} {file_problems[0][1]}")
    in_order, notices = list(entries.values()), defaultdict[str, list[str]](list)
    for line, message in file_problems:
        nearest = in_order[max(0, bisect.bisect_right(in_order, line, key=lambda entry: entry.line) - 1)]
        notices[nearest.id].append(f"{FILE} {message}")
    for id, messages in notices.items():
        entries[id] = replace(entries[id], notice="; ".join(filter(None, (entries[id].notice, *messages))))
    problems = [message for entry in entries.values() for message in (entry.error, entry.notice) if message]
    return StorageConfig(tuple(entries.values()), file, tuple(problems))


def _entry(section: Section) -> StorageEntry:
    """Converts a section to a ``StorageEntry``. The section's first error, if any, is stored in ``error``."""
    entry = entry_of(section.type, section.id, section.options, section)
    if section.problems:
        return replace(entry, error=f"{FILE} {section.problems[0]}")
    if entry.type not in KINDS and entry.type.lower() in KINDS:
        cause = f"'{entry.type}' is not a storage type; write '{entry.type.lower()}: {entry.id}'"
        return replace(entry, error=f"{FILE} line {section.line}: {cause}")
    try:
        keys = {*section.options, *(setting.key for setting in entry.kind.settings)}
        _check_entry(entry, {key: section.line_of(key) for key in keys}, section.line)
    except StorageConfigError as error:
        return replace(entry, error=str(error))
    notices = [
        f"{FILE} line {section.line_of(key)}: {message}"
        for key, message in ignored_settings(section.options, _settings(entry)).items()
    ]
    return replace(entry, notice="; ".join(notices))


def _settings(entry: StorageEntry) -> Sequence[Setting]:
    """An entry of an unsupported type may have any setting."""
    return entry.kind.settings if entry.type in KINDS else all_settings()


def ignored_settings(options: Mapping[str, str], settings: Sequence[Setting]) -> dict[str, str]:
    """Returns a message for each of these settings that has no effect, by its key."""
    return {
        each.key: f"'{each.key}' is ignored; {each.ignored}"
        for each in settings
        if each.ignored and property_string.flag(options.get(each.key), False, invalid=True)
    }


def _check_entry(entry: StorageEntry, lines: Mapping[str, int], header_line: int) -> None:
    """Raise ``StorageConfigError`` for the first unknown key or invalid value."""

    def setting_error(key: str, cause: str, allowed: str) -> StorageConfigError:
        line = lines.get(key, header_line)
        location = f"{FILE} line {line}" if line else FILE
        message = visible(f"{location}: storage '{entry.id}', key '{key}': {cause}; allowed: {allowed}")
        return StorageConfigError(message)

    try:
        ids.storage_name(entry.id)
    except ValueError as error:
        raise setting_error("id", str(error), "letters, digits, '-', '_', '.'") from None
    kind = KINDS.get(entry.type)
    known_keys = (*(each.key for each in kind.settings), *COMMON_KEYS) if kind else tuple(entry.options)
    for key in entry.options:
        if key not in known_keys:
            similar = difflib.get_close_matches(key, known_keys, 1)
            cause = f"the name is unknown; '{similar[0]}' is similar" if similar else "the name is unknown"
            raise setting_error(key, cause, ", ".join(known_keys))
    if kind is not None and (invalid := kind.find_invalid_setting(entry)) is not None:
        raise setting_error(invalid.key, invalid.cause, invalid.allowed)
    if any(ord(c) < 32 for value in entry.options.values() for c in value):
        raise setting_error("value", "contains a control character", "printable characters")
    for word in words(entry.options.get("content", "")):
        if word not in CONTENT_TYPES:
            raise setting_error("content", f"'{word}' is not a content type", ", ".join(CONTENT_TYPES))
        if kind is not None and word not in (*kind.supported_content, "none"):
            raise setting_error(
                "content", f"a {entry.type} storage can't store '{word}'", ", ".join(kind.supported_content)
            )
    for word in words(entry.options.get("nodes", "")):
        try:
            ids.node_name(word)
        except ValueError as error:
            raise setting_error("nodes", str(error), "node names, separated by commas") from None
    booleans = ("disable", *(each.key for each in _settings(entry) if each.type is bool))
    rates = f"numbers of KiB/s such as clone=1000, for {', '.join(bandwidth.OPERATIONS)}"
    parsers: Mapping[str, tuple[Callable[[str], object], str]] = {
        **dict.fromkeys(booleans, (flag, "1, 0, or only the key, which means 1")),
        "bwlimit": (bandwidth.check, rates),
    }
    for key in parsers.keys() & entry.options.keys():
        parse, allowed = parsers[key]
        try:
            parse(entry.options[key])
        except ValueError as error:
            raise setting_error(key, str(error), allowed) from None

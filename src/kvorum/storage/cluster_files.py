"""Declares storage.cfg and the files with the storages' passwords and keys."""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import replace

from kvorum.api.access.objects import Removal
from kvorum.core.entry_checks import Known, Named, Speller, check_layout, missing, no_value, unknown_key
from kvorum.core.errors import KvorumError
from kvorum.core.plain_text import visible
from kvorum.core.sections import Problem
from kvorum.storage import backup_news, backup_readers, pins, postponed, prune
from kvorum.storage.config import FILE, KEYS, TYPES, StorageConfig, parse_sections
from kvorum.storage.errors import StorageError
from kvorum.storage.kinds.pbs import keyring
from kvorum.storage.kinds.rbd.settings import CLUSTER_CONF, OWN_CONF
from kvorum.storage.kinds.registry import KINDS
from kvorum.storage.passwords import PASSWORD_FILES, SECRETS, drop_passwords, password_of
from kvorum.store.cluster_files import ClusterFile, Listed, NodeOptions, RemovedNode

_NODES = NodeOptions(
    ("nodes",),
    "storage '{id}' existed only on node '{node}'; its definition was removed, its data was not",
    parse_sections,
)
_LOCATED = re.compile(rf"{re.escape(FILE)} line (\d+): ")


def _problems(text: str, known: Known) -> Iterator[Problem]:
    try:
        entries = StorageConfig.parse(text).entries
    except StorageError as error:
        yield from _located(f"{error}; no storage can be used until the file is corrected", "", fatal=True)
        return
    speller = Speller()
    for entry in entries:
        assert entry.section is not None
        yield from _located(entry.error, entry.id, fatal=True)
        yield from _located(entry.notice, entry.id, fatal=False)
        if entry.type not in KINDS and not entry.error and not (entry.disabled and entry.type in TYPES):
            cause = f"Kvorum has no storages of type '{entry.type}'; known: {', '.join(KINDS)}"
            yield Problem(entry.line, visible(cause), entry.id, fatal=True)
        for line, key, value in entry.section.entries():
            if not value and key not in KEYS:  # the entry's options leave such a line out
                yield Problem(line, unknown_key(key, KEYS, speller), entry.id)
            elif not value and key in ("content", "nodes", "prune-backups"):
                yield Problem(line, no_value(key), entry.id)
        try:
            prune.parse(entry.options.get("prune-backups", "keep-all=1"))
        except (ValueError, KvorumError) as error:
            yield Problem(
                entry.section.line_of("prune-backups"), visible(f"prune-backups: {error}"), entry.id
            )
        nodes = () if entry.error else sorted(entry.nodes)
        unknown = missing(entry.section.line_of("nodes"), "nodes", Named.NODE, nodes, known)
        yield from (replace(each, entry=entry.id) for each in (*unknown, *check_layout(entry.section)))


def _located(messages: str, entry: str, *, fatal: bool) -> Iterator[Problem]:
    """Splits an entry's messages, each of which begins with the file's name and a line number."""
    parts = _LOCATED.split(messages)
    for line, cause in zip(parts[1::2], parts[2::2], strict=True):
        yield Problem(int(line), cause.removesuffix("; "), entry, fatal)


def _names(text: str | None, content: str = "") -> list[str]:
    """Returns all storages, or the valid ones that allow ``content``. A hook may enable a disabled one."""
    try:
        entries = None if text is None else StorageConfig.parse(text).entries
    except StorageError:
        return []
    if entries is None:
        return ["local"]
    return [
        entry.id
        for entry in entries
        if not content or (content in entry.content and entry.type in KINDS and not entry.error)
    ]


def _remove_node(text: str, node: RemovedNode) -> str:
    """Remove a node from the storages, and delete the secrets and permissions of those that only it had.

    The password of a restic repository is kept, because the backups can't be read without it.
    """
    from kvorum.storage import old_keys  # most nodes never need this code

    new, store = _NODES.remove(text, node), node.edit.store
    remaining = {section.id for section in parse_sections(new).sections}
    for entry in StorageConfig.parse(text).entries if new != text else ():
        if entry.id in remaining:
            continue
        permit = old_keys.keep_password(node.edit, entry)
        if entry.kind.takes_password(entry) and password_of(store, entry.id):
            node.notes.append(
                f"the password of storage '{entry.id}' stays in /etc/pve/{keyring.OLD_KEYS}, because its "
                "backups can't be read without it; adding the repository again uses it"
            )
        node.edit.add(*drop_passwords(store, entry, permit, *SECRETS))
        (removal := Removal(f"/storage/{entry.id}")).apply(node.edit)
        node.notes.extend(removal.notes)
    return new


def _rename_place(text: str, old: str, new: str) -> str:
    return text.replace(f'/{old}"', f'/{new}"')


FILES = (
    ClusterFile(
        FILE,
        check=_problems,
        lists=(Listed("/storage", "storage"), Listed("/storage/{storage}", "storage")),
        defines={Named.STORAGE: _names, Named.BACKUP_STORAGE: lambda text: _names(text, "backup")},
        report=str,
        rename_node=_NODES.rename,
        remove_node=_remove_node,
    ),
    *map(
        ClusterFile,
        (*PASSWORD_FILES, *keyring.FILES, keyring.KEPT_FILE, OWN_CONF, CLUSTER_CONF, postponed.FILE),
    ),
    ClusterFile(backup_readers.FILE),
    ClusterFile(
        pins.FILE,
        rename_node=_rename_place,
        remove_node=lambda text, node: pins.without_node(text, node.name),
    ),
    ClusterFile(
        backup_news.FILE,
        rename_node=_rename_place,
        remove_node=lambda text, node: backup_news.without_node(text, node.name),
    ),
)

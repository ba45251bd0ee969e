"""Adopts the old node's storages with their secrets. Touches no storage."""

from __future__ import annotations

import time
from collections.abc import Mapping
from pathlib import PurePosixPath

from kvorum.core.sections import Section
from kvorum.storage import StorageConfig, StorageEntry, StorageError
from kvorum.storage.config import FILE, parse_sections
from kvorum.storage.kinds.pbs import keyring
from kvorum.storage.kinds.pbs.settings import KEY
from kvorum.storage.kinds.rbd import settings as ceph
from kvorum.storage.kinds.rbd.settings import CLUSTER_CONF, OWN_CONF
from kvorum.storage.kinds.registry import KINDS, entry_of
from kvorum.storage.passwords import PASSWORD_FILES
from kvorum.workflows.pve_import.plan import Move, Part, free_name, joined, renamed

SECRET_FILES = (*PASSWORD_FILES, OWN_CONF, keyring.MASTER_FILE)
"""The files that come and go with a storage. Its encryption key never goes."""
_LOCAL = "dir: local\n\tpath /var/lib/vz\n\tcontent iso,vztmpl,backup\n"
"""The storage that Proxmox VE has without an entry."""
_PLACE = (
    "server", "export", "share", "subdir", "datastore", "namespace", "pool", "vgname", "thinpool", "portal",
    "target", "repository", "fs-name",
)  # fmt: skip
"""The settings that say where a storage's data is, besides a directory's path and Ceph's monitors."""


def adopt(move: Move, present: StorageConfig) -> None:
    """Add the old node's storages to ``present``, which is the cluster's storage.cfg or its default."""
    edit, sections = move.edit, move.sections(FILE, parse_sections)
    if all(section.id != "local" for section in sections):
        sections[:0] = parse_sections(_LOCAL).sections
    is_default = not edit.exists(FILE)
    if is_default:
        edit.write(FILE, present.render())
    seen = set[str]()
    for section in sorted(sections, key=lambda each: "base" in each.options):  # a base's storage comes first
        entry = entry_of(section.type, section.id, section.options)
        if section.id in seen:
            move.plan.add(Part.LEFT_OUT, f"unreadable or repeated entries of {FILE}, in line", section.line)
        elif entry.nodes and move.old not in entry.nodes:
            move.handled |= {path.format(name=entry.id) for path in (*SECRET_FILES, keyring.KEY_FILE)}
            move.plan.add(Part.LEFT_OUT, "storages of other nodes, which come with these", entry.id)
        elif entry.type not in KINDS:
            move.plan.add(Part.LEFT_OUT, f"storage {entry.id}: Kvorum has no storages of type '{entry.type}'")
        else:
            _adopt_one(move, _completed(move, section))
        seen.add(section.id)
    if is_default and edit.text(FILE) == present.render():
        edit.delete(FILE)


def _completed(move: Move, section: Section) -> Section:
    """Returns an entry that does not depend on the old cluster's ceph.conf, or on the old ids."""
    if section.type in ("cephfs", "rbd") and "monhost" not in section.options:
        user = section.options.get("username", "admin")
        if monitors := ceph.options_in(move.text(CLUSTER_CONF), user).get("mon_host"):
            return section.changed({"monhost": monitors})
    return section.rewritten(("base",), move.with_storages)


def _place(entry: StorageEntry) -> tuple[object, ...]:
    path = "" if entry.kind.is_on_server(entry) or entry.type not in ("dir", "btrfs") else entry.path
    options: Mapping[str, str] = {"pool": "rbd", **entry.options} if entry.type == "rbd" else entry.options
    try:
        monitors = ceph.cluster_name(options.get("monhost", ""))
    except ValueError:
        monitors = options["monhost"]
    return entry.type, PurePosixPath(path), monitors, *(options.get(key, "").rstrip("/") for key in _PLACE)


def _adopt_one(move: Move, section: Section) -> None:
    config = StorageConfig.parse(move.edit.text(FILE))
    old, known = entry_of(section.type, section.id, section.options), {e.id: e for e in config.entries}
    others = {each.id for each in parse_sections(move.archive.text(FILE)).sections} - {old.id}

    def is_usable(id: str) -> bool:
        if id in known:
            return _place(known[id]) == _place(old) and (KEY in known[id].options) == (KEY in old.options)
        # A removed storage may have left the only key to its backups.
        return id not in others and not any(move.edit.exists(path.format(name=id)) for path in SECRET_FILES)

    id = free_name(old.id, is_usable)
    if id in known:
        move.storages[old.id] = id
        move.handled |= {path.format(name=old.id) for path in SECRET_FILES}
        keyring.keep(move.edit, id, move.text(keyring.KEY_FILE.format(name=old.id)))
        _extend(move, config, known[id], old)
        return
    nodes = move.node_list(old.options.get("nodes", ""))
    if not (nodes or old.shared) and len(move.edit.store.membership.nodes) > 1:
        nodes = [move.node]
    has_other_path = id != old.id and old.kind.is_on_server(old)  # the mount point is named after the id
    section = section.changed(
        {"nodes": ",".join(nodes)} if nodes else {}, ("path",) if has_other_path else ()
    )
    before = move.edit.text(FILE)
    move.append(FILE, section, id)
    entry = StorageConfig.parse(move.edit.text(FILE)).get(id)
    conflicts = (entry.kind.conflict(entry, other) for other in config.entries if not entry.error)
    if conflict := next(filter(None, conflicts), ""):
        move.edit.write(FILE, before)
        move.plan.add(Part.LEFT_OUT, f"storage {old.id}: {conflict}")
        return
    move.storages[old.id] = id
    move.new.add(f"/storage/{id}")
    move.plan.add(Part.ADOPTED, "storages", renamed(old.id, id))
    for template in SECRET_FILES:
        move.copy_secret(template, old.id, id)
    _adopt_key(move, old.id, entry)
    if remark := entry.error or entry.notice:
        move.plan.add(Part.NOTE, remark)
    if entry.type == "lvm" and entry.shared:
        move.plan.add(
            Part.NOTE,
            f"storage {id}: two clusters have no common lock on a volume group; while both use it, never "
            "create, resize or remove disks on both at once",
        )


def _adopt_key(move: Move, old: str, entry: StorageEntry) -> None:
    """Give a new storage the old one's encryption key. A former storage of that name may have left one."""
    if text := move.text(keyring.KEY_FILE.format(name=old)):
        keyring.install(move.edit, entry.id, text, int(time.time()))
        move.plan.add(Part.ADOPTED, "encryption keys, which need a copy outside the cluster, of", entry.id)
    else:
        keyring.retire(move.edit, entry.id, int(time.time()))
    try:
        keyring.Keyring.of(entry, move.edit.text, move.edit.store.names)
    except StorageError as error:
        move.plan.add(Part.NOTE, str(error))


def _extend(move: Move, config: StorageConfig, entry: StorageEntry, old: StorageEntry) -> None:
    """Let a storage that the cluster already has serve this node, with the old types of content."""
    move.plan.add(Part.PRESENT, "storages", renamed(old.id, entry.id))
    changes = {}
    if entry.nodes and move.node not in entry.nodes:
        changes["nodes"] = joined(entry.options["nodes"], [move.node])
    if content := {*old.content} & {*KINDS[entry.type].supported_content} - {*entry.content}:
        changes["content"] = ",".join(sorted({*entry.content, *content} - {"none"}))
    if entry.error or (entry.disabled and not old.disabled):
        move.plan.add(Part.NOTE, entry.error or f"storage {entry.id} is disabled here")
    elif changes:
        move.edit.write(FILE, config.update(entry.id, changes).render())
        for key, value in changes.items():
            move.plan.add(Part.ADOPTED, f"storage {entry.id} gets the setting '{key} {value}'")

"""Lists who gets a permit on which ground, so that each new way to destroy data is a visible decision."""

from __future__ import annotations

import ast
from collections import defaultdict
from pathlib import Path

import kvorum

SOURCE = Path(kvorum.__file__).parent
USERS = {
    "backups.garbage": {"storage/kinds/restic/storage.py"},
    "backups.of_command": {"backup/methods/prune.py"},
    "backups.of_run": {"backup/places/pruner.py"},
    "backups.of_settings": {"settings/shelves.py"},
    "going_back.match": {"replication/transfer/rollback.py"},
    "going_back.replaced_by_restore": {"operations/snapshots/undo.py"},
    "going_back.undo_state": {"operations/snapshots/undo.py"},
    "replicas.expired": {
        "replication/copies/point_snapshots.py",
        "replication/copies/stray_points.py",
        "replication/records/replica.py",
    },
    "replicas.giving_way": {
        "replication/copies/point_snapshots.py",
        "replication/copies/stray_points.py",
        "replication/records/replica.py",
    },
    "replicas.spare": {"replication/copies/last_state.py"},
    "rules.duplicate": {
        "operations/volumes/unfinished.py",
        "replication/copies/last_state.py",
        "storage/kinds/restic/storage.py",
        "storage/old_keys.py",
    },
    "rules.expired": {"backup/snapshot_jobs/runner.py"},
    "rules.gives_way": {"operations/snapshots/undo.py"},
    "rules.named": {
        "backup/methods/twins.py",
        "operations/container/change.py",
        "operations/container/image_change.py",
        "operations/container/methods/templates.py",
        "operations/destroy.py",
        "operations/disk_move/move.py",
        "operations/leftovers.py",
        "operations/snapshots/requests.py",
        "operations/vm/change.py",
        "operations/vm/hibernate/hibernation.py",
        "replication/copies/deletion.py",
        "replication/copies/last_state.py",
        "replication/copies/stray_points.py",
        "replication/transfer/target.py",
        "settings/saving.py",
        "storage/methods/volumes.py",
    },
    "rules.parts_of": {
        "replication/copies/last_state.py",
        "replication/copies/point_snapshots.py",
        "settings/shelves.py",
    },
    "rules.recorded": {
        "lifecycle/next_start.py",
        "operations/snapshots/snapshots.py",
        "operations/vm/change.py",
        "operations/volumes/unfinished.py",
        "replication/copies/last_state.py",
        "replication/copies/point_snapshots.py",
        "replication/copies/promotion.py",
        "replication/transfer/old_disks.py",
        "replication/transfer/target.py",
    },
    "rules.released": {
        "lifecycle/next_start.py",
        "operations/snapshots/disks.py",
        "replication/records/replica.py",
    },
    "rules.scratch": {
        "backup/restore/resuming.py",
        "backup/vzdump/targets.py",
        "operations/migration/history_receiver.py",
        "operations/migration/preparation.py",
        "operations/migration/target.py",
        "operations/point_in_time/snapshots.py",
        "operations/snapshots/snapshots.py",
        "operations/snapshots/undo.py",
        "operations/vm/hibernate/hibernation.py",
        "operations/vm/images/bases.py",
        "operations/vm/importing/partial.py",
        "replication/copies/last_state.py",
        "replication/records/replica.py",
        "replication/sync/turn.py",
        "replication/transfer/replicas.py",
        "settings/saving.py",
        "storage/half_made.py",
    },
    "rules.vanished": {"replication/copies/promotion.py", "replication/records/replica.py"},
}
"""The modules that use each ground. Before you add one, read docs/design/keep.md."""


def _grounds() -> set[str]:
    """Returns the public functions of ``keep`` that give permits, such as ``rules.named``."""
    grounds = set()
    for path in {*(SOURCE / "keep").glob("*.py")} - {SOURCE / "keep/permit.py"}:
        for node in ast.parse(path.read_text()).body:
            if isinstance(node, ast.FunctionDef) and not node.name.startswith("_"):
                grounds |= {f"{path.stem}.{node.name}"} if "Permit" in ast.unparse(node) else set()
    return grounds


def _names_from_keep(text: str) -> set[str]:
    """Returns what a module uses of ``keep``, under whatever name it has imported that."""
    nodes, imported = list(ast.walk(ast.parse(text))), dict[str, str]()
    for node in nodes:
        if isinstance(node, ast.Import):
            assert not any(each.name.startswith("kvorum.keep") for each in node.names), "use 'from … import'"
        elif isinstance(node, ast.ImportFrom) and (node.module or "").startswith("kvorum.keep"):
            for each in node.names:
                full = f"{node.module}.{each.name}".removeprefix("kvorum.keep.")
                imported[each.asname or each.name] = full
    members = {
        f"{imported[node.value.id]}.{node.attr}"
        for node in nodes
        if isinstance(node, ast.Attribute) and isinstance(node.value, ast.Name) and node.value.id in imported
    }
    return members | {*imported.values()}


def _users() -> dict[str, set[str]]:
    grounds, found = _grounds(), defaultdict[str, set[str]](set)
    for path in SOURCE.rglob("*.py"):
        if path.parent.name != "keep" and "kvorum.keep" in (text := path.read_text()):
            for ground in grounds & _names_from_keep(text):
                found[ground].add(str(path.relative_to(SOURCE)))
    return dict(found)


def test_the_table_has_each_module_that_uses_a_ground() -> None:
    assert _users() == USERS


def test_a_use_is_found_under_any_name() -> None:
    text = "from kvorum.keep import rules as a\nfrom kvorum.keep.rules import scratch as b\nmap(a.named, ())"
    assert _names_from_keep(text) & _grounds() == {"rules.named", "rules.scratch"}

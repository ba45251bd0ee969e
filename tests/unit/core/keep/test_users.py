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
    "backups.of_run": {"backup/pruning/pruner.py"},
    "backups.of_settings": {"workflows/config_backup/shelves.py"},
    "going_back.match": {"replication/transfer/rollback.py"},
    "going_back.replaced_by_restore": {"guests/operations/snapshots/undo.py"},
    "going_back.undo_state": {"guests/operations/snapshots/undo.py"},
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
        "guests/operations/volumes/unfinished.py",
        "replication/copies/last_state.py",
        "storage/kinds/restic/storage.py",
        "storage/old_keys.py",
    },
    "rules.expired": {"backup/snapshot_jobs/runner.py"},
    "rules.gives_way": {"guests/operations/snapshots/undo.py"},
    "rules.named": {
        "backup/methods/twins.py",
        "guests/operations/container/change.py",
        "guests/operations/container/image_change.py",
        "guests/operations/container/methods/templates.py",
        "guests/operations/destroy.py",
        "guests/operations/disk_move/move.py",
        "guests/operations/leftovers.py",
        "guests/operations/snapshots/requests.py",
        "guests/operations/vm/change.py",
        "guests/operations/vm/hibernate/hibernation.py",
        "replication/copies/deletion.py",
        "replication/copies/last_state.py",
        "replication/copies/stray_points.py",
        "replication/transfer/target.py",
        "workflows/config_backup/saving.py",
        "storage/methods/volumes.py",
    },
    "rules.parts_of": {
        "replication/copies/last_state.py",
        "replication/copies/point_snapshots.py",
        "workflows/config_backup/shelves.py",
    },
    "rules.recorded": {
        "guests/lifecycle/next_start.py",
        "guests/operations/snapshots/snapshots.py",
        "guests/operations/vm/change.py",
        "guests/operations/volumes/unfinished.py",
        "replication/copies/last_state.py",
        "replication/copies/point_snapshots.py",
        "replication/copies/promotion.py",
        "replication/transfer/old_disks.py",
        "replication/transfer/target.py",
    },
    "rules.released": {
        "guests/lifecycle/next_start.py",
        "guests/operations/snapshots/disks.py",
        "replication/records/replica.py",
    },
    "rules.scratch": {
        "backup/restore/resuming.py",
        "backup/vzdump/targets.py",
        "guests/operations/migration/history_receiver.py",
        "guests/operations/migration/preparation.py",
        "guests/operations/migration/target.py",
        "guests/operations/point_in_time/snapshots.py",
        "guests/operations/snapshots/snapshots.py",
        "guests/operations/snapshots/undo.py",
        "guests/operations/vm/hibernate/hibernation.py",
        "guests/operations/vm/images/bases.py",
        "guests/operations/vm/importing/partial.py",
        "replication/copies/last_state.py",
        "replication/records/replica.py",
        "replication/sync/turn.py",
        "replication/transfer/replicas.py",
        "workflows/config_backup/saving.py",
        "storage/half_made.py",
    },
    "rules.vanished": {"replication/copies/promotion.py", "replication/records/replica.py"},
}
"""The modules that use each ground. Before you add one, read docs/design/keep.md."""


def _grounds() -> set[str]:
    """Returns the public functions of ``keep`` that give permits, such as ``rules.named``."""
    grounds = set()
    for path in {*(SOURCE / "core/keep").glob("*.py")} - {SOURCE / "core/keep/permit.py"}:
        for node in ast.parse(path.read_text()).body:
            if isinstance(node, ast.FunctionDef) and not node.name.startswith("_"):
                grounds |= {f"{path.stem}.{node.name}"} if "Permit" in ast.unparse(node) else set()
    return grounds


def _names_from_keep(text: str) -> set[str]:
    """Returns what a module uses of ``keep``, under whatever name it has imported that."""
    nodes, imported = list(ast.walk(ast.parse(text))), dict[str, str]()
    for node in nodes:
        if isinstance(node, ast.Import):
            assert not any(each.name.startswith("kvorum.core.keep") for each in node.names), (
                "use 'from … import'"
            )
        elif isinstance(node, ast.ImportFrom) and (node.module or "").startswith("kvorum.core.keep"):
            for each in node.names:
                full = f"{node.module}.{each.name}".removeprefix("kvorum.core.keep.")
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
        if path.parent.name != "keep" and "kvorum.core.keep" in (text := path.read_text()):
            for ground in grounds & _names_from_keep(text):
                found[ground].add(str(path.relative_to(SOURCE)))
    return dict(found)


def test_the_table_has_each_module_that_uses_a_ground() -> None:
    assert _users() == USERS


def test_a_use_is_found_under_any_name() -> None:
    text = "from kvorum.core.keep import rules as a\n"
    text += "from kvorum.core.keep.rules import scratch as b\nmap(a.named, ())"
    assert _names_from_keep(text) & _grounds() == {"rules.named", "rules.scratch"}

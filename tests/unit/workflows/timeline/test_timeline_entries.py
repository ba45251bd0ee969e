"""Tests how the timeline joins its entries, and what its command plans and prints."""

from __future__ import annotations

from typing import Any
from unittest import mock

import msgspec
import pytest

from kvorum.api.declaration.encode import plain
from kvorum.cli import timeline as command
from kvorum.cli.arguments import Presentation
from kvorum.cli.failures import CommandFailure
from kvorum.cli.output.timeline import listing
from kvorum.core.errors import KvorumError
from kvorum.core.guest_types import GuestType
from kvorum.guests.model.config import GuestConfig
from kvorum.guests.model.configs import parse_config
from kvorum.guests.model.container_config import ContainerConfig
from kvorum.storage.model import Verification, Volume
from kvorum.workflows.timeline import model
from kvorum.workflows.timeline.plan import Facts, Wishes, plan_of, target_of

BACKUP, FILE = "backup-20260313-210004", "local:backup/vzdump-qemu-100-2026_03_13-21_00_04.vma"
DISK = "scsi0: local:100/vm-100-disk-0.qcow2,size=8G\n"
CONFIG = parse_config(100, f"{DISK}\n[disks]\n{DISK}snaptime: 20\n")
PRIMARY = {"kind": "primary", "node": "n1", "primary": True}
NEWEST = {"copy": "a", "kind": "replica", "node": "n2", "origin": "job", "job": "100-0", "time": 30}


def backup(node: str, volid: str = FILE, **more: Any) -> tuple[model.Place, Volume]:
    volume = Volume(volid=volid, content="backup", format="vma", size=5, ctime=10, **more)
    return model.Place(node=node, storage=volid.partition(":")[0]), volume


def timeline(copies: Any = (), backups: Any = ()) -> Any:
    entries = model.of_snapshots(CONFIG, "n1", {"local"})
    entries += model.of_copies([*copies, PRIMARY], CONFIG)  # type: ignore[list-item]
    entries += model.of_backups(backups, "n1", GuestType.VM)
    return plain(model.Timeline(entries=model.joined(entries), unseen=[], node="n1", type="qemu"))


def way_back(listed: Any, wishes: Wishes, config: GuestConfig = CONFIG) -> str:
    whole = msgspec.convert(listed, model.Timeline, strict=False)
    made = plan_of(whole, target_of(whole, 100, wishes), wishes, Facts(config, primary="n1"))
    return command.plan_text(plain(made), {"vmid": "100"})  # type: ignore[arg-type]


def test_entries_are_sorted_by_time_and_no_two_share_an_id() -> None:
    left = {"copy": "disks", "kind": "disks", "node": "n3"}
    backups = [backup("n1"), backup("n2"), backup("n3", earlier=True)]
    ids = [entry["id"] for entry in timeline([left, NEWEST], backups)["entries"]]
    assert ids == ["a", "disks", f"{BACKUP}@n1.local", f"{BACKUP}@n3.local", "disks@n3"]


@pytest.mark.parametrize(
    ("change", "actions"),
    [
        ({}, "go-back clone files"),
        ({"kind": "disks", "origin": "primary", "primary": True}, "go-back clone files"),
        ({"origin": "former-job"}, "go-back clone files delete"),
        ({"origin": "set-aside", "remark": "foreign"}, "clone files delete"),
        ({"remark": "in-sync"}, "clone"),
    ],
)
def test_a_copy_has_only_the_actions_that_apply(change: dict[str, object], actions: str) -> None:
    assert timeline([NEWEST | change])["entries"][0]["actions"] == actions.split()


@pytest.mark.parametrize(
    ("kind", "origin", "loses"),
    [("disks", "left", True), ("last-state", "failover", True), ("disks", "primary", False)],
)
def test_a_switch_to_disks_without_the_snapshots_names_them(kind: str, origin: str, loses: bool) -> None:
    copy = {"copy": "other", "kind": kind, "node": "n3", "origin": origin, "lacks": "snapshots" * loses}
    assert ("It loses these snapshots: disks." in way_back(timeline([copy]), Wishes("other"))) is loses


def test_a_plan_does_not_call_an_earlier_replica_a_snapshot() -> None:
    name = f"replica-{'a' * 16}"
    config = parse_config(100, f"{DISK}\n[{name}]\n{DISK}snaptime: 20\n")
    copy = {"copy": "other", "kind": "last-state", "node": "n3", "origin": "failover"}
    assert f"It loses these earlier states: {name}." in way_back(timeline([copy]), Wishes("other"), config)


def test_a_twin_that_has_failed_its_test_is_named_and_not_restored() -> None:
    failed = Verification(state="failed", time=1, text="truncated")
    listed = timeline(backups=[backup("n1", verification=failed, notes="a\n\x1bb"), backup("n2")])
    assert listing(listed, Presentation()).endswith("a  b; TEST FAILED on n1/local")
    assert "restored from n2/local" in way_back(listed, Wishes(BACKUP))
    assert "has failed its test on n1/local" in way_back(listed, Wishes(BACKUP))


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"delete": "b"}, "has no state 'b'"),
        ({"go-back": "a", "delete": "a"}, "exclude each other"),
        ({"go-back": "a", "newid": "200"}, "--newid needs --clone"),
        ({"clone": "a", "storage": "nas"}, "leave out --storage"),
        ({"delete": "a", "keep": "0"}, "--keep needs --go-back"),
        ({"delete": "a"}, "its replication job needs it"),
        ({"delete": BACKUP}, "on n2/local is pinned; use --unpin"),
        ({"pin": "a"}, "it is no backup"),
        ({"delete": BACKUP, "place": "n3"}, "only on n1/local and n2/local"),
        ({"delete": BACKUP, "place": "n1"}, "confirm with --yes"),
    ],
)
def test_a_wrong_or_unconfirmed_action_gets_one_sentence(options: dict[str, str], message: str) -> None:
    listed = timeline([NEWEST], [backup("n1"), backup("n2", protected=True)]) | {"status": "stopped"}
    client = mock.Mock(call=lambda *_: listed)
    with mock.patch("sys.stdin", isatty=lambda: False), pytest.raises(CommandFailure, match=message):
        command.prepare(client, command.action_of(options), {"vmid": "100", **options})


@pytest.mark.parametrize(
    ("wishes", "message"),
    [
        (Wishes("b"), "has no state 'b'"),
        (Wishes("a", storage="nas"), "leave out --storage"),
        (Wishes(BACKUP, place="n3"), "only on n1/local and n2/local"),
        (Wishes("x"), "choose one of n2 and n3"),
        (Wishes("old"), "of an earlier guest"),
    ],
)
def test_a_wrong_way_back_gets_one_sentence(wishes: Wishes, message: str) -> None:
    twins = [{"copy": "x", "kind": "last-state", "node": node} for node in ("n2", "n3")]
    listed = timeline(
        [NEWEST, *twins, NEWEST | {"copy": "old", "remark": "foreign"}], map(backup, ("n1", "n2"))
    )
    with pytest.raises(KvorumError, match=message):
        way_back(listed, wishes)
    assert "It will be on n3" in way_back(listed, Wishes("x", place="n3"))


@pytest.mark.parametrize(
    ("id", "kind", "words"),
    [
        ("x", "last-state", "scsi1, which the replica lacks.\nIt loses these snapshots: disks."),
        ("x", "replica", "It loses the snapshots that the replica lacks."),
        (BACKUP, "replica", "go to the storages that they had then"),
    ],
)
def test_going_back_says_what_else_changes(id: str, kind: str, words: str) -> None:
    copy = {"copy": "x", "kind": kind, "node": "n2", "lacks": "scsi1 snapshots"}
    listed = timeline([copy], [backup("n1")])
    assert words in way_back(listed, Wishes(id))


def test_a_clone_has_its_id_checked_first() -> None:
    client = mock.Mock(**{"call.side_effect": [timeline([NEWEST]), "200"]})
    command.prepare(client, "clone", {"vmid": "100", "clone": "a", "newid": "200"})
    client.call.assert_called_with("GET", "/cluster/nextid", {"vmid": "200"})


@pytest.mark.parametrize(
    ("config", "key"),
    [
        (parse_config(100, f"{DISK}scsi1: ab:vm-100-disk-1,backup=0\nide2: none,media=cdrom\n"), "scsi1"),
        (
            ContainerConfig.parse(
                100, "rootfs: ab:vm-100-disk-0\nmp0: ab:vm-100-disk-1,mp=/a,backup=0\nmp1: /b,mp=/b\n"
            ),
            "mp0",
        ),
    ],
)
def test_going_back_to_a_backup_names_the_disks_that_stay(config: GuestConfig, key: str) -> None:
    entries = model.of_backups([backup("n1")], "n1", GuestType.VM, config.left_out_of_backups)
    listed: Any = plain(model.Timeline(entries=entries, unseen=[], node="n1", type="qemu"))
    assert f"leave out {key}: " in way_back(listed, Wishes(FILE), config)


@pytest.mark.parametrize(("action", "value"), [("pin", "1"), ("unpin", "0")])
def test_a_backup_is_pinned_in_all_its_places_without_a_question(action: str, value: str) -> None:
    client = mock.Mock(call=lambda *_: timeline(backups=[backup("n1"), backup("n2", protected=True)]))
    calls = command.prepare(client, action, {"vmid": "100", action: BACKUP})
    assert [(call.verb, call.path.split("/")[2], call.parameters) for call in calls] == [
        ("PUT", node, {"protected": value}) for node in ("n1", "n2")
    ]


def test_snapshots_are_lacking_only_where_going_back_loses_them() -> None:
    for origin, is_lacking in (("job", False), ("former-job", True)):
        text = listing(timeline([NEWEST | {"origin": origin, "lacks": "snapshots"}]), Presentation())
        assert ("lacks snapshots" in text) is is_lacking


@pytest.mark.parametrize(
    ("change", "word"),
    [
        ({}, "replica"),
        ({"origin": "set-aside"}, "kept replica"),
        ({"kind": "last-state", "origin": "failover"}, "kept replica"),
        ({"kind": "disks", "origin": "left"}, "kept replica"),
    ],
)
def test_an_entry_has_the_manuals_word(change: dict[str, str], word: str) -> None:
    row = listing(timeline([NEWEST | change]), Presentation()).splitlines()[1]
    assert f"  {word}  " in row


def test_an_id_that_nothing_has_is_an_error() -> None:
    with pytest.raises(CommandFailure, match="no guest, replica or backup"):
        listing({"entries": [], "unseen": []}, Presentation())

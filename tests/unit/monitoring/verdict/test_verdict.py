"""Tests the verdict about a guest's protection, and the lists of backups that it rests on."""

from __future__ import annotations

import datetime
import json
import random
from dataclasses import replace
from typing import Any

import msgspec
import pytest

from kvorum.api.declaration import plain
from kvorum.backup.jobs.overdue import BackupState
from kvorum.core.calendar_event import CalendarEvent
from kvorum.core.findings import Finding
from kvorum.guests.model.configs import parse_config
from kvorum.ha.outlook.node_loss import Fate
from kvorum.monitoring.verdict import backup_lists
from kvorum.monitoring.verdict.backup_lists import BackupList, Entry, Nodes, Stock, owner_of
from kvorum.monitoring.verdict.codes import Code, Level
from kvorum.monitoring.verdict.layout import Layout, layout_of
from kvorum.monitoring.verdict.rows import row_of
from kvorum.monitoring.verdict.verdict import Facts, Ha, Job, Verdict, judge
from kvorum.monitoring.verdict.wording import brief, sentence
from kvorum.replication.records.freshness import Freshness, Neglect, Unusable
from kvorum.replication.records.reports import Report, SyncState
from kvorum.storage import StorageConfig, Volume
from kvorum.storage.model import Verification
from kvorum.store import VALUE_BYTES

DAY = 86400
NOW = int(datetime.datetime(2026, 3, 14, 9).timestamp())
LAST = NOW - 7 * 3600
NODES = ("n1", "n2", "n3")
STORAGES = "".join(
    f"dir: {name}\n\tpath /{name}\n\tcontent images,backup\n\tshared {int(name == 'nas')}\n\n"
    for name in ("local", "usb", "nas")
)
NIGHTLY = Job(CalendarEvent.parse("02:00"), "nas")
RECORD = BackupState(NOW - 30 * DAY, LAST, 0, LAST + 60, "nas", "n1")
REPLICA = Freshness("100-0", 100, "n2", NOW - 60)
WEB = Facts(
    100, "n1", Layout(storages=frozenset({"local"})), "1-a", [NIGHTLY], RECORD, [REPLICA],
    Ha(True, Fate(100, "n2")),
)  # fmt: skip
BACKUP = Entry(100, owner_of("1-a"), LAST)
ON_LOCAL = {
    "jobs": [NIGHTLY._replace(storage="local")],
    "record": BackupState(1, LAST, 0, LAST, "local", "n1"),
}


def stock(
    backups: dict[str, list[Entry] | None] | None = None,
    *,
    at: float = NOW,
    offline: str = "",
    dead: str = "",
    config: str = STORAGES,
) -> Stock:
    """``backups`` has the entries by ``NODE/STORAGE``. n2 lists the shared storage."""
    places = {f"{node}/{storage}": [] for node in NODES for storage in ("local", "usb")} | {"n2/nas": []}
    lists: dict[str, dict[str, BackupList]] = {}
    for place, entries in (places | ({"n2/nas": [BACKUP]} if backups is None else backups)).items():
        node, storage = place.split("/")
        found = BackupList(storage, at, None if entries is None else tuple(entries))
        lists.setdefault(node, {})[storage] = found
    answering = {(each, node): each != dead for each in ("local", "usb", "nas") for node in NODES}
    nodes = Nodes(NODES, set(NODES) - {offline}, answering)
    return Stock.of(lists, StorageConfig.parse(config).entries, nodes)


def verdict(found: Stock | None = None, **changes: Any) -> Verdict:
    return judge(replace(WEB, **changes), found or stock(), NOW)


def older(days: int, **fields: Any) -> Entry:
    return Entry(100, BACKUP.owner, LAST - days * DAY, **fields)


def test_no_restore_test_is_missed_while_the_place_of_its_result_is_offline() -> None:
    record = BackupState(NOW - 30 * DAY, LAST, 0, LAST + 60, "local", "n1")
    assert verdict(stock({"n2/local": [BACKUP]}), record=record).test.code is Code.TEST_NONE
    assert verdict(stock({"n2/local": [BACKUP]}, offline="n1"), record=record).test is None


def test_a_guest_with_all_three_is_fine() -> None:
    found = verdict()
    codes = [each.code for each in (*found.backup, found.test, *found.replica, *found.ha) if each]
    assert codes == ["backup-ok", "test-none", "replica-ok", "ha-starts"] and found.level is Level.FINE
    assert (found.backup[0].time, found.backup[0].storage, found.ha[0].time) == (LAST, "nas", NOW - 60)


LOCAL = {"jobs": [NIGHTLY._replace(storage="usb")], "record": BackupState(1, LAST, 0, LAST, "usb", "n3")}
IN_FOLDER = {"record": BackupState(1, LAST, 0, LAST)}
BACKUPS = {
    "deleted": (stock({}), {}, "backup-missing"),
    "of an earlier guest": (stock(), {"token": "2-b", "record": BackupState(NOW)}, "backup-pending"),
    "the newest is deleted": (stock({"n2/nas": [older(3)]}), {}, "backup-overdue"),
    "dated in the future": (stock({"n2/nas": [older(-99)]}), {"record": BackupState(1, 2)}, "backup-overdue"),
    "never made": (stock({}), {"record": BackupState(NOW - 3 * DAY)}, "backup-overdue"),
    "a new job": (stock({"n2/nas": [older(9)]}), {"record": BackupState()}, "backup-pending"),
    "failing": (stock(), {"record": BackupState(1, LAST, NOW)}, "backup-failed"),
    "no job": (stock(), {"jobs": []}, "backup-no-job"),
    "another node's job": (stock(), {"jobs": [NIGHTLY._replace(runs_here=False)]}, "backup-no-job"),
    "no further run": (stock(), {"jobs": [Job(CalendarEvent.parse("2020-01-01"))]}, "backup-no-job"),
    "nothing": (stock({}), {"jobs": []}, "backup-none"),
    "not recorded": (stock(), {"record": BackupState()}, "backup-ok"),
    "another storage is dead": (stock(dead="usb"), {}, "backup-ok"),
    "dead": (stock(dead="nas"), {}, "backup-unknown unreachable"),
    "dead, with a spare": (stock({"n3/usb": [BACKUP]}, dead="nas"), {}, "backup-unknown unreachable"),
    "dead for days": (stock(dead="nas"), {"record": BackupState(1, LAST - 3 * DAY)}, "backup-overdue"),
    "not listable": (stock({"n2/nas": None}), {}, "backup-unknown unreachable"),
    "its lister is lost": (stock(offline="n2"), {}, "backup-unknown unlisted"),
    "disabled": (stock(config=f"{STORAGES.rstrip()}\n\tdisable\n"), {}, "backup-unknown unusable"),
    "unreadable": (stock({"n2/nas": [older(0, unreadable=True)]}), {}, "backup-unknown unreadable"),
    "just made": (stock({}, at=LAST), {}, "backup-unknown unlisted"),
    "on a former node": (stock({"n3/usb": [BACKUP]}), LOCAL, "backup-ok"),
    "on a lost node": (stock({"n3/usb": [BACKUP]}, offline="n3"), LOCAL, "backup-unknown offline"),
    "somewhere": (stock({}, offline="n3"), {"record": BackupState(1, LAST)}, "backup-unknown offline"),
    "in a folder": (stock({}), IN_FOLDER | {"jobs": []}, "backup-unknown folder"),
    "in a folder, but not in the job's storage": (stock({}), IN_FOLDER, "backup-pending"),
}


@pytest.mark.parametrize("case", BACKUPS)
def test_only_a_recent_backup_that_a_storage_lists_is_fine(case: str) -> None:
    found, changes, expected = BACKUPS[case]
    first = verdict(found, **changes).backup[0]
    assert f"{first.code} {first.cause or ''}".strip() == expected
    assert (first.level is Level.FINE) == (expected == "backup-ok")


@pytest.mark.parametrize(
    ("backups", "expected"),
    [
        ({"n1/local": [BACKUP]}, ["backup-beside-disk"]),
        ({"n1/local": [BACKUP], "n2/nas": [older(9)]}, ["backup-beside-disk"]),
        ({"n1/local": [BACKUP], "n2/nas": [BACKUP]}, []),
        ({"n1/usb": [BACKUP]}, ["backup-on-node"]),
        ({"n2/local": [BACKUP]}, ["backup-in-cluster"]),
        ({"n1/local": [BACKUP], "n2/local": [BACKUP]}, ["backup-in-cluster"]),
        ({"n1/usb": [BACKUP], "n2/local": [BACKUP]}, []),
    ],
)
def test_a_backup_that_is_lost_with_the_disk_is_named(backups: Any, expected: list[str]) -> None:
    assert [each.code for each in verdict(stock(backups)).backup[1:]] == expected


@pytest.mark.parametrize(
    ("passed", "days", "level"), [(True, 1, Level.FINE), (False, 0, Level.BROKEN), (False, 1, Level.GAP)]
)
def test_the_last_restore_test_counts(passed: bool, days: int, level: Level) -> None:
    def backup(age: int, test: Verification | None) -> Volume:
        return Volume(
            volid="", content="backup", format="", size=1, vmid=100, ctime=LAST - age * DAY, identity="1-a",
            verification=test,
        )  # fmt: skip

    last = Verification(state="ok" if passed else "failed", time=NOW, text="")
    before = Verification(state="failed" if passed else "ok", time=LAST, text="")
    entries = backup_lists.entries_of([backup(0, None), backup(days, last), backup(5, before)])
    found = verdict(stock({"n2/nas": list(entries)}))
    assert found.test is not None and (found.test.time, found.test.level, found.level) == (NOW, level, level)


def test_what_no_copy_has_is_named_for_both_types() -> None:
    vm = "scsi0: local:100/vm-100-disk-0.raw\nscsi1: nas:100/vm-100-disk-1.raw,backup=0\nscsi2: /dev/sdb\n"
    layout = layout_of(parse_config(100, f"{vm}ide2: local:iso/a.iso,media=cdrom\n"))
    assert (layout.not_backed_up, layout.storages) == (("scsi1", "scsi2 (/dev/sdb)"), {"local", "nas"})
    container = (
        "rootfs: local:100/vm-100-disk-0.raw\nmp0: /media,mp=/a\n"
        "mp1: local:100/vm-100-disk-1.raw,mp=/cache,backup=0\n"
        "mp2: /all,mp=/b,shared=1\nlxc.mount.entry: /tank c none bind\nlxc.mount.entry: /dev/x d none bind\n"
    )
    found = verdict(layout=layout_of(parse_config(100, container)))
    paths = ("mp0 (/media)", "mp2 (/all)", "lxc.mount.entry (/tank)")
    assert found.backup[1].names == (paths[0], "mp1 (/cache)", *paths[1:])
    assert (found.replica[1].names, found.ha[1].names, found.level) == (paths, paths[:1], Level.GAP)


@pytest.mark.parametrize(
    ("fields", "expected"),
    [
        ({"is_marked": True}, "replica-complete fine"),
        ({"session": "a", "sync": Report(SyncState.IN_SYNC)}, "replica-in-sync fine"),
        ({"sync": Report(SyncState.CATCHING_UP)}, "replica-catching-up gap"),
        ({"sync": Report(SyncState.STOPPED)}, "replica-ok gap"),
        ({"sync": Report(SyncState.ALONE)}, "replica-alone broken"),
        ({"neglect": Neglect.FAILING}, "replica-failing broken"),
        ({"neglect": Neglect.FAILING, "catching_up": 0}, "replica-catching-up gap"),
        ({"neglect": Neglect.OVERDUE}, "replica-overdue broken"),
        ({"neglect": Neglect.DISABLED}, "replica-abandoned gap"),
        ({"neglect": Neglect.NO_JOB}, "replica-abandoned gap"),
        ({"unusable": Unusable.NO_POINT}, "replica-missing gap"),
        ({"unusable": Unusable.TARGET_OFF, "neglect": Neglect.FAILING}, "replica-offline broken"),
        ({"unusable": Unusable.LACKS_DISK}, "replica-unusable broken"),
    ],
)
def test_a_replica_is_fine_only_if_it_is_usable_and_kept_fresh(fields: dict[str, Any], expected: str) -> None:
    (found,) = verdict(replicas=[replace(REPLICA, **fields)]).replica
    assert f"{found.code} {found.level}" == expected


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({"ha": Ha(False, Fate(100, "", Finding("unmanaged")))}, "ha-none gap"),
        ({"ha": Ha(True, Fate(100, "", Finding("replica")))}, "ha-stays-off broken"),
        ({"ha": Ha(True, Fate(100, "n2", Finding("memory")))}, "ha-stays-off broken"),
        ({"ha": Ha(True, Fate(100, "n2"), is_off=True)}, "ha-moves fine"),
        ({"ha": Ha(True, Fate(100, "", Finding("replica")), is_off=True)}, "ha-stays gap"),
        ({"ha": Ha(True, Fate(100, "n2"), is_current=False)}, "ha-unknown unknown"),
        ({"ha": Ha(True, Fate(100, "", Finding("unprotected")))}, "ha-stays-off gap"),
        ({"ha": None}, "ha-unknown unknown"),
        ({"is_online": False}, "ha-node-offline broken"),
        ({"replicas": [replace(REPLICA, neglect=Neglect.DISABLED)]}, "ha-starts gap"),
    ],
)
def test_ha_is_fine_only_if_it_could_act_now(changes: dict[str, Any], expected: str) -> None:
    (found,) = verdict(**changes).ha
    assert f"{found.code} {found.level}" == expected


def test_a_single_node_and_a_template_need_only_a_backup() -> None:
    for found in (verdict(has_peers=False, ha=None), verdict(layout=Layout(is_template=True), ha=None)):
        assert (found.replica, found.ha, found.level) == ((), (), Level.FINE)


def test_long_lists_are_split_and_count_only_as_a_whole() -> None:
    chance = random.Random(1)
    entries = tuple(Entry(n, chance.getrandbits(32), NOW - chance.randrange(DAY)) for n in range(100, 6100))
    values = [("n1", each) for each in backup_lists.encode([BackupList("nas", 1, entries)])]
    assert len(values) > 1 and all(len(data) <= VALUE_BYTES for _, data in values)
    assert set(backup_lists.decode(tuple(values))["n1"]["nas"].entries or ()) == set(entries)
    assert backup_lists.decode(tuple(values[:-1])) == backup_lists.decode((("n1", b"later"),)) == {}
    (short,) = backup_lists.encode([BackupList("nas", 2, ())])
    assert backup_lists.decode((("n1", short), *values[1:]))["n1"]["nas"].entries == (), "old parts linger"


TWINS = stock({"n1/local": [older(0, name=7)], "n2/local": [Entry(100, BACKUP.owner, LAST + 70, name=7)]})
FAILED = older(0, tested=NOW - 9, tested_backup=LAST)
BARE: dict[str, Any] = {"jobs": [], "record": BackupState(), "replicas": [], "ha": Ha(False)}


def test_a_backup_on_two_nodes_is_fine_and_names_them_only_to_those_who_see_the_storage() -> None:
    found = verdict(TWINS, **ON_LOCAL)
    assert (found.level, found.backup[0].places) == (Level.FINE, ("n1", "n2"))
    assert row_of(found, lambda *_: False)["backup"][0].places is None


@pytest.mark.parametrize(
    ("twin", "first", "level"),
    [
        (BACKUP, "backup-test-failed n1", Level.BROKEN),
        (older(1, tested=NOW, passed=True, tested_backup=LAST - DAY), "backup-test-failed n1", Level.BROKEN),
        (older(0, tested=NOW - 99, passed=True, tested_backup=LAST), "backup-test-failed n1", Level.BROKEN),
        (older(0, tested=NOW, passed=True, tested_backup=LAST), "backup-ok n2", Level.GAP),
    ],
)
def test_a_backup_that_has_failed_its_test_is_never_green(twin: Entry, first: str, level: Level) -> None:
    found = verdict(stock({"n1/local": [FAILED], "n2/local": [twin]}), **ON_LOCAL)
    assert (f"{found.backup[0].code} {found.backup[0].node}", found.level) == (first, level)


def test_a_later_test_of_an_older_backup_does_not_hide_a_failure() -> None:
    tests = {1: Verification(state="ok", time=9, text=""), 2: Verification(state="failed", time=8, text="")}
    (entry,) = backup_lists.entries_of(
        Volume(volid="", content="backup", format="", size=1, vmid=100, ctime=at, verification=test)
        for at, test in tests.items()
    )
    assert entry.has_failed


def test_a_waiver_ends_a_gap_but_hides_nothing_that_is_set_up() -> None:
    both = ("backup", "ha")
    assert verdict(stock({}), waived=both, **BARE).level is Level.FINE
    assert {verdict(stock({}), waived=[one], **BARE).level for one in both} == {Level.GAP}
    found = verdict(stock({}), waived=both, ha=Ha(True, Fate(100, "", Finding("replica"))))
    assert found.backup[0].level is found.ha[0].level is Level.BROKEN


def test_a_terminal_gets_each_fault_once_and_all_is_well_only_if_it_is() -> None:
    def lines(*found: Verdict) -> list[str]:
        def plain(pairs: Any) -> Any:
            return {key: value for key, value in pairs if value is not None}

        rows = msgspec.json.encode([row_of(each, lambda *_: True) for each in found])
        return brief(json.loads(rows, object_pairs_hook=plain)).splitlines()

    first, _, last = lines(
        verdict(TWINS, **ON_LOCAL), verdict(vmid=9000, layout=Layout(is_template=True), **BARE)
    )
    assert first == "VM 100: backup from 2026-03-14 02:00 on n1 and n2, replica on n2, HA"
    assert "02:00 on n3," in lines(verdict(stock({"n3/local": [BACKUP]}), **ON_LOCAL))[0]
    assert last == "1 of 1 protected. All is well."
    for at, words in ((LAST, ": tested backup from"), (LAST - DAY, ": backup from")):
        first_copy = older(0, name=7, tested=NOW, passed=True, tested_backup=at)
        twins = {"n1/local": [first_copy], "n2/local": [Entry(100, BACKUP.owner, LAST + 70, name=7)]}
        assert words in lines(verdict(stock(twins), **ON_LOCAL))[0]
    assert lines(
        verdict(stock({"n2/nas": [FAILED]})), verdict(vmid=101, **BARE), verdict(vmid=102, **BARE)
    ) == [
        "VM 101, VM 102: gap",
        "  Backup   none",
        "  HA       not under HA",
        "  Run 'pvecm protect 101 102', or 'pvecm needs VMID --backup 0' to do without.",
        "  Run 'pvecm protect 101 102', or 'pvecm needs VMID --ha 0' to do without.",
        "VM 100: broken",
        "  Backup   from 2026-03-14 02:00 on nas, but its restore test failed",
        "0 of 3 protected. 'pvenode problems' says what to do.",
    ]


def test_a_backup_lacks_a_disk_that_was_replaced_after_it() -> None:
    layout = WEB.layout._replace(backed_up=("scsi0", "scsi1"))
    found = verdict(layout=layout, replaced={"scsi0": LAST + 99, "scsi1": LAST - 99, "scsi2": NOW})
    assert [(each.code, each.names) for each in found.backup[1:]] == [("backup-lacks", ("scsi0",))]


def with_runs(**jobs: BackupState) -> BackupState:
    return msgspec.structs.replace(RECORD, jobs=jobs)


TWO_JOBS = [NIGHTLY._replace(id="a"), NIGHTLY._replace(id="b", storage="usb")]
ON_USB = BackupState(1, LAST, 0, LAST + 60, "usb", "n1")


@pytest.mark.parametrize(
    ("on_usb", "record", "code"),
    [
        ([BACKUP], ON_USB, "backup-ok"),
        ([], BackupState(1, 0, LAST), "backup-failed"),
        ([older(1)], BackupState(1, LAST - DAY, LAST, LAST - DAY, "usb", "n1"), "backup-failed"),
        ([], BackupState(NOW - 60), "backup-pending"),
        ([], BackupState(NOW - 3 * DAY), "backup-overdue"),
        ([], ON_USB, "backup-missing"),
        ([older(3)], ON_USB, "backup-overdue"),
        ([older(0, tested=NOW, tested_backup=LAST)], ON_USB, "backup-test-failed"),
    ],
)
def test_one_jobs_success_hides_no_fault_of_another(
    on_usb: list[Entry], record: BackupState, code: str
) -> None:
    found = verdict(
        stock({"n2/nas": [BACKUP], "n1/usb": on_usb}), jobs=TWO_JOBS, record=with_runs(a=RECORD, b=record)
    )
    assert [each[0].code for each in found.jobs.values()] == ["backup-ok", code]
    assert found.backup[0].code == code and (found.level is Level.FINE) == (code == "backup-ok")
    assert code == "backup-ok" or (found.backup[0].job, found.backup[0].storage) == ("b", "usb")


@pytest.mark.parametrize("place", ["second_storage", "offsite_storage"])
@pytest.mark.parametrize(
    ("copies", "dead", "fault"),
    [
        ([BACKUP], "", None),
        ([older(1)], "", None),
        ([older(2)], "", "backup-copy-missing"),
        ([], "", "backup-copy-missing"),
        ([older(1, tested=NOW, tested_backup=LAST - DAY)], "", "backup-copy-missing"),
        ([BACKUP], "usb", "backup-second-offline"),
    ],
)
def test_each_further_place_needs_a_sound_and_recent_copy(
    place: str, copies: Any, dead: str, fault: Any
) -> None:
    found = verdict(
        stock({"n2/nas": [BACKUP], "n1/usb": copies}, dead=dead), jobs=[NIGHTLY._replace(**{place: "usb"})]
    )
    assert [each.code for each in found.backup[1:]] == [fault] * bool(fault)
    assert (found.level is Level.FINE) == (not fault)


def test_a_new_place_off_site_asks_for_a_run_of_the_job_and_not_for_another_place() -> None:
    job = NIGHTLY._replace(storage="local", second_node="n2", offsite_storage="nas")
    record = BackupState(1, LAST, 0, LAST, "local", "n1")
    found = verdict(stock({"n1/local": [BACKUP], "n2/local": [BACKUP]}), jobs=[job], record=record)
    assert [(each.code, each.storage) for each in found.backup[1:]] == [("backup-copy-missing", "nas")]


def test_a_place_that_no_node_has_probed_yet_is_not_called_offline() -> None:
    found = verdict(
        stock(config=f"{STORAGES}\nrestic: away\n\trepository s3:host/bucket\n\tcontent backup\n"),
        jobs=[NIGHTLY._replace(offsite_storage="away")],
    )
    assert [(each.code, each.cause) for each in found.backup[1:]] == [("backup-unknown", "unlisted")]


@pytest.mark.parametrize(("has", "lacks"), [("n1", "n2"), ("n2", "n1")])
def test_the_node_that_lacks_the_backup_is_named(has: str, lacks: str) -> None:
    job, record = (
        NIGHTLY._replace(storage="local", second_node="n2"),
        BackupState(1, LAST, 0, LAST, "local", "n1"),
    )
    fault = verdict(stock({f"{has}/local": [BACKUP]}), jobs=[job], record=record).backup[1]
    assert (fault.code, fault.node) == (Code.BACKUP_COPY_MISSING, lacks)


def test_old_damage_in_a_place_that_gets_no_more_backups_is_no_failed_test() -> None:
    damaged = older(3, tested=LAST - DAY, tested_backup=LAST - 3 * DAY, damaged=True)
    assert verdict(stock({"n2/nas": [BACKUP], "n1/local": [damaged]})).test.code is Code.TEST_NONE


def test_a_copy_that_cannot_be_opened_is_no_second_place() -> None:
    found = verdict(stock({"n1/local": [BACKUP], "n2/local": [older(0, unreadable=True)]}))
    assert found.backup[1].code is Code.BACKUP_BESIDE_DISK


@pytest.mark.parametrize(
    ("second", "writer", "fault", "words"),
    [
        ({"second_node": "auto"}, "n1", {"offline": "n2"}, "its other place is offline: local on n2"),
        ({"second_node": "n1"}, "n3", {"offline": "n3"}, "its other place is offline: local on n3"),
        ({"second_storage": "nas"}, "n1", {"dead": "nas"}, "its other place is offline: nas"),
        ({"second_node": "n2"}, "n1", {"offline": "n3"}, "no recent backup on local of n2"),
        ({"offsite_storage": "gone"}, "n1", {}, "its other place is offline: gone on n1"),
        ({}, "n1", {"offline": "n2"}, "on the same storage as the disks"),
    ],
)
def test_a_second_place_that_is_offline_is_named(second: Any, writer: str, fault: Any, words: str) -> None:
    job, record = NIGHTLY._replace(storage="local", **second), BackupState(1, LAST, 0, LAST, "local", writer)
    _, risk = verdict(stock({"n1/local": [BACKUP]}, **fault), jobs=[job], record=record).backup
    assert sentence({key: value for key, value in msgspec.to_builtins(risk).items() if value}) == words
    assert risk.level is Level.GAP


def test_a_device_that_a_failover_leaves_behind_is_a_gap() -> None:
    def behind(text: str, path: str = "nodes/n1/qemu-server/100.conf", **changes: Any) -> list[str]:
        found = verdict(layout=layout_of(parse_config(100, text, path)), **changes).ha
        return [sentence(plain(each)) for each in found if each.level is Level.GAP]

    stick = "usb0: host=10c4:ea60,usb3=1\n"
    assert behind(f"{stick}hostpci0: 01:00,pcie=1\n") == [
        "a failover leaves usb0 (10c4:ea60), hostpci0 (01:00) behind"
    ]
    assert behind("usb0: mapping=key\nusb1: spice\nserial0: socket\n") == []
    assert behind(stick, ha=Ha(False), waived=["ha"]) == []
    container = "rootfs: local:100/vm-100-disk-0.raw\ndev0: /dev/net/tun\ndev1: /dev/ttyUSB0\n"
    target = Ha(True, Fate(100, "n2"), device_paths=frozenset({"/dev/net/tun"}))
    assert behind(container, "nodes/n1/lxc/100.conf", ha=target) == [
        "a failover leaves dev1 (/dev/ttyUSB0) behind"
    ]


@pytest.mark.parametrize("storage", ["", "usb"], ids=["a folder", "a dead storage"])
@pytest.mark.parametrize("days", [0, 3], ids=["in time", "overdue"])
@pytest.mark.parametrize("has_run", [True, False])
def test_a_further_backup_by_hand_that_no_storage_lists_changes_no_verdict(
    storage: str, days: int, has_run: bool
) -> None:
    found, job = stock({"n2/nas": [older(days)]}, dead="usb"), NIGHTLY._replace(id="nightly")
    nightly = msgspec.structs.replace(RECORD, last_success=LAST - days * DAY, ended=LAST - days * DAY + 60)
    jobs = {"nightly": nightly if has_run else BackupState(RECORD.covered_since)}
    before = verdict(found, jobs=[job], record=msgspec.structs.replace(nightly, jobs=jobs))
    by_hand = BackupState(RECORD.covered_since, NOW - 90, 0, NOW - 60, storage, "n1", jobs=jobs)
    after = verdict(found, jobs=[job], record=by_hand)
    assert (after.level, after.backup[0].code) == (before.level, before.backup[0].code)


@pytest.mark.parametrize("has_folder", [True, False], ids=["its own", "the node's default"])
def test_a_job_that_writes_to_a_folder_stays_unknown_beside_an_older_backup(has_folder: bool) -> None:
    own = BackupState(1, LAST, 0, LAST + 60)
    job = Job(NIGHTLY.event, has_folder=has_folder, id="nightly")
    record = msgspec.structs.replace(own, jobs={"nightly": own})
    first = verdict(stock({"n2/nas": [older(3)]}), jobs=[job], record=record).backup[0]
    assert (first.code, first.cause) == (Code.BACKUP_UNKNOWN, "folder")

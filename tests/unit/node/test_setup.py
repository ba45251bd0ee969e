"""Tests what the setup proposes for a server, and which steps follow from the answers."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from kvorum.cluster.join.join_token import JoinToken
from kvorum.core.host_files import HostFiles
from kvorum.monitoring.problems.checks import root_password
from kvorum.node.setup import answers
from kvorum.node.setup.facts import Disk, Facts, Group, Network, Pool, Storage
from kvorum.node.setup.hosts import with_address
from kvorum.node.setup.plan import Step, plan
from kvorum.node.setup.proposal import GIB, propose
from kvorum.node.setup.storage import SetupError, choose, placement
from kvorum.node.setup.survey import disks_of, groups_of

SYSTEM = Disk("sda", 500 * GIB, serial="SYS", uses=["partitions", "EFI", "mounted"])
EMPTY, SECOND = Disk("sdb", 900 * GIB, "Example SSD", "S1"), Disk("sdc", 800 * GIB, wwn="0x5002")
WINDOWS = Disk("sdd", 2000 * GIB, serial="WIN", uses=["partitions", "ntfs"])
FRESH = Facts(
    "debian",
    has_password=False,
    network=Network(["192.0.2.1", "2001:db8::1"], ["127.0.1.1"], card="eno1"),
    disks=[SYSTEM, EMPTY, SECOND, WINDOWS],
    groups=[Group("vg0", 100 * GIB)],
)
POOL = Pool("lvmthin", "local-lvm", "local-lvm")
THIN = Storage("local-lvm", "lvmthin", POOL.options)
DONE = Facts(
    "n1",
    network=Network(["192.0.2.1"], ["127.0.1.1"], bridge="vmbr0"),
    cluster="home",
    members=["n1"],
    disks=[SYSTEM, replace(EMPTY, uses=["LVM"]), SECOND],
    groups=[Group("local-lvm", 9 * GIB, devices=["/dev/sdb"])],
    pools=[POOL],
    storages=[THIN],
    installed=["lvmthin"],
    targets=["ntfy"],
)
MEMBER = replace(DONE, members=["n1", "n2"], identifiers=["192.0.2.1", "192.0.2.2"])
ALL = """
root-password = "correct horse"
name = "n1"
[cluster]
create = "home"
[storage]
disks = ["S1"]
[notifications]
service = "ntfy"
topic = "kvorum-x7"
"""
TOKEN = JoinToken("192.0.2.9", ":".join(["AB"] * 32), {0: "192.0.2.9"}, "00" * 16).text()


def steps(facts: Facts, text: str) -> list[Step]:
    return plan(propose(facts), answers.parse(text.encode()))


def offered(facts: Facts) -> list[str]:
    return [source["name"] for source in propose(facts)["sources"]]


def test_a_fresh_server_gets_all_steps_under_its_new_name() -> None:
    password, name, bridge, cluster, storage, target = found = steps(FRESH, ALL)
    assert password.parameters == {"text": "correct horse"} and "horse" not in repr(found)
    assert (name.path, name.parameters) == ("/kvorum/nodes/debian/rename", {"name": "n1"})
    assert (bridge.path, bridge.parameters) == ("/kvorum/nodes/n1/network/bridge", {"card": "eno1"})
    assert cluster.parameters == {"clustername": "home"}
    assert storage.text.startswith("ERASE sdb (900 GiB, Example SSD, serial S1, empty)")
    assert storage.parameters.items() >= {"on": "sdb", "serials": "S1", "erase": "0"}.items()
    assert target.parameters == {"name": "ntfy", "preset": "ntfy", "topic": "kvorum-x7"}


def test_the_same_answers_do_nothing_the_second_time() -> None:
    assert steps(DONE, ALL) == []
    assert steps(replace(MEMBER, identifiers=[":".join(["ab"] * 32)]), f'[cluster]\ntoken = "{TOKEN}"') == []
    assert steps(MEMBER, '[cluster]\njoin = "N2.example.com"') == []
    in_group = Pool("lvmthin", "local-lvm", "vg0")
    made = replace(DONE, pools=[in_group], storages=[replace(THIN, options=in_group.options)])
    assert steps(made, '[storage]\nvolume-group = "vg0"') == []


@pytest.mark.parametrize("login", [f'token = "{TOKEN}"', f'join = "n2"\nfingerprint = "{"AB:" * 31}AB"'])
def test_another_cluster_with_the_same_names_and_addresses_is_not_taken_for_joined(login: str) -> None:
    with pytest.raises(SetupError, match="match none of its members"):
        steps(replace(MEMBER, identifiers=["192.0.2.9", ":".join(["CD"] * 32)]), f"[cluster]\n{login}")


def test_a_disk_of_another_volume_group_does_not_pass_for_done() -> None:
    facts = replace(DONE, disks=[*DONE.disks, replace(WINDOWS, uses=["LVM"])])
    with pytest.raises(SetupError, match="no unused disk has the serial number 'WIN'"):
        steps(facts, '[storage]\ndisks = ["WIN"]')


def test_no_answer_erases_nothing() -> None:
    assert [step.kind for step in steps(FRESH, "# nothing")] == ["bridge"]
    assert steps(FRESH, "bridge = false") == []


def test_what_loses_no_data_is_proposed_first() -> None:
    assert offered(FRESH) == ["sdb", "sdc", "vg0", "sdd"]


@pytest.mark.parametrize(
    "use", ["mounted", "swap", "LVM", "ZFS", "RAID", "iSCSI", "SAN", "crypto_LUKS", "btrfs"]
)
def test_a_disk_that_may_be_in_use_is_never_offered(use: str) -> None:
    rows = [
        {"devpath": "/dev/sdb", "size": 9 * GIB, "used": "partitions"},
        {"devpath": "/dev/sdb1", "size": GIB, "parent": "/dev/sdb", "used": use},
        {"devpath": "/dev/sdc", "size": 9 * GIB, "used": "VM 100", "vmid": "100"},
        {"devpath": "/dev/sdd", "size": 0},
    ]
    assert offered(Facts("n1", disks=disks_of(rows))) == []


def test_a_group_that_other_nodes_may_use_is_never_offered() -> None:
    places = {"own": "/dev/sda3", "lun": "/dev/sdb", "san": "/dev/mapper/mpatha", "thick": "/dev/sdc"}
    members = [{"vg_name": name, "pv_name": path, "vg_free": str(9 * GIB)} for name, path in places.items()]
    groups = groups_of(members, {"/dev/sdb"})
    assert offered(Facts("n1", groups=groups, storages=[Storage("t", "lvm", {"vgname": "thick"})])) == ["own"]


def test_a_disk_with_data_needs_the_word_erase() -> None:
    with pytest.raises(SetupError, match=r"holds data \(ntfs\)"):
        steps(FRESH, '[storage]\ndisks = ["WIN"]')
    step = steps(FRESH, '[storage]\ndisks = ["WIN"]\nerase = true')[-1]
    assert step.parameters["erase"] == "1" and "HOLDS DATA: ntfs" in step.text


def test_two_disks_become_a_zfs_mirror() -> None:
    step = steps(FRESH, '[storage]\ndisks = ["S1", "0x5002"]')[-1]
    assert step.parameters.items() >= {"on": "sdb,sdc", "type": "zfspool", "raidlevel": "mirror"}.items()
    assert "contrib" in step.text


def test_a_pool_that_has_lost_its_storage_gets_it_back_without_erasing() -> None:
    for storages in ([], [replace(THIN, is_here=False)]):
        facts = replace(DONE, storages=storages)
        (step,) = steps(facts, ALL)
        assert step.parameters == {"on": "local-lvm"}
        choice = choose(propose(facts)["sources"], ["local-lvm"], None)
        assert placement(facts, choice, None) == ("local-lvm", POOL)


def test_a_join_comes_first_and_keeps_the_storage() -> None:
    alone = replace(DONE, cluster="", members=[])
    join, keep = steps(alone, f'[cluster]\ntoken = "{TOKEN}"')
    assert join.parameters == {"hostname": "192.0.2.9", "token": TOKEN, "keep-guests": "1"}
    assert keep.parameters == {"on": "local-lvm"}


def test_nodes_share_a_storage_name_only_for_equal_pools() -> None:
    facts = replace(FRESH, storages=[replace(THIN, is_here=False)])
    disk, group = (choose(propose(facts)["sources"], [name], None) for name in ("/dev/sdb", "vg0"))
    assert placement(facts, disk, None) == ("local-lvm", POOL)
    assert placement(facts, group, None) == ("local-lvm-debian", Pool("lvmthin", "local-lvm-debian", "vg0"))
    with pytest.raises(SetupError, match="'vg0' already exists"):
        placement(facts, disk, "vg0")


def test_only_a_name_that_leaves_a_doubt_gets_an_address() -> None:
    two = replace(FRESH, network=Network(["192.0.2.1", "172.17.0.1"], ["127.0.1.1"]))
    assert [step.parameters for step in steps(two, "# nothing")] == [{"address": "192.0.2.1"}]
    assert [step.parameters for step in steps(two, 'address = "172.17.0.1"')] == [{"address": "172.17.0.1"}]
    assert steps(replace(two, cluster="home"), "# nothing") == []
    assert not propose(FRESH)["needs_address"]


@pytest.mark.parametrize(
    ("before", "after"),
    [
        ("127.0.0.1\tlocalhost\n127.0.1.1\tn1.lan\tn1\n", "127.0.0.1\tlocalhost\n192.0.2.1\tn1.lan\tn1\n"),
        ("127.0.0.1 localhost n1 # mine\r\n", "127.0.0.1 localhost # mine\r\n192.0.2.1\tn1\r\n"),
        ("# 10.0.0.1 n1\n10.0.0.2 n10 x.n1", "# 10.0.0.1 n1\n10.0.0.2 n10 x.n1\n192.0.2.1\tn1\n"),
        ("10.0.0.1 n1\n2001:db8::1 n1\n::1 n1\n", "192.0.2.1\tn1\n2001:db8::1 n1\n"),
        ("", "192.0.2.1\tn1\n"),
    ],
)
def test_the_hosts_file_keeps_all_other_names(before: str, after: str) -> None:
    assert with_address(before, "n1", "192.0.2.1") == after == with_address(after, "n1", "192.0.2.1")


@pytest.mark.parametrize(
    ("facts", "text", "sentence"),
    [
        (DONE, 'name = "n2"', "member of the cluster 'home', so the setup does not rename it"),
        (MEMBER, f'[cluster]\ntoken = "{TOKEN}"', "already has the cluster 'home'"),
        (MEMBER, '[cluster]\njoin = "192.0.2.9"', "already has the cluster 'home'"),
        (DONE, '[cluster]\ncreate = "other"', "already has the cluster 'home'"),
        (DONE, f'[cluster]\ntoken = "{TOKEN}"', "already has the cluster 'home'"),
        (DONE, '[storage]\ndisks = ["SYS"]\nerase = true', "no unused disk has the serial number 'SYS'"),
        (FRESH, '[storage]\ndisks = ["sdb"]', "no unused disk has the serial number 'sdb'"),
        (FRESH, '[storage]\ndisks = [""]', "no unused disk has"),
        (replace(FRESH, disks=[EMPTY, replace(SECOND, serial="S1")]), ALL, "several unused disks have"),
        (FRESH, '[storage]\ndisks = ["S1", "S1"]', "named twice"),
        (FRESH, '[storage]\ndisks = ["S1"]\ntype = "zfs"\nraid = "mirror"', "needs at least 2 disks"),
        (FRESH, '[storage]\nvolume-group = "sdb"', "'sdb' is not an unused disk or a volume group"),
        (FRESH, '[storage]\nvolume-group = "vg0"\ntype = "zfs"', "ZFS needs whole disks"),
        (FRESH, "\n", "the file is empty"),
        (FRESH, 'root-password = "secret\xa0words"', "printable"),
        (FRESH, "[storage]", "either 'disks' or 'volume-group'"),
        (FRESH, '[storage]\ndisks = "S1"', "'storage.disks' must be a list"),
        (FRESH, "[storage]\ndisks = [123]", "'storage.disks' must have a text in quotes"),
        (FRESH, '[storage]\ntype = "xfs"', "must be lvmthin or zfs"),
        (FRESH, 'storage = "S1"', r"must be a table, begun by \[storage\]"),
        (FRESH, 'name = "n1.example.com"', "without a domain"),
        (FRESH, 'name = "Localhost"', "every server calls itself"),
        (FRESH, 'address = "10.0.0.1"', "not an address of this server"),
        (FRESH, 'root_password = "secret-1"', "did you mean 'root-password'"),
        (FRESH, 'root-password = "secret"', "8 or more characters"),
        (FRESH, 'root-password = "secret-1\\nanna:secret-2"', "printable"),
        (FRESH, "root-password = secret-1", r"not TOML.*line 1"),
        (FRESH, 'root-password-hash = "secret-1"', "is not a hash"),
        (FRESH, '[cluster]\njoin = "n9"\npassword = "secret-1"', "its 'fingerprint'"),
        (FRESH, '[cluster]\ntoken = "secret-1"', "not a complete join token"),
        (FRESH, '[cluster]\ntoken = "secret-1"\njoin = "n9"', "not a complete join token"),
        (FRESH, '[notifications]\nservice = "slack"\nurl = "secret-1"', "'url' for notifications is not"),
        (replace(FRESH, network=Network(obstacle="Wi-Fi")), "bridge = true", "says: Wi-Fi"),
    ],
)
def test_a_wrong_answer_gets_one_sentence_without_secrets(facts: Facts, text: str, sentence: str) -> None:
    with pytest.raises(SetupError, match=sentence) as caught:
        steps(facts, text)
    assert "secret" not in str(caught.value) and "\n" not in str(caught.value)


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_a_file_from_windows_is_read(encoding: str) -> None:
    assert answers.parse(ALL.replace("\n", "\r\n").encode(encoding)) == answers.parse(ALL.encode())


@pytest.mark.parametrize(("field", "count"), [("", 1), ("*", 1), ("!$y$j9T$x", 1), ("$y$j9T$x", 0)])
async def test_root_without_a_password_is_a_problem(tmp_path: Path, field: str, count: int) -> None:
    (tmp_path / "shadow").write_text(f"root:{field}:20000:0:99999:7:::\ndaemon:*:20000::::::\n")
    found = await root_password.check("n1", HostFiles(tmp_path))
    assert [problem.code for problem in found] == ["root-without-password"] * count


def test_a_member_with_a_mistyped_fingerprint_is_not_told_to_leave() -> None:
    with pytest.raises(SetupError, match="compare the 'fingerprint' AB:CD with") as raised:
        steps(MEMBER, '[cluster]\njoin = "192.0.2.2"\npassword = "secret"\nfingerprint = "AB:CD"')
    assert "leave" not in str(raised.value)

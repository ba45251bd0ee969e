"""Tests the decisions of a cluster's restore, and its changes to the store."""

import asyncio
import contextlib
import datetime
import socket
import ssl
import textwrap
from functools import partial
from pathlib import Path
from unittest.mock import Mock

import pytest
import vnet_samples
from memory_store import MemoryStore

from kvorum.api.access import read_users
from kvorum.cli.ask import confirmed_values
from kvorum.cli.table import Table
from kvorum.cluster.keys import certificates
from kvorum.core.errors import Conflict, KvorumError, ParameterError
from kvorum.core.keep.permit import Thing
from kvorum.guests.model.vm_config import VmConfig
from kvorum.host_network.vnets import config, stored
from kvorum.replication.records.config import jobs
from kvorum.server.cluster_files import CLUSTER_FILES
from kvorum.storage import StorageConfig
from kvorum.storage.model import Verification, Volume
from kvorum.store import Edit, Member, Membership, edit_files, restore_marker
from kvorum.store.corosync import ConfiguredNode
from kvorum.store.corosync.configuration import new_cluster
from kvorum.store.file_checks import FileChecks
from kvorum.workflows.config_backup import adoption, keys, members, record, runs, saving, shelves, ways
from kvorum.workflows.config_backup.shelves import Name
from kvorum.workflows.pve_import.archive import Archive

NODES = [ConfiguredNode(f"n{n}", n, 1, {0: f"192.0.2.{n}"}) for n in (1, 2)]
LOCAL = "dir: local\n\tpath /var/lib/vz\n\tcontent images,backup\n"
FORMER = {
    "corosync.conf": new_cluster("home", NODES[0]).with_node(NODES[1]).text,
    "storage.cfg": f"{LOCAL}\tprune-backups keep-last=9\n\ndir: fast\n\tpath /fast\n\tnodes n1,n2\n",
    "user.cfg": "user:anna@pve:1:0::::::\npool:web::100,101::\nacl:1:/vms/101:anna@pve:PVEVMUser:\n",
    "priv/tfa.cfg": "{}",
    "priv/authkey.key": "old",
    "nodes/n1/config": "wakeonlan: 02:00:00:00:00:01\n",
    "nodes/n2/config": "wakeonlan: 02:00:00:00:00:02\n",
    "nodes/n1/qemu-server/100.conf": "lock: backup\nonboot: 1\n",
    "nodes/n2/qemu-server/101.conf": "memory: 64\n",
    "nodes/n2/qemu-server/102.conf": "lock: create\n",
    "identities/101": "17-0123456789abcdef\n",
    "firewall/101.fw": "[OPTIONS]\nenable: 1\n",
    "copies/100": '{"primary": "n2"}',
    "replicated/100": "{}",
    "jobs.cfg": "vzdump: nightly\n\tschedule 02:00\n\tvmid 100,101\n",
    "replication.cfg": "local: 101-0\n\tsource n2\n\ttarget n1\n",
    "ha/resources.cfg": "vm: 100\n\tstate started\n\nvm: 101\n\tstate started\n",
    "ha/rules.cfg": "node-affinity: near\n\tresources vm:100,vm:101\n\tnodes n1:2,n2\n",
    "ha/fence.cfg": "ipmilan: bmc\n\tnode n1\n",
    "ha/manager_status": "{}",
    "sdn/.running-config": config.encode_running(vnet_samples.entries(), 9),
    "sdn/pve-ipam-state.json": '{"zones": {}}',
    "sdn/forwards.cfg": "forward: tcp-80\n\tguest 100\n\nforward: tcp-81\n\tguest 101\n",
    "sdn/gateways.json": '{"lab": {"node": "n2", "term": 3}}',
    "sdn/.lock": "token\n",
    "backup-removals.json": '{"0a": 1}',
    "backup-pins.json": '{"nas": ["qemu-100-20300202-000000"]}',
}


def begin(old: str, edit: Edit) -> None:
    archive = Archive("n1", 1, {path: text.encode() for path, text in FORMER.items()}, {})
    adoption.begin(edit, archive, "name", StorageConfig.parse(LOCAL), plan := adoption.new_plan(), {})
    adoption.take_place(edit, old, CLUSTER_FILES, plan)


async def restored(*vmids: int, node: str = "n1") -> MemoryStore:
    await edit_files(store := MemoryStore(node), partial(begin, "n1"), who="")
    await edit_files(store, partial(adoption.arrive, with_disks=vmids), who="")
    return store


async def release(store: MemoryStore, forget: bool = False) -> None:
    await edit_files(store, partial(adoption.release, files=CLUSTER_FILES, forget=forget), who="")


def texts(store: MemoryStore) -> dict[str, str]:
    return {file.path: file.text for file in saving.files_in(store)}


async def test_settings_come_back_as_they_were_but_no_state_and_nothing_that_acts() -> None:
    now = texts(store := await restored(100, 101))
    for path in ("storage.cfg", "jobs.cfg", "priv/tfa.cfg", "nodes/n1/config", "firewall/101.fw"):
        assert now[path] == FORMER[path]
    assert not [path for path in now if path.startswith(("ha/", "replicat", "co", "priv/auth", "nodes/n2"))]
    assert now["nodes/n1/qemu-server/100.conf"] == "onboot: 1\n" and sorted(store.guests()) == ["100", "101"]
    assert read_users(store).pools["web"].vms == {100, 101} and len(read_users(store).grants) == 1
    assert restore_marker.is_paused(store)


async def test_networks_come_back_unlocked_and_a_forward_waits_for_its_guest() -> None:
    now = texts(store := await restored(100))
    assert all(now[path] == FORMER[path] for path in (config.RUNNING, "sdn/pve-ipam-state.json"))
    assert not now.keys() & {"sdn/.lock", "sdn/gateways.json"}
    assert [each.vmid for each in stored.forwards(store)] == [100]
    await edit_files(store, partial(adoption.arrive, with_disks=[101]), who="")
    assert texts(store)["sdn/forwards.cfg"] == FORMER["sdn/forwards.cfg"]


async def test_pins_come_back_but_no_removal_that_would_hide_a_backup() -> None:
    now = texts(await restored())
    assert "backup-removals.json" not in now and now["backup-pins.json"] == FORMER["backup-pins.json"]


async def test_the_record_of_copies_says_which_node_had_the_disks() -> None:
    assert adoption.unfinished(Edit(await restored())).guests[100].primary == "n2"


async def test_a_new_guest_inherits_nothing_from_one_that_waits() -> None:
    store = await restored(100)
    await store.write("nodes/n1/qemu-server/101.conf", "name: other\n")
    await release(store, forget=True)
    assert not read_users(store).grants and read_users(store).pools["web"].vms == {100}
    assert "101" not in texts(store)["ha/resources.cfg"] and "firewall/101.fw" not in texts(store)
    assert texts(store)["nodes/n1/qemu-server/101.conf"] == "name: other\n"


async def test_entries_wait_for_their_node_and_a_job_turns_round() -> None:
    await release(store := await restored(100, 101, node="fresh"))
    assert not restore_marker.is_paused(store) and not jobs(store) and "ha/rules.cfg" not in texts(store)
    await store.write(
        "ha/resources.cfg", changed := texts(store)["ha/resources.cfg"].replace("started", "stopped")
    )
    both = tuple(Member(name, n, "", True) for n, name in enumerate(("fresh", "n2")))
    store.set_membership(Membership("home", both, True, 2))
    await release(store)
    now, job = texts(store), jobs(store)["101-0"]
    assert (job.source, job.target) == ("fresh", "n2") and now["ha/resources.cfg"] == changed
    assert "fresh:2,n2" in now["ha/rules.cfg"] and "nodes fresh,n2" in now["storage.cfg"]
    assert now["nodes/n2/config"] == FORMER["nodes/n2/config"]
    assert not [path for path in now if "restored" in path]


async def test_forgetting_leaves_no_trace_of_what_is_missing() -> None:
    await release(store := await restored(100), forget=True)
    assert "near" in texts(store)["ha/rules.cfg"]
    assert not [
        item for item in texts(store).items() if any(w in str(item) for w in ("n2", "101", "restored"))
    ]


@pytest.mark.parametrize(("node", "old"), [("fresh", ""), ("fresh", "n9"), ("n2", "n1")])
def test_the_former_node_is_never_guessed(node: str, old: str) -> None:
    with pytest.raises(ParameterError, match="name the former node"):
        begin(old, Edit(MemoryStore(node)))


async def test_a_node_with_guests_is_refused() -> None:
    await (store := MemoryStore()).write("nodes/n1/lxc/200.conf", "")
    with pytest.raises(Conflict, match="already has guests"):
        begin("", Edit(store))


def backup(day: int, identity: str = "7", **more: object) -> Volume:
    volid = f"nas:backup/vzdump-qemu-100-2030_01_0{day}-00_00_00.vma"
    return Volume(
        volid=volid, content="backup", format="vma", size=1, vmid=100, ctime=day, identity=identity, **more
    )


A, B, SHARED = "local:vm-100-disk-0", "local:vm-100-disk-1", "nas:vm-100-disk-0"


@pytest.mark.parametrize(
    ("drives", "existing", "is_home", "expected"),
    [
        ([A], [A], True, ways.Way()),
        ([SHARED], [SHARED], False, ways.Way()),
        ([A], [A], False, ways.Way(backup(2), spare=(A,))),
        ([A, B], [B], True, ways.Way(backup(2), spare=(B,))),
        (["/dev/sdb"], [], False, ways.Way(backup(2))),
        (["local:base-9-disk-0/vm-100-disk-0"], [A], True, ways.Way(backup(2), spare=(A,))),
    ],
)
def test_a_guest_takes_only_its_whole_primary_or_its_newest_good_backup(
    drives: list[str], existing: list[str], is_home: bool, expected: ways.Way
) -> None:
    found, failed = ways.Found(frozenset({"nas"})), Verification(state="failed", time=1, text="")
    found.add("nas", [backup(1), backup(2), backup(3, verification=failed), backup(4, "8")])
    found.add("local", [Volume(volid=name, content="images", format="raw", size=1) for name in existing])
    config = VmConfig.parse(100, "".join(f"scsi{n}: {name}\n" for n, name in enumerate(drives)))
    assert ways.choose(config, "7", found, is_home=is_home, storage="") == expected


def test_a_guest_waits_for_a_storage_that_may_have_its_disks() -> None:
    (found := ways.Found()).add("nas", [backup(1)])
    choose = partial(ways.choose, VmConfig.parse(100, f"scsi0: {A}\n"), "7", found, is_home=True)
    assert "lacks storage 'local'" in choose(storage="").obstacle and choose(storage="nas").backup


def test_a_chosen_run_takes_no_later_backup() -> None:
    (found := ways.Found()).add("nas", [backup(2), backup(4)])
    choose = partial(ways.choose, VmConfig.parse(100, f"scsi0: {A}\n"), "7", found, is_home=True, storage="x")
    assert choose(until=runs.Run("n1", 4)) == ways.Way(backup(4))
    assert choose(until=runs.Run("n1", 3)) == ways.Way(backup(2), has_later_backups=True)
    waiting = choose(until=runs.Run("n1", 1))
    assert waiting.backup is None and "all good backups are newer than" in waiting.obstacle


@pytest.mark.parametrize("hours", [-8, 0, 9])
def test_a_files_name_is_read_in_the_former_time_zone(hours: int) -> None:
    began = int(datetime.datetime(2030, 1, 2, tzinfo=datetime.UTC).timestamp()) - hours * 3600
    assert runs.Run("n1", began, hours * 3600).includes(backup(2))
    assert not runs.Run("n1", began - 1, hours * 3600).includes(backup(2))


def test_only_near_archives_of_the_same_cluster_may_be_of_one_run() -> None:
    chosen = Name(100_000, "n1", "a")
    near = [Name(100_060, "n2", "a"), Name(96_400, "n2", "a"), Name(103_600, "n2", "a")]
    others = [chosen, Name(100_001, "n2", "b"), Name(100_001 + runs.WINDOW_S, "n3", "a")]
    assert runs.neighbours(chosen, [*others, *reversed(near)]) == near
    assert runs.of(Archive("n2", 5, {}, {})) == runs.Run("n2", 5), "an archive of an earlier release"


def test_retention_spares_other_nodes_and_clusters() -> None:
    old = [Name(at, node, key) for at in (1, 2) for node in ("n1", "n2") for key in ("a", "b")]
    permit = shelves.expired(Name(3, "n1", "a"), old, {"keep-last": 2}, rescue=0)
    assert permit.things == {Thing.of_volume(Name(1, "n1", "a"))}
    assert not shelves.expired(Name(3, "n1", "a"), old, {}, rescue=0).things


async def test_the_key_is_due_once_and_again_for_a_new_storage() -> None:
    store, config = MemoryStore(), StorageConfig.parse(LOCAL)
    assert not keys.is_due(store, config)
    await store.write("jobs.cfg", "vzdump: a\n\tsettings 1\n\tstorage local\n\tsecond-storage usb\n")
    assert keys.is_due(store, config)
    text = await edit_files(store, partial(keys.hand_out, config=config), who="")
    assert not keys.is_due(store, config)
    assert keys.is_due(store, StorageConfig.parse(f"{LOCAL}\ndir: usb\n\tpath /usb\n\tcontent backup\n"))
    await store.write("jobs.cfg", "vzdump: a\n\tsettings 1\n\toffsite-storage far\n")
    assert keys.is_due(store, StorageConfig.parse(f"{LOCAL}\ndir: far\n\tpath /far\n\tcontent backup\n"))
    key = keys.parse(text).key
    for pasted in (f"\ufeff{text}\n# mine".replace("\n", "\r\n"), f" {key}\n"):
        assert keys.parse(pasted).key == key and key not in repr(keys.parse(pasted))
    for broken in ("", "{}", text[: text.index(key) + 40], key[1:]):
        with pytest.raises(ParameterError, match="has no key"):
            keys.parse(broken)
    token = keys.Key(key).encrypt(b"secret")
    for damaged in (b"", token[:-8], token.swapcase(), b"\xff" * 99):
        with pytest.raises(KvorumError, match="'x' is damaged"):
            keys.Key(key).decrypt(damaged, "x")


async def test_a_former_node_is_told_from_a_reinstalled_one(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    now = datetime.datetime.now(datetime.UTC)
    authority, other = certificates.make_authority(now), certificates.make_authority(now)
    pair = certificates.make_node(authority, "n2", "n2", ["192.0.2.2"], now)
    lone = Archive("n2", 0, {"nodes/n2/pve-ssl.pem": pair.certificate}, {})
    assert members.of(lone) == ("", {"n2": ["192.0.2.2"]})
    (tmp_path / "pem").write_bytes(pair.certificate + pair.key)
    (context := ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)).load_cert_chain(tmp_path / "pem")
    former, reinstalled = (
        record.Record("", 0, "", each.certificate.decode(), {"n2": ["127.0.0.1"]}, {})
        for each in (authority, other)
    )

    def answer() -> None:
        for _ in range(4):
            peer = context.wrap_socket(listener.accept()[0], True, do_handshake_on_connect=False)
            with peer, contextlib.suppress(OSError):
                peer.recv(1)

    monkeypatch.setattr(members, "PROBE_S", 120)
    with socket.socket() as listener:
        listener.bind(("127.0.0.1", 0))
        listener.settimeout(120)
        monkeypatch.setattr(members, "PORT", listener.getsockname()[1])
        with pytest.raises(Conflict, match="--gone n2"):
            await members.check_gone(former, ())
        await members.check_gone(former, ["n2"])
        listener.listen()
        server = asyncio.create_task(asyncio.to_thread(answer))
        with pytest.raises(Conflict, match="'n2' still answers"):
            await members.check_gone(former, ["n2"])
        await members.check_gone(reinstalled, ())
        # It may also be the former node with its guests, after a join or with a renewed authority.
        with pytest.raises(Conflict, match="--gone n2"):
            await members.check_gone(reinstalled, (), is_first=True)
        await members.check_gone(reinstalled, ["n2"], is_first=True)
        await server


def test_each_file_of_a_guest_waits_for_it_or_is_left_behind() -> None:
    for file in CLUSTER_FILES.declared:
        if "{vmid}" in file.path and not file.path.startswith("nodes/"):
            path = file.path.format(vmid=100)
            assert adoption.STATE.fullmatch(path) or adoption._OF_ANY_GUEST.fullmatch(path), path


def test_the_command_shows_its_plan_without_any_option(capsys: pytest.CaptureFixture[str]) -> None:
    method = Table.load().entry("pvecm", "settings restore").method
    client = Mock(call=Mock(return_value="the plan"))
    assert confirmed_values(method, {"keyfile": "key"}, client, lambda question: "yes") == {"yes": "1"}
    assert capsys.readouterr().out == "the plan\n"


@pytest.mark.parametrize(
    ("held", "locked"), [('{"old": "pve", "guests": [100]}', [100]), ("?", [100]), ('{"old": "pve"}', [])]
)
async def test_a_guest_that_an_old_server_may_still_run_comes_back_locked(
    held: str, locked: list[int], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setitem(FORMER, "nodes/n1/priv/move-in.json", held)
    now = texts(await restored(100, 101))
    assert [id for id in (100, 101) if "lock: migrate" in now[f"nodes/n1/qemu-server/{id}.conf"]] == locked


async def test_only_surviving_disks_keep_their_history(monkeypatch: pytest.MonkeyPatch) -> None:
    for vmid in (100, 101):
        monkeypatch.setitem(FORMER, f"replaced-disks/{vmid}", "{}")
    store = await restored(100)
    await store.write("nodes/n1/qemu-server/101.conf", "")
    await store.write("identities/101", FORMER["identities/101"])
    await release(store)
    assert [path for path in texts(store) if "replaced-disks" in path] == ["replaced-disks/100"]


async def test_the_key_is_due_when_the_archives_move_to_another_namespace() -> None:
    store, text = (
        MemoryStore(),
        "pbs: far\n\tserver 192.0.2.9\n\tdatastore main\n\tusername a@pbs\n\tcontent backup\n",
    )
    await store.write("jobs.cfg", "vzdump: a\n\tsettings 1\n\tstorage far\n")
    await edit_files(store, partial(keys.hand_out, config=StorageConfig.parse(text)), who="")
    for line in ("namespace other", "port 8008"):
        assert keys.is_due(store, StorageConfig.parse(f"{text}\t{line}\n"))


async def test_a_key_file_survives_code_pages_and_no_break_spaces() -> None:
    path, secret = "priv/storage/local.pw", 'password=pä\xa0"ss\\\n'
    await (store := MemoryStore()).write(path, secret)
    text = await edit_files(store, partial(keys.hand_out, config=StorageConfig.parse(LOCAL)), who="")
    for saved in (text.encode().decode("cp850"), text.replace("  ", "\xa0 "), text.replace("\n", "\u2028")):
        assert keys.parse(saved).files[path] == secret


def _as_mails_change_it(text):
    changed = [text.replace('"', quote) for quote in "“”„«"] + [text[:-9], textwrap.indent(text, "> ")]
    return changed + ["\r\n".join(textwrap.fill(each, n) for each in text.splitlines()) for n in (76, 30)]


@pytest.mark.parametrize("key", [f"{'k' * 43}=", f"ab-cd{'_' * 38}=", f"-{'ab-' * 14}="])
async def test_the_key_is_found_in_a_file_that_a_mail_or_a_note_has_changed(key) -> None:
    await (store := MemoryStore()).write("priv/storage/local.pw", f"{'p' * 43}=")
    await store.write(keys.FILE, key)
    text = await edit_files(store, partial(keys.hand_out, config=StorageConfig.parse(LOCAL)), who="")
    for saved in _as_mails_change_it(text):
        file = keys.parse(saved)
        assert file.key == key and "pvesm add" in keys.warnings(saved, file)[0]
    for saved in _as_mails_change_it(text.replace(key, key[6:20])):
        with pytest.raises(ParameterError, match="has no key"):  # the password only looks like one
            keys.parse(saved)
    for saved in (text, key, f"Our cluster:\n{key}\n-- \nAnn"):
        assert keys.parse(saved).key == key and not keys.warnings(saved, keys.parse(saved))


async def test_an_interrupted_restore_names_its_missing_guests_and_blames_no_job() -> None:
    _, waiting = await record.problems(store := await restored(100), Mock())
    assert waiting.values == {"names": "101"}
    assert "101" not in str(await FileChecks(store, CLUSTER_FILES).problems_soon("jobs.cfg"))
    assert len(await record.problems(await restored(100, 101), Mock())) == 1

"""Tests what a move makes of an old cluster's files, in a store without daemons."""

from __future__ import annotations

from collections.abc import Callable, Mapping

import pytest
from guests_world import NodeView
from memory_store import MemoryStore
from old_server import PASSWORD, STORE, TOKEN, vm

from kvorum.api.access import PveRealm, read_users
from kvorum.api.access.files.secrets_cfg import TokenSecrets
from kvorum.api.access.files.tfa_cfg import TfaConfig
from kvorum.core import sections
from kvorum.core.errors import AuthenticationError, Conflict, ParameterError
from kvorum.core.ids import VolumeId
from kvorum.guests.model.gate import Kind, Operation, Origin
from kvorum.guests.model.gate.kinds import Disks
from kvorum.network.firewall.parse import parse_cluster, parse_guest
from kvorum.network.firewall.resolve import resolve_cluster, resolve_guest
from kvorum.server.cluster_files import CLUSTER_FILES
from kvorum.storage import StorageConfig
from kvorum.store import Edit, Member, Membership, edit_files
from kvorum.store.file_checks import FileChecks
from kvorum.workflows.pve_import import adoption
from kvorum.workflows.pve_import.archive import Archive
from kvorum.workflows.pve_import.hold import Hold
from kvorum.workflows.pve_import.plan import Part

DEFAULT = "dir: local\n\tpath /var/lib/vz\n\tcontent iso,vztmpl,backup,images,rootdir,import,snippets\n"
WITH_OLD_RULES = {"firewall/100.fw"}


class Cluster:
    def __init__(self, *nodes: str) -> None:
        members = tuple(Member(name, id, f"127.0.0.{id}", True) for id, name in enumerate(nodes, 1))
        self.store = MemoryStore(nodes[0], Membership("new", members, True, 1))

    async def write(self, files: Mapping[str, str]) -> None:
        for path, text in files.items():
            await self.store.write(path, text)

    def text(self, path: str) -> str:
        return Edit(self.store).text(path)

    def files(self, folder: str = "") -> dict[str, str]:
        found = {}
        for path in (f"{folder}/{name}".lstrip("/") for name in self.store.names(folder)):
            found |= {path: self.text(path)} if self.store.read(path) else self.files(path)
        return found

    def entries(self, path: str) -> dict[str, Mapping[str, str]]:
        return {section.id: section.options for section in sections.parse(self.text(path))}

    def errors(self) -> dict[str, list[str]]:
        checks, paths = FileChecks(self.store, CLUSTER_FILES), CLUSTER_FILES.checked_paths(self.store)
        found = {path: problems for path in paths if (problems := checks.problems(path))}
        return {path: [*map(str, each)] for path, each in found.items() if path not in WITH_OLD_RULES}

    def grants(self) -> set[tuple[str, str, str]]:
        return {(grant.path, grant.grantee, grant.role) for grant in read_users(self.store).grants}

    async def start(
        self, files: Mapping[str, str | bytes] = STORE, old: str = "pve1", node: str = "n1"
    ) -> dict[Part, str]:
        content = {path: text.encode() if isinstance(text, str) else text for path, text in files.items()}

        def change(edit: Edit) -> dict[Part, str]:
            present = StorageConfig.parse(self.text("storage.cfg") or DEFAULT)
            move = adoption.start(edit, Archive("pve1", 0, content, {}), old, present, CLUSTER_FILES)
            return {part: "\n".join(move.plan.lines(part)) for part in Part}

        return await edit_files(NodeView(node, self.store), change, who="root@pam")

    async def confirm(self, node: str = "n1") -> None:
        await edit_files(NodeView(node, self.store), adoption.confirm, who="root@pam")


async def test_the_plan_names_each_container_that_will_not_start() -> None:
    new = Cluster("n1")
    texts = {
        "nodes/pve1/lxc/201.conf": "rootfs: local-lvm:vm-201-disk-0\nlxc.unknown: 1\n",
        "nodes/pve1/lxc/202.conf": "rootfs: local:202/subvol-202-disk-0.subvol\nmp0: /srv/a,mp=/a\n",
        "firewall/202.fw": "[OPTIONS]\nenable: 1\n",
    }
    plan = await new.start(STORE | texts)
    assert "the firewall rules of guests: 100, 202" in plan[Part.ADOPTED]
    assert new.text("firewall/cluster.fw") and new.text("firewall/consent") == "awaited\n"
    assert "the nodes stay unfiltered until" in plan[Part.NOTE]
    assert "containers: 200, 201, 202" in plan[Part.ADOPTED] and "CT 200" not in plan[Part.NOTE]
    for text in (
        "201.conf line 2: lxc.unknown",
        "'pct convert 202'",
        "/srv/a (202: mp0)",
    ):
        assert text in plan[Part.NOTE]
    with pytest.raises(Conflict, match="CT 200 is on hold"):
        Hold(new.store).check(Operation(Kind.START, 200, Origin.USER))


@pytest.mark.parametrize("was_on", [0, 1])
async def test_guests_stay_as_open_as_they_were_and_those_here_stay_filtered(was_on: int) -> None:
    new, on = Cluster("n1"), "[OPTIONS]\nenable: 1\n"
    await new.write({"nodes/n1/lxc/900.conf": "net0: name=eth0\n", "firewall/900.fw": on})
    texts = {
        "nodes/pve1/lxc/202.conf": "net0: name=eth0\nnet1: name=eth1,firewall=1\n[old]\nnet0: name=eth0\n",
        "firewall/202.fw": on,
        "firewall/cluster.fw": f"[OPTIONS]\nenable: {was_on}\n",
    }
    await new.start(STORE | texts)
    assert new.text("nodes/n1/lxc/202.conf") == (
        f"net0: name=eth0,firewall=0\nnet1: name=eth1,firewall={was_on}\n[old]\nnet0: name=eth0,firewall=0\n"
    )
    listed = [id for id in new.text("openings").split() if id.startswith("card:202")]
    assert listed == ["card:202/net0", "card:202/net1"][: 2 - was_on]
    assert "enable: 0" not in new.text("firewall/cluster.fw")


async def test_a_filtered_guest_gets_its_groups_although_the_cluster_has_its_own_rules() -> None:
    new, on, own = Cluster("n1"), "[OPTIONS]\nenable: 1\n", "[ALIASES]\nnas 192.0.2.1\n"
    await new.write({"firewall/cluster.fw": own})
    names = "[ALIASES]\nnas 192.0.2.2\noffice 192.0.2.3\n[group web]\nIN ACCEPT -source office\n"
    texts = {
        "nodes/pve1/lxc/202.conf": "net0: name=eth0,firewall=1\n",
        "firewall/202.fw": f"{on}[RULES]\nGROUP web\n",
        "firewall/cluster.fw": f"{on}[RULES]\nIN DROP\n{names}",
    }
    await new.start(STORE | texts)
    cluster = resolve_cluster(parse_cluster(text := new.text("firewall/cluster.fw")))
    assert not resolve_guest(parse_guest(new.text("firewall/202.fw")), cluster).problems
    assert text.startswith(own) and not (cluster.problems or cluster.rules or cluster.options.enable)


async def test_a_fresh_node_gets_everything_in_one_transaction_and_keeps_its_keys() -> None:
    new = Cluster("n1")
    keys = dict.fromkeys(("priv/authkey.key", "priv/pve-root-ca.key", "nodes/n1/pve-ssl.key"), "new key")
    await new.write(keys)
    version = new.store.version
    plan = await new.start()
    assert new.store.version == version + 1
    assert keys.items() <= new.files().items() and "old key\n" not in new.files().values()
    assert sorted(new.store.guests().values()) == [
        "nodes/n1/lxc/200.conf", "nodes/n1/qemu-server/100.conf", "nodes/n1/qemu-server/101.conf",
    ]  # fmt: skip
    assert "machine.layout: pve" in new.text("nodes/n1/qemu-server/100.conf")
    assert list(new.entries("storage.cfg")) == ["local", "local-lvm", "nas", "ceph", "isos", "vault"]
    assert new.entries("storage.cfg")["isos"]["monhost"] == "192.0.2.11 192.0.2.12"
    assert new.entries("storage.cfg")["ceph"]["monhost"] == "192.0.2.11 192.0.2.12"
    secrets = {path for path, text in new.files().items() if "secret-of" in text}
    assert secrets == {
        "priv/acme/default", "priv/ceph/isos.secret",
        "priv/storage/nas.pw", "priv/ceph/ceph.keyring", "priv/realm/corp.pw", "priv/notifications.cfg",
    }  # fmt: skip
    assert new.text("mapping/usb.cfg") == "stick\n\tmap id=1a86:55d4,node=n1\n"
    assert (
        "exact:hostname=n1" in new.text("notifications.cfg")
        and new.text("datacenter.cfg") == "keyboard: de\n"
    )
    assert new.grants() == {
        ("/", "@ops", "PVEAuditor"), ("/vms/100", "anna@pve", "Power"),
        ("/nodes/n1", "bob@corp", "PVESysAdmin"), ("/storage/nas", "bob@corp", "PVEDatastoreUser"),
    }  # fmt: skip
    for name in (
        "110",
        "tank",
        "files",
        "migration",
    ):
        assert name in plan[Part.LEFT_OUT]
    assert "pve1.example.com" in plan[Part.ADOPTED] and "acme" not in plan[Part.LEFT_OUT]
    assert "domains=pve1.example.com" in new.text("nodes/n1/config") and new.text("priv/acme/default")
    assert "secret-of" not in "".join(plan.values()) and new.errors() == {}


async def test_a_realm_that_checked_no_certificate_goes_on_so_and_is_listed() -> None:
    new = Cluster("n1")
    await new.start(STORE | {"domains.cfg": f"{STORE['domains.cfg']}\tmode ldaps\n"})
    assert "\tverify 0\n" in new.text("domains.cfg") and "realm:corp" in new.text("openings")


async def test_users_log_in_as_before_and_root_as_it_does_here() -> None:
    new = Cluster("n1")
    await new.start()
    await PveRealm(new.store).check("anna", PASSWORD)
    for wrong in ("wrong", f"{PASSWORD}\0more"):
        with pytest.raises(AuthenticationError):
            await PveRealm(new.store).check("anna", wrong)
    tokens = TokenSecrets.parse(new.text("priv/token.cfg"))
    assert tokens.verify_secret("anna@pve!ci", TOKEN) and TOKEN not in new.text("priv/token.cfg")
    assert list(TfaConfig.parse(new.text("priv/tfa.cfg")).users) == ["anna@pve"]
    assert "tfa" not in new.text("domains.cfg")


async def test_users_whose_second_factors_are_unreadable_are_disabled() -> None:
    new = Cluster("n1")
    await new.start(STORE | {"priv/tfa.cfg": "anna@pve:oath:abc\n"})
    assert [name for name, user in read_users(new.store).users.items() if user.enable] == ["root@pam"]


async def test_jobs_and_ha_come_only_with_the_confirmation() -> None:
    new, later = Cluster("n1"), {"jobs.cfg", "ha/resources.cfg", "ha/groups.cfg"}
    plan = await new.start()
    assert later.isdisjoint(new.files()) and "nightly" in plan[Part.LATER]
    await new.confirm()
    assert later <= new.files().keys() and new.errors() == {}
    assert new.entries("jobs.cfg")["nightly"]["vmid"] == "100,200" and "ct: 200" in new.text(
        "ha/resources.cfg"
    )
    assert new.entries("ha/groups.cfg") == {"fast": {"nodes": "n1:2"}}
    with pytest.raises(Conflict, match="no move"):
        await new.confirm()


async def test_a_second_run_changes_nothing_before_and_after_the_confirmation() -> None:
    new = Cluster("n1")
    await new.start()
    await new.write({"nodes/n1/qemu-server/100.conf": vm(100).replace("vm100", "renamed")})
    for step in (new.confirm, None):
        before = new.files()
        plan = await new.start()
        assert new.files() == before and "guests: 100, 101, 200" in plan[Part.PRESENT]
        await step() if step else None


async def test_a_newer_archive_replaces_only_unedited_guests_on_hold() -> None:
    new, disk = Cluster("n1"), "scsi1: nas:100/vm-100-disk-7.qcow2\n"
    old, here = (f"nodes/{node}/qemu-server/{{}}.conf".format for node in ("pve1", "n1"))
    await new.start()
    await new.write({here(101): "memory: 64\n"})
    newer = STORE | {path: STORE[path] + disk for path in (old(100), old(101))}
    plan = await new.start(newer | {"jobs.cfg": STORE["jobs.cfg"].replace("21:00", "22:00")})
    assert "changed on the old server: 100" in plan[Part.ADOPTED] and disk in new.text(here(100))
    assert "move-in cancel' and start again: 101" in plan[Part.NOTE] and new.text(here(101)) == "memory: 64\n"
    assert "guests: 100, 101, 200" in (await new.start(newer))[Part.PRESENT]
    await new.start(STORE | newer | {"jobs.cfg": STORE["jobs.cfg"].replace("21:00", "23:00")})
    await new.confirm()
    assert new.entries("jobs.cfg")["nightly"]["schedule"] == "23:00"
    before = new.files()
    plan = await new.start(newer | {old(100): vm(100, more="cores: 2\n")})
    assert "left as they are: 100, 101" in plan[Part.NOTE] and new.files() == before


async def test_a_guest_is_known_by_its_origin_and_not_by_its_settings() -> None:
    new, files = Cluster("n1"), STORE | {"pve-root-ca.pem": "one"}
    await new.start(files)
    await new.confirm()
    await new.write({"nodes/n1/qemu-server/100.conf": "memory: 64\n"})
    plan = await new.start(files)
    assert "guests: 100, 101, 200" in plan[Part.PRESENT] and "other guests" not in plan[Part.LEFT_OUT]
    plan = await new.start(files | {"pve-root-ca.pem": "of another server with the same name"})
    assert "other guests here: 100, 101, 200" in plan[Part.LEFT_OUT]


async def test_a_job_names_the_guests_that_it_loses_and_keeps_its_comment() -> None:
    new, jobs = Cluster("n1"), STORE["jobs.cfg"].replace("\tall 1", "\tall 1\n\tcomment 50%ab or 5%")
    jobs = jobs.replace("\tenabled 1", "\tcomment N%C3%A4chtlich%3A%0Aalle")
    plan = await new.start(STORE | {"jobs.cfg": jobs})
    assert "backup job nightly that don't move in now: 110" in plan[Part.LEFT_OUT]
    await new.confirm()
    assert [job["comment"] for job in new.entries("jobs.cfg").values()] == ["Nächtlich: alle", "50%ab or 5%"]


async def test_a_job_that_moves_in_without_checksums_is_listed_under_its_new_name() -> None:
    new = Cluster("n1")
    await new.write({"jobs.cfg": "vzdump: old\n\tschedule 03:00\n\tall 1\n"})
    jobs = "vzdump: old\n\tschedule 04:00\n\tvmid 100\n\nvzdump: chosen\n\tvmid 100\n\tcompress 0\n"
    await new.start(STORE | {"jobs.cfg": jobs})
    await new.confirm()
    assert [id for id in new.text("openings").split() if id.startswith("job:")] == ["job:old-moved"]


async def test_a_cluster_moves_node_by_node() -> None:
    new = Cluster("n1", "n2")
    await new.start()
    with pytest.raises(Conflict, match="not finished"):
        await new.start(old="pve2", node="n2")
    await new.confirm()
    assert new.entries("storage.cfg")["local-lvm"]["nodes"] == "n1" and not new.text("replication.cfg")
    await new.write({"nodes/n1/qemu-server/900.conf": "memory: 32\n"})
    await new.start(old="pve2", node="n2")
    await new.confirm("n2")
    storages, jobs = new.entries("storage.cfg"), new.entries("jobs.cfg")
    assert (storages["local-lvm"]["nodes"], storages["tank"]["nodes"]) == ("n1,n2", "n2")
    assert list(jobs) == ["nightly", "weekly"] and jobs["nightly"]["vmid"] == "100,200,110"
    assert new.entries("replication.cfg") == {"100-0": {"target": "n2", "schedule": "*/15", "source": "n1"}}
    assert new.entries("ha/groups.cfg") == {"fast": {"nodes": "n1:2,n2:1"}}
    assert new.entries("ha/rules.cfg")["apart"]["resources"] == "vm:101,vm:110"
    assert new.text("mapping/usb.cfg").count("map ") == 2 and read_users(new.store).pools["web"].vms == {
        100,
        110,
    }
    assert ("/vms/110", "anna@pve", "Power") in new.grants() and new.errors() == {}


async def test_what_the_cluster_has_under_the_same_names_stays_as_it_is() -> None:
    new = Cluster("n1", "n2")
    own = {
        "storage.cfg": "dir: local\n\tpath /srv/vz\n\tcontent images\n\n"
        "nfs: nas\n\tserver 192.0.2.99\n\texport /a\n\tcontent backup\n",
        "nodes/n2/qemu-server/100.conf": vm(100, "local").replace("uuid=0", "uuid=1"),
        "user.cfg": "user:anna@pve:1:0::::::\ngroup:ops:::\nrole:Power:VM.Audit:\n",
        "priv/shadow.cfg": "anna:$argon2id$own:\n",
        "domains.cfg": "ldap: corp\n\tbase_dn dc=other\n\tserver1 192.0.2.98\n\tuser_attr uid\n",
        "jobs.cfg": "vzdump: weekly\n\tschedule 03:00\n\tvmid 100\n\tstorage nas\n",
        "notifications.cfg": "gotify: phone\n\tserver https://192.0.2.97\n",
        "priv/notifications.cfg": "gotify: phone\n\ttoken own\n",
    }
    await new.write(own)
    user_cfg = STORE["user.cfg"] + "acl:1:/vms/101:anna@pve:Power:\nacl:1:/:anna@pve:Administrator:\n"
    plan = await new.start(STORE | {"user.cfg": user_cfg})
    assert not Hold(new.store).frozen(VolumeId.parse("local:100/vm-100-disk-0.qcow2"))
    assert Hold(new.store).frozen(VolumeId.parse("nas-moved:backup/vzdump-qemu-100-2026_01_02-03_04_05.vma"))
    await new.confirm()
    assert all(
        line in new.text(path).splitlines() for path, text in own.items() for line in text.splitlines()
    )
    assert "belong to other guests here: 100" in plan[Part.LEFT_OUT] and new.errors() == {}
    config = new.text("nodes/n1/qemu-server/101.conf")
    assert (
        "#Its disk is nas:" in config and "scsi0: nas-moved:" in config and "local-moved:snippets" in config
    )
    assert "path" not in new.entries("storage.cfg")["nas-moved"] and new.text("priv/storage/nas-moved.pw")
    assert new.grants() == {("/vms/101", "anna@pve", "Power-moved")}
    assert "bob@corp" not in new.text("user.cfg") and "anna" not in new.text("priv/token.cfg")
    taken = {id: job["vmid"] for id, job in new.entries("jobs.cfg").items() if id != "weekly"}
    assert taken == {"nightly": "200", "weekly-moved": "200"}, "no job may take the cluster's own VM 100"
    assert "firewall/100.fw" in plan[Part.LEFT_OUT]
    assert not new.text("firewall/100.fw") and not new.text("datacenter.cfg")


@pytest.mark.parametrize(
    "edited",
    [
        lambda text: text.replace("\n", "\r\n").encode(),
        lambda text: text.encode("utf-8-sig"),
        lambda text: text.encode("utf-16"),
        lambda text: text.replace("\t", "    ").rstrip().encode(),
        lambda text: b"# M\xfcller\n\n" + text.encode(),
    ],
)
async def test_files_as_people_edit_them_give_the_same_plan(edited: Callable[[str], bytes]) -> None:
    files = {path: edited(text) for path, text in STORE.items() if path.endswith((".cfg", ".conf"))}
    new = Cluster("n1")
    plan = await new.start(STORE | files | {"priv/tfa.cfg": STORE["priv/tfa.cfg"]})
    assert plan == await Cluster("n1").start()
    await new.confirm()
    assert new.errors() == {}


@pytest.mark.parametrize(
    "garbage", [b"", b"\0\xff\xfe:\n\tnodes \x01\n", b"a: b\n\tmap node=pve1\x01\n[x\n", b"{"]
)
async def test_a_file_of_garbage_stops_no_move(garbage: bytes) -> None:
    for path in STORE:
        new = Cluster("n1")
        await new.start(STORE | {path: garbage})
        await new.confirm()
        assert len(new.store.guests()) == 3, path


async def test_a_node_that_the_archive_lacks_is_refused() -> None:
    with pytest.raises(ParameterError) as refusal:
        await Cluster("n1").start(old="pve3")
    assert "pve1, pve2" in refusal.value.errors["from"]


@pytest.mark.parametrize("is_damaged", [False, True])
async def test_the_hold_refuses_on_every_node_whatever_needs_the_disks(is_damaged: bool) -> None:
    new = Cluster("n1", "n2")
    await new.start()
    await new.write({"nodes/n1/priv/move-in.json": "{"} if is_damaged else {})
    hold = Hold(NodeView("n2", new.store))
    operations = [Operation(kind, 101, kind.rules.origins[0]) for kind in Kind]
    operations = [each for each in operations if each.kind.rules.disks is not Disks.NOTHING]
    for operation in (each for each in operations if each.kind is not Kind.CONFIGURE):
        with pytest.raises(Conflict, match="on hold"):
            hold.check(operation)
    frozen = [
        "nas:101/vm-101-disk-9.raw",
        "local-lvm:vm-200-disk-0",
        "nas:backup/vzdump-qemu-100-2026_01_02-03_04_05.vma",
    ]
    frozen += (
        []
        if is_damaged
        else ["nas:110/vm-110-disk-0.qcow2", "nas:backup/vzdump-qemu-110-2026_01_02-03_04_05.vma"]
    )
    assert all(hold.frozen(VolumeId.parse(name)) for name in frozen)
    assert CLUSTER_FILES.join_refusals(new.store)
    await new.confirm()
    assert not any(hold.frozen(VolumeId.parse(name)) for name in frozen)
    assert not any(map(hold.check, operations)) and not CLUSTER_FILES.join_refusals(new.store)


@pytest.mark.parametrize(("setting", "id"), [("", "vault-moved"), ("\tencryption-key 1\n", "vault")])
async def test_an_encryption_key_comes_along_and_replaces_none(setting: str, id: str) -> None:
    new, key, own = Cluster("n1"), STORE["priv/storage/vault.enc"], {"priv/storage/vault.enc": "mine"}
    present = f"{DEFAULT}\npbs: vault\n\tdatastore a\n\tserver 192.0.2.6\n\tusername a@pbs\n{setting}"
    await new.write({"storage.cfg": present, **(own if setting else {})})
    plan = await new.start()
    assert "encryption-key" in new.entries("storage.cfg")[id] and "vault.enc" not in plan[Part.LEFT_OUT]
    await edit_files(new.store, lambda edit: adoption.cancel(edit, CLUSTER_FILES), who="root@pam")
    kept = {path: text for path, text in new.files().items() if path.endswith(".enc")}
    assert kept == (
        {**own, "priv/storage/old-keys/vault.0.enc": key} if setting else {f"priv/storage/{id}.enc": key}
    )


async def test_a_cancelled_move_can_start_again() -> None:
    new, fresh = Cluster("n1"), Cluster("n1")
    await new.start()
    await edit_files(new.store, lambda edit: adoption.cancel(edit, CLUSTER_FILES), who="root@pam")
    assert not new.store.guests() and list(new.entries("storage.cfg")) == ["local"]
    assert not new.text("priv/storage/nas.pw")
    await new.start()
    await fresh.start()
    assert new.files().keys() == fresh.files().keys() and new.grants() == fresh.grants()

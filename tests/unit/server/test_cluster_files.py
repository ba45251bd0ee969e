"""Tests that no declared file keeps the name of a renamed node, a removed node or a destroyed guest."""

from __future__ import annotations

import json
import re
from pathlib import Path

import pytest
from declared_files import renamed
from memory_store import MemoryStore
from method_world import World

from kvorum.api.tasks import scheduler
from kvorum.cluster.keys.node_files import ensure_node_files
from kvorum.cluster.leave.removal import remove
from kvorum.cluster.links.pending_change import PendingLinkChange
from kvorum.cluster.links.readdress import Readdress
from kvorum.cluster.rename.transaction import rename
from kvorum.core.paths import Paths
from kvorum.guests.operations.vm.methods import configuration
from kvorum.server.cluster_files import CLUSTER_FILES
from kvorum.store import Edit, Store
from kvorum.store.cluster_files import ClusterFile, RemovedGuest, RemovedNode
from kvorum.store.corosync import ConfiguredNode
from kvorum.store.corosync.configuration import new_cluster

N1, N2 = ConfiguredNode("n1", 1, 1, {0: "10.0.0.1"}), ConfiguredNode("n2", 2, 1, {0: "10.0.0.2"})
CLUSTER = new_cluster("home", N1).with_node(N2)
NOTE = "# by hand\n\n"
EXAMPLES = {
    "corosync.conf": CLUSTER.text,
    "storage.cfg": f"{NOTE}dir: own\n\tpath /a\n\tnodes n1\n\ndir: both\n\tpath /b\n\tnodes n1,n2\n",
    "user.cfg": f"{NOTE}user:a@pve:1:0::::::\npool:web::100,200::\n"
    "acl:1:/nodes/n1:a@pve:PVEAuditor:\nacl:1:/vms/100:a@pve:PVEAuditor:\n",
    "jobs.cfg": f"{NOTE}vzdump: a\n\tnode n1\n\tvmid 100,200\n\nvzdump: b\n\texclude 100\n",
    "acknowledged-problems.json": '{"a:1":{"user":"u","time":1,"entries":[{"severity":"error","vmid":100},'
    '{"severity":"error","node":"n2","about":"n1"}]}}',
    "openings": "node:n1\nnode:n2\ncard:100/net0\ncard:300/net0\n",
    "backup-state.json": '{"100":{"since":1,"good":2},"200":{"since":1,"good":2}}',
    "backup-news.json": '{"local/n1":{"qemu-300-20260301-020000":{"is_pinned":true}}}',
    "backup-pins.json": '{"local/n1":["qemu-300-20260301-020000"]}',
    "replication.cfg": f"{NOTE}local: 100-0\n\tsource n1\n\ttarget n2\n\n"
    "local: 200-0\n\tsource n2\n\ttarget n1\n",
    "copies/{vmid}": '{"primary":"n1","copies":[{"node":"n2","name":"100-0","role":"replica"}]}',
    "verified/{vmid}": '{"100-0":{"since":1.5}}',
    "replicated/{vmid}": '{"node":"n2","points":{"100-0":1.5}}',
    "ha/resources.cfg": f"{NOTE}vm: 100\n\nvm: 200\n",
    "ha/rules.cfg": f"{NOTE}node-affinity: a\n\tnodes n1:2,n2\n\tresources 100,vm:200\n",
    "ha/groups.cfg": f"{NOTE}group: a\n\tnodes n1\n\ngroup: b\n\tnodes n2,n1:1\n",
    "ha/fence.cfg": f"{NOTE}device: pdu\n\tnode n1\n\tagent fence_apc\n",
    "priv/ha-fence/{name}": "password=of n1\n",
    "ha/crm_commands": "migrate vm:200 n1\nstop vm:100 0\nenable-node-maintenance n1\narm-ha\n",
    "ha/manager_status": '{"master_node":"n2","node_status":{"n1":"online","n2":"online"}}',
    "priv/join-tokens.json": '[{"id":"a","hash":"b","expires":1,"by":"root@pam","node":"n1"}]',
    "link-change.json": PendingLinkChange(Readdress.of(CLUSTER, N1, "10.0.0.9"), "n1").text(),
    "priv/acme/plugins.cfg": f"{NOTE}dns: a\n\tapi cf\n\tnodes n1\n\ndns: b\n\tapi cf\n\tnodes n2,n1\n",
    "priv/known_hosts": "n1,10.0.0.1 ssh-rsa AAA\n",
    "priv/authorized_keys": "ssh-rsa AAA root@n1\n",
    "nodes/{node}/qemu-server/{vmid}.conf": "memory: 64\n",
    "nodes/{node}/fenced-guests/{vmid}": "n2\n",
    "nodes/{node}/priv/move-in.json": '{"old":"pve"}',
    "mapping/pci.cfg": f"{NOTE}gpu\n\tmap node=n1,path=01:00,id=10de:2786\n"
    "\tmap id=10de:2786,node=n2,path=01:00\n",
    "mapping/usb.cfg": f"{NOTE}key\n\tmap id=1050:0407,node=n1\n",
    "mapping/directory.cfg": f"{NOTE}media\n\tmap node=n2,path=/srv/a\n\tmap node=n1,path=/srv/a\n",
    "sdn/zones.cfg": f"{NOTE}simple: nat\n\tnodes n1,n2\n",
    "sdn/.running-config": '{"kvorum":1,"version":1,"vnets":{"ids":{}},"subnets":{"ids":{}},'
    '"zones":{"ids":{"nat":{"type":"simple","nodes":"n1,n2"}}}}',
    "sdn/gateways.json": '{"lab":{"node":"n1","term":1},"web":{"node":"n2","term":1}}',
    "sdn/forwards.cfg": f"{NOTE}forward: tcp-80\n\tguest 100\n\nforward: tcp-81\n\tguest 200\n",
    "sdn/pve-ipam-state.json": '{"zones":{"lab":{"subnets":{"10.7.0.0/24":'
    '{"ips":{"10.7.0.2":{"vmid":100}}}}}}}',
    "protection-gaps.json": '{"100":{"backup":1},"101":{"ha":1}}',
    "notifications.cfg": f"{NOTE}matcher: a\n\tmatch-field exact:hostname=n2,n1\n",
}
"""The files whose text names the node n1 or its guest 100. The guest 200 belongs to another node."""
FIXED_TEXT = "priv/ha-fence/pdu"
"""This file of secrets belongs to the node's fence device. Its text names the node only for the test."""
NAME_NOBODY = """
authkey.pub authkey.pub.old datacenter.cfg disk-ids/{vmid} domains.cfg identities/{vmid} job-runs.json
pve-root-ca.pem pve-www.key sessions.json priv/authkey.key priv/corosync-authkey.next priv/ha.key
priv/heartbeat priv/ha.key.next priv/notifications.cfg priv/pve-root-ca.key priv/qdevice/hostkey
priv/qdevice/qdevice-net-node.p12 waivers/{vmid} replaced-disks/{vmid} backup-removals.json
detached-disks/{vmid}
backup-owners.json priv/checks/{vmid}
priv/qdevice/qnetd-cacert.crt priv/realm/{name}.pw priv/shadow.cfg priv/storage/{name}.login
priv/storage/{name}.enc priv/storage/{name}.master.pem priv/storage/old-keys/{name}.enc
priv/storage/old-keys/{name}.json
priv/storage/{name}.pw priv/tfa.cfg priv/token.cfg priv/{name}.cred firewall/cluster.fw
notification-templates/default/{name}.hbs ceph.conf priv/ceph/{name}.conf priv/ceph/{name}.keyring
priv/ceph/{name}.secret
sdn/vnets.cfg sdn/subnets.cfg sdn/.lock mapping/removed vm-images.cfg priv/acme/{name} priv/acme/keys/{name}
firewall/defaults
firewall/consent firewall/trial.json priv/settings-key priv/settings-key.handed-out paused-after-restore
sdn/controllers.cfg sdn/firewall/{name}.fw priv/sdn/fabrics.cfg priv/sdn/ipams.cfg priv/sdn/dns.cfg
status.cfg priv/metricserver/{name}.pw priv/metricserver/{name}.headers virtual-guest/cpu-models.conf
"""
"""The files that contain no names of nodes or guests."""
RECORDS = (
    "renamed-nodes.json",
    "removed-nodes.json",
    "notification-state.json",
    "vzdump.cron",
    "failures.jsonl",
    "cluster-update.json",
    "selftest-report.json",
    "selftest/{name}.json",
    "priv/restored.json",
    *(f"priv/restored/{name}" for name in ("{name}", "replication.cfg", "ha%2Fgroups.cfg", "ha%2Frules.cfg")),
)
"""The files that record the past, and therefore keep former names."""


def path_of(file: ClusterFile) -> str:
    return file.path.format(node="n1", vmid=300 if "/lxc/" in file.path else 100, name="pdu")


def follows_its_path(file: ClusterFile) -> bool:
    return "{node}" in file.path or "{vmid}" in file.path


async def fill(store: Store, root: Path) -> None:
    """Write each declared file that belongs to the node n1 or the guest 100, or that names them."""
    await ensure_node_files(store, Paths.under(root), addresses=["10.0.0.1"], fqdn="n1.example")
    for file in CLUSTER_FILES.declared:
        if "/lxc/" in file.path:
            continue  # a container is a second guest
        if file.path in EXAMPLES or (follows_its_path(file) and store.read(path_of(file)) is None):
            await store.write(path_of(file), EXAMPLES.get(file.path, "{}"))


def texts(store: Store, folder: str = "") -> dict[str, str]:
    """Returns the text of every file by its path."""
    found = {}
    for name in store.names(folder):
        path = f"{folder}/{name}".lstrip("/")
        found |= {path: file.text} if (file := store.read(path)) else texts(store, path)
    return found


def naming(store: Store, name: str) -> list[str]:
    """Returns the files with ``name`` in their path or their text. Keys and records don't count."""
    word = re.compile(rf"\b{name}\b")
    return [
        path
        for path, text in texts(store).items()
        if word.search(path)
        or (word.search(text) and path not in RECORDS and not path.endswith((".pem", ".key", ".pub")))
    ]


def notes_survive(store: Store) -> bool:
    return all(
        Edit(store).text(path).startswith("# by hand\n") for path in EXAMPLES if NOTE in EXAMPLES[path]
    )


def test_every_declared_file_has_an_example_or_names_nobody() -> None:
    paths = [file.path for file in CLUSTER_FILES.declared]
    assert len(set(paths)) == len(paths), "a file is declared twice"
    in_path = {file.path for file in CLUSTER_FILES.declared if follows_its_path(file)}
    assert set(paths) == {*EXAMPLES, *NAME_NOBODY.split(), *RECORDS, *in_path}, (
        "add the file to EXAMPLES in this module, or to NAME_NOBODY if it names no node and no guest"
    )


async def test_no_file_names_a_node_after_it_was_renamed_and_removed(tmp_path: Path) -> None:
    store = MemoryStore("n1")
    await fill(store, tmp_path)
    await store.write("nodes/n2/fenced-guests/300", "n1\n")
    before = naming(store, "n1")
    await rename(store, CLUSTER_FILES, "n1", "hp", "root@pam", ["10.0.0.1"], "hp.example")
    assert naming(store, "n1") == [FIXED_TEXT]
    assert {*naming(store, "hp"), FIXED_TEXT} == {path.replace("n1", "hp") for path in before}
    await remove(store, CLUSTER_FILES, "hp", "root@pam", ("100",))
    assert naming(store, "n1") == naming(store, "100") == []
    assert naming(store, "hp") == ["notifications.cfg"], "a matcher without its rule would match more events"
    assert sorted(naming(store, "200")) == [
        "backup-state.json", "ha/resources.cfg", "ha/rules.cfg", "jobs.cfg", "sdn/forwards.cfg", "user.cfg",
    ]  # fmt: skip
    assert notes_survive(store)


@pytest.mark.parametrize(
    ("rule", "after"),
    [
        ("exact:hostname=n1", "exact:hostname=hp"),
        ("exact:hostname=n11, n1 ,n1-a", "exact:hostname=n11, hp ,n1-a"),
        ("exact:job-id=n1", "exact:job-id=n1"),
        ("regex:hostname=n1", "regex:hostname=n1"),
    ],
)
def test_a_matcher_follows_a_renamed_node(rule: str, after: str) -> None:
    text = "matcher: n1\n\tmatch-field exact:type=fencing\n\tmatch-field {}\n"
    assert renamed("notifications.cfg", text.format(rule), "n1", "hp") == text.format(after)


async def test_no_file_names_a_guest_after_it_was_destroyed(tmp_path: Path) -> None:
    world = World(tmp_path)
    store = world.store
    await fill(store, tmp_path)
    await store.write("firewall/1000.fw", "[RULES]\n")
    others = naming(store, "200") + naming(store, "1000")
    await world.do(configuration.destroy, {"purge": True})
    # The job stays until its target has removed the replica.
    assert naming(store, "100") == ["replication.cfg"]
    assert "local: 100-0\n\tsource n1\n\ttarget n2\n\tremove_job full\n" in Edit(store).text(
        "replication.cfg"
    )
    assert Edit(store).text("replication.cfg").count("remove_job") == 1
    assert naming(store, "200") + naming(store, "1000") == others and notes_survive(store)


async def test_a_guests_own_files_are_deleted_without_purge_too(tmp_path: Path) -> None:
    world = World(tmp_path)
    await world.setup()
    for file in CLUSTER_FILES.declared:
        if "{vmid}" in file.path:
            await world.store.write(path_of(file), EXAMPLES.get(file.path, "{}"))
    assert "firewall/100.fw" in naming(world.store, "100")
    await world.do(configuration.destroy, {})
    assert naming(world.store, "100") == []


@pytest.mark.parametrize(
    "data", [b"", b"garbage n1 100\n", b"{", b"[1]", b"null", b":::\n\n", b"\tnodes n1\n", b"\xff\xfe\xfc"]
)
async def test_a_damaged_file_stops_no_change_and_stays_as_it_is(data: bytes) -> None:
    store = MemoryStore("n2")
    for file in CLUSTER_FILES.declared:
        if not follows_its_path(file):
            await store.write(path_of(file), data)
    edit = Edit(store)
    CLUSTER_FILES.rename_node(edit, "n1", "hp")
    CLUSTER_FILES.remove_node(RemovedNode("n1", (), True, edit))
    CLUSTER_FILES.remove_guest(edit, RemovedGuest(100, purge=True))
    assert edit.operations == []


async def test_the_report_shows_the_main_files_and_no_secrets(tmp_path: Path) -> None:
    store = MemoryStore("n1")
    for file in CLUSTER_FILES.declared:
        await store.write(path_of(file), json.dumps(file.path))
    assert [path for path, _ in CLUSTER_FILES.report(store)] == [
        "storage.cfg", "datacenter.cfg", "corosync.conf", "replication.cfg", "jobs.cfg",
        "virtual-guest/cpu-models.conf", "mapping/pci.cfg", "mapping/usb.cfg", "mapping/directory.cfg",
        "ha/resources.cfg", "ha/rules.cfg",
        "firewall/cluster.fw", "nodes/n1/host.fw", "sdn/zones.cfg", "sdn/vnets.cfg", "sdn/subnets.cfg",
        "sdn/.running-config", "sdn/forwards.cfg", "sdn/gateways.json", "status.cfg",
    ]  # fmt: skip


async def test_code_that_writes_an_undeclared_file_fails_its_test(
    undeclared_writes: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    await scheduler.change_jobs(MemoryStore(), lambda file: file, who="root@pam")
    monkeypatch.setattr(scheduler, "FILE", "new.cfg")
    await scheduler.change_jobs(MemoryStore(), lambda file: file, who="root@pam")
    assert undeclared_writes == ["kvorum.api.tasks.scheduler writes 'new.cfg'"]
    undeclared_writes.clear()

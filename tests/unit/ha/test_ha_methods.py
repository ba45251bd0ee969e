"""Tests the API of HA: resources, groups, rules, and orders to the manager."""

from __future__ import annotations

import json
import math
import time
from pathlib import Path
from typing import Any

import msgspec
import pytest
from built import services_in
from failover_records import with_failover
from memory_store import MemoryStore
from msgspec.structs import replace
from stand_ins import Everything

from kvorum.api.declaration import Caller, Identity, Match, NoAudit, NoTasks, Router
from kvorum.api.tasks import TaskRecord
from kvorum.api.tasks.cluster_tasks import KEY as TASKS
from kvorum.api.tasks.record import row as task_row
from kvorum.core.errors import Conflict, KvorumError, ParameterError
from kvorum.core.ids import Upid
from kvorum.guests.model.registry import config_path
from kvorum.guests.model.status.statistics import KEY as GUESTS_TOLD
from kvorum.guests.model.status.statistics import GuestRecord, encode_records
from kvorum.ha.model import Mode
from kvorum.ha.status.reports import CRM, LRM, CrmReport, LrmReport, WatchdogReport, encode
from kvorum.replication.records import failover
from kvorum.replication.records.record import Failover
from kvorum.store import Member, Membership

STORAGES = """\
dir: local
\tpath /var/lib/vz
\tcontent images,iso

dir: nas
\tpath /srv/nas
\tcontent images,iso
\tshared 1

dir: rack
\tpath /srv/rack
\tshared 1
\tnodes n1,n2
"""
GUESTS = {
    100: "scsi0: nas:100/vm-100-disk-0.qcow2,size=4G\nide2: none,media=cdrom\n",
    101: "scsi0: nas:101/vm-101-disk-0.qcow2,size=4G\nide2: local:101/vm-101-cloudinit.qcow2,media=cdrom\n",
    102: "scsi0: local:102/vm-102-disk-0.qcow2\nscsi1: nas:102/vm-102-disk-1.qcow2\n"
    "ide2: local:iso/debian.iso,media=cdrom\nunused0: local:102/vm-102-disk-2.qcow2\n",
    103: "scsi0: rack:103/vm-103-disk-0.qcow2\n",
    104: "template: 1\nscsi0: nas:104/base-104-disk-0.qcow2\n",
    105: "scsi0: local:105/vm-105-disk-0.qcow2\n",
    106: "scsi0: local:106/vm-106-disk-0.qcow2\nscsi1: local:106/vm-106-disk-1.qcow2,replicate=0\n",
}


class Api:
    """Calls a cluster's API as clients do, on an in-memory store."""

    def __init__(self, store: MemoryStore, path: Path) -> None:
        self.store, services = store, services_in(path, store)
        self._caller, self._router = (
            Caller(store, services, Everything(), NoTasks(), NoAudit()),
            Router.generated(),
        )

    async def __call__(self, verb: str, path: str, /, **parameters: object) -> Any:
        match = self._router.match(verb, path if path.startswith("/") else f"/cluster/ha/{path}")
        assert isinstance(match, Match)
        pairs = [(name.replace("__", "-"), str(value)) for name, value in parameters.items()]
        answer = await self._caller.answer(match, Identity("root@pam"), pairs)
        self.warnings = answer.warnings
        return answer.result

    def text(self, path: str) -> str:
        file = self.store.read(path)
        return file.text if file is not None else ""


def membership(*votes: int, quorate: bool = True) -> Membership:
    members = [
        Member(f"n{id}", id, f"192.0.2.{id}", True, node_votes) for id, node_votes in enumerate(votes, 1)
    ]
    return Membership("home", tuple(members), quorate, 1)


@pytest.fixture
async def api(tmp_path: Path) -> Api:
    store = MemoryStore("n1", membership(1, 1, 1))
    await store.write("storage.cfg", STORAGES)
    for vmid, text in GUESTS.items():
        await store.write(config_path("n1", vmid), text)
    return Api(store, tmp_path)


async def daemons(store: MemoryStore) -> None:
    """Publishes the reports of n1's HA manager and LRM, as if both were running."""
    await store.publish(CRM, encode(CrmReport(1_700_000_000)))
    await store.publish(LRM, encode(LrmReport("active", Mode.ACTIVE, 1_700_000_000)))


@pytest.mark.parametrize("sid", ["100", "vm:100"])
async def test_a_resource_is_added_changed_and_removed(api: Api, sid: str) -> None:
    await api.store.write("ha/resources.cfg", "# by hand\nvm: 101\n\tstate  stopped # later\n")
    await api("POST", "resources", sid=sid, max_restart=2, comment="web")
    assert [row["sid"] for row in await api("GET", "resources")] == ["vm:101", "vm:100"]
    row = await api("GET", f"resources/{sid}")
    digest = row.pop("digest")
    expected = {"sid": "vm:100", "type": "vm", "state": "started", "max_restart": 2, "comment": "web"}
    assert row == expected
    await api("PUT", f"resources/{sid}", state="disabled", failback=0, delete="comment", digest=digest)
    expected = expected | {"state": "disabled", "failback": False}
    del expected["comment"]
    assert (await api("GET", f"resources/{sid}")).items() >= expected.items()
    with pytest.raises(Conflict, match="detected modified configuration"):
        await api("PUT", f"resources/{sid}", state="started", digest=digest)
    await api("DELETE", f"resources/{sid}")
    assert api.text("ha/resources.cfg") == "# by hand\nvm: 101\n\tstate  stopped # later\n"


@pytest.mark.parametrize(
    ("parameters", "message"),
    [
        ({"sid": "vm:999"}, "sid: VM 999 does not exist in the cluster"),
        ({"sid": "ct:100"}, "sid: 'ct:100' has the id of VM 100; write vm:100"),
        ({"sid": "web"}, "sid: 'web' is not a VM id"),
        ({"sid": "vm:100", "type": "ct"}, "type: 'vm:100' is not a resource of type 'ct'"),
        ({"sid": "vm:100", "group": "rack"}, "group: HA group 'rack' does not exist"),
        ({"sid": "vm:100", "comment": "web\n\tstate ignored"}, "comment: it has several lines"),
        ({"sid": "vm:100", "max_restart": -1}, "max_restart"),
        (
            {"sid": "vm:102"},
            r"No other node has a replica of scsi0 \(local:102/vm-102-disk-0.qcow2\)",
        ),
        ({"sid": "vm:102"}, r"do not have the CD ide2 \(local:iso/debian.iso\)\. Take it out \(qm set 102"),
        ({"sid": "vm:103"}, r"Storage 'rack' is not available on n3\. .* --nodes n1,n2 --strict"),
        ({"sid": "vm:104"}, "VM 104 is a template"),
        ({"sid": "vm:105"}, r"replica of scsi0 .*pvesr create-local-job 105-0 n2"),
        ({"sid": "vm:106"}, r"Replication leaves out scsi1 \(local:106/vm-106-disk-1.qcow2\)"),
    ],
)
async def test_a_guest_that_ha_cannot_manage_is_refused(
    api: Api, parameters: dict[str, object], message: str
) -> None:
    with pytest.raises(KvorumError, match=message):
        await api("POST", "resources", **parameters)
    assert api.text("ha/resources.cfg") == ""


async def test_a_strict_rule_makes_room_for_a_storage_that_few_nodes_have(api: Api) -> None:
    await api("POST", "rules", type="node-affinity", rule="rack", resources="103", nodes="n1,n2", strict=1)
    await api("POST", "resources", sid="103")
    assert api.text("ha/rules.cfg") == "node-affinity: rack\n\tresources vm:103\n\tnodes n1,n2\n\tstrict 1\n"


async def test_a_guest_with_local_disks_is_managed_once_it_is_replicated(api: Api) -> None:
    await api.store.write("replication.cfg", "local: 105-0\n\ttarget n2\n")
    answer = await api("POST", "resources", sid="105")
    assert any(
        "until a replica is complete. See 'pvesr status' on n1" in warning for warning in answer["warnings"]
    )
    assert {"code": "ha-replica-pending", "values": {"vmid": 105}} in answer["warning_causes"].values()
    assert set(answer["warning_causes"]) <= set(answer["warnings"])
    await daemons(api.store)
    rows = {row["id"]: row for row in await api("GET", "status/current")}
    assert rows["service:vm:105"]["kvorum-lacks"] == "alone"


async def test_a_lost_node_is_confirmed_to_be_off_and_no_other(api: Api) -> None:
    await daemons(api.store)
    members = list(membership(1, 1, 1).members)
    members[2] = replace(members[2], online=False)
    api.store.set_membership(replace(api.store.membership, members=tuple(members)))
    with pytest.raises(KvorumError, match="Node 'n1' is online"):
        await api("POST", "/kvorum/cluster/ha/fence-confirm", node="n1")
    with pytest.raises(ParameterError, match="the cluster has no node 'n9'"):
        await api("POST", "/kvorum/cluster/ha/fence-confirm", node="n9")
    await api("POST", "/kvorum/cluster/ha/fence-confirm", node="n3")
    assert api.text("ha/crm_commands") == "fence-confirm n3\n"


async def test_status_shows_the_data_loss_of_a_guest_that_started_from_its_replica(api: Api) -> None:
    await api("POST", "resources", sid="100")
    record = Failover(vmid=100, job="100-0", source="n2", target="n1", at=1_700_000_000.0, lost_s=12.4)
    for untrue in (record, msgspec.structs.replace(record, settled=True, guest="of an earlier VM 100")):
        await api.store.transact([with_failover(untrue)])
        assert not any("kvorum-failover" in row for row in await api("GET", "status/current"))
    record = msgspec.structs.replace(record, settled=True)
    await api.store.transact([with_failover(record)])
    rows = {row["id"]: row for row in await api("GET", "status/current")}
    assert rows["service:vm:100"]["kvorum-failover"] == {"node": "n2", "point": 1_700_000_000, "lost": 12.4}
    damaged = msgspec.structs.replace(record, damaged=True)
    assert failover.fingerprint(damaged) == failover.fingerprint(record)
    await api.store.transact([with_failover(damaged)])
    rows = {row["id"]: row for row in await api("GET", "status/current")}
    assert rows["service:vm:100"]["kvorum-failover"]["damaged"]


async def test_local_disks_are_no_obstacle_where_the_guest_stays_on_its_node(api: Api) -> None:
    await api("POST", "rules", type="node-affinity", rule="home", resources="102", nodes="n1", strict=1)
    answer = await api("POST", "resources", sid="102")
    assert "No other node may run vm:102, so HA only restarts it on n1." in answer["warnings"]


async def test_a_cluster_that_ha_can_not_keep_is_warned_of(api: Api) -> None:
    await daemons(api.store)
    for vmid in (100, 101):  # every processor runs this type, so the other nodes' facts don't matter
        await api.store.write(config_path("n1", vmid), f"{GUESTS[vmid]}cpu: qemu64\n")
    assert await api("POST", "resources", sid="100") is None
    api.store.set_membership(membership(2, 1))
    (warning,) = (await api("POST", "resources", sid="101"))["warnings"]
    assert warning.startswith("HA does not survive a failure of n1")


async def test_add_names_the_command_that_switches_ha_on(api: Api) -> None:
    warning = (await api("POST", "resources", sid="100"))["warnings"][-1]
    assert warning.endswith("Run on every node: systemctl enable --now pve-ha-lrm pve-ha-crm")


async def test_what_is_not_known_about_a_node_is_warned_of(api: Api) -> None:
    warnings = (await api("POST", "resources", sid="100"))["warnings"]
    assert any("not known whether node 'n2' can run the CPU type" in warning for warning in warnings)


async def test_contradicting_rules_are_refused_with_the_reason(api: Api) -> None:
    await api(
        "POST", "rules", type="resource-affinity", rule="pair", resources="100,101", affinity="positive"
    )
    apart = {
        "type": "resource-affinity",
        "rule": "apart",
        "resources": "vm:100;vm:101",
        "affinity": "negative",
    }
    reason = "vm:100, vm:101 must run on the same node by one rule and on different nodes by another"
    with pytest.raises(KvorumError, match=reason):
        await api("POST", "rules", **apart)
    await api("POST", "rules", **apart, disable=1)
    with pytest.raises(KvorumError, match=reason):
        await api("PUT", "rules/apart", type="resource-affinity", disable=0)
    with pytest.raises(KvorumError, match="needs at least two resources"):
        await api("PUT", "rules/pair", type="resource-affinity", resources="100")
    await api.store.write("ha/rules.cfg", api.text("ha/rules.cfg").replace("\tdisable 1\n", ""))
    assert {row["rule"]: row["kvorum-trouble"] for row in await api("GET", "rules")} == {
        "pair": f"{reason}.",
        "apart": f"{reason}.",
    }
    with pytest.raises(KvorumError, match=f"HA can't manage vm:100: Rule 'apart': {reason}"):
        await api("POST", "resources", sid="100")


@pytest.mark.parametrize(
    ("parameters", "message"),
    [
        ({"nodes": "n1,n9"}, "nodes: the cluster has no node 'n9', only n1, n2, n3"),
        ({"nodes": "n1:high"}, "nodes: 'n1:high' has no whole number as its priority"),
        ({"nodes": "n1", "resources": "vm:100,vm:999"}, "resources: VM 999 does not exist"),
        (
            {"type": "resource-affinity", "nodes": "n1", "affinity": "positive"},
            "nodes: it belongs to rules of type",
        ),
        ({}, "nodes: a rule of type 'node-affinity' needs a value here, such as n1:2,n2"),
    ],
)
async def test_a_wrong_rule_is_refused(api: Api, parameters: dict[str, object], message: str) -> None:
    with pytest.raises(KvorumError, match=message):
        await api(
            "POST", "rules", **{"type": "node-affinity", "rule": "home", "resources": "100", **parameters}
        )


async def test_a_group_with_resources_is_listed_as_the_rule_that_it_stands_for(api: Api) -> None:
    await api("POST", "groups", group="fast", nodes="n1:2,n2", restricted=1, comment="The fast nodes")
    await api("POST", "groups", group="empty", nodes="n1")
    await api("POST", "resources", sid="100", group="fast")
    rule = {
        "rule": "ha-group-fast", "type": "node-affinity", "resources": "vm:100", "nodes": "n1:2,n2",
        "strict": True, "comment": "The fast nodes", "kvorum-group": "fast",
    }  # fmt: skip
    assert await api("GET", "rules") == await api("GET", "rules", resource="100") == [{**rule, "order": 1}]
    assert (await api("GET", "rules/ha-group-fast")).items() >= rule.items()
    other = {"type": "node-affinity", "nodes": "n3", "resources": "100"}
    with pytest.raises(Conflict, match=r"is the HA group 'fast'.*groupset fast"):
        await api("PUT", "rules/ha-group-fast", type="node-affinity", nodes="n3")
    with pytest.raises(Conflict, match="Take the guests out of it"):
        await api("DELETE", "rules/ha-group-fast")
    with pytest.raises(Conflict, match="Choose another name"):
        await api("POST", "rules", rule="ha-group-fast", **other)
    await api.store.write("ha/rules.cfg", "node-affinity: other\n\tresources vm:100\n\tnodes n3\n")
    assert all("more than one node rule" in row["kvorum-trouble"] for row in await api("GET", "rules"))


async def test_a_rule_replaces_the_group_of_its_name(api: Api) -> None:
    await api("POST", "groups", group="fast", nodes="n1")
    await api("POST", "resources", sid="100", group="fast")
    await api.store.write("ha/rules.cfg", "node-affinity: ha-group-fast\n\tresources vm:100\n\tnodes n2\n")
    (row,) = await api("GET", "rules")
    assert (row["nodes"], row.keys() & {"kvorum-trouble", "kvorum-group"}) == ("n2", set())
    await api("PUT", "rules/ha-group-fast", type="node-affinity", nodes="n3")


async def test_rules_are_found_by_resource_and_leave_with_it(api: Api) -> None:
    await api("POST", "resources", sid="100")
    for rule, resources in (("both", "100,101"), ("one", "100")):
        await api(
            "POST", "rules", type="node-affinity", rule=rule, resources=resources, nodes="n1", disable=1
        )
    assert [row["rule"] for row in await api("GET", "rules", resource="101")] == ["both"]
    assert await api("GET", "rules", type="resource-affinity") == []
    with pytest.raises(ParameterError, match="'both' is of type 'node-affinity'"):
        await api("PUT", "rules/both", type="resource-affinity")
    await api("DELETE", "resources/100", purge=0)
    assert len(await api("GET", "rules")) == 2
    await api("POST", "resources", sid="100")
    await api("DELETE", "resources/100")
    (row,) = await api("GET", "rules")
    assert (row["rule"], row["resources"]) == ("both", "vm:101")
    await api("DELETE", "rules/both")
    assert await api("GET", "rules") == []


async def test_a_group_is_kept_while_a_resource_is_in_it(api: Api) -> None:
    await api("POST", "groups", group="fast", nodes="n1:2,n2", restricted=1)
    await api("POST", "resources", sid="100", group="fast")
    await api("PUT", "groups/fast", nofailback=1, delete="restricted")
    row = await api("GET", "groups/fast")
    assert row.pop("digest")
    assert row == {"group": "fast", "type": "group", "nodes": "n1:2,n2", "nofailback": True}
    with pytest.raises(
        Conflict, match="used by vm:100\\. Remove them from the group first \\(ha-manager set vm:100"
    ):
        await api("DELETE", "groups/fast")
    with pytest.raises(KvorumError, match="nodes: it is missing"):
        await api("PUT", "groups/fast", delete="nodes")
    await api("PUT", "resources/100", delete="group")
    await api("DELETE", "groups/fast")
    assert api.text("ha/groups.cfg").strip() == ""


@pytest.mark.parametrize("mode", ["freeze", "ignore"])
@pytest.mark.parametrize(
    ("path", "parameters"),
    [
        ("resources/100/migrate", {"node": "n2"}),
        ("resources/100/relocate", {"node": "n2"}),
        ("/kvorum/cluster/ha/resources/100/stop", {"timeout": 0}),
        ("/kvorum/cluster/ha/maintenance", {"node": "n2", "enable": 1}),
    ],
)
async def test_an_order_that_disarmed_ha_would_drop_is_refused(
    api: Api, mode: str, path: str, parameters: dict[str, object]
) -> None:
    await api("POST", "resources", sid="100")
    await daemons(api.store)
    await api.store.write("ha/manager_status", json.dumps({"disarm": {"mode": mode}}))
    with pytest.raises(KvorumError, match="while HA is disarmed"):
        await api("POST", path, **parameters)
    assert api.text("ha/crm_commands") == ""


@pytest.mark.parametrize(("votes", "warns"), [((1, 1, 1), False), ((1, 1), True)])
async def test_a_confirmation_says_if_ha_lacks_a_majority(
    api: Api, votes: tuple[int, ...], warns: bool
) -> None:
    """After 'pvecm expected 1', the store is writable, but no node gets a lease."""
    await daemons(api.store)
    cluster = membership(*votes)
    members = [replace(member, online=member.name != "n2") for member in cluster.members]
    api.store.set_membership(replace(cluster, members=tuple(members)))
    await api.store.write("corosync.conf", "}")  # the votes then come from the membership
    record = {"service_status": {"vm:100": {"state": "started", "node": "n2"}}}
    await api.store.write("ha/manager_status", json.dumps(record))
    await api("POST", "/kvorum/cluster/ha/fence-confirm", node="n2")
    assert any("no majority" in warning for warning in api.warnings) is warns


async def test_a_confirmation_is_refused_while_ha_is_disarmed_unless_disarming_waits_for_it(api: Api) -> None:
    async def confirm(state: str) -> None:
        record = {"disarm": {"mode": "freeze"}, "service_status": {"vm:100": {"state": state, "node": "n3"}}}
        await api.store.write("ha/manager_status", json.dumps(record))
        await api("POST", "/kvorum/cluster/ha/fence-confirm", node="n3")

    await daemons(api.store)
    members = list(membership(1, 1, 1).members)
    members[2] = replace(members[2], online=False)
    api.store.set_membership(replace(api.store.membership, members=tuple(members)))
    with pytest.raises(KvorumError, match="while HA is disarmed"):
        await confirm("freeze")
    await confirm("fence")
    assert api.text("ha/crm_commands") == "fence-confirm n3\n"


async def test_orders_wait_for_the_manager_in_their_order(api: Api) -> None:
    await api("POST", "resources", sid="100")
    with pytest.raises(KvorumError, match=r"No HA daemon runs in the cluster.* systemctl enable --now"):
        await api("POST", "resources/100/migrate", node="n2")
    await daemons(api.store)
    assert await api("POST", "resources/100/migrate", node="n2") == {"sid": "vm:100", "requested-node": "n2"}
    await api("POST", "resources/vm:100/relocate", node="n3")
    await api("POST", "status/disarm-ha", resource__mode="freeze")
    await api("POST", "status/arm-ha")
    assert api.text("ha/crm_commands").splitlines() == [
        "migrate vm:100 n2",
        "relocate vm:100 n3",
        "disarm-ha freeze",
        "arm-ha",
    ]
    with pytest.raises(KvorumError, match="no such resource 'vm:101' in"):
        await api("POST", "resources/101/migrate", node="n2")
    with pytest.raises(ParameterError, match="node: the cluster has no node 'n9'"):
        await api("POST", "resources/100/migrate", node="n9")


def rename_task(*, age_s: int = 0) -> TaskRecord:
    """Returns the running task that renames n4 to n3."""
    started = int(time.time()) - age_s
    return TaskRecord(Upid.parse(f"UPID:n4:00000001:00000001:{started:08X}:noderename:n3:root@pam:"))


def publish_task(store: MemoryStore, node: str, task: TaskRecord) -> None:
    store._published.setdefault(TASKS, {})[node] = (msgspec.json.encode([task_row(task)]), math.inf)


@pytest.mark.parametrize("publisher", ["n3", "n4"], ids=["new name", "former name"])
async def test_ha_is_not_armed_while_a_node_is_renamed(api: Api, publisher: str) -> None:
    await daemons(api.store)
    task = rename_task()
    publish_task(api.store, publisher, task)
    with pytest.raises(Conflict, match="while node 'n4' is being renamed to 'n3'"):
        await api("POST", "status/arm-ha")
    assert api.text("ha/crm_commands") == ""
    publish_task(api.store, "n3", task.ended(task.upid.starttime, "OK"))
    await api("POST", "status/arm-ha")
    assert api.text("ha/crm_commands") == "arm-ha\n"


async def test_an_old_rename_without_a_result_does_not_keep_ha_disarmed(api: Api) -> None:
    await daemons(api.store)
    publish_task(api.store, "n4", rename_task(age_s=3600))
    await api("POST", "status/arm-ha")
    assert api.text("ha/crm_commands") == "arm-ha\n"


async def test_a_move_lists_dependent_and_blocking_guests(api: Api) -> None:
    await daemons(api.store)
    for sid in ("100", "101"):
        await api("POST", "resources", sid=sid)
    record = {"service_status": {"vm:101": {"state": "started", "node": "n2"}}}
    await api.store.write("ha/manager_status", json.dumps(record))
    rule = {"type": "resource-affinity", "resources": "100,101"}
    await api("POST", "rules", rule="pair", affinity="positive", **rule)
    answer = await api("POST", "resources/100/migrate", node="n3")
    assert answer["comigrated-resources"] == ["vm:101"]
    await api("PUT", "rules/pair", affinity="negative", type="resource-affinity")
    answer = await api("POST", "resources/100/migrate", node="n2")
    assert answer["blocking-resources"] == [{"sid": "vm:101", "cause": "resource-affinity"}]
    assert api.text("ha/crm_commands") == "migrate vm:100 n3\n"


async def test_current_status_has_the_known_rows(api: Api) -> None:
    assert [row["type"] for row in await api("GET", "status/current")] == ["quorum"]
    for sid in ("100", "101"):
        await api("POST", "resources", sid=sid)
    rows = {row["id"]: row for row in await api("GET", "status/current")}
    assert rows["lrm:n2"]["status"] == "n2 (unable to read lrm status)"
    assert rows["service:vm:100"]["status"] == "vm:100 (n1, queued)"
    await daemons(api.store)
    record = {
        "master_node": "n1",
        "timestamp": 1_700_000_000,
        "service_status": {"vm:100": {"state": "started", "node": "n2", "running": 1}},
    }
    await api.store.write("ha/manager_status", json.dumps(record))
    rows = {row["id"]: row for row in await api("GET", "status/current", verbose=1)}
    assert rows["master"]["status"].startswith("n1 (active, ")
    assert rows["fencing"]["armed-state"] == "armed"
    assert rows["lrm:n1"]["status"].startswith("n1 (active, watchdog active, ")
    service = rows["service:vm:100"]
    assert (service["node"], service["crm_state"], service["request_state"]) == ("n2", "started", "started")
    assert service["status"] == "vm:100 (n2, started)"
    assert rows["full"]["full"]["manager_status"] == record
    assert (await api("GET", "status/manager_status"))["lrm_status"]["n1"]["state"] == "active"


async def test_status_names_guests_without_capacity_and_nodes_without_ha(api: Api) -> None:
    await api("POST", "resources", sid="100")
    await daemons(api.store)
    rows = {row["id"]: row for row in await api("GET", "status/current")}
    assert "If n1 fails, vm:100 can't start elsewhere." in rows["service:vm:100"]["kvorum-trouble"]
    assert rows["lrm:n2"]["kvorum-trouble"].endswith("systemctl enable --now pve-ha-lrm pve-ha-crm")
    assert "kvorum-trouble" not in rows["lrm:n1"]


async def test_the_outlook_of_a_node_has_all_its_running_guests(api: Api) -> None:
    await api("POST", "resources", sid="100")
    await daemons(api.store)
    records = [GuestRecord(vmid=vmid, name="", status="running") for vmid in (100, 101)]
    await api.store.publish(GUESTS_TOLD, encode_records(records))
    rows = {row["node"]: row for row in await api("GET", "/kvorum/cluster/ha/outlook")}
    causes = {guest["vmid"]: guest["cause"] for guest in rows["n1"]["guests"]}
    assert causes == {100: "alone", 101: "unmanaged"}
    assert rows["n1"]["quorate"]
    assert (rows["n1"]["shutdown"], rows["n2"]["guests"]) == ("wait", []), "no other node runs HA"


FENCE = "/kvorum/cluster/ha/fence-devices"


async def test_a_fence_device_is_set_listed_and_removed_with_its_password(api: Api) -> None:
    with pytest.raises(ParameterError, match="agent: it is required for a new device"):
        await api("PUT", f"{FENCE}/bmc", node="n3")
    with pytest.raises(ParameterError, match="the cluster has no node 'n9'"):
        await api("PUT", f"{FENCE}/bmc", node="n9", agent="fence_ipmilan")
    with pytest.raises(KvorumError, match="not a fence agent"):
        await api("PUT", f"{FENCE}/bmc", node="n3", agent="/bin/sh")
    await api("PUT", f"{FENCE}/bmc", node="n3", agent="fence_ipmilan", options="ip=192.0.2.3", password="x")
    await api("PUT", f"{FENCE}/bmc", level=2)
    rows = await api("GET", FENCE)
    assert [(row["device"], row["node"], row["options"]) for row in rows] == [("bmc", "n3", "ip=192.0.2.3")]
    assert "password" not in api.text("ha/fence.cfg")
    assert api.text("priv/ha-fence/bmc") == "password=x\n"
    await api("DELETE", f"{FENCE}/bmc")
    assert api.store.read("priv/ha-fence/bmc") is None
    with pytest.raises(KvorumError, match="Node 'n3' has no fence device"):
        await api("POST", "/kvorum/cluster/ha/fence-test", node="n3")


async def test_a_fence_test_fails_with_its_device(api: Api) -> None:
    await api("PUT", f"{FENCE}/bmc", node="n3", agent="fence_not_installed")
    with pytest.raises(KvorumError, match=r"Fence device 'bmc' has failed its test: .*fence_not_installed"):
        await api("POST", "/kvorum/cluster/ha/fence-test", node="n3")


async def test_an_empty_value_removes_a_setting_of_a_fence_device(api: Api) -> None:
    await api("PUT", f"{FENCE}/bmc", node="n3", agent="fence_ipmilan", options="ip=192.0.2.3", comment="old")
    await api("PUT", f"{FENCE}/bmc", comment="")
    assert "options" in api.text("ha/fence.cfg")
    await api("PUT", f"{FENCE}/bmc", options="")
    assert await api("GET", FENCE) == [{"device": "bmc", "node": "n3", "agent": "fence_ipmilan"}]


@pytest.mark.parametrize(
    "text",
    [
        "rubbish",
        "[]",
        '{"service_status": []}',
        '{"service_status": {"vm:100": {"state": "odd", "node": "n1"}}}',
        '{"service_status": {"vm:100": {"node": "n1"}}}',
    ],
)
async def test_a_record_that_can_not_be_read_is_named(api: Api, text: str) -> None:
    await api.store.write("ha/manager_status", text)
    with pytest.raises(KvorumError, match="Can't read the record of the HA manager"):
        await api("GET", "status/current")
    await api("POST", "resources", sid="100")


async def test_hand_written_nonsense_does_not_keep_the_rest_from_being_shown(api: Api) -> None:
    await api.store.write("ha/manager_status", '{"master_node": 5, "timestamp": "now"}')
    await api.store.write("ha/resources.cfg", "rubbish\nvm: x\nvm: 100\n\tmax_restart many\nct: 105\nvm:\n")
    await api.store.write("ha/rules.cfg", "node-affinity: a\nodd: b\n\tresources ,;vm:²\n")
    await api.store.write("ha/groups.cfg", "group: g\n\tnodes n1:x\n\trestricted maybe\n")
    assert [row["sid"] for row in await api("GET", "resources")] == ["vm:x", "vm:100", "ct:105"]
    ids = [row["id"] for row in await api("GET", "status/current") if row["type"] == "service"]
    assert ids == ["service:ct:105", "service:vm:100"]
    assert len(await api("GET", "rules")) == 2
    assert (await api("GET", "groups"))[0]["restricted"] == "maybe"
    await api("DELETE", "resources/100")
    assert api.text("ha/resources.cfg") == "rubbish\nvm: x\nct: 105\nvm:\n"


async def test_a_fence_device_keeps_any_secret_out_of_its_listing(api: Api) -> None:
    device = {"node": "n3", "agent": "fence_none", "required": 1, "timeout": 300}
    await api("PUT", f"{FENCE}/bmc", **device, options="plug=1,2,api_token=t", password="p")
    await api("PUT", f"{FENCE}/bmc", secret="pin=1,x=2")
    assert await api("GET", FENCE) == [{"device": "bmc", **device, "options": "plug=1,2"}]
    assert api.text("priv/ha-fence/bmc") == "api_token=t\npassword=p\npin=1,x=2\n"


async def test_add_and_status_name_a_missing_and_a_slow_watchdog(api: Api) -> None:
    await api.store.write("nodes/n2/ha-watchdog.json", '{"reset": 10, "reason": "It is slow."}')
    message = "If n2 fails, HA waits 17 s instead of 12 s. It is slow."
    assert message in (await api("POST", "resources", sid="100"))["warnings"]
    watchdog = WatchdogReport(problem="It has no watchdog device.")
    await api.store.publish(LRM, encode(LrmReport("idle", Mode.ACTIVE, 1, watchdog=watchdog)))
    with pytest.raises(KvorumError, match="n1 can't arm a watchdog"):
        await api("POST", "resources", sid="101")
    rows = {row["id"]: row for row in await api("GET", "status/current")}
    assert "no watchdog device" in rows["lrm:n1"]["kvorum-trouble"]
    assert "HA waits 17 s" in rows["lrm:n2"]["kvorum-trouble"]

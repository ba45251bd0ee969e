"""Tests that ``ha-manager add``, the outlook, the failover and a migration agree about a guest and a node."""

from __future__ import annotations

import random

import msgspec
import pytest
from fit_cluster import (
    CD,
    HOOK,
    LOCAL,
    NEW_CPU,
    NEW_DISK,
    NIC,
    NODES,
    SHARED,
    SID,
    STORAGES,
    V3,
    Cluster,
    offer,
)

from kvorum.guests.model.fit import Node as Target
from kvorum.guests.model.fit import Offer, Verdict, Way
from kvorum.guests.model.processor import Processor
from kvorum.guests.model.registry import config_path
from kvorum.guests.operations.migration.request import Request, TargetFacts, problems
from kvorum.guests.placement import offers
from kvorum.guests.placement.affinity import Constraints
from kvorum.guests.placement.board import Board, Prefer, Scheduler
from kvorum.guests.placement.guest import Demands, Guest
from kvorum.guests.placement.rules import judge
from kvorum.ha.daemons import fit
from kvorum.ha.daemons.facts import GuestFacts
from kvorum.ha.manager.decisions import decide
from kvorum.ha.manager.round import Facts
from kvorum.ha.methods.checks import assess
from kvorum.ha.model import ManagerStatus, Mode, Node, NodeState, State, Status
from kvorum.ha.outlook.prospects import Prospects
from kvorum.ha.settings import changes
from kvorum.host_network.links.filter import Filtering
from kvorum.host_network.links.vlan import Bridge
from kvorum.replication.records import announcement, contents


@pytest.mark.parametrize("seed", range(150))
async def test_all_callers_agree(seed: int) -> None:
    chance, cluster = random.Random(seed), Cluster()

    def some(*items: str) -> list[str]:
        return [item for item in items if chance.random() < 0.5]

    disk, needs = chance.choice([SHARED, LOCAL]), some(NIC, CD, HOOK, NEW_CPU)
    pending = some(*needs, NEW_DISK)
    text = "".join([disk, *(need for need in needs if need not in pending), "[PENDING]\n", *pending])
    lacks = {node: some(NIC, CD, HOOK, NEW_CPU) for node in ("n2", "n3") if chance.random() < 0.8}
    offered = {node: offer(*each) for node, each in lacks.items()}
    replicas = tuple(some("n2", "n3")) if disk == LOCAL else ()
    await cluster.set_up(text, offered, replicas)
    with_disks = replicas if disk == LOCAL else ("n2", "n3")
    able = {node for node in with_disks if not set(lacks.get(node, ())) & set(needs) - {CD}}
    keeps_cd = {node for node in lacks if CD not in lacks[node]}

    refused = assess(cluster, changes.read(cluster), SID, "n1").refusals
    assert bool(refused) == (not able or (CD in needs and len(keeps_cd) < 2)), refused
    for node, each in offered.items():
        facts = TargetFacts(node=Target(node, each), storages=contents.storage_entries(STORAGES), owner="n1")
        reasons = problems(Request(vmid=100, source="n1", token="", config=text, online=False), facts)
        needed_now = {CD, NIC} - ({NIC} & set(pending)) if disk == LOCAL or NEW_DISK in pending else set()
        assert bool(reasons) == bool(set(lacks[node]) & set(needs) & needed_now)
    promised = cluster.outlook()
    decisions = await cluster.lose_n1()
    assert [takeover.target for takeover in decisions.takeovers] == ([promised] if promised else [])
    assert promised in able if able else promised is None and SID in decisions.waiting
    if promised and disk == SHARED:
        files = {drive.file for drive in cluster.booted_on(promised).disks.values()}
        on_local = {file for file in files if file.startswith("local:")}
        assert on_local == ({"local:iso/a.iso"} if CD in needs and promised in keeps_cd else set())


@pytest.mark.parametrize(
    ("nodes", "strict", "targets"),
    [("n2", 0, {"n3"}), ("n3", 1, {"n2"}), ("n2,n3", 0, {"n2", "n3"}), ("n2,n3", 1, {None})],
)
async def test_the_outlook_and_the_failover_follow_a_negative_node_rule(
    nodes: str, strict: int, targets: set[str | None]
) -> None:
    cluster = Cluster()
    await cluster.set_up(SHARED, dict.fromkeys(NODES, offer()))
    rule = (
        f"node-affinity: away\n\tresources {SID}\n\tnodes {nodes}\n\taffinity negative\n\tstrict {strict}\n"
    )
    await cluster.write("ha/rules.cfg", rule)
    promised = cluster.outlook()
    assert promised in targets
    assert [each.target for each in (await cluster.lose_n1()).takeovers] == ([promised] if promised else [])


FILTERED = NIC.replace("\n", ",firewall=1\n")
POOR = msgspec.structs.replace(
    offer(), filtering=Filtering(frozenset({100}), tracks_bridges=False), has_spice=False,
    bridge_states={"vmbr1": Bridge("vmbr1")}, machines={"pc": "pc-i440fx-10.0"},
    machine_types=frozenset({"pc-i440fx-10.0"}),
)  # fmt: skip


@pytest.mark.parametrize(
    ("pending", "reason"),
    [
        (FILTERED, "it lacks nf_conntrack_bridge"),
        (FILTERED.replace(",bridge=vmbr1", ""), "can't be filtered without a bridge"),
        (NIC.replace("\n", ",mtu=9000,firewall=0\n"), "larger than the MTU of bridge 'vmbr1'"),
        ("args: -name 'open\n", "No closing quotation"),
        ("vga: qxl\n", "has no SPICE"),
        ("machine: pc-i440fx-2.4\n", "has no 'pc-i440fx-2.4'"),
        ("hotplug: memory\nnuma: 1\nmemory: 1100\n", "not possible with memory hotplug"),
        ("scsi1: nas:100/vm-100-disk-1.vmdk\n", "VMware's format"),
    ],
)
async def test_the_outlook_knows_what_a_start_would_refuse(pending: str, reason: str) -> None:
    cluster = Cluster()
    await cluster.set_up(SHARED + NIC.replace("\n", ",firewall=0\n"), dict.fromkeys(NODES, POOR))
    prospects = Prospects(cluster)
    assert not prospects.failover_shortages()
    await cluster.write(config_path("n1", 100), f"{SHARED}{NIC}[PENDING]\n{pending}")
    assert cluster.outlook() is None and reason in prospects.failover_shortages()[SID].message
    assert not prospects.outlooks()[0].stays(SID), "a migration applies no pending change"
    assert (await cluster.lose_n1()).takeovers, "on the dead node, nobody could mend the setting"


async def test_the_outlook_follows_a_refused_start_to_the_next_node() -> None:
    cluster = Cluster()
    await cluster.set_up(SHARED + FILTERED, dict.fromkeys(NODES, POOR))
    prospects = Prospects(cluster)
    assert prospects.failover_shortages()
    cluster.values[offers.KEY]["n3"] = offers.encode(offer())
    assert prospects.outlooks()[0].moves == {SID: "n3"}
    await cluster.write("ha/resources.cfg", "vm: 100\n\tmax_relocate 0\n")
    assert cluster.outlook() is None


async def test_a_local_cd_is_announced_as_lost_and_is_ejected() -> None:
    cluster = Cluster()
    await cluster.set_up(SHARED + CD, dict.fromkeys(NODES, offer(CD)))
    prospects = Prospects(cluster)
    (remark,) = prospects.remarks(prospects.situation(), {SID: "n2"})[SID]
    await cluster.lose_n1()
    assert cluster.booted_on("n2").disks["ide2"].file == "none"
    assert "so the drive is emptied" in remark and "so the drive is emptied" in cluster.log


async def test_a_guest_waits_for_a_missing_bridge_and_starts_when_it_appears() -> None:
    cluster = Cluster()
    await cluster.set_up(SHARED + NIC, dict.fromkeys(NODES, offer(NIC)))
    prospects = Prospects(cluster)
    assert "bridge 'vmbr1' does not exist on node 'n2'" in prospects.failover_shortages()[SID].message
    assert "bridge 'vmbr1' does not exist on node 'n2'" in (await cluster.lose_n1()).waiting[SID].sentence
    cluster.values[offers.KEY]["n3"] = offers.encode(offer())
    assert not prospects.failover_shortages()
    assert (await cluster.lose_n1()).takeovers[0].target == "n3"


async def test_a_guest_that_waits_for_a_new_disk_is_told_how_to_start_without_it() -> None:
    cluster = Cluster()
    await cluster.set_up(LOCAL + NEW_DISK, {}, ("n2",))
    reason = (await cluster.lose_n1()).waiting[SID].sentence
    assert "ide1: node 'n2' has no replica" in reason and "from its timeline" in reason


async def test_the_outlook_names_a_lost_snapshot_and_a_device_that_keeps_a_guest_from_migrating() -> None:
    cluster = Cluster()
    await cluster.set_up(f"{LOCAL}usb0: host=1-2\n[a]\n{LOCAL}", dict.fromkeys(NODES, offer()), ("n2",))
    await cluster.write("datacenter.cfg", "ha: shutdown_policy=migrate\n")
    prospects = Prospects(cluster)
    lost, _, pinned = prospects.remarks(prospects.situation(), {SID: "n2"})[SID]
    assert lost.startswith("Snapshot 'a' is not in the replica")
    assert pinned.startswith("It can't migrate before a shutdown. usb0 is a device")


@pytest.mark.parametrize(
    ("n2", "prefer", "chosen"),
    [
        (offer(NEW_CPU), Prefer.CURRENT, "n3"),
        (offer(NEW_CPU), Prefer.BEST, "n2"),
        (msgspec.structs.replace(offer(), accelerator="tcg"), Prefer.BEST, "n3"),
    ],
)
async def test_a_lesser_processor_is_the_second_choice(n2: Offer, prefer: Prefer, chosen: str) -> None:
    cluster = Cluster()
    await cluster.set_up(f"{SHARED}cpu: host\n", {"n1": offer(), "n2": n2, "n3": offer()})
    resources, status = cluster.crm._facts.resources(), Status(State.STARTED, "n1", running=True)
    board = Board([Node("n2"), Node("n3")], resources, Constraints(), Scheduler())
    assert board.choose(SID, status, prefer) == chosen
    assert board.without("n3").choose(SID, status, prefer) == "n2"


@pytest.fixture
def judged(monkeypatch: pytest.MonkeyPatch) -> list[tuple[int, str, Way]]:
    """Records the guest, the node and the way of each verdict that HA asks for."""
    calls = []

    def recording(guest: Guest, node: Target, way: Way) -> Verdict:
        calls.append((guest.config.vmid, node.name, way))
        return judge(guest, node, way)

    monkeypatch.setattr(fit, "judge", recording)
    return calls


async def test_a_guest_is_judged_again_only_if_something_changes_that_it_needs(
    judged: list[tuple[int, str, Way]],
) -> None:
    cluster = Cluster()
    await cluster.set_up(SHARED + NIC, dict.fromkeys(NODES, offer(CD)))
    await cluster.write(config_path("n1", 101), CD)
    await cluster.write("ha/resources.cfg", "vm: 100\n\nvm: 101\n")
    facts, published = GuestFacts(cluster), cluster.values[offers.KEY]

    def judged_in_a_round() -> set[tuple[int, str]]:
        judged.clear()
        facts.resources()
        return {(vmid, node) for vmid, node, _ in judged}

    assert judged_in_a_round() == {(100, "n2"), (101, "n2")}, "n3 is like n2"
    published["n3"] = offers.encode(offer())
    assert judged_in_a_round() == {(101, "n3")}, "only VM 101 uses the new ISO image"
    await cluster.write("storage.cfg", f"{STORAGES}\ndir: new\n\tpath /c\n")
    assert not judged_in_a_round()
    del published["n2"]
    members = [msgspec.structs.replace(m, online=m.name != "n2") for m in cluster.membership.members]
    cluster.set_membership(msgspec.structs.replace(cluster.membership, members=tuple(members)))
    assert not judged_in_a_round(), "a failover waits for this round"


async def test_adding_a_guest_judges_its_failover_once_for_each_node(
    judged: list[tuple[int, str, Way]],
) -> None:
    cluster = Cluster()
    await cluster.set_up(LOCAL, dict.fromkeys(NODES, offer()))
    await cluster.write("replication.cfg", "local: 100-0\n\ttarget n2\n")
    assert not assess(cluster, changes.read(cluster), SID, "n1").refusals
    assert [node for _, node, way in judged if way is Way.FAILOVER] == ["n2", "n3"]


@pytest.mark.parametrize("seed", range(20))
async def test_the_kept_answers_are_those_of_a_fresh_look_at_each_node(
    seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    chance, cluster = random.Random(seed), Cluster()
    disk = chance.choice([SHARED, LOCAL])

    def some(*items: str, share: float = 0.5) -> list[str]:
        return [item for item in items if chance.random() < share]

    def configuration() -> str:
        needs = some(NIC, CD, HOOK, chance.choice([NEW_CPU, "cpu: host\n"]), "usb0: host=1-2\n")
        pending = some(*needs, NEW_DISK, share=0.2)
        return "".join([disk, *(need for need in needs if need not in pending), "[PENDING]\n", *pending])

    await cluster.set_up(configuration(), dict.fromkeys(NODES, offer()), ("n2", "n3"))
    facts, copy = GuestFacts(cluster), cluster.values[announcement.KEY]["n2"]
    for _ in range(25):
        node = chance.choice(NODES)
        match chance.randrange(7):
            case 0:
                await cluster.write(config_path("n1", 100), configuration())
            case 1:
                options = some("\tnodes n1,n2\n", "\tnodes n1,n3\n", "\tdisable 1\n", share=0.3)[:1]
                line = chance.choice(["\tpath /a\n", "\tpath /b\n"])
                await cluster.write("storage.cfg", STORAGES.replace(line, "".join([line, *options])))
            case 2:
                cluster.values[announcement.KEY] = dict.fromkeys(some("n2", "n3", share=0.7), copy)
            case 3:
                cluster.values[offers.KEY].pop(node, None)
            case _:
                new = offer(*some(NIC, CD, HOOK, NEW_CPU, share=0.25))
                new = msgspec.structs.replace(new, accelerator=chance.choice(["kvm", "kvm", "tcg"]))
                cluster.values[offers.KEY][node] = offers.encode(new)
        with monkeypatch.context() as patch:
            patch.setattr(Demands, "profile", lambda self, name, offer, storages: name)
            fresh = GuestFacts(cluster).resources()[SID].fit
        assert facts.resources()[SID].fit == fresh


@pytest.mark.parametrize(
    ("vendors", "settings", "target", "warns"),
    [
        ("ABA", "", "n3", False),
        ("ABB", "", "n2", True),
        ("A A", "", "n2", False),
        ("ABB", "kvm: 0\n", "n2", False),
    ],
)
async def test_a_maintenance_keeps_the_processors_vendor_if_it_can(vendors, settings, target, warns) -> None:
    cluster = Cluster()
    offered = (Offer("kvm", processor=Processor(V3, vendor=vendor.strip())) for vendor in vendors)
    await cluster.set_up(SHARED + settings, dict(zip(NODES, offered, strict=True)))
    outlook = next(each for each in Prospects(cluster).outlooks() if each.node == "n1")
    assert (outlook.moves[SID], outlook.target(SID), SID in outlook.changes_vendor) == ("n2", target, warns)
    status = Status(State.STARTED, "n1", seen=True, running=True)
    nodes = {name: Node(name) for name in NODES} | {"n1": Node("n1", mode=Mode.MAINTENANCE)}
    facts = Facts(nodes, cluster.crm._facts.resources(), changes.read(cluster).constraints(tuple(NODES)))
    record = ManagerStatus({SID: status}, dict.fromkeys(NODES, NodeState.ONLINE))
    assert decide(record, facts).status.resources[SID].target == target

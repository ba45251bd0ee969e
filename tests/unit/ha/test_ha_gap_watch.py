"""Tests the warnings about changes of the cluster's votes, and who gets to see a warning."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest
from driven_clock import elapse
from memory_store import MemoryStore

from kvorum.cluster.qdevice import vote
from kvorum.core import clock
from kvorum.core.reconciler import running
from kvorum.guests.model.registry import config_path
from kvorum.ha import closing
from kvorum.ha.fencing.departure import shutdown_record_path
from kvorum.ha.model import Mode
from kvorum.ha.outlook.gap_watch import GapWatch
from kvorum.ha.outlook.prospects import Prospects
from kvorum.ha.outlook.protection import Gap, Gaps, Kind
from kvorum.ha.status.reports import CRM, LRM, CrmReport, LrmReport, encode
from kvorum.replication.records.freshness import Freshness
from kvorum.replication.records.reports import Report, SyncState
from kvorum.store import Member, Membership
from kvorum.store.corosync import ConfiguredNode
from kvorum.store.corosync.configuration import new_cluster

DEVICE = "quorum {\n  device {\n    model: net\n    votes: 1\n    net {\n      host: 192.0.2.9\n    }\n  }\n"
RESET = "If n2 fails, HA can't start guests, because the other nodes have no majority. n1 is reset"


class Cluster(MemoryStore):
    """VM 100 runs under HA on n1, whose watchdog is armed."""

    def __init__(self, *names: str) -> None:
        members = tuple(Member(name, id, f"192.0.2.{id}", True, 1) for id, name in enumerate(names, 1))
        super().__init__("n1", Membership("home", members, True, 1))
        self.values = {
            LRM: {
                name: encode(LrmReport("active" if name == "n1" else "idle", Mode.ACTIVE, 1))
                for name in names
            },
            CRM: dict.fromkeys(names, encode(CrmReport(1))),
        }

    def published(self, key: str) -> Mapping[str, bytes]:
        return self.values.get(key, {})

    async def vote(self, count: int, *, device: bool = False) -> None:
        first, *others = (ConfiguredNode(f"n{id}", id, 1, {0: f"192.0.2.{id}"}) for id in range(1, count + 1))
        configuration = new_cluster("home", first)
        for other in others:
            configuration = configuration.with_node(other)
        await self.write(
            "corosync.conf", configuration.text.replace("quorum {\n", DEVICE if device else "quorum {\n")
        )
        await self.write(config_path("n1", 100), "memory: 32\n")
        await self.write("ha/resources.cfg", "vm: 100\n")

    def observe(self, *paths: str) -> Callable[[], Sequence[str]]:
        """Begins a call of a user who may audit these paths."""
        context: Any = SimpleNamespace(allowed=lambda path, privilege: path in paths)
        return GapWatch(self, Prospects(self), print).begin(context, [])


async def test_the_removal_of_a_third_node_names_the_node_that_would_be_reset() -> None:
    cluster = Cluster("n1", "n2", "n3")
    await cluster.vote(3)
    warnings = cluster.observe("/")
    await cluster.vote(2)
    assert [text[:6] for text in warnings()] == ["If n1 ", "If n2 "] and warnings()[1].startswith(RESET)


async def test_a_qdevice_that_is_off_or_removed_is_a_gap() -> None:
    cluster = Cluster("n1", "n2")
    await cluster.vote(2, device=True)
    gaps = Gaps(cluster, Prospects(cluster))
    assert not gaps.find()
    warnings = cluster.observe("/")
    cluster.values[vote.KEY] = {"n1": b"0"}
    assert gaps.find()[-1].sentence.startswith(RESET)
    del cluster.values[vote.KEY]
    await cluster.vote(2)
    assert warnings()[-1].startswith(RESET)


async def test_a_user_is_warned_only_about_what_the_user_may_audit() -> None:
    cluster = Cluster("n1", "n2", "n3")
    await cluster.vote(3)
    tenant, stranger = cluster.observe("/vms/100"), cluster.observe("/vms/200")
    await cluster.vote(2)
    await cluster.write(config_path("n1", 100), "usb0: host=1-2\n")
    (warning,) = tenant()
    assert warning.startswith("vm:100 can't migrate") and not stranger()


async def test_a_warning_says_nothing_about_another_tenants_guest() -> None:
    cluster = Cluster("n1", "n2", "n3")
    await cluster.vote(3)
    await cluster.write(config_path("n1", 101), "usb0: host=1-2\n")
    await cluster.write("ha/resources.cfg", "vm: 100\n\nvm: 101\n")
    tenant, owner = cluster.observe("/vms/100"), cluster.observe("/vms/100", "/vms/101")
    await cluster.write(
        "ha/rules.cfg", "resource-affinity: r\n\tresources vm:100,vm:101\n\taffinity positive\n"
    )
    (warning,) = tenant()
    assert warning.startswith("vm:100 can't migrate") and "101" not in warning and "usb0" not in warning
    assert "together with vm:101" in owner()[0]


async def test_no_guest_is_promised_to_a_node_that_shuts_down() -> None:
    cluster = Cluster("n1", "n2", "n3")
    await cluster.vote(3)
    prospects = Prospects(cluster)
    cluster.values[LRM]["n2"] = encode(LrmReport("idle", Mode.SHUTDOWN, 1))
    assert prospects.outlooks()[0].moves == {"vm:100": "n3"}
    cluster.values[closing.CLUSTER_KEY] = {"n3": closing.BUSY}
    await cluster.write(shutdown_record_path("n1"), "{}")
    assert not prospects.outlooks()[0].moves and not Gaps(cluster, prospects).find()


async def test_only_a_gap_that_lasts_is_logged_and_only_once() -> None:
    cluster, logged = Cluster("n1", "n2", "n3"), list[str]()
    async with running(GapWatch(cluster, Prospects(cluster), logged.append).reconciler):
        await elapse(60)
        assert not clock.current()._alarms
        await cluster.vote(3)
        for seconds, count in ((4, 0), (60, 1)):
            await elapse(28 - clock.now() % 10)
            await cluster.write(config_path("n1", 100), "usb0: host=1-2\n")
            await elapse(seconds)
            await cluster.write(config_path("n1", 100), "memory: 32\n")
            assert len(logged) == count


async def test_a_start_on_the_last_node_does_not_warn_that_the_others_are_offline() -> None:
    cluster = Cluster("n1", "n2")
    await cluster.vote(2, device=True)
    members = (Member("n1", 1, "192.0.2.1", True, 1), Member("n2", 2, "192.0.2.2", False, 1))
    cluster.set_membership(Membership("home", members, True, 2))
    await cluster.write("ha/resources.cfg", "vm: 100\n\tstate ignored\n")
    gaps = Gaps(cluster, Prospects(cluster))
    assert not gaps.of_guest(100)
    warnings = GapWatch(cluster, Prospects(cluster), print).begin(Mock(), [100])
    await cluster.write("ha/resources.cfg", "vm: 100\n")
    assert [gap.code for gap in gaps.of_guest(100)] == ["alone"] and not warnings()


async def test_a_self_tests_vm_has_no_gaps() -> None:
    cluster, vmid = Cluster("n1", "n2", "n3"), 999990693
    await cluster.vote(3)
    await cluster.write(config_path("n1", vmid), "memory: 32\n")
    await cluster.write("ha/resources.cfg", f"vm: {vmid}\n")
    warnings, gaps = cluster.observe(f"/vms/{vmid}"), Gaps(cluster, Prospects(cluster))
    await cluster.write(config_path("n1", vmid), "scsi0: local:1/a.raw\n")
    assert "can't start on another node" in warnings()[0] and gaps.of_guest(vmid)
    await cluster.write(f"selftest/{vmid}-{vmid}.json", "{}")
    assert not (warnings() or gaps.find() or gaps.of_guest(vmid))


@pytest.mark.parametrize(
    ("before", "after", "count"),
    [("stopped", "catching-up", 0), ("stopped", "alone", 1), ("in-sync", "catching-up", 1)],
)
async def test_a_start_does_not_warn_of_a_replica_that_is_coming_into_sync(
    monkeypatch: pytest.MonkeyPatch, before: str, after: str, count: int
) -> None:
    cluster, state = Cluster("n1", "n2", "n3"), before
    await cluster.vote(3)
    gap = Gap("too-old", "It is not in sync.", kind=Kind.STAYS_OFF, sid="vm:100", node="n1")
    monkeypatch.setattr(Gaps, "of_guest", Mock(side_effect=[[], [gap]]))
    prospects = Mock(replicas=lambda vmid: [Freshness("100-0", 100, "n2", 1, sync=Report(SyncState(state)))])
    warnings = GapWatch(cluster, prospects, print).begin(Mock(), [100])
    state = after
    assert len(warnings()) == count

"""Tests how a node follows the cluster's corosync.conf: joint reload, rollback and catching up."""

from __future__ import annotations

import asyncio
import threading
import traceback
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import pytest
from built import Nobody
from driven_clock import elapse
from memory_store import MemoryStore
from stand_ins import Everything, Lines

from kvorum.api.declaration import Context, Identity, Peers, Services
from kvorum.cluster.config import catch_up as config_catch_up
from kvorum.cluster.config import local_corosync
from kvorum.cluster.config import sync as config_sync
from kvorum.cluster.config.adoption import MAX_IN_A_ROW, AutoVersionRecord
from kvorum.cluster.config.local_corosync import LocalCorosync
from kvorum.cluster.config.manual_edits import RUNS_KEY
from kvorum.cluster.config.own_versions import WRITTEN_KEY
from kvorum.cluster.config.rollback import ROLLBACK_AFTER_S, SETTLE_S, CorosyncState
from kvorum.cluster.config.sync import STAGED_KEY, UNLOADABLE_KEY, VERSION_KEY, CorosyncConfiguration
from kvorum.cluster.host import Host
from kvorum.cluster.join.create_join import Cluster, cluster_on
from kvorum.cluster.leave import removed
from kvorum.cluster.links.pending_change import FILE, PendingLinkChange
from kvorum.cluster.links.readdress import Readdress
from kvorum.cluster.methods import votes
from kvorum.cluster.methods.votes import NewVotes, Votes
from kvorum.cluster.qdevice.device import Device, with_device
from kvorum.cluster.saga import State
from kvorum.core.background import cancelled_on_exit
from kvorum.core.errors import Conflict, DeadlineExceeded, KvorumError, ParameterError, Unreachable
from kvorum.core.paths import Paths
from kvorum.core.reconciler import until
from kvorum.server.cluster_files import CLUSTER_FILES
from kvorum.store import Member, Membership
from kvorum.store.corosync import Configuration, ConfiguredNode, CorosyncBusy, CorosyncGone, Running
from kvorum.store.corosync.configuration import new_cluster
from kvorum.store.fuse.corosync_conf import REFUSED

N1, N2 = Member("n1", 1, "10.0.0.1", True), Member("n2", 2, "10.0.0.2", True, 1)
OLD = (
    new_cluster("home", ConfiguredNode("n1", 1, 2, {0: "10.0.0.1"}))
    .with_node(ConfiguredNode("n2", 2, 1, {0: "10.0.0.2"}))
    .with_version(5)
)
NEW = OLD.with_votes("n1", 1).bumped()


class Corosync(LocalCorosync):
    """A fake of this node's Corosync. Like the real one, it can't change an address in place."""

    def __init__(self, host: Host) -> None:
        self.host, self.runs, self.reloads = host, Running.of(OLD), 0
        self.quorate, self.present = True, frozenset({1, 2})
        self.refuses = self.off = False

    def version(self) -> int | None:
        callers = {frame.f_code.co_name for frame, _ in traceback.walk_stack(None)}
        assert "check_trial" not in callers, "a frozen Corosync would block the event loop"
        return None if self.off else self.runs.version

    def running(self) -> Running | None:
        return None if self.off else self.runs

    def start(self) -> None:
        """Starts with the configuration on disk."""
        self.runs, self.off = self._on_disk(), False

    def reload(self) -> None:
        self.reloads += 1
        new = self._on_disk()
        running_addresses = {node.nodeid: node.addresses for node in self.runs.nodes}
        moved = any(
            running_addresses.get(node.nodeid, node.addresses) != node.addresses for node in new.nodes
        )
        if self.refuses or moved:
            raise KvorumError("corosync did not reload its configuration: no")
        self.runs = new

    def read_state(self) -> CorosyncState:
        return CorosyncState(self.version(), self.quorate, self.present)

    def _on_disk(self) -> Running:
        return Running.of(Configuration.read(self.host.configuration.read_text()))


class Others(Peers):
    def __init__(self, answers: Mapping[str, str]) -> None:
        self.answers = answers

    async def call(
        self, node: str, verb: str, path: str, parameters: Mapping[str, object] | None = None, *,
        timeout: float = 10.0,
    ) -> object:  # fmt: skip
        if node not in self.answers:
            raise Unreachable(f"can't reach node '{node}'")
        return self.answers[node]


@pytest.fixture
async def store() -> MemoryStore:
    store = MemoryStore("n1", Membership("home", (N1, N2), quorate=True, version=1, config_version=5))
    await store.write("corosync.conf", OLD.text)
    store._published.setdefault(VERSION_KEY, {})["n2"] = (b"99", 1e12)
    return store


@pytest.fixture
def cluster(store: MemoryStore, tmp_path: Path) -> Cluster:
    cluster = cluster_on(store, Paths.under(tmp_path), CLUSTER_FILES, lambda: None)
    cluster.host.write_authkey(b"secret")
    cluster.host.write_configuration(OLD.text)
    return cluster


@pytest.fixture
def corosync(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> Corosync:
    corosync = Corosync(cluster.host)
    monkeypatch.setattr(config_sync, "LocalCorosync", lambda: corosync)
    return corosync


def local(cluster: Cluster) -> Configuration:
    return Configuration.read(cluster.host.configuration.read_text())


def stored(store: MemoryStore) -> Configuration:
    file = store.read("corosync.conf")
    assert file is not None
    return Configuration.read(file.text)


async def test_a_change_is_reloaded_when_every_present_node_has_it_on_disk(
    store: MemoryStore, cluster: Cluster, corosync: Corosync, monkeypatch: pytest.MonkeyPatch
) -> None:
    store._published[VERSION_KEY]["n2"] = (b"5", 1e12)
    await store.write("corosync.conf", NEW.text)
    applying = asyncio.create_task(CorosyncConfiguration.of(cluster, Nobody(), print).apply_and_publish())
    await until(lambda: store.published(STAGED_KEY), on=[store.on_published(STAGED_KEY)])
    await asyncio.sleep(0.05)
    assert corosync.reloads == 0
    store.publish_for("n2", STAGED_KEY, b"6")
    await asyncio.wait_for(applying, config_sync.STAGE_S / 2)
    assert corosync.reloads == 1
    assert store.published(VERSION_KEY)["n1"] == b"6"


@pytest.mark.parametrize("other_node_takes_s", [0, 3, 60])
async def test_a_version_stays_on_trial_after_the_reload_however_long_the_other_nodes_took(
    store: MemoryStore,
    cluster: Cluster,
    corosync: Corosync,
    monkeypatch: pytest.MonkeyPatch,
    other_node_takes_s: int,
) -> None:
    store._published[VERSION_KEY]["n2"] = (b"5", 1e12)
    now = config_sync.time.monotonic()
    monkeypatch.setattr(config_sync.time, "monotonic", lambda: now)
    follower = CorosyncConfiguration.of(cluster, Nobody(), print)
    await store.write("corosync.conf", NEW.text)
    applying = asyncio.create_task(follower.apply_and_publish())
    await until(lambda: store.published(STAGED_KEY), on=[store.on_published(STAGED_KEY)])
    now += other_node_takes_s
    await elapse(other_node_takes_s)
    store.publish_for("n2", STAGED_KEY, b"6")
    await applying
    now += SETTLE_S - 0.5
    await follower.check_trial()
    assert (cluster.paths.state / "corosync-trial.json").exists()
    now += 1
    await follower.check_trial()
    assert not (cluster.paths.state / "corosync-trial.json").exists()


async def test_a_version_without_quorum_is_rolled_back_and_the_rollback_stored(
    store: MemoryStore, cluster: Cluster, corosync: Corosync, monkeypatch: pytest.MonkeyPatch
) -> None:
    notes: list[str] = []
    follower = CorosyncConfiguration.of(cluster, Nobody(), notes.append)
    await store.write("corosync.conf", NEW.text)
    await follower.apply_and_publish()
    corosync.quorate, corosync.present = False, frozenset({1})
    lost = Membership("home", (N1,), quorate=False, version=2, reason="no quorum")
    store.set_membership(lost)
    await follower.check_trial()
    assert corosync.runs.version == 6

    # The daemon restarts: the trial continues, and its timer starts again.
    follower = CorosyncConfiguration.of(cluster, Nobody(), notes.append)
    started_at = config_sync.time.monotonic()
    monkeypatch.setattr(config_sync.time, "monotonic", lambda: started_at + ROLLBACK_AFTER_S + 1)
    await follower.check_trial()
    assert corosync.runs.version == 7 and local(cluster).text == OLD.with_version(7).text
    await follower.check_trial()
    assert stored(store).config_version == 6, "the store can't be written yet"
    await follower.apply_and_publish()
    assert local(cluster).config_version == 7, "a rolled back version is not applied again"

    store.set_membership(Membership("home", (N1,), quorate=True, version=3))
    await follower.check_trial()
    assert stored(store).text == OLD.with_version(7).text
    assert "version 6 of corosync.conf was reverted" in store.published(REFUSED)["n1"].decode()
    await follower._auto_versions.note_refusals()
    await follower._auto_versions.note_refusals()
    assert len(notes) == 1
    assert not (cluster.paths.state / "corosync-trial.json").exists()


async def test_a_version_that_corosync_refuses_is_rolled_back_everywhere(
    store: MemoryStore, cluster: Cluster, corosync: Corosync
) -> None:
    corosync.refuses = True
    await store.write("corosync.conf", NEW.text)
    await CorosyncConfiguration.of(cluster, Nobody(), print).apply_and_publish()
    assert local(cluster).text == OLD.text, "the file on disk must match the running version"
    assert stored(store).text == OLD.with_version(7).text
    assert "corosync refused version 6" in store.published(REFUSED)["n1"].decode()


async def test_a_silent_corosync_has_refused_nothing(
    store: MemoryStore, cluster: Cluster, corosync: Corosync, monkeypatch: pytest.MonkeyPatch
) -> None:
    def silent() -> None:
        raise DeadlineExceeded("corosync on this node does not answer")

    await store.write("corosync.conf", NEW.text)
    follower = CorosyncConfiguration.of(cluster, Nobody(), print)
    with monkeypatch.context() as patch:
        patch.setattr(corosync, "version", silent)
        await follower.apply_and_publish()
    await follower.apply_and_publish()
    assert corosync.runs.version == NEW.config_version and stored(store).text == NEW.text


async def test_a_busy_corosync_is_asked_again_and_has_refused_nothing(
    store: MemoryStore, cluster: Cluster, corosync: Corosync, monkeypatch: pytest.MonkeyPatch
) -> None:
    reload = corosync.reload
    monkeypatch.setattr(Corosync, "reload", LocalCorosync.reload)  # the real reload; Corosync is busy twice
    busy = iter((True, True, False))

    class Busy:
        def __enter__(self) -> Busy:
            return self

        def __exit__(self, *_: object) -> None: ...

        def reload(self) -> None:
            if next(busy):
                raise CorosyncBusy("corosync_cfg_reload_config", "CS_ERR_TRY_AGAIN")
            reload()

    monkeypatch.setattr(local_corosync, "Cfg", Busy)
    await store.write("corosync.conf", NEW.text)
    follower = CorosyncConfiguration.of(cluster, Nobody(), print)
    await follower.apply_and_publish()
    assert corosync.runs.version == NEW.config_version and stored(store).text == NEW.text

    def ended() -> None:
        raise CorosyncGone("corosync_cfg_initialize", "CS_ERR_LIBRARY")

    newer = NEW.bumped()
    monkeypatch.setattr(local_corosync, "Cfg", ended)
    await store.write("corosync.conf", newer.text)
    await follower.apply_and_publish()
    assert local(cluster).text == stored(store).text == newer.text, "it is reloaded when corosync is back"


async def test_a_node_that_left_is_not_listed_again_whatever_corosync_runs(
    store: MemoryStore, cluster: Cluster, corosync: Corosync
) -> None:
    corosync.refuses = True
    without = OLD.without_node("n2").bumped()
    await store.write("corosync.conf", without.text)
    follower = CorosyncConfiguration.of(cluster, Nobody(), print)
    await follower.apply_and_publish()
    assert stored(store).text == local(cluster).text == without.text
    corosync.refuses = False
    await follower.apply_and_publish()
    assert corosync.runs.version == without.config_version


@pytest.mark.parametrize(
    ("answers", "version"),
    [
        ({"n2": OLD.with_version(9).text}, 9),
        ({"n2": OLD.with_version(4).text}, 5),
        ({"n2": OLD.with_version(9).text.replace("cluster_name: home", "cluster_name: other")}, 5),
        ({"n2": "totem {"}, 5),
        ({"n2": OLD.without_node("n1").with_version(9).text}, 5),
        ({}, 5),
    ],
)
async def test_a_node_that_was_off_takes_a_peers_newer_version(
    cluster: Cluster,
    corosync: Corosync,
    monkeypatch: pytest.MonkeyPatch,
    answers: dict[str, str],
    version: int,
) -> None:
    started: list[int] = []

    async def restart() -> None:
        started.append(local(cluster).config_version)

    monkeypatch.setattr(cluster.host, "restart_corosync", restart)
    follower = CorosyncConfiguration.of(cluster, Others(answers), print)
    await follower.catching_up.catch_up()
    assert not started, "corosync runs: nothing to catch up with"
    corosync.off = True
    await follower.catching_up.catch_up()
    assert local(cluster).config_version == version
    assert started == ([version] if version > 5 else [])


async def test_corosync_that_was_thrown_out_is_started_when_the_store_brought_the_version(
    store: MemoryStore, cluster: Cluster, corosync: Corosync, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Corosync has exited because it met the other nodes while it ran the outdated version 5.

    The new version has already arrived through the store, so no peer has a newer one. Corosync must be
    restarted all the same.
    """
    started: list[int] = []

    async def restart() -> None:
        started.append(local(cluster).config_version)

    monkeypatch.setattr(cluster.host, "restart_corosync", restart)
    corosync.off = True
    await store.write("corosync.conf", NEW.text)
    follower = CorosyncConfiguration.of(cluster, Others({"n2": NEW.text}), print)
    await follower.apply_and_publish()
    assert not started and local(cluster).text == NEW.text
    for _ in range(config_catch_up.MAX_STARTS + 1):
        await follower.catching_up.catch_up()
    assert started == [NEW.config_version] * config_catch_up.MAX_STARTS, "it is tried, but not for ever"


async def test_corosync_stays_off_while_this_node_leaves(
    store: MemoryStore, cluster: Cluster, corosync: Corosync, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A node that leaves the cluster may still have its last corosync.conf on trial.

    This must not cause a restart of Corosync, which would keep running as a cluster of one node.
    """
    started: list[int] = []

    async def restart() -> None:
        started.append(local(cluster).config_version)

    class BeginsMeanwhile(Others):
        async def call(self, *words: Any, **more: Any) -> object:
            await cluster.change_lock.acquire()
            return await super().call(*words, **more)

    monkeypatch.setattr(cluster.host, "restart_corosync", restart)
    corosync.off = True
    await store.write("corosync.conf", NEW.text)
    follower = CorosyncConfiguration.of(cluster, Others({"n2": NEW.text}), print)
    await follower.apply_and_publish()
    async with cluster.change_lock:
        await follower.catching_up.catch_up()
    cluster.journal.save("leave", State(), {})
    await follower.catching_up.catch_up()
    cluster.journal.clear()
    await CorosyncConfiguration.of(cluster, BeginsMeanwhile({"n2": NEW.text}), print).catching_up.catch_up()
    assert not started
    cluster.change_lock.release()
    await follower.catching_up.catch_up()
    assert started, "Corosync is started once no change is in progress"


@pytest.mark.parametrize("step", ["pause_for_readdress", "catch_up"])
async def test_the_follower_continues_after_an_error_in_catching_up(
    cluster: Cluster, corosync: Corosync, monkeypatch: pytest.MonkeyPatch, step: str
) -> None:
    follower, calls = CorosyncConfiguration.of(cluster, Nobody(), print), asyncio.Queue[None]()

    async def fails() -> None:
        calls.put_nowait(None)
        raise KvorumError("corosync did not report its members; try again")

    monkeypatch.setattr(follower.catching_up, step, fails)
    follow_task = asyncio.create_task(follower.follow())
    await asyncio.wait_for(calls.get(), 5)
    assert not follow_task.done()
    follow_task.cancel()


async def test_votes_change_in_steps_of_one_and_their_effect_is_reported(
    store: MemoryStore, cluster: Cluster, corosync: Corosync, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def wait_for_version(store: MemoryStore, version: int) -> list[str]:
        return []

    monkeypatch.setattr(votes, "wait_until_applied", wait_for_version)
    services = Services()
    services.add(Cluster, cluster)
    ctx = Context(store, services, Identity("root@pam"), Everything())
    log = Lines()
    work = await votes.set_votes(ctx, Votes(node="n1", votes=4))
    await work.run(log)
    assert stored(store).config_version == 7 and stored(store).nodes[0].votes == 4
    assert "n1 has 4 votes; the cluster has 5 votes, and quorum needs 3" in log.text
    assert "note: n1 has 4 of 5 votes" in log.text
    with pytest.raises(ParameterError, match="the cluster has no node 'n9', only n1, n2"):
        await votes.set_votes(ctx, Votes(node="n9", votes=1))


async def test_votes_that_cost_the_present_nodes_their_quorum_are_refused(store: MemoryStore) -> None:
    store.set_membership(Membership("home", (N1,), quorate=True, version=2))
    ctx = Context(store, Services(), Identity("root@pam"), Everything())
    with pytest.raises(Conflict, match="would have 1 of the 2 votes needed"):
        await votes.set_votes(ctx, Votes(node="n1", votes=1))
    assert stored(store).text == OLD.text


async def test_the_effect_of_new_votes_is_shown_before_they_are_changed(store: MemoryStore) -> None:
    ctx = Context(store, Services(), Identity("root@pam"), Everything())
    forecast = await votes.forecast(ctx, NewVotes(node="n2", votes=2))
    assert (forecast["total"], forecast["needed"], forecast["present"]) == (4, 3, 4)
    assert [caution["kind"] for caution in forecast["cautions"]] == ["same-votes", "one-link"]
    assert forecast["refusals"] == []
    store.set_membership(Membership("home", (N1,), quorate=True, version=2))
    forecast = await votes.forecast(ctx, NewVotes(node="n1", votes=0))
    assert ["would have 1 of the 2 votes needed" in refusal for refusal in forecast["refusals"]] == [True]
    assert stored(store).text == OLD.text, "a forecast changes nothing"
    with pytest.raises(ParameterError, match="the cluster has no node 'n9', only n1, n2"):
        await votes.forecast(ctx, NewVotes(node="n9", votes=1))


THREE = OLD.with_node(ConfiguredNode("n3", 3, 1, {0: "10.0.0.3"}))


@pytest.mark.parametrize(
    ("text", "kinds"),
    [
        (with_device(THREE, Device("10.0.0.9", "lms", 2)).text, ["one-link"]),
        (with_device(THREE, Device("10.0.0.9", "ffsplit", 1)).text, ["device-odd-nodes", "one-link"]),
        (
            OLD.text.replace("quorum {", "quorum {\n  two_node: 1"),
            ["one-link", "two-node-option", "wait-for-all"],
        ),
    ],
    ids=["lms", "ffsplit", "two_node"],
)
async def test_advice_on_votes_considers_the_quorum_settings(
    store: MemoryStore, text: str, kinds: list[str]
) -> None:
    await store.write("corosync.conf", text)
    ctx = Context(store, Services(), Identity("root@pam"), Everything())
    forecast = await votes.forecast(ctx, NewVotes(node="n1", votes=1))
    assert [caution["kind"] for caution in forecast["cautions"]] == kinds


async def test_votes_stop_where_a_node_does_not_follow(
    store: MemoryStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def late(store: MemoryStore, version: int) -> list[str]:
        return ["n2"]

    monkeypatch.setattr(votes, "wait_until_applied", late)
    with pytest.raises(KvorumError, match="corosync on n2 does not run version 6"):
        await votes.change_votes(store, Votes(node="n1", votes=5), "root@pam", Lines())
    assert stored(store).nodes[0].votes == 3


# Another address on link 0


def moving() -> Readdress:
    listed = OLD.node("n1")
    assert listed is not None
    return Readdress.of(OLD, listed, "10.0.0.11")


WITHOUT_N1 = OLD.without_node("n1").bumped()
READDRESSED = Configuration.read(OLD.text.replace("10.0.0.1\n", "10.0.0.11\n")).with_version(7)


@pytest.fixture
def stopped(cluster: Cluster, corosync: Corosync, monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """Returns a list that records each pause and restart of Corosync's systemd unit."""
    done: list[str] = []

    async def pause(self: Host) -> None:
        """Stops Corosync but leaves it enabled, so it also starts after a power cut."""
        done.append("pause")
        corosync.off = True

    async def restart(self: Host) -> None:
        done.append("restart")
        corosync.start()

    monkeypatch.setattr(Host, "pause_corosync", pause)
    monkeypatch.setattr(Host, "restart_corosync", restart)
    return done


async def test_a_node_stops_corosync_until_the_others_list_its_new_address(
    store: MemoryStore, cluster: Cluster, corosync: Corosync, stopped: list[str]
) -> None:
    others = Others({})
    follower = CorosyncConfiguration.of(cluster, others, print)
    await follower.catching_up.pause_for_readdress()
    assert stopped == []
    await store.write(FILE, PendingLinkChange(moving(), "n2").text())
    await store.write("corosync.conf", WITHOUT_N1.text)
    await follower.apply_and_publish()
    await follower.catching_up.pause_for_readdress()
    await follower.catching_up.catch_up()
    assert stopped == ["pause"] and local(cluster).text == OLD.text
    assert follower._poll_interval_s() == config_sync.TRIAL_EVERY_S, "the follower now polls often"
    others.answers = {"n2": WITHOUT_N1.text}
    await follower.catching_up.catch_up()
    assert stopped == ["pause"]
    others.answers = {"n2": READDRESSED.text}
    await follower.catching_up.catch_up()
    await follower.catching_up.pause_for_readdress()
    assert stopped == ["pause", "restart"] and local(cluster).text == READDRESSED.text


async def test_a_node_stops_corosync_for_its_new_address_even_if_corosync_hangs(
    store: MemoryStore, cluster: Cluster, corosync: Corosync, stopped: list[str], monkeypatch
) -> None:
    """Otherwise a node that has dropped it keeps the others' Corosync hanging, even on a sound network."""
    has_ended = threading.Event()

    def hang() -> None:
        assert threading.current_thread() is not threading.main_thread(), "the event loop would hang"
        has_ended.wait(30)

    for call in ("version", "running"):
        monkeypatch.setattr(corosync, call, hang)
    monkeypatch.setattr(config_catch_up, "ASK_S", 0.01)
    await store.write(FILE, PendingLinkChange(moving(), "n2").text())
    await store.write("corosync.conf", WITHOUT_N1.text)
    step = asyncio.create_task(CorosyncConfiguration.of(cluster, Others({}), print)._step())
    try:
        assert await until(lambda: list(stopped), every_s=0.01, within_s=10) == ["pause"]
    finally:
        has_ended.set()
        await step


async def test_a_node_that_is_no_part_of_an_unended_change_stays(
    store: MemoryStore, cluster: Cluster, corosync: Corosync, stopped: list[str]
) -> None:
    listed = OLD.node("n2")
    assert listed is not None
    await store.write(FILE, PendingLinkChange(Readdress.of(OLD, listed, "10.0.0.22"), "n1").text())
    await store.write("corosync.conf", OLD.without_node("n2").bumped().text)
    await CorosyncConfiguration.of(cluster, Nobody(), print).catching_up.pause_for_readdress()
    assert stopped == []


@pytest.mark.parametrize("moved", ["n1", "n2"])
async def test_a_node_that_has_missed_a_new_address_follows_the_others(
    store: MemoryStore, cluster: Cluster, corosync: Corosync, stopped: list[str], moved: str
) -> None:
    """It has rejoined over another link. The other node's state arrives late, and one version at a time."""
    change = Readdress.of(OLD, OLD.node(moved), "10.0.0.33")
    between = change.next_version(OLD)
    final = change.next_version(between)
    follower = CorosyncConfiguration.of(cluster, Nobody(), print)
    await store.write("corosync.conf", final.text)
    del store._published[VERSION_KEY]["n2"]
    for runs in (OLD, between, final):
        await follower.apply_and_publish()
        assert (stored(store).text, local(cluster).text, stopped) == (final.text, OLD.text, [])
        store.publish_for("n2", VERSION_KEY, str(runs.config_version).encode())
        store.publish_for("n2", RUNS_KEY, Running.of(runs).digest().encode())
    await follower.apply_and_publish()
    assert (stored(store).text, local(cluster).text, stopped) == (final.text, final.text, ["restart"])


async def test_an_address_is_replaced_only_when_no_node_can_load_it(
    store: MemoryStore, cluster: Cluster, corosync: Corosync, stopped: list[str]
) -> None:
    follower, version = CorosyncConfiguration.of(cluster, Nobody(), print), READDRESSED.config_version
    await store.write("corosync.conf", READDRESSED.text)
    for unloadable in (version - 1, version):
        await follower.apply_and_publish()
        assert stored(store).text == READDRESSED.text
        assert store.published(UNLOADABLE_KEY)["n1"] == str(version).encode()
        store.publish_for("n2", UNLOADABLE_KEY, str(unloadable).encode())
    await follower.apply_and_publish()
    assert stored(store).nodes == OLD.nodes and stopped == []


async def test_a_node_follows_an_address_that_it_has_given_up_replacing(
    store: MemoryStore, cluster: Cluster, corosync: Corosync, stopped: list[str]
) -> None:
    follower, version = CorosyncConfiguration.of(cluster, Nobody(), print), READDRESSED.config_version
    await store.write("corosync.conf", READDRESSED.text)
    store.publish_for("n2", UNLOADABLE_KEY, str(version).encode())
    store.publish_for("n2", WRITTEN_KEY, AutoVersionRecord(version, MAX_IN_A_ROW).text())
    await follower.apply_and_publish()
    assert (stored(store).text, stopped) == (READDRESSED.text, [])
    store.publish_for("n2", RUNS_KEY, Running.of(READDRESSED).digest().encode())
    await follower.apply_and_publish()
    assert (local(cluster).text, stopped) == (READDRESSED.text, ["restart"])


@pytest.mark.parametrize("refused", [NEW, READDRESSED], ids=["by-corosync", "for-an-address"])
async def test_a_refused_version_is_replaced_once_the_store_takes_the_write(
    store: MemoryStore, cluster: Cluster, corosync: Corosync, monkeypatch, refused: Configuration
) -> None:
    async def unreachable(*_: object, **__: object) -> None:
        raise Unreachable("the store does not answer")

    corosync.refuses = True
    store.publish_for("n2", VERSION_KEY, b"5")
    store.publish_for("n2", STAGED_KEY, b"6")
    store.publish_for("n2", UNLOADABLE_KEY, str(refused.config_version).encode())
    await store.write("corosync.conf", refused.text)
    follower = CorosyncConfiguration.of(cluster, Nobody(), print)
    with monkeypatch.context() as patch:
        patch.setattr(store, "transact", unreachable)
        for _ in range(MAX_IN_A_ROW + 1):
            await follower.apply_and_publish()
    assert (stored(store).text, local(cluster).text) == (refused.text, OLD.text)
    await follower.apply_and_publish()
    assert stored(store).text == OLD.with_version(refused.config_version + 1).text


async def test_an_isolated_corosync_is_started_with_the_other_nodes_version(
    store: MemoryStore,
    cluster: Cluster,
    corosync: Corosync,
    stopped: list[str],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """This node has missed a change of its own address, so the other nodes expect it at the new address."""
    follower = CorosyncConfiguration.of(cluster, Others({"n2": READDRESSED.text}), print)
    store.set_membership(Membership("home", (N1,), quorate=False, version=2, reason="no quorum"))
    corosync.quorate = False
    await follower.catching_up.catch_up()
    assert stopped == [], "the node may only have to wait"
    started_at = config_sync.time.monotonic()
    monkeypatch.setattr(config_sync.time, "monotonic", lambda: started_at + config_catch_up.CUT_OFF_S + 1)
    corosync.quorate = True
    await follower.catching_up.catch_up()
    assert stopped == [], "corosync has quorum: the store follows by itself"
    corosync.quorate = False
    await CorosyncConfiguration.of(cluster, Others({"n2": OLD.text}), print).catching_up.catch_up()
    await follower.catching_up.catch_up()
    assert stopped == ["restart"] and local(cluster).text == READDRESSED.text


# Configurations activated by hand

MOVED = Configuration.read(OLD.text.replace("10.0.0.", "10.9.0.")).bumped()


def by_hand(cluster: Cluster, corosync: Corosync, text: str) -> None:
    """Simulates editing the file and restarting Corosync, on this node and on n2."""
    cluster.host.write_configuration(text)
    corosync.start()
    assert isinstance(cluster.store, MemoryStore)
    cluster.store._published[RUNS_KEY] = {"n2": (corosync.runs.digest().encode(), 1e12)}


async def test_a_newer_version_that_runs_on_all_nodes_is_stored(
    store: MemoryStore, cluster: Cluster, corosync: Corosync
) -> None:
    notes: list[str] = []
    follower = CorosyncConfiguration.of(cluster, Nobody(), notes.append)
    cluster.host.write_configuration(MOVED.text)
    await follower.apply_and_publish()
    await follower.manual_edits.adopt_running()
    assert (stored(store).text, corosync.reloads) == (OLD.text, 0), "the edit is only on disk so far"
    corosync.start()
    store._published[RUNS_KEY] = {"n2": (Running.of(OLD).digest().encode(), 1e12)}
    await follower.manual_edits.adopt_running()
    assert stored(store).text == OLD.text, "n2 has not been restarted yet"
    by_hand(cluster, corosync, MOVED.text)
    for _ in range(3):
        await follower.apply_and_publish()
        await follower.manual_edits.adopt_running()
    assert stored(store).text == MOVED.text and len(notes) == 1


async def test_an_edit_without_a_higher_version_is_stored_under_the_next_one(
    store: MemoryStore, cluster: Cluster, corosync: Corosync
) -> None:
    by_hand(cluster, corosync, MOVED.with_version(OLD.config_version).text)
    follower = CorosyncConfiguration.of(cluster, Nobody(), print)
    for _ in range(3):
        await follower.manual_edits.adopt_running()
        await follower.apply_and_publish()
        await follower.check_trial()
    assert stored(store).text == local(cluster).text == MOVED.text
    assert corosync.runs == Running.of(MOVED)


@pytest.mark.parametrize("steps", [1, 2, 3])
async def test_a_rollback_restores_the_running_version_and_not_the_file_on_disk(
    store: MemoryStore, cluster: Cluster, corosync: Corosync, steps: int
) -> None:
    """An administrator has changed the addresses by hand and restarted Corosync.

    Before the store adopts the new addresses, a command edits the store's old corosync.conf. The rollback of
    this edit must keep the addresses that Corosync runs with.
    """
    by_hand(cluster, corosync, MOVED.text)
    cluster.host.write_configuration(OLD.with_version(99).text)
    late = OLD.with_votes("n1", 1).with_version(OLD.config_version + steps)
    store.publish_for("n2", UNLOADABLE_KEY, str(late.config_version).encode())
    await store.write("corosync.conf", late.text)
    follower = CorosyncConfiguration.of(cluster, Nobody(), print)
    for _ in range(5):
        await follower.apply_and_publish()
        await follower.check_trial()
        await follower.manual_edits.adopt_running()
    assert stored(store).nodes == MOVED.nodes
    assert stored(store).config_version == late.config_version + 1 == corosync.runs.version
    assert local(cluster).text == stored(store).text


async def test_a_node_that_left_meanwhile_is_not_brought_back(
    store: MemoryStore, cluster: Cluster, corosync: Corosync
) -> None:
    by_hand(cluster, corosync, MOVED.text)
    await store.write("corosync.conf", OLD.without_node("n2").bumped().text)
    await store.write(removed.FILE, removed.added("[]", removed.Removed("n2", "AA", 1, "root@pam")))
    store.set_membership(Membership("home", (N1,), quorate=True, version=2))
    follower = CorosyncConfiguration.of(cluster, Nobody(), print)
    for _ in range(5):
        await follower.apply_and_publish()
        await follower.check_trial()
        await follower.manual_edits.adopt_running()
    assert stored(store).nodes == MOVED.without_node("n2").nodes == corosync.runs.nodes


async def test_automatic_versions_do_not_repeat_for_ever(
    store: MemoryStore, cluster: Cluster, corosync: Corosync
) -> None:
    """In this test, Corosync never matches the store, because it keeps its old nodes after every reload."""
    corosync.refuses = True
    follower = CorosyncConfiguration.of(cluster, Nobody(), print)
    text = NEW
    for attempt in range(3 * MAX_IN_A_ROW):
        await store.write("corosync.conf", text.text) if not attempt else None
        by_hand(cluster, corosync, MOVED.with_version(stored(store).config_version).text)
        corosync.runs = Running.of(
            MOVED.with_votes("n2", attempt + 5).with_version(stored(store).config_version)
        )
        store._published[RUNS_KEY] = {"n2": (corosync.runs.digest().encode(), 1e12)}
        await follower.manual_edits.adopt_running()
    assert stored(store).config_version == NEW.config_version + MAX_IN_A_ROW
    assert "write the correct version to /etc/pve/corosync.conf" in store.published(REFUSED)["n1"].decode()
    admins = stored(store).with_votes("n1", 4).bumped()
    await store.write("corosync.conf", admins.text)
    by_hand(cluster, corosync, MOVED.with_version(admins.config_version).text)
    await follower.manual_edits.adopt_running()
    assert stored(store).config_version == admins.config_version + 1, "an admin's change resets the count"


async def test_a_refusal_is_over_with_the_next_version(
    store: MemoryStore, cluster: Cluster, corosync: Corosync
) -> None:
    follower = CorosyncConfiguration.of(cluster, Nobody(), print)
    await store.publish(REFUSED, b"config_version is 5", 3600)
    for _ in range(2):
        await follower._auto_versions.note_refusals()
        assert store.published(REFUSED)["n1"]
    await store.write("corosync.conf", NEW.text)
    await follower._auto_versions.note_refusals()
    assert not store.published(REFUSED)["n1"]


async def test_a_node_with_a_different_file_of_the_same_version_adopts_the_clusters(
    store: MemoryStore, cluster: Cluster, corosync: Corosync
) -> None:
    """corosync.conf was edited by hand on this node only.

    The cluster then made a different change, which got the same version number.
    """
    by_hand(cluster, corosync, OLD.with_votes("n1", 4).bumped().text)
    await store.write("corosync.conf", NEW.text)
    store._published[RUNS_KEY] = {"n2": (Running.of(NEW).digest().encode(), 1e12)}
    follower = CorosyncConfiguration.of(cluster, Nobody(), print)
    for _ in range(2):
        await follower.apply_and_publish()
        await follower.manual_edits.adopt_running()
    assert corosync.runs == Running.of(NEW) and corosync.reloads == 1
    assert stored(store).text == local(cluster).text == NEW.text


@pytest.mark.parametrize("failing", ["adopt_running", "note_refusals"])
async def test_the_follower_continues_after_a_failed_step(
    cluster: Cluster, corosync: Corosync, monkeypatch: pytest.MonkeyPatch, failing: str
) -> None:
    follower = CorosyncConfiguration.of(cluster, Nobody(), print)

    async def fail() -> None:
        raise KvorumError("corosync.service failed to start")

    async def last_step() -> None:
        raise NotImplementedError

    monkeypatch.setattr(
        follower.manual_edits if failing == "adopt_running" else follower._auto_versions, failing, fail
    )
    monkeypatch.setattr(follower.catching_up, "catch_up", last_step)
    with pytest.raises(NotImplementedError):
        await follower._step()


async def test_a_refusal_by_the_store_is_logged_at_once(
    store: MemoryStore, cluster: Cluster, corosync: Corosync
) -> None:
    notes = asyncio.Queue[str]()
    follower = CorosyncConfiguration.of(cluster, Nobody(), notes.put_nowait)
    async with cancelled_on_exit(asyncio.create_task(follower.follow())):
        await until(lambda: store.published(RUNS_KEY), every_s=0.1)
        assert follower._poll_interval_s() is None
        await store.publish(REFUSED, b"no such node")
        assert await asyncio.wait_for(notes.get(), 1) == "no such node"


@pytest.mark.parametrize("configuration", [OLD, NEW], ids=["same", "newer"])
async def test_a_file_that_an_undone_change_removes_meanwhile_is_not_written_again(
    cluster: Cluster, store: MemoryStore, corosync: Corosync, monkeypatch, configuration: Configuration
) -> None:
    await store.write("corosync.conf", configuration.text)
    follower = config_sync.CorosyncConfiguration.of(cluster, Others({}), print)
    monkeypatch.setattr(follower._local, "effective_config", cluster.host.remove_configuration)
    assert follower.stage(store.read("corosync.conf")) is None
    assert not cluster.host.configuration.exists()

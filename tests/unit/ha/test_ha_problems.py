"""Tests HA's entries in the list of problems."""

from __future__ import annotations

import time
from pathlib import Path

import msgspec
import pytest
from memory_store import MemoryStore

from kvorum.core.paths import Paths
from kvorum.core.problems import Object, Severity
from kvorum.ha import problems
from kvorum.ha.daemons import fence_agents, late_resets, lease_losses
from kvorum.ha.daemons.cluster import Cluster
from kvorum.ha.daemons.freezer import Onset, Pausable, Paused
from kvorum.ha.fencing.ballots import Ballot
from kvorum.ha.model import Mode
from kvorum.ha.problems import fence_problems, reset_problems, watchdog_problems
from kvorum.ha.settings.config import FENCING, RESOURCES
from kvorum.ha.status.reports import LRM, LateReset, LrmReport, PauseReport, WatchdogReport, encode
from kvorum.monitoring.problems.notices import OWN_TYPE
from kvorum.store import Member, Membership

SLOW = '{"reset": 10, "reason": "It is slow."}'


async def reporting(problem: str = "") -> MemoryStore:
    store = MemoryStore("n1")
    await store.publish(
        LRM, encode(LrmReport("idle", Mode.ACTIVE, 1, watchdog=WatchdogReport(problem=problem)))
    )
    return store


async def test_a_node_lists_only_its_own_watchdog_and_only_while_ha_runs() -> None:
    without_ha, healthy = MemoryStore("n1"), await reporting()
    await without_ha.write(late_resets.path("n1"), SLOW)
    await healthy.write(late_resets.path("n2"), SLOW)
    assert await watchdog_problems(without_ha) == await watchdog_problems(healthy) == []


@pytest.mark.parametrize(("resources", "severity"), [("", Severity.WARNING), ("vm: 100\n", Severity.ERROR)])
async def test_a_missing_watchdog_is_an_error_once_ha_has_guests(resources: str, severity: Severity) -> None:
    store = await reporting("It has no watchdog device.")
    await store.write(RESOURCES, resources)
    (problem,) = await watchdog_problems(store)
    assert (problem.code, problem.severity, problem.object) == ("no-watchdog", severity, Object.node("n1"))
    assert problem.remedy.startswith("It has no watchdog device. Let the kernel load")


async def test_a_slow_watchdog_is_listed_with_the_wait_and_its_reason() -> None:
    store = await reporting()
    await store.write(late_resets.path("n1"), SLOW)
    (problem,) = await watchdog_problems(store)
    assert (problem.code, problem.severity) == ("slow-watchdog", Severity.NOTICE)
    assert problem.values == {"node": "n1", "seconds": 17, "reason": "It is slow."}
    assert "HA waits 17 s" in problem.message


@pytest.mark.parametrize("reason", [late_resets.INHERITED, "Its lease is longer for 'ha: timing=patient'."])
async def test_a_long_lease_during_the_upgrade_is_no_problem(reason: str) -> None:
    store = await reporting()
    await store.write(late_resets.path("n1"), msgspec.json.encode(LateReset(333.0, reason, 328.0)))
    assert await watchdog_problems(store) == [] and late_resets.unwanted(store, ["n1"]) == {}


@pytest.mark.parametrize(
    ("nodes", "state", "obstacle", "is_listed"),
    [(2, "active", "A NAS.", True), (2, "active", "", False), (2, "idle", "A NAS.", False),
     (1, "active", "A NAS.", False)],
)  # fmt: skip
async def test_a_node_that_would_be_reset_has_a_notice_with_the_reason(
    nodes: int, state: str, obstacle: str, is_listed: bool
) -> None:
    members = tuple(Member(f"n{id}", id, "", True) for id in range(1, nodes + 1))
    store = MemoryStore("n1", Membership("lab", members, True, 1))
    await store.publish(LRM, encode(LrmReport(state, Mode.ACTIVE, 0, pause=PauseReport(obstacle))), 60)
    found = [(each.code, each.severity, each.values) for each in await problems.pause_problems(store)]
    values = {"node": "n1", "reason": "A NAS.", "cause": ""}
    assert found == is_listed * [("ha-cannot-pause", Severity.NOTICE, values)]


@pytest.mark.parametrize("links", [1, 2])
async def test_only_a_node_with_one_link_is_advised_to_add_another(
    monkeypatch: pytest.MonkeyPatch, links: int
) -> None:
    use_links(monkeypatch, links)
    members = tuple(Member(f"n{id}", id, "", True) for id in (1, 2))
    store = MemoryStore("n1", Membership("lab", members, True, 1))
    await store.publish(LRM, encode(LrmReport("active", Mode.ACTIVE, 0, pause=PauseReport("A NAS."))), 60)
    (problem,) = await problems.pause_problems(store)
    assert problem.remedy.startswith("A NAS. ") and ("second link" in problem.remedy) == (links == 1)


async def test_the_paused_guests_of_a_node_are_one_problem_without_a_notification(tmp_path: Path) -> None:
    store, paths = MemoryStore("n1"), Paths.under(tmp_path)
    running = {100, 101, 200}
    assert await problems.paused_guests(store, paths, running.__contains__) == []
    paths.ha_pauses.mkdir(parents=True)
    for sid in ("ct:200", "ct:201", "vm:100", "vm:101"):
        paused = Paused(Pausable(sid, ""), Onset(1, 2, 3), is_killed=sid == "vm:101")
        paths.ha_pause(paused.guest.vmid).write_bytes(msgspec.json.encode(paused))
    (problem,) = await problems.paused_guests(store, paths, running.__contains__)
    assert problem.message.startswith("HA has paused VM 100, CT 200 on node n1 since ")
    assert OWN_TYPE[problem.code] == "ha-outage"
    assert await problems.paused_guests(store, paths, lambda _: False) == [], (
        "a guest that is off is not paused"
    )


async def reset_node(folder: Path, links: int, options: str, timing: str, age_s: float = 0.0) -> MemoryStore:
    loss = lease_losses.LeaseLoss(1, int(time.time() - age_s), links, timing)
    (folder / lease_losses.RESET).write_bytes(msgspec.json.encode(loss))
    store = MemoryStore("n1")
    await store.write("datacenter.cfg", f"ha: {options}\n")
    return store


def use_links(monkeypatch: pytest.MonkeyPatch, links: int) -> None:
    cluster = Cluster(Ballot(1, {"n1": 1}), {"n1": dict.fromkeys(range(links), "192.0.2.1")})
    monkeypatch.setattr(problems, "read_cluster", lambda store: cluster)


@pytest.mark.parametrize(("links", "cause"), [(1, "link"), (2, "")])
async def test_a_reset_names_the_remedies_that_are_left(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, links: int, cause: str
) -> None:
    use_links(monkeypatch, links)
    store = await reset_node(tmp_path, links, "shutdown_policy=migrate,timing=fast", "fast")
    (problem,) = await reset_problems(store, tmp_path)
    assert "could not pause" in problem.message and problem.values["cause"] == cause
    assert ("pvecm link add" in problem.remedy) == bool(cause)


@pytest.mark.parametrize(
    ("links", "options", "age_s"),
    [(2, "", 0), (1, "timing=usual", 0), (1, "", problems.RESET_SHOWN_S + 5)],
)
async def test_a_reset_leaves_the_list_with_a_choice_or_with_time(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, links: int, options: str, age_s: float
) -> None:
    use_links(monkeypatch, links)
    assert await reset_problems(await reset_node(tmp_path, 1, options, "", age_s), tmp_path) == []


@pytest.fixture
def agents(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Installs two agents that only describe themselves."""
    monkeypatch.setattr(fence_agents, "FOLDER", tmp_path)
    for name, automatic in (("fence_power", 0), ("fence_storage", 1)):
        actions = f'<action name="on" automatic="{automatic}"/><action name="off"/><action name="status"/>'
        (tmp_path / name).write_text(f"#!/bin/sh\necho '<agent>{actions}</agent>'\n")
        (tmp_path / name).chmod(0o755)


@pytest.mark.parametrize(
    ("node", "agent", "options", "code", "remedy"),
    [
        ("n2", "fence_power", "plug=1", "", ""),
        ("n1", "fence_absent", "plug=1", "", ""),  # a node never switches itself off
        ("n2", "fence_absent", "plug=1", "fence-agent-missing", "Run on n1: apt install fence-agents"),
        ("n2", "fence_storage", "plug=1", "fence-agent-unusable", "only cuts a node off"),
        ("n2", "fence_power", "network_fencing=1", "fence-agent-unusable", "option network_fencing"),
        ("n2", "fence_power", "api_token=hush", "fence-secret-readable", "ha-manager fence-set bmc"),
    ],
)
async def test_a_fence_device_is_listed_with_what_it_lacks(
    agents: None, node: str, agent: str, options: str, code: str, remedy: str
) -> None:
    store = MemoryStore("n1")
    await store.write(FENCING, f"device: bmc\n\tnode {node}\n\tagent {agent}\n\toptions {options}\n")
    problems = await fence_problems(store)
    assert [problem.code for problem in problems] == ([code] if code else [])
    assert all(remedy in problem.remedy for problem in problems)
    assert "hush" not in repr(problems)

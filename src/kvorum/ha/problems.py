"""Finds HA's entries for the list of problems: guests, and this node's watchdogs and fence agents."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

from kvorum.cluster.votes import taken_from_ha
from kvorum.core.errors import KvorumError
from kvorum.core.paths import Paths
from kvorum.core.problems import Case, Object, Problem, ProblemType, Severity, Trait, View
from kvorum.ha.daemons import fence_agents, late_resets
from kvorum.ha.daemons.cluster import chosen_timing, read_cluster
from kvorum.ha.daemons.freezer import Paused, read_all_paused
from kvorum.ha.daemons.lease_losses import last_reset
from kvorum.ha.fencing.fence_devices import FenceDevice, is_secret
from kvorum.ha.fencing.timing import Timing
from kvorum.ha.manager.waits import Cause, Wait
from kvorum.ha.model import Mode, Request, State, Status, label_of, type_of, vmid_of
from kvorum.ha.outlook.protection import Gap, Gaps, Kind
from kvorum.ha.settings.changes import ignored_guests, read_file, read_status
from kvorum.ha.settings.config import FENCING, RESOURCES, fence_devices, resources
from kvorum.ha.status.reports import crm_reports, lrm_reports
from kvorum.notifications.selftest_ids import is_selftest
from kvorum.store import Store

RESET_SHOWN_S = 3 * 86400
"""How long the list has a reset, unless the administrator changes the timing or the links."""

HA_WAITING = ProblemType(
    "ha-waiting",
    Severity.ERROR,
    values="vmid node reason cause",
    message="{guest} is unavailable, because HA can't recover it from node {node}.",
    remedy="{reason}",
    view=View(guest="summary"),
    cases={
        "replica": Case(
            page_message="{guest} is unavailable: no node that is online has a complete replica of it.",
            page_remedy="Start {node} again, or start the guest from another replica in its view.",
        ),
        "too-old": Case(
            page_message="{guest} is unavailable: its replica is older than HA may use.",
            page_remedy="Start {node} again. Or start the guest from the replica in its view, and lose the "
            "newer data.",
        ),
        "intact": Case(
            page_message="{guest} is unavailable: {node} was shut down, and has newer data than the replica.",
            page_remedy="Start {node} again. Or start the guest from the replica in its view, and lose the "
            "newer data.",
        ),
        "fence-agent": Case(
            page_message="{guest} is unavailable: no fence agent has switched {node} off.",
            page_remedy="Switch {node} off yourself, and confirm that in the banner.",
        ),
        "unprotected": Case(
            page_message="{guest} is unavailable: no watchdog protected it, so it may still run on {node}.",
            page_remedy="Switch {node} off yourself, and confirm that in the banner.",
        ),
    },
    manual="ha.md",
)
HA_ERROR = ProblemType(
    "ha-error",
    Severity.ERROR,
    values="vmid reason cause",
    message="HA has given up on {guest} after an error: {reason}.",
    remedy="Mend the cause. Then run 'ha-manager set {sid} --state disabled', and start the {noun} again.",
    page_remedy="Mend the cause. Then request “disabled” from HA, and after that “started”.",
    button="ha",
    view=View(guest="tasks"),
    cases={
        "start": Case(
            message="{guest} could not start: {reason}.",
            remedy="Mend the cause, and start the {noun}.",
            page_remedy="Mend the cause first.",
            button="tryAgain",
        ),
    },
    manual="ha.md",
)
HA_NO_MAJORITY = ProblemType(
    "ha-no-majority",
    Severity.WARNING,
    values="node reason",
    message="If node {node} fails, the other nodes have no majority, and HA can't start guests.",
    remedy="{reason} Bring back the missing nodes, HA services or QDevice, or add a QDevice.",
    view=View(datacenter="ha"),
    traits=Trait.HINDERS_FAILOVER,
    manual="ha.md",
)
HA_IMMOVABLE = ProblemType(
    "ha-immovable",
    Severity.NOTICE,
    values="vmid node reason",
    message="{guest} can't migrate, so a maintenance does not move it off node {node}.",
    remedy="{reason}",
    view=View(guest="hardware"),
    manual="ha.md",
)
HA_NO_ROOM = ProblemType(
    "ha-no-room",
    Severity.WARNING,
    values="vmid node",
    message="If node {node} fails, no other node has enough free memory for {guest}.",
    remedy="Free memory on another node, or relax the {noun}'s rules.",
    view=View(datacenter="ha"),
    traits=Trait.HINDERS_FAILOVER,
    manual="ha.md",
)
HA_UNPROTECTED = ProblemType(
    "ha-unprotected",
    Severity.WARNING,
    values="vmid node reason cause",
    message="If node {node} fails, HA can't start {guest} on another node.",
    remedy="{reason}",
    button="protect",
    view=View(guest="hardware"),
    cases={
        "replica": Case(
            page_message="If node {node} fails, HA can't start {guest}, because no other node has a usable "
            "replica.",
            page_remedy="Protect the guest with a replica, or check its replication jobs.",
        ),
    },
    traits=Trait.RISKS_DATA | Trait.HINDERS_FAILOVER,
    manual="ha.md",
)
NO_WATCHDOG = ProblemType(
    "no-watchdog",
    Severity.WARNING,
    values="node reason",
    message="Node {node} can't arm a watchdog, so it can't run guests under HA.",
    remedy="{reason} Let the kernel load the module softdog ('modprobe softdog'), and leave its device to "
    "HA.",
    view=View(datacenter="ha"),
    traits=Trait.HINDERS_FAILOVER,
    manual="fencing.md",
)
SLOW_WATCHDOG = ProblemType(
    "slow-watchdog",
    Severity.NOTICE,
    values="node seconds reason",
    message="If node {node} fails, HA waits {seconds} s before it starts the node's guests elsewhere.",
    remedy="{reason} Let the kernel load the module softdog ('modprobe softdog'), and leave its device to "
    "HA.",
    view=View(datacenter="ha"),
    manual="fencing.md",
)
HEARTBEAT_PORT_CLOSED = ProblemType(
    "heartbeat-port-closed",
    Severity.WARNING,
    message=late_resets.DETOUR + " A failover takes longer, and a failure of Corosync can pause guests or "
    "reset nodes.",
    remedy="Let UDP port 5414 and IP fragments pass between all nodes.",
    view=View(datacenter="ha"),
    manual="cluster.md",
)
HA_CANNOT_PAUSE = ProblemType(
    "ha-cannot-pause",
    Severity.NOTICE,
    values="node reason cause",
    message="Node {node} can't pause its HA guests, so it is reset with all its guests if it loses its "
    "majority.",
    remedy="{reason} Mend that, or make sure that no single switch carries all links.",
    view=View(datacenter="ha"),
    cases={
        "link": Case(
            remedy="{reason} Mend that, or give the nodes a second link, so that a switch can restart."
        )
    },
    manual="fencing.md",
)
HA_PAUSED = ProblemType(
    "ha-paused",
    Severity.ERROR,
    values="node guests time",
    message="HA has paused {guests} on node {node} since {time}, because the node has no majority.",
    remedy="Check the network and the other nodes. The pause ends when the majority is back. If those nodes "
    "are lost for good, run 'pvecm adopt' on {node}.",
    view=View(datacenter="ha"),
    manual="fencing.md",
)
_CHECK_NETWORK = "Check whether a switch or router has restarted."
_UNTIL_IT_PAUSES = (
    "While the node can't pause, run 'ha-manager crm-command disarm-ha freeze' before planned work on the "
    "network."
)
RESET_BY_WATCHDOG = ProblemType(
    "reset-by-watchdog",
    Severity.WARNING,
    values="node time cause",
    message="HA's watchdog reset node {node} at {time}, because the node had lost contact with the others "
    "and could not pause its HA guests.",
    remedy=f"{_CHECK_NETWORK} {_UNTIL_IT_PAUSES}",
    view=View(datacenter="cluster"),
    cases={
        "link": Case(
            remedy=f"{_CHECK_NETWORK} A direct cable keeps the nodes in contact. To make it a link, run "
            f"'pvecm link add 1 CIDR'. {_UNTIL_IT_PAUSES}",
        ),
    },
    manual="fencing.md",
    note="It ends after three days, or when you change the timing or add a link.",
)
HA_IGNORED = ProblemType(
    "ha-ignored",
    Severity.NOTICE,
    values="vmid state",
    message="HA ignores {guest} since the cluster's rescue, so it has no failover.",
    remedy="When the missing nodes are back or removed, run 'ha-manager set {sid} --state {state}'.",
    page_remedy="When the missing nodes are back or removed, request “{state}” from HA.",
    view=View(datacenter="ha"),
    traits=Trait.HINDERS_FAILOVER,
    manual="ha.md",
    note="It becomes a warning when HA has a majority again.",
)
FENCE_SECRET_READABLE = ProblemType(
    "fence-secret-readable",
    Severity.WARNING,
    values="device options",
    message="The fence device {device} has a secret in /etc/pve/ha/fence.cfg: {options}.",
    remedy="Move it to where only root can read it: ha-manager fence-set {device}",
    view=View(datacenter="ha"),
    manual="fencing.md",
)
FENCE_AGENT_MISSING = ProblemType(
    "fence-agent-missing",
    Severity.WARNING,
    values="node agent fenced",
    message="Node {node} lacks the fence agent {agent}, so it can't switch {fenced} off.",
    remedy="Run on {node}: apt install fence-agents",
    view=View(datacenter="ha"),
    traits=Trait.HINDERS_FAILOVER,
    manual="fencing.md",
)
FENCE_AGENT_UNUSABLE = ProblemType(
    "fence-agent-unusable",
    Severity.WARNING,
    values="node agent fenced reason",
    message="Node {node} can't switch {fenced} off with the fence agent {agent}.",
    remedy="{reason}",
    view=View(datacenter="ha"),
    traits=Trait.HINDERS_FAILOVER,
    manual="fencing.md",
)


async def guest_problems(store: Store, gaps: Gaps) -> list[Problem]:
    """Returns the guests that HA can't run now, and the gaps in its protection.

    A node reports its own guests. All nodes report the guests of offline nodes, and the gaps of nodes.
    """
    elsewhere = set(store.membership.online) - {store.node}
    waits = {sid: wait for report in crm_reports(store).values() for sid, wait in report.waiting.items()}
    started = {
        sid
        for sid, each in resources(read_file(store, RESOURCES)).entries.items()
        if each.request is Request.STARTED
    }
    problems = [
        problem
        for sid, status in read_status(store).resources.items()
        if status.node not in elsewhere
        and (problem := _not_running(sid, status, waits.get(sid), shall_run=sid in started))
    ]
    return problems + [
        _of_gap(gaps.explained(gap))
        for gap in gaps.find()
        if gap.is_started and (gap.node == store.node or not gap.vmid)
    ]


def _not_running(sid: str, status: Status, wait: Wait | None, *, shall_run: bool) -> Problem | None:
    vmid, label, noun = vmid_of(sid), label_of(sid), type_of(sid).noun
    guest, node = Object.guest(vmid), status.node
    if status.state is State.ERROR:
        reason = status.error.rstrip(".") or f"see the {noun}'s tasks"
        if wait is not None and wait.cause == Cause.DAMAGED:
            reason = f"{wait.sentence} The last error was: {reason}."
            return HA_WAITING.at(guest, vmid=vmid, guest=label, node=node, reason=reason, cause=None)
        cause = "start" if status.could_not_start else None
        return HA_ERROR.at(guest, vmid=vmid, guest=label, noun=noun, sid=sid, reason=reason, cause=cause)
    if wait is not None and wait.cause == Cause.TOO_OLD and not shall_run:
        return None
    needs_confirmation = wait is not None and wait.cause in (Cause.UNPROTECTED, Cause.FENCE_AGENT)
    if status.state is not State.RECOVERY and not needs_confirmation:
        return None
    reason = wait.sentence if wait is not None else "See 'ha-manager status'."
    cause = str(wait.cause) if wait is not None else None
    return HA_WAITING.at(guest, vmid=vmid, guest=label, node=node, reason=reason, cause=cause)


def _of_gap(gap: Gap) -> Problem:
    vmid, node, guest = gap.vmid, gap.node, Object.guest(gap.vmid)
    label, noun = type_of(gap.sid).label(vmid), type_of(gap.sid).noun
    reason = replace(gap.origin, message=gap.message)
    match gap.kind:
        case Kind.MAJORITY:
            return HA_NO_MAJORITY.at(Object.cluster(), node=node, reason=gap.message)
        case Kind.IMMOVABLE:
            return HA_IMMOVABLE.at(guest, vmid=vmid, guest=label, node=node, reason=reason)
        case Kind.NO_ROOM:
            return HA_NO_ROOM.at(guest, vmid=vmid, guest=label, noun=noun, node=node)
        case _:
            return HA_UNPROTECTED.at(
                guest, vmid=vmid, guest=label, node=node, reason=reason, cause=str(gap.code)
            )


async def watchdog_problems(store: Store) -> list[Problem]:
    """Returns the problems of this node's watchdogs. There are none unless pve-ha-lrm runs here."""
    node = store.node
    if (report := lrm_reports(store).get(node)) is None:
        return []
    if reason := report.watchdog.problem:
        is_needed = bool(read_file(store, RESOURCES).file.sections)
        return [
            NO_WATCHDOG.at(
                Object.node(node), Severity.ERROR if is_needed else Severity.WARNING, node=node, reason=reason
            )
        ]
    if (late := late_resets.unwanted(store, [node]).get(node)) is None:
        return []
    if late_resets.DETOUR in late.reason:
        return [HEARTBEAT_PORT_CLOSED.at(Object.cluster())]
    seconds = round(Timing().wait_for(late.reset_s))
    return [SLOW_WATCHDOG.at(Object.node(node), node=node, seconds=seconds, reason=late.reason)]


async def pause_problems(store: Store) -> list[Problem]:
    """Returns the notice that this node would be reset instead of pausing its HA guests."""
    node, report = store.node, lrm_reports(store).get(store.node)
    if report is None or not report.is_armed or report.mode is Mode.DISARM or not report.pause_obstacle:
        return []
    if len(store.membership.nodes) < 2:  # a single node is always its own majority
        return []
    cause = "link" if len(read_cluster(store).links.get(node, ())) == 1 else ""
    return [HA_CANNOT_PAUSE.at(Object.node(node), node=node, reason=report.pause_obstacle, cause=cause)]


async def paused_guests(store: Store, paths: Paths, runs: Callable[[int], bool]) -> list[Problem]:
    """Returns the problem that HA has paused guests of this node. A guest that is off is only kept off."""
    paused = [each for each in read_all_paused(paths) if runs(each.guest.vmid) and _waits(store, each)]
    if not paused:
        return []
    guests = ", ".join(map(label_of, sorted((each.guest.sid for each in paused), key=vmid_of)))
    since = time.strftime("%H:%M:%S", time.localtime(min(each.onset.paused_at for each in paused)))
    return [HA_PAUSED.at(Object.node(store.node), node=store.node, guests=guests, time=since)]


def _waits(store: Store, paused: Paused) -> bool:
    return not (paused.is_killed or is_selftest(store, paused.guest.vmid))


async def reset_problems(store: Store, state_dir: Path) -> list[Problem]:
    """Returns the problem that the watchdog has reset this node of late, because it was cut off."""
    node, reset = store.node, await asyncio.to_thread(last_reset, state_dir)
    if reset is None or time.time() - reset.time > RESET_SHOWN_S:
        return []
    links = len(read_cluster(store).links.get(node, ()))
    if (reset.links, reset.timing) != (links, chosen_timing(store)):
        return []
    cause = "link" if links == 1 else ""
    at = time.strftime("%F %H:%M", time.localtime(reset.time))
    return [RESET_BY_WATCHDOG.at(Object.node(node), node=node, time=at, cause=cause)]


async def rescue_problems(store: Store) -> list[Problem]:
    """Returns the guests that HA ignores since a rescue. They are warnings once HA could have them back."""
    if not store.names(taken_from_ha.FOLDER):
        return []
    members = store.membership.members
    is_due = 2 * sum(each.votes for each in members if each.online) > sum(each.votes for each in members)
    return [
        HA_IGNORED.at(
            Object.guest(vmid),
            Severity.WARNING if is_due else Severity.NOTICE,
            vmid=vmid,
            state=state,
            guest=label_of(sid),
            sid=sid,
        )
        for vmid, sid in ignored_guests(read_file(store, RESOURCES)).items()
        if (state := taken_from_ha.former_state(store, vmid))
    ]


async def fence_problems(store: Store) -> list[Problem]:
    """Returns the problems of the fence devices. Any node may have to switch any other node off."""
    problems = []
    for device in fence_devices(read_file(store, FENCING)).entries.values():
        if names := ", ".join(filter(is_secret, device.options)):
            problems.append(FENCE_SECRET_READABLE.at(Object.cluster(), device=device.id, options=names))
        if device.node != store.node:
            problems += await _agent_problems(store.node, device)
    return problems


async def _agent_problems(node: str, device: FenceDevice) -> list[Problem]:
    try:
        await fence_agents.check_power_switch(device.agent, device.options)
    except fence_agents.MissingAgent:
        return [FENCE_AGENT_MISSING.at(Object.node(node), node=node, agent=device.agent, fenced=device.node)]
    except KvorumError as error:
        return [
            FENCE_AGENT_UNUSABLE.at(
                Object.node(node), node=node, agent=device.agent, fenced=device.node, reason=str(error)
            )
        ]
    return []

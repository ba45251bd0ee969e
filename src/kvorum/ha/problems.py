"""Finds HA's entries for the list of problems: watchdogs and fence agents of this node."""

from __future__ import annotations

from kvorum.core.errors import KvorumError
from kvorum.core.problems import Object, Problem, Severity
from kvorum.ha.changes import read_file
from kvorum.ha.config import FENCING, RESOURCES, fence_devices
from kvorum.ha.daemons import fence_agents, late_resets
from kvorum.ha.fence_devices import FenceDevice, is_secret
from kvorum.ha.reports import lrm_reports
from kvorum.ha.timing import Timing
from kvorum.store import Store

WATCHDOG_REMEDY = "Let the kernel load the module softdog ('modprobe softdog'), and leave its device to HA."


async def watchdog_problems(store: Store) -> list[Problem]:
    """Returns the problems of this node's watchdogs. There are none unless pve-ha-lrm runs here."""
    node = store.node
    if (report := lrm_reports(store).get(node)) is None:
        return []
    if reason := report.watchdog.problem:
        is_needed = bool(read_file(store, RESOURCES).file.sections)
        return [
            Problem(
                "no-watchdog",
                Severity.ERROR if is_needed else Severity.WARNING,
                Object.node(node),
                f"Node {node} can't arm a watchdog, so it can't run guests under HA.",
                f"{reason} {WATCHDOG_REMEDY}",
                {"node": node, "reason": reason},
            )
        ]
    if (late := late_resets.read(store, [node]).get(node)) is None:
        return []
    seconds = round(Timing().wait_for(late.reset_s))
    return [
        Problem(
            "slow-watchdog",
            Severity.NOTICE,
            Object.node(node),
            f"If node {node} fails, HA waits {seconds} s before it starts the node's guests elsewhere.",
            f"{late.reason} {WATCHDOG_REMEDY}",
            {"node": node, "seconds": seconds, "reason": late.reason},
        )
    ]


async def fence_problems(store: Store) -> list[Problem]:
    """Returns the problems of the fence devices. Any node may have to switch any other node off."""
    problems = []
    for device in fence_devices(read_file(store, FENCING)).entries.values():
        if names := ", ".join(filter(is_secret, device.options)):
            problems.append(
                Problem(
                    "fence-secret-readable",
                    Severity.WARNING,
                    Object.cluster(),
                    f"The fence device {device.id} has a secret in /etc/pve/ha/fence.cfg: {names}.",
                    f"Move it to where only root can read it: ha-manager fence-set {device.id}",
                    {"device": device.id, "options": names},
                )
            )
        if device.node != store.node:
            problems += await _agent_problems(store.node, device)
    return problems


async def _agent_problems(node: str, device: FenceDevice) -> list[Problem]:
    values: dict[str, str | int] = {"node": node, "agent": device.agent, "fenced": device.node}
    try:
        await fence_agents.check_power_switch(device.agent, device.options)
    except fence_agents.MissingAgent:
        return [
            Problem(
                "fence-agent-missing",
                Severity.WARNING,
                Object.node(node),
                f"Node {node} lacks the fence agent {device.agent}, so it can't switch {device.node} off.",
                f"Run on {node}: apt install fence-agents",
                values,
            )
        ]
    except KvorumError as error:
        return [
            Problem(
                "fence-agent-unusable",
                Severity.WARNING,
                Object.node(node),
                f"Node {node} can't switch {device.node} off with the fence agent {device.agent}.",
                str(error),
                {**values, "reason": str(error)},
            )
        ]
    return []

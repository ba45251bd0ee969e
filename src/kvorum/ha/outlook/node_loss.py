"""Predicts what happens to each guest of a node if the node fails, shuts down or reboots.

    loss = node_loss("n1", outlook, vmids, situation, survivors("n1", shape, situation))
    for guest in loss.guests:
        print(guest.vmid, guest.target or guest.why)

The module ``admission`` predicts where HA would restart the guests. This module combines that prediction with
a list of the guests that would stay off.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Set
from dataclasses import dataclass, field
from enum import StrEnum
from typing import NamedTuple

from kvorum.cluster.quorum import Rules, Shape
from kvorum.cluster.quorum.shape import has_quorum
from kvorum.core.findings import Finding
from kvorum.core.guest_types import GuestType
from kvorum.ha.agent import Policy
from kvorum.ha.model import Request, Resource, State, Status, sid_of, vmid_of
from kvorum.ha.outlook.admission import Outlook


class OnShutdown(StrEnum):
    """What happens to a node's HA guests when the node shuts down in an orderly way."""

    RECOVER = "recover"
    """The guests are stopped, and start on other nodes."""
    WAIT = "wait"
    """The guests are stopped, and start when the node returns."""
    MOVE = "move"
    """The guests move to other nodes first, and return later."""


_POLICY_OUTCOMES = {
    Policy.CONDITIONAL: (OnShutdown.RECOVER, OnShutdown.WAIT),
    Policy.FREEZE: (OnShutdown.WAIT, OnShutdown.WAIT),
    Policy.FAILOVER: (OnShutdown.RECOVER, OnShutdown.RECOVER),
    Policy.MIGRATE: (OnShutdown.MOVE, OnShutdown.MOVE),
}
"""Maps each shutdown policy to a pair: its outcome for a shutdown, and its outcome for a reboot."""

_STAYS_OFF = {
    "unmanaged": "It is not under HA, so it stays off until {node} is back.",
    "ignored": "HA is set to ignore it, so it stays off until {node} is back.",
    "error": (
        "HA stopped trying to run it after an error, so it stays off until somebody disables and starts it."
    ),
    "quorum": "The other nodes have no majority of the votes, so nothing starts until {node} is back.",
    "daemons": "HA does not run in the cluster, so it stays off until {node} is back.",
    "agents": "Too few of the other nodes run HA's services, so it stays off until {node} is back.",
    "unprotected": (
        "No watchdog protects it at present, so it stays off until {node} is back or is confirmed to be off."
    ),
    "disabled": "It is disabled in HA, so it stays on {node}.",
    "disarmed": "HA is disarmed, so it stays off until {node} is back.",
    "frozen": "HA does not act on it at present, so it stays off until {node} is back.",
}
_KEPT_OFF = frozenset({Request.STOPPED, Request.DISABLED})


class Fate(NamedTuple):
    """What happens to one guest if its node fails."""

    vmid: int
    target: str = ""
    """The node where the guest starts (empty if the guest stays off)."""
    why: Finding | None = None
    """Why the guest would stay off, or would not fit on its new node."""
    immovable: str = ""
    """Why the running guest would not migrate before a maintenance or a shutdown."""

    @property
    def cause(self) -> str:
        """A key of ``_STAYS_OFF``, an ``admission.Cause``, or "" if there is no problem."""
        return self.why.code if self.why else ""


class Reset(NamedTuple):
    """A healthy node that its watchdog would reset."""

    node: str
    guests: tuple[int, ...]
    """All guests that run there, including those that are not under HA."""
    reason: str
    """Why the node can't pause its HA guests instead, as a sentence."""


class Pause(NamedTuple):
    """A healthy node that would pause its HA guests."""

    node: str
    guests: tuple[int, ...]
    """The HA guests that run there."""


class Survivors(NamedTuple):
    """What the other nodes could do without one node."""

    quorate: bool
    """Whether they have a majority of the votes."""
    can_recover: bool
    """Whether enough of them run HA's services to take guests over."""
    resets: tuple[Reset, ...]
    pauses: tuple[Pause, ...] = ()


@dataclass(frozen=True, slots=True)
class Situation:
    """The cluster-wide state of HA that ``node_loss`` needs for its prediction."""

    resources: Mapping[str, Resource]
    statuses: Mapping[str, Status]
    policy: Policy = Policy.CONDITIONAL
    daemons: bool = True
    """Whether HA is running."""
    disarmed: bool = False
    lrms: frozenset[str] = frozenset()
    """The nodes that run pve-ha-lrm."""
    crms: frozenset[str] = frozenset()
    """The nodes that run pve-ha-crm."""
    armed: frozenset[str] = frozenset()
    """The nodes whose watchdog is armed."""
    running: Mapping[str, Collection[int]] = field(default_factory=dict)
    """The guests that run on each node."""
    containers: frozenset[int] = frozenset()
    pause_obstacles: Mapping[str, str] = field(default_factory=dict)
    """The nodes that can't pause their HA guests, each with the reason."""

    def sid(self, vmid: int) -> str:
        """Returns the resource id that a guest has, or would have under HA."""
        return sid_of(vmid, GuestType.CONTAINER if vmid in self.containers else GuestType.VM)


@dataclass(frozen=True, slots=True)
class Loss:
    """The consequences of the loss of a node."""

    node: str
    quorate: bool
    """Whether the remaining nodes would have a majority of the votes without the lost node."""
    guests: tuple[Fate, ...]
    shutdown: OnShutdown
    reboot: OnShutdown
    stopped: tuple[Fate, ...] = ()
    """The guests that are off. None of them starts, but HA may give one to another node."""
    resets: tuple[Reset, ...] = ()
    pauses: tuple[Pause, ...] = ()


def has_majority(shape: Shape, *, without: Set[str]) -> bool:
    """Returns whether the present nodes, apart from those in ``without``, have more than half of all votes.

    HA needs such a majority even if Corosync's options grant quorum with fewer votes.
    """
    plain = shape._replace(rules=Rules(), expected=None)
    return has_quorum(plain, plain.present_nodes - without, device=plain.device_present)


def survivors(node: str, shape: Shape, situation: Situation) -> Survivors:
    """Returns what the other nodes could do if ``node`` were lost."""
    if shape.device is not None and shape.device.guest_node == node:
        shape = shape._replace(device=shape.device._replace(present=False))
    others = shape.present_nodes - {node}
    # Only pve-ha-lrm confirms the heartbeats that renew a lease.
    has_lease = has_majority(shape, without={node, *(others - situation.lrms)})
    resets, pauses = [], []
    for name in () if has_lease else sorted(others & situation.armed):
        running = sorted(situation.running.get(name, ()))
        if reason := situation.pause_obstacles.get(name):
            resets.append(Reset(name, tuple(running), reason))
        else:
            managed = (vmid for vmid in running if situation.sid(vmid) in situation.statuses)
            pauses.append(Pause(name, tuple(managed)))
    return Survivors(
        has_majority(shape, without={node}),
        has_lease and bool(others & situation.crms),
        tuple(resets),
        tuple(pauses),
    )


def node_loss(
    node: str, outlook: Outlook | None, vmids: Collection[int], situation: Situation, others: Survivors
) -> Loss:
    """Returns what would happen to a node's guests if the node were lost.

    ``vmids`` are all guests of the node. ``Loss.guests`` has those that run or that HA is about to start. A
    guest whose requested state is ``stopped`` or ``disabled`` counts as off.
    """
    running_sids = {situation.sid(vmid) for vmid in situation.running.get(node, ())}
    resources = situation.resources
    sids = {sid for sid in running_sids if sid not in resources or resources[sid].request not in _KEPT_OFF}
    sids |= {
        sid
        for sid, resource in resources.items()
        if resource.node == node and resource.request is Request.STARTED
    }
    outlook = outlook or Outlook(node, {}, {})
    guests = tuple(_fate(sid, outlook, situation, others) for sid in sorted(sids, key=vmid_of))
    off = (sid for sid in map(situation.sid, sorted(vmids)) if sid not in sids)
    stopped = tuple(_fate(sid, outlook, situation, others) for sid in off)
    recovers = others.quorate and others.can_recover
    shutdown, reboot = _POLICY_OUTCOMES[situation.policy]
    if not recovers and shutdown is OnShutdown.RECOVER:
        shutdown = OnShutdown.WAIT
    if not recovers and reboot is OnShutdown.RECOVER:
        reboot = OnShutdown.WAIT
    if situation.disarmed or not situation.daemons:
        shutdown = reboot = OnShutdown.WAIT
    return Loss(node, others.quorate, guests, shutdown, reboot, stopped, others.resets, others.pauses)


def _fate(sid: str, outlook: Outlook, situation: Situation, others: Survivors) -> Fate:
    target, shortage = outlook.moves.get(sid, ""), outlook.shortages.get(sid) or outlook.left_behind.get(sid)
    status, cause = situation.statuses.get(sid), _stay_off_cause(sid, situation, others.quorate)
    if not cause and target and not others.can_recover:
        cause = "agents"
    elif not cause and target and (status is None or not status.seen or situation.resources[sid].is_mounted):
        cause = "unprotected"
    elif not cause and not target and shortage is None:
        cause = "frozen"
    if cause:
        target, shortage = "", Finding(cause, _STAYS_OFF[cause].format(node=outlook.node))
    return Fate(vmid_of(sid), target, shortage, outlook.stays(sid))


def _stay_off_cause(sid: str, situation: Situation, quorate: bool) -> str:
    resource, status = situation.resources.get(sid), situation.statuses.get(sid)
    if resource is None:
        return "unmanaged"
    if resource.request is Request.IGNORED:
        return "ignored"
    if resource.request is Request.DISABLED:
        return "disabled"
    if not situation.daemons:
        return "daemons"
    if situation.disarmed:
        return "disarmed"
    if status is not None and status.state is State.ERROR:
        return "error"
    return "" if quorate else "quorum"

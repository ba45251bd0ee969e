"""Predicts what happens to each guest of a node if the node fails, shuts down or reboots.

    loss = node_loss("n1", outlook, running, situation, quorate=True)
    for guest in loss.guests:
        print(guest.vmid, guest.target or guest.message)

The module ``admission`` predicts where HA would restart the guests. This module combines that prediction with
a list of the guests that would stay off.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass
from enum import StrEnum
from typing import NamedTuple

from kvorum.ha.admission import Outlook
from kvorum.ha.agent import Policy
from kvorum.ha.model import Request, Resource, State, Status, sid_of, vmid_of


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
    "disarmed": "HA is disarmed, so it stays off until {node} is back.",
    "frozen": "HA does not act on it at present, so it stays off until {node} is back.",
}
_KEPT_OFF = frozenset({Request.STOPPED, Request.DISABLED})


class Consequence(NamedTuple):
    """What happens to one guest if its node fails."""

    vmid: int
    target: str = ""
    """The node where the guest starts (empty if the guest stays off)."""
    cause: str = ""
    """Why the guest would stay off, or would not fit on its new node.

    The value is a key of ``_STAYS_OFF`` or an ``admission.Cause``, and is empty if there is no problem.
    """
    message: str = ""


@dataclass(frozen=True, slots=True)
class Situation:
    """The cluster-wide state of HA that ``node_loss`` needs for its prediction."""

    resources: Mapping[str, Resource]
    statuses: Mapping[str, Status]
    policy: Policy = Policy.CONDITIONAL
    daemons: bool = True
    """Whether HA is running."""
    disarmed: bool = False


@dataclass(frozen=True, slots=True)
class Loss:
    """The consequences of the loss of a node."""

    node: str
    quorate: bool
    """Whether the remaining nodes would have a majority of the votes without the lost node."""
    guests: tuple[Consequence, ...]
    shutdown: OnShutdown
    reboot: OnShutdown


def node_loss(
    node: str, outlook: Outlook | None, running: Collection[int], situation: Situation, *, quorate: bool
) -> Loss:
    """Returns what would happen to a node's guests if the node were lost.

    The result covers the guests that run on the node or that HA is about to start there. It leaves out guests
    whose requested state is ``stopped`` or ``disabled``. ``quorate`` is whether the other nodes have a
    majority of the votes.
    """
    running_sids = {sid_of(vmid) for vmid in running}
    resources = situation.resources
    sids = {sid for sid in running_sids if sid not in resources or resources[sid].request not in _KEPT_OFF}
    sids |= {
        sid
        for sid, resource in resources.items()
        if resource.node == node and resource.request is Request.STARTED
    }
    guests = tuple(_fate(sid, node, outlook, situation, quorate) for sid in sorted(sids, key=vmid_of))
    shutdown, reboot = _POLICY_OUTCOMES[situation.policy]
    if not quorate and shutdown is OnShutdown.RECOVER:
        shutdown = OnShutdown.WAIT
    if not quorate and reboot is OnShutdown.RECOVER:
        reboot = OnShutdown.WAIT
    return Loss(node, quorate, guests, shutdown, reboot)


def _fate(sid: str, node: str, outlook: Outlook | None, situation: Situation, quorate: bool) -> Consequence:
    vmid, cause = vmid_of(sid), _stay_off_cause(sid, situation, quorate)
    if cause:
        return Consequence(vmid, "", cause, _STAYS_OFF[cause].format(node=node))
    target = outlook.moves.get(sid, "") if outlook is not None else ""
    shortage = outlook.shortages.get(sid) if outlook is not None else None
    if shortage is not None:
        return Consequence(vmid, target, shortage.cause, shortage.message)
    return (
        Consequence(vmid, target)
        if target
        else Consequence(vmid, "", "frozen", _STAYS_OFF["frozen"].format(node=node))
    )


def _stay_off_cause(sid: str, situation: Situation, quorate: bool) -> str:
    resource, status = situation.resources.get(sid), situation.statuses.get(sid)
    if resource is None:
        return "unmanaged"
    if resource.request is Request.IGNORED:
        return "ignored"
    if not situation.daemons:
        return "daemons"
    if situation.disarmed:
        return "disarmed"
    if status is not None and status.state is State.ERROR:
        return "error"
    return "" if quorate else "quorum"

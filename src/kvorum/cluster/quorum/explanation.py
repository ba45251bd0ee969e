"""Explains a cluster's quorum: needed votes, missing voters, what may still fail, and what to do. Does no
I/O.

The web interface and ``pvecm status`` show the explanation. It also points out when the store and Corosync
disagree. The store can be read-only although Corosync has quorum (``kvorum.store.protocol.views``). The store
can also be writable for a moment after Corosync has lost quorum.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from kvorum.cluster.quorum.cautions import Caution, cautions
from kvorum.cluster.quorum.losses import Choice, Sets, losses, restoring_sets
from kvorum.cluster.quorum.shape import DEVICE, Shape, Voter, has_quorum

_SHOWN = 8
"""The maximum number of sets of voters that a sentence lists. The API returns all sets."""


@dataclass(frozen=True, slots=True)
class StoreAccess:
    """Whether /etc/pve can be changed on this node. If it can't, ``reason`` says why."""

    writable: bool
    reason: str = ""


@dataclass(frozen=True, slots=True)
class Explanation:
    """The state of a cluster's quorum."""

    quorate: bool
    """Whether Corosync has quorum."""
    writable: bool
    """Whether /etc/pve can be changed. If the store's state is unknown, this equals ``quorate``."""
    total: int
    """All votes of the cluster."""
    present: int
    """The votes that are present."""
    needed: int
    """The number of votes that are needed for quorum."""
    may_fail: int
    """How many voters may fail at once without ending quorum, in the worst case. 0 if there is no quorum."""
    fatal: tuple[str, ...]
    """The single points of failure: quorum ends if any one of these voters fails."""
    missing: tuple[str, ...]
    """The voters that are missing."""
    losses: Sets
    """The smallest sets of voters whose simultaneous failure ends quorum."""
    returns: Sets
    """The smallest sets of voters whose return restores quorum."""
    cautions: tuple[Caution, ...]
    sentence: str
    """The state in one or two sentences."""
    sentences: tuple[str, ...]
    """The full explanation, starting with ``sentence``."""


def explain(
    shape: Shape | Sequence[Voter], *, quorate: bool | None = None, store: StoreAccess | None = None
) -> Explanation:
    """Returns the explanation of the quorum for these voters.

    ``quorate`` says whether Corosync reports quorum, or is ``None`` if that is unknown. Corosync's answer can
    differ from what the votes suggest, for example while Corosync waits for all nodes.
    """
    shape = shape if isinstance(shape, Shape) else Shape(tuple(shape))
    can_fail, come_back = losses(shape), restoring_sets(shape)
    now = has_quorum(shape, shape.here, device=shape.device_here) if quorate is None else quorate
    if not now:
        can_fail = ()
    missing = tuple(voter.name for voter in shape.nodes if not voter.present and voter.votes)
    if shape.device is not None and not shape.device.present:
        missing = (*missing, DEVICE)
    sizes = [sum(choice.count for choice in together) for together in can_fail]
    fatal = tuple(n for together in can_fail if _size(together) == 1 for n in together[0].names)
    may_fail = min(sizes, default=1) - 1
    writable = now if store is None else store.writable
    warned = cautions(shape)
    head = _head(shape, now, may_fail, fatal, missing, come_back)
    said = [head, *_disagreement(now, store)]
    if now and len(shape.nodes) > 1 and max(sizes, default=0) > 1:
        said.append(f"Quorum is lost if these fail together: {_alternatives(can_fail, 'or')}.")
    said += [caution.sentence for caution in warned]
    return Explanation(
        now,
        writable,
        shape.total,
        shape.present_votes,
        shape.needed,
        may_fail,
        fatal,
        missing,
        can_fail,
        come_back if not now else (),
        warned,
        head,
        tuple(said),
    )


def _head(
    shape: Shape, quorate: bool, may_fail: int, fatal: Sequence[str], missing: Sequence[str], back: Sets
) -> str:
    present, needed = shape.present_votes, shape.needed
    if not quorate and present >= needed:
        return _quorum_withheld_message(shape, missing, present, needed)
    if not quorate:
        return f"{no_quorum(present, needed)} {_recovery_advice(shape, back)}"
    counted = f"Quorate: {_votes(present)} here, {needed} {'is' if needed == 1 else 'are'} needed."
    if may_fail:
        which = "node or device" if may_fail == 1 else "nodes or devices"
        return f"{counted} Any {may_fail} more {which} may fail."
    if len(shape.nodes) == 1 and shape.device is None:
        return f"{counted} This is the only node; with three nodes one may fail."
    spared = [n for n in (*shape.here, *([DEVICE] if shape.device_here else [])) if n not in fatal]
    if spared and fatal:
        may = _listed(sorted(spared), "or")
        return f"{counted} Without {_listed(fatal, 'or')} quorum is lost; {may} may fail."
    if fatal:
        return f"{counted} Nothing more may fail: without {_listed(fatal, 'or')} quorum is lost."
    return counted


def no_quorum(present: int, needed: int) -> str:
    """Returns the "No quorum" message, which compares the available votes with the needed votes."""
    return (
        f"No quorum: {present} of the {needed} votes needed are here. Nothing can be changed, but "
        "running guests keep running."
    )


def _quorum_withheld_message(shape: Shape, missing: Sequence[str], present: int, needed: int) -> str:
    counted = f"{_votes(present)} here, {needed} are needed"
    if shape.rules.wait_for_all and missing:
        return (
            f"No quorum although {counted}: Corosync waits until all nodes have been online at the same "
            f"time (wait_for_all). Start {_listed(missing, 'and')}, or continue without them: pvecm "
            f"expected {present}"
        )
    return (
        f"No quorum although {counted}: nodes are joining or leaving at this moment, or Corosync waits "
        "for all nodes."
    )


def _recovery_advice(shape: Shape, back: Sets) -> str:
    if not back:
        return "Starting the missing nodes would not restore quorum; see 'pvecm expected'."
    nodes = [together for together in back if all(DEVICE not in choice.names for choice in together)]
    device = [together for together in back if together not in nodes]
    ways = []
    if nodes:
        ways.append(f"start {_alternatives(tuple(nodes), 'or')}")
    for together in device:
        others = tuple(choice for choice in together if DEVICE not in choice.names)
        host = f" ({shape.device.host})" if shape.device and shape.device.host else ""
        with_nodes = f"start {_together(others)} and " if others else ""
        ways.append(f"{with_nodes}reach the QDevice{host} again")
    text = ", or ".join(ways)
    return f"{text[0].upper()}{text[1:]} to restore quorum."


def _disagreement(quorate: bool, store: StoreAccess | None) -> list[str]:
    """Returns a message if the store is read-only despite quorum, or writable without quorum."""
    if store is None or store.writable == quorate:
        return []
    if store.writable:
        return ["Corosync has just lost quorum, and /etc/pve is about to become read-only."]
    why = store.reason or "the store gave no reason"
    return [f"Corosync has quorum, but nothing can be changed here: {why}."]


def _alternatives(sets: Sets, word: str) -> str:
    """Returns the sets of voters as a phrase. For example, a choice of one from a and b becomes "a or b"."""
    parts = [_together(together, word) for together in sets[:_SHOWN]]
    more = f"; and {len(sets) - _SHOWN} more" if len(sets) > _SHOWN else ""
    return (f", {word} " if len(parts) == 2 else "; ").join(parts) + more


def _together(choices: Sequence[Choice], word: str = "or") -> str:
    if len(choices) == 1 and choices[0].count == 1:
        return _listed(choices[0].names, word)
    return " and ".join(_choice(choice) for choice in choices)


def _choice(choice: Choice) -> str:
    if choice.count == len(choice.names):
        return _listed(choice.names, "and")
    return f"any {choice.count} of {', '.join(choice.names)}"


def _listed(names: Sequence[str], word: str) -> str:
    if len(names) < 2:
        return "".join(names)
    if len(names) == 2:
        return f"{names[0]} {word} {names[1]}"
    return f"{', '.join(names[:-1])} {word} {names[-1]}"


def _votes(count: int) -> str:
    return f"{count} vote is" if count == 1 else f"{count} votes are"


def _size(together: Sequence[Choice]) -> int:
    return sum(choice.count for choice in together)

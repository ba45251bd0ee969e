"""Changes an update's record for the administrator, and for the node that has an order. Does no I/O."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping

from msgspec.structs import replace

from kvorum.cluster.quorum.shape import Shape, holds_without
from kvorum.core.errors import Conflict, KvorumError
from kvorum.workflows.rolling_update.plan import NodePlan, Plan, doubt_about_lists, named_vms
from kvorum.workflows.rolling_update.record import Action, Move, Order, Phase, Reboot, Record, State, Turn

KEPT_ENDINGS = 3
_HINTS = {
    "immovable": " Choose what happens with '--immovable shutdown' or '--immovable skip'.",
    "overload": " Free some memory there, or choose '--immovable skip'.",
}
_UNDER_WAY = {
    Action.MIGRATE: "The migration of {guest} to {target} may still be running.",
    Action.INSTALL: "The installation on {node} may still be running.",
    Action.REBOOT: "{node} has begun its reboot, and was not seen again.",
    Action.START: "The start of {guest} may still be running.",
}


def begin(before: Record | None, plan: Plan, user: str, now: float) -> Record:
    """Returns the record of a new update. Raises ``KvorumError`` if the update can't start."""
    check_over(before)
    if plan.obstacles:
        raise KvorumError(plan.obstacles[0].message + _HINTS.get(plan.obstacles[0].code, ""))
    if all(node.skipped for node in plan.nodes):
        remarks = (turn.remarks for turn in _turns(plan) if turn.remarks)
        raise KvorumError(" ".join(["There is nothing to update.", *remarks]))
    online = tuple(node.node for node in plan.nodes if not node.skipped or node.skipped.code != "offline")
    started = max(int(now), before.started + 1 if before is not None else 0)
    order = ", ".join(node.node for node in plan.nodes if not node.skipped)
    earlier = before.endings[-KEPT_ENDINGS:] if before is not None else ()
    record = Record(started, user, plan.options, tuple(_turns(plan)), online, earlier=earlier)
    return record.noting(f"{user} has started the update of {order}.", now)


def check_over(record: Record | None) -> None:
    """Raise ``Conflict`` if an update is under way."""
    if record is not None and not record.is_over:
        raise Conflict(f"An update of the cluster is {record.state}; let it finish, or cancel it first.")


def _turns(plan: Plan) -> Iterator[Turn]:
    for node in plan.nodes:
        doubt = doubt_about_lists(node.node, node.packages)
        yield replace(_turn(plan, node), seen_boot=plan.boots.get(node.node, ""), doubt=doubt)


def _turn(plan: Plan, node: NodePlan) -> Turn:
    if node.skipped is None:
        moves = (Move(guest.vmid, guest.target) for guest in node.guests if guest.target and not guest.by_ha)
        return Turn(node.node, planned=tuple(moves), may_stop=plan.may_stop(node))
    if node.skipped.code in ("up-to-date", "none-listed"):
        return Turn(node.node, Phase.SKIPPED)
    return Turn(node.node, Phase.SKIPPED, f"{node.node} was skipped. {node.skipped.message}")


def _require(record: Record | None, verb: str, *states: State) -> Record:
    if record is None or record.is_over:
        raise Conflict(f"No update of the cluster is under way, so there is nothing to {verb}.")
    if record.state not in states:
        raise Conflict(f"The update of the cluster is {record.state} already.")
    return record


def _begun(record: Record) -> Order | None:
    return record.order if record.order is not None and record.order.taken else None


def without_fresh_order(record: Record) -> Record:
    """Returns the record without an order that its node has not taken yet."""
    if record.order is None or record.order.taken:
        return record
    if record.order.action is Action.REBOOT:
        record = record.with_turn(boot="", stopped=(), off=())
    return replace(record, order=None)


def pause(record: Record | None, user: str, now: float) -> Record:
    """Returns the paused record. An action that a node has begun goes on. Raises ``Conflict``."""
    record = _require(record, "pause", State.RUNNING)
    text = f"{user} has paused the update." + " The current step still ends." * bool(_begun(record))
    return replace(without_fresh_order(record), state=State.PAUSED).noting(text, now)


def resume(record: Record | None, user: str, now: float) -> Record:
    """Returns the record of a paused or stopped update that runs again. Raises ``Conflict``."""
    record = _require(record, "continue", State.PAUSED, State.STOPPED)
    running = replace(record, state=State.RUNNING, failures={}, failed_task="")
    return running.noting(f"{user} has continued the update.", now)


def cancel(
    record: Record | None, owners: Mapping[int, str], containers: Collection[int], user: str, now: float
) -> Record:
    """Returns the cancelled record. ``owners`` maps each guest to its node. Raises ``Conflict``."""
    record = without_fresh_order(_require(record, "cancel", State.RUNNING, State.PAUSED, State.STOPPED))
    left = tuple(_left(record, owners, containers))
    for sentence in left:
        record = record.noting(sentence, now)
    cancelled = replace(record, state=State.CANCELLED, order=None, left=left)
    return cancelled.noting(f"{user} has cancelled the update.", now)


def _left(record: Record, owners: Mapping[int, str], containers: Collection[int]) -> Iterator[str]:
    if (order := _begun(record)) is not None and order.result is None:
        guest = named_vms([order.vmid], containers)
        yield _UNDER_WAY[order.action].format(node=order.node, guest=guest, target=order.target)
    if (turn := record.turn) is None:
        return
    node = turn.node
    if turn.phase is Phase.REBOOT and _begun(record) is None:
        yield f"{node} has its updates, but was not rebooted."
    if turn.ends_maintenance:
        yield (
            f"{node} stays in maintenance; 'ha-manager crm-command node-maintenance disable {node}' brings "
            "its HA guests back."
        )
    for move in turn.moved:
        if owners.get(move.vmid) == move.target:
            yield f"{named_vms([move.vmid], containers)} stays on {move.target}; it came from {node}."
    for host in sorted({owners.get(vmid, node) for vmid in turn.ha_guests} - {node}):
        vmids = [vmid for vmid in turn.ha_guests if owners.get(vmid) == host]
        yield f"HA has moved {named_vms(vmids, containers)} from {node} to {host}."
    for vmid in turn.stopped:
        yield f"{named_vms([vmid], containers)} was shut down for the reboot of {node}, and may still be off."
    before = (Phase.WAITING, Phase.EMPTY, Phase.INSTALL)
    if pending := [each.node for each in record.turns if each.phase in before]:
        yield f"Not updated: {', '.join(pending)}."


def without_guest(record: Record, vmid: int) -> Record:
    """Returns the record without a destroyed guest. The next guest with that id must inherit nothing."""
    turns = (
        replace(
            turn,
            planned=tuple(move for move in turn.planned if move.vmid != vmid),
            moved=tuple(move for move in turn.moved if move.vmid != vmid),
            may_stop=tuple(other for other in turn.may_stop if other != vmid),
            stopped=tuple(other for other in turn.stopped if other != vmid),
            off=tuple(other for other in turn.off if other != vmid),
            ha_guests=tuple(other for other in turn.ha_guests if other != vmid),
        )
        for turn in record.turns
    )
    return record if record.is_over else replace(record, turns=tuple(turns))


def due_order(record: Record, node: str, boot: str) -> Order | None:
    """Returns the order that a node has to work on, given its present boot id."""
    order, turn = record.order, record.turn
    if order is None or turn is None or order.node != node or order.result is not None:
        return None
    if order.action is Action.REBOOT:
        return order if boot == turn.boot and record.state is not State.STOPPED else None
    return order


def refusal(
    record: Record,
    shape: Shape,
    running: Collection[int],
    containers: Collection[int],
    *,
    is_closing: bool = False,
) -> str:
    """Returns why a node must not install or reboot after all, or "". ``running`` are the node's guests.

    An order can be old by the time that its node sees it.
    """
    order, turn = record.order, record.turn
    assert order is not None and turn is not None
    if is_closing:
        return "a shutdown has begun"
    if missing := [voter.name for voter in shape.nodes if voter.name in record.nodes and not voter.present]:
        return f"{missing[0]} is offline"
    if not holds_without(shape, order.node):
        return f"the cluster has no quorum without {order.node}"
    allowed = turn.stopped if order.action is Action.REBOOT else turn.may_stop
    if record.options.reboot is not Reboot.NEVER and (new := sorted(set(running) - set(allowed))):
        return f"{named_vms([new[0]], containers)} has started there"
    return ""


def with_order(record: Record, given: Record, **changes: object) -> Record | None:
    """Returns the record with changes to its order, or ``None`` if that is not the order of ``given``."""
    order, wanted = record.order, given.order
    if order is None or wanted is None or (record.started, order.number) != (given.started, wanted.number):
        return None
    return replace(record, order=replace(order, **changes))


def starts_at_boot(record: Record | None, node: str, vmid: int) -> bool:
    """Returns whether a node that has just booted may start a guest with ``onboot``.

    After the update's reboot, a guest that was off stays off.
    """
    turn = record.turn if record is not None and not record.is_over else None
    return turn is None or turn.node != node or vmid not in turn.off

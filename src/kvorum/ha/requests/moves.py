"""Asks the HA manager to move a resource. Refuses a move that can't work, and says what else would happen."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

from kvorum.core.error_codes import ErrorCode
from kvorum.core.errors import Failure, KvorumError
from kvorum.guests.placement.affinity import Constraints, obey_group
from kvorum.ha.manager.orders import ResourceOrder
from kvorum.ha.model import ManagerStatus, Move, NodeState, Request, State, vmid_of
from kvorum.ha.settings import config
from kvorum.ha.settings.changes import COMMANDS, Draft, queue_order, read, read_status
from kvorum.store import Store

if TYPE_CHECKING:
    from kvorum.ha.daemons.facts import GuestFacts


@dataclass(frozen=True, slots=True)
class Affected:
    """The other resources that a move affects."""

    sid: str
    target: str
    blocking: tuple[str, ...]
    """The resources on ``target`` that block the move: a rule keeps them apart from the moving resource."""
    companions: tuple[str, ...]
    """The resources that move too, because a rule keeps them together with the moving resource."""
    caution: str = ""
    """A sentence that says that HA will move the resource away from ``target`` again."""

    @property
    def refusal(self) -> str:
        """Returns why the move is impossible."""
        others = ", ".join(self.blocking)
        return f"{self.sid} can't move to {self.target}: a rule keeps it apart from {others}, which is there."


def affected_by_move(sid: str, target: str, rules: Constraints, record: ManagerStatus) -> Affected:
    """Returns the resources that block the move of ``sid`` to ``target``, and those that move along."""
    statuses = record.resources
    blocking = [
        other
        for other in sorted(rules.apart.get(sid, ()))
        if other in statuses
        and statuses[other].state is not State.STOPPED  # HA applies the rule when ``other`` starts
        and target in (statuses[other].node, statuses[other].target)
    ]
    along = sorted(set(rules.together.get(sid, ())) & statuses.keys() - {sid})
    return Affected(sid, target, tuple(blocking), tuple(along))


async def ask_to_move(
    store: Store, sid: str, move: Move, *, who: str, storages: Mapping[str, str] | None = None
) -> Affected:
    """Ask HA to move the resource ``sid``, unless another resource blocks the move.

    ``storages`` says where the resource's disks go, as in ``Operation``.

    Returns the other resources that the move affects. Raises ``KvorumError`` if the move is certain to fail,
    and the errors of ``Store.transact``.
    """
    from kvorum.ha.daemons.facts import GuestFacts

    files, record, facts = read(store), read_status(store), GuestFacts(store)
    rules = files.constraints(store.membership.nodes)
    affected = affected_by_move(sid, move.target, rules, record)
    if affected.blocking:
        return affected
    refuse_in_error(sid, record)
    _check_target(store, sid, move.target, record)
    for member in (sid, *affected.companions):
        _check_rule(rules, member, move.target)
        _check_fit(facts, member, move, record, (storages or {}) if member == sid else {})
    await queue_order(store, ResourceOrder(sid, move), who=who)
    return replace(affected, caution=_moves_back(facts, files, rules, record, sid, move.target))


def refuse_in_error(sid: str, record: ManagerStatus) -> None:
    """Raise ``KvorumError`` if a resource is in the state ``error``, in which HA ignores all orders."""
    if (status := record.resources.get(sid)) is not None and status.state is State.ERROR:
        cause = f" ({status.error})" if status.error else ""
        raise (
            KvorumError(
                f"HA stopped trying to run {sid} after an error{cause}. Find out why it failed, then "
                f"disable it (ha-manager set {sid} --state disabled) and start it again."
            )
            .meaning(Failure.NEVER)
            .because(ErrorCode.HA_GAVE_UP, vmid=vmid_of(sid))
        )


def _check_target(store: Store, sid: str, target: str, record: ManagerStatus) -> None:
    if not store.membership.is_online(target):
        raise KvorumError(f"{sid} can't move to {target}, because that node is offline.").because(
            ErrorCode.NODE_OFFLINE, node=target
        )
    queue = store.read(COMMANDS)  # an order in the queue may end the maintenance
    if target in record.maintenance and not (queue and queue.data):
        raise KvorumError(
            f"{sid} can't move to {target}, because that node is in maintenance. End it first: "
            f"ha-manager crm-command node-maintenance disable {target}"
        ).because(ErrorCode.NODE_IN_MAINTENANCE, node=target)


def _check_rule(rules: Constraints, sid: str, target: str) -> None:
    rule = rules.nodes.get(sid)
    if rule is not None and not rule.allows(target):
        raise KvorumError(
            f"{sid} can't move to {target}, because the strict rule '{rule.id}' keeps it off that node. "
            "Change or disable the rule first."
        ).because(ErrorCode.HA_CANNOT_MOVE, vmid=vmid_of(sid), node=target)


def _check_fit(
    facts: GuestFacts, sid: str, move: Move, record: ManagerStatus, storages: Mapping[str, str]
) -> None:
    """Raise ``KvorumError`` if the target is known to refuse the guest, or could not start it again."""
    status = record.resources.get(sid)
    runs = status is not None and status.running and status.state is State.STARTED
    for node, file in facts.configs([sid]).values():
        if node == move.target:
            return
        live = runs and move.state is State.MIGRATE
        obstacle = facts.fits.move_obstacle(vmid_of(sid), file, move.target, storages, live=live)
        if runs and not live:
            obstacle = obstacle or facts.fits.start_obstacle(vmid_of(sid), file, move.target)
        if obstacle:
            raise KvorumError(f"{sid} can't move to {move.target}. {obstacle}").because(
                ErrorCode.HA_CANNOT_MOVE, vmid=vmid_of(sid), node=move.target
            )


def _moves_back(
    facts: GuestFacts, files: Draft, rules: Constraints, record: ManagerStatus, sid: str, target: str
) -> str:
    """Returns a warning if the resource's node rule will make HA move it away from ``target`` again."""
    rule, resource = rules.nodes.get(sid), config.resources(files.resources).entries.get(sid)
    if rule is None or resource is None or resource.request is not Request.STARTED:
        return ""
    if not obey_group(resource, config.groups(files.groups).entries).failback:
        return ""
    for home, file in facts.configs([sid]).values():
        copies = facts.replicas.copies(vmid_of(sid), file)
        # A migration leaves a replica on its source only if its target had one.
        with_disks = rule.nodes if copies is None else {*copies, *([home] if target in copies else [])}
        better = [
            node
            for node, priority in sorted(rule.nodes.items(), key=lambda item: (-item[1], item[0]))
            if priority > rule.nodes.get(target, -1)
            and node in with_disks
            and record.nodes.get(node) is NodeState.ONLINE
        ]
        if better:
            return (
                f"HA will move {sid} from {target} back to {' or '.join(better)}, because of the rule "
                f"'{rule.id}'. To keep it on {target}, change the rule, or run: "
                f"ha-manager set {sid} --failback 0"
            )
    return ""

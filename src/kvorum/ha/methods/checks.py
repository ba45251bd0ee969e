"""Checks whether HA can manage a guest, and warns if HA could not recover the guest after a failure."""

from __future__ import annotations

from typing import NamedTuple

from kvorum.cluster.quorum import Device, Shape, Voter, cautions
from kvorum.core.error_codes import Cause, CodedWarning, ErrorCode
from kvorum.core.errors import KvorumError
from kvorum.core.guest_types import GuestType
from kvorum.guests.model.configs import parse_config
from kvorum.guests.model.fit import Code
from kvorum.guests.placement.affinity import Constraints
from kvorum.ha.daemons import late_resets
from kvorum.ha.daemons.fit import FitFacts
from kvorum.ha.daemons.replicas import ReplicaFacts
from kvorum.ha.fencing.timing import Timing
from kvorum.ha.model import label_of, type_of, vmid_of
from kvorum.ha.outlook import preconditions
from kvorum.ha.outlook.late_qdevice import late_qdevice_warnings
from kvorum.ha.outlook.overview import late_reset_message, no_watchdog_message
from kvorum.ha.outlook.preconditions import contradictions, obstacles
from kvorum.ha.settings.changes import Draft
from kvorum.ha.settings.config import members
from kvorum.ha.status.reports import ENABLE, daemons_run, lrm_reports
from kvorum.replication.records.config import jobs
from kvorum.store import File, Store
from kvorum.store.corosync import Configuration


class Assessment(NamedTuple):
    """The sentences about a guest that is being put under HA."""

    refusals: list[str]
    """The problems that would keep HA from starting the guest on another node."""
    warnings: list[str]
    """The problems that could keep HA from recovering the guest. Empty if the guest is refused."""
    cause: Cause | None = None
    """The code of the refusal, if it has one of its own."""


def assess(store: Store, files: Draft, sid: str, owner: str) -> Assessment:
    """Checks a guest on the node ``owner`` against the rules in ``files`` and against the other nodes."""
    from kvorum.guests.placement.rehearsal import refusal  # pveproxy imports this module, but adds no guest

    nodes, vmid = store.membership.nodes, vmid_of(sid)
    rules, file = files.constraints(nodes), store.read(type_of(sid).config_path(owner, vmid))
    if file is None:
        return Assessment([f"{label_of(sid)} has just left node '{owner}'. Try again."], [])
    if refusals := _refusals_on_any_node(store, files, rules, sid, file, owner):
        return Assessment(refusals, [])
    replicas = ReplicaFacts(store)
    fits = FitFacts(store, replicas)
    replicated = {
        job.target for job in jobs(store).values() if job.vmid == vmid and not (job.disabled or job.removing)
    }
    verdicts = {  # as they will be once the replication jobs have run
        node: fits.failover(vmid, file, node, replicated=node in replicated)
        for node in sorted(nodes)
        if node != owner and rules.allows(sid, node)
    }
    if refusals := obstacles(sid, verdicts, owner):
        lacks_replica = all(
            any(found.code is Code.REPLICA for found in verdict.obstacles) for verdict in verdicts.values()
        )
        return Assessment(
            refusals, [], ErrorCode.HA_NEEDS_REPLICA.cause(vmid=vmid) if lacks_replica else None
        )
    warnings = _quorum_warnings(store)
    if not verdicts:
        text = f"No other node may run {sid}, so HA only restarts it on {owner}."
        warnings.append(CodedWarning(text, ErrorCode.HA_NO_OTHER_NODE.cause(vmid=vmid, node=owner)))
    if replicas.copies(vmid, file) == {}:
        text = (
            f"HA can't start {sid} on another node until a replica is complete. "
            f"See 'pvesr status' on {owner}."
        )
        warnings.append(CodedWarning(text, ErrorCode.HA_REPLICA_PENDING.cause(vmid=vmid)))
    warnings += preconditions.cautions(verdicts)
    able = ((node, verdict.config) for node, verdict in verdicts.items() if not verdict.obstacles)
    warnings += filter(None, (refusal(config, node, fits.cluster().offer(node)) for node, config in able))
    if type_of(sid) is GuestType.CONTAINER:  # a failover does not bring the data of its bind mounts
        found = (each for verdict in verdicts.values() for each in verdict.warnings)
        warnings += dict.fromkeys(each.sentence for each in found if each.code is Code.PATH)
    if pinned := fits.fit(vmid, file, fits.cluster()).pinned:
        text = f"HA can't migrate {sid} while it runs. {pinned}"
        tie = fits.quoted(vmid, file, pinned)
        cause = ErrorCode.HA_IMMOVABLE.cause(vmid=vmid, reason=pinned, why=str(tie.code), subject=tie.subject)
        warnings.append(CodedWarning(text, cause))
    return Assessment([], warnings + _daemon_warnings(store))


def _refusals_on_any_node(
    store: Store, files: Draft, rules: Constraints, sid: str, file: File, owner: str
) -> list[str]:
    if conflicts := contradictions(
        sid, rules, {section.id: members(section) for section in files.rules.file.sections}
    ):
        return conflicts
    if parse_config(vmid_of(sid), file.text, file.path).template:
        return [f"{label_of(sid)} is a template and can't be started."]
    if (report := lrm_reports(store).get(owner)) is not None and report.watchdog.problem:
        return [no_watchdog_message(owner, report), "See 'ha-manager watchdog-list' there."]
    return []


def check_rules(store: Store, before: Draft, after: Draft) -> None:
    """Raise ``KvorumError`` if a change makes rules contradict each other. HA would ignore such rules."""
    nodes = store.membership.nodes
    old_conflicts = before.constraints(nodes).conflicts
    if new := [conflict for conflict in after.constraints(nodes).conflicts if conflict not in old_conflicts]:
        names = ", ".join(f"'{id}'" for id, _ in new)
        raise KvorumError(f"HA can't follow {names}: {' '.join(dict.fromkeys(reason for _, reason in new))}")


def _daemon_warnings(store: Store) -> list[str]:
    """Returns warnings about the nodes' watchdogs, and about HA daemons that don't run."""
    by_node, nodes = sorted(lrm_reports(store).items()), store.membership.nodes
    messages: list[str] = [
        CodedWarning(no_watchdog_message(node, report), ErrorCode.HA_NO_WATCHDOG.cause(node=node))
        for node, report in by_node
        if report.watchdog.problem
    ]
    messages += [late_reset_message(node, late) for node, late in late_resets.unwanted(store, nodes).items()]
    if not daemons_run(store):
        text = f"No HA daemon runs in the cluster, so HA does nothing yet. Run on every node: {ENABLE}"
        messages.append(CodedWarning(text, ErrorCode.HA_OFF.cause()))
    return messages


def _quorum_warnings(store: Store) -> list[str]:
    """Returns warnings about nodes whose failure would leave the others without quorum."""
    file = store.read("corosync.conf")
    configuration = Configuration.read(file.text) if file is not None else None
    device = configuration.device if configuration is not None else None
    voters = tuple(Voter(member.name, member.votes, member.online) for member in store.membership.members)
    shape = Shape(voters, Device(device.votes, present=True) if device else None, ha=True)
    messages: list[str] = [
        CodedWarning(caution.message, ErrorCode.HA_NEEDS_THIRD_VOTE.cause())
        if caution.kind == "ha-two-nodes"
        else caution.message
        for caution in cautions(shape)
        if caution.kind.startswith("ha-")
    ]
    if configuration is not None:
        messages += late_qdevice_warnings(configuration, Timing())
    return messages

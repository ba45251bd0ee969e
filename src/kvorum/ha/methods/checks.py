"""Checks whether HA can manage a guest, and warns if HA could not recover the guest after a failure."""

from __future__ import annotations

from kvorum.cluster.quorum import Device, Shape, Voter, cautions
from kvorum.core.errors import KvorumError
from kvorum.corosync import Configuration
from kvorum.guests import GuestConfig, config_path
from kvorum.guests.config.drives import is_cloudinit
from kvorum.guests.volumes.references import volume_references
from kvorum.ha.ballots import Ballots
from kvorum.ha.changes import Draft
from kvorum.ha.config import members
from kvorum.ha.daemons.cluster import ballot_of
from kvorum.ha.daemons.replicas import ReplicaFacts
from kvorum.ha.model import vmid_of
from kvorum.ha.preconditions import Volume, contradictions, obstacles, targets
from kvorum.ha.reports import daemons_run
from kvorum.ha.timing import Timing
from kvorum.replication.jobs import jobs
from kvorum.storage import StorageConfig
from kvorum.store import Store
from kvorum.store.group.qdevice_settling import failure_detection_seconds, of_configuration


def refusals(store: Store, storages: StorageConfig, files: Draft, sid: str, home: str) -> list[str]:
    """Returns why HA could not start a guest on another node, as sentences."""
    nodes, vmid = store.membership.nodes, int(sid.partition(":")[2])
    rules = files.constraints(nodes)
    if wrong := contradictions(sid, rules, {each.id: members(each) for each in files.rules.file.sections}):
        return wrong
    file = store.read(config_path(home, vmid))
    config = GuestConfig.parse(vmid, file.text if file else "")
    if config.template:
        return [f"VM {vmid} is a template and can't be started."]
    replicated = frozenset(
        job.target for job in jobs(store).values() if job.vmid == vmid and not (job.disabled or job.removing)
    )
    return obstacles(sid, volumes(config, storages, home, replicated), home, targets(sid, home, rules, nodes))


def check_rules(store: Store, before: Draft, after: Draft) -> None:
    """Raise ``KvorumError`` if a change makes rules contradict each other. HA would ignore such rules."""
    nodes = store.membership.nodes
    known = before.constraints(nodes).conflicts
    if new := [each for each in after.constraints(nodes).conflicts if each not in known]:
        names = ", ".join(f"'{id}'" for id, _ in new)
        raise KvorumError(f"HA can't follow {names}: {' '.join(dict.fromkeys(why for _, why in new))}")


def warnings(store: Store, files: Draft, sid: str, home: str) -> list[str]:
    """Returns warnings about situations in which HA could not recover a resource, as sentences."""
    nodes = store.membership.nodes
    found = _quorum_warnings(store)
    if not targets(sid, home, files.constraints(nodes), nodes):
        found.append(f"No other node may run {sid}, so HA only restarts it on {home}.")
    file = store.read(config_path(home, vmid_of(sid)))
    if file is not None and ReplicaFacts(store).copies(vmid_of(sid), file) == {}:
        found.append(
            f"HA can't start {sid} on another node until a replica is complete. See 'pvesr status' on {home}."
        )
    if not daemons_run(store):
        found.append("No HA daemon runs in the cluster, so HA does nothing yet.")
    return found


def volumes(
    config: GuestConfig, storages: StorageConfig, home: str, replicated: frozenset[str] = frozenset()
) -> list[Volume]:
    """Returns the volumes that a guest needs to start.

    The cloud-init drive is left out, because it is generated at each start. ``replicated`` contains the
    target nodes of the guest's replication jobs.
    """
    entries = {entry.id: entry for entry in storages.entries}
    found = {}
    for key, disk in config.disks.items():
        if disk.file.startswith("/"):
            found[key] = Volume(key, disk.file, "", frozenset({home}), shared=False, disc=disk.is_cdrom)
    for each in volume_references(config):
        if each.snapshot or each.key.startswith("unused") or is_cloudinit(each.disk):
            continue
        entry = entries.get(each.volume.storage)
        shared = entry is None or entry.shared
        having = (entry.nodes or None) if entry is not None and not entry.disabled else frozenset[str]()
        excluded = not each.disk.flag("replicate", True)
        copied = frozenset[str]() if each.disc or excluded else replicated
        nodes = having if shared else copied | {home}
        found[each.key] = Volume(
            each.key, str(each.volume), each.volume.storage, nodes, shared, each.disc, excluded
        )
    return list(found.values())


def _quorum_warnings(store: Store) -> list[str]:
    """Returns warnings about nodes whose failure would leave the others without quorum."""
    file = store.read("corosync.conf")
    configuration = Configuration.read(file.text) if file is not None else None
    device = configuration.device if configuration is not None else None
    voters = tuple(Voter(member.name, member.votes, member.online) for member in store.membership.members)
    shape = Shape(voters, Device(device.votes, present=True) if device else None, ha=True)
    found = [caution.sentence for caution in cautions(shape) if caution.kind.startswith("ha-")]
    return found + (late_qdevice_warnings(configuration, Timing()) if configuration is not None else [])


def late_qdevice_warnings(configuration: Configuration, timing: Timing) -> list[str]:
    """Returns a warning if the quorum device's vote would come too late after a node fails.

    For example, if node A of a two-node cluster fails, node B needs the device's vote to renew its lease. If
    the vote comes too late, node B is reset by its watchdog. The list is empty if there is no such risk.
    """
    ballot = ballot_of(configuration)
    survives = all(Ballots([ballot]).majority(ballot.votes.keys() - {lost}) for lost in ballot.votes)
    if configuration.device is None or survives:
        return []
    counts = failure_detection_seconds(configuration) + of_configuration(configuration, confirmed=True)
    reset = timing.lease + timing.watchdog - timing.interval
    if counts < reset:
        return []
    return [
        f"If a node fails, the quorum device's vote counts only after {counts:.0f} s, but the watchdog "
        f"resets the other node after {reset:.0f} s. In /etc/pve/corosync.conf, set totem.token to 1000 and "
        "quorum.device.timeout to 2500."
    ]

"""Builds pvedaemon: lets each feature set itself up, in one fixed order::

    async with this_machine(store.node, paths, [PamRealm()]) as machine:
        daemon = build(store, paths, machine, peers)
        async with daemon.running():
            ...  # serve ``daemon.caller``

``build`` starts nothing, and the tests build their nodes with it too. ``api/wiring.py`` shows a feature's
side. If a feature needs something from a package above it, this module passes that in.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import partial

from kvorum.api import service as api
from kvorum.api.access import Authentication
from kvorum.api.declaration import Caller, Peers, Router, Services
from kvorum.api.wiring import Base, Part, together
from kvorum.backup import service as backup
from kvorum.backup.restore_test.isolation import is_test_vm
from kvorum.cluster import service as cluster
from kvorum.core.paths import Paths
from kvorum.guests import service as guests
from kvorum.guests.checks import service as guest_checks
from kvorum.guests.container.volumes import ContainerVolumes
from kvorum.guests.lifecycle.disk_failures import DiskFailures
from kvorum.guests.lifecycle.host_boot import HostGuests
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.gate import Participants
from kvorum.guests.operations.migration.migrations import Migrations
from kvorum.ha import service as ha
from kvorum.ha.closing import waits_to_go_off
from kvorum.ha.daemons.node_shutdown import NodeShutdown
from kvorum.ha.requests.managed import ManagedGuests
from kvorum.ha.status import outage_notices
from kvorum.ha.status.failures import FailureHistory
from kvorum.monitoring.alerts import service as alerts
from kvorum.monitoring.metrics import service as metrics
from kvorum.monitoring.problems import service as problems
from kvorum.monitoring.verdict import service as verdict
from kvorum.network.firewall import service as firewall
from kvorum.network.firewall.loader import Loader
from kvorum.network.firewall.stored import filters_node
from kvorum.network.sdn import service as sdn
from kvorum.node import free_ids, stale_files
from kvorum.node import service as node
from kvorum.node.acme import service as acme
from kvorum.node.sleep import service as sleep
from kvorum.notifications import service as notifications
from kvorum.replication import service as replication
from kvorum.replication.copies.failover_runner import Failovers
from kvorum.replication.jobs.runner import Runner
from kvorum.replication.records.config import jobs_of, sync_job
from kvorum.server import dependents
from kvorum.server.cluster_files import CLUSTER_FILES, add_file_checks
from kvorum.server.failed_features import feature
from kvorum.server.ha_guests import NodeGuests
from kvorum.server.ha_pausable import PausableGuests
from kvorum.server.machine import Machine
from kvorum.server.peers import NodePeers
from kvorum.server.sleep import SleepFeatures
from kvorum.storage import service as storage
from kvorum.store import Store
from kvorum.store.cluster_files import ClusterFiles
from kvorum.workflows.config_backup import service as config_backup
from kvorum.workflows.file_restore import service as file_restore
from kvorum.workflows.protect import service as protect
from kvorum.workflows.pve_import import service as pve_import
from kvorum.workflows.rolling_update import service as rolling_update
from kvorum.workflows.selftest import service as selftest
from kvorum.workflows.upgrade import service as upgrade


@dataclass(frozen=True, slots=True)
class Daemon:
    """One pvedaemon, without its socket. It can run only once."""

    services: Services
    """The objects that API methods look up by type."""
    router: Router
    caller: Caller
    parts: Mapping[str, Part]
    """The background work, by name. The parts start in this order, and stop in the reverse order."""

    def running(self) -> Part:
        """Run the daemon while the context is open.

        When the context exits, tasks are cancelled and get time to clean up. VMs continue to run.
        """
        return together(*self.parts.values())


def build(
    store: Store, paths: Paths, machine: Machine, other_nodes: Callable[[Authentication], Peers]
) -> Daemon:
    """Create the services of one pvedaemon.

    ``other_nodes`` returns the connection to the other nodes. Its argument signs this node's calls.
    Raises ``KvorumError`` if this node's files can't be migrated.
    """
    stale_files.remove_transfers(paths)
    begun = upgrade.Upgrade.begin(store, paths.state)  # first, because the services know only today's forms

    def connect(router: Router, caller: Caller, authentication: Authentication) -> Peers:
        return NodePeers(begun.store, router, caller, other_nodes(authentication))

    base = api.set_up(begun.store, paths, machine, connect)
    _set_up_foundation(base, machine, begun)
    _set_up_features(base)
    parts = {each.name: each.part for each in sorted(base.background, key=lambda each: each.phase)}
    return Daemon(base.services, base.get(Router), base.get(Caller), parts)


def _set_up_foundation(base: Base, machine: Machine, begun: upgrade.Upgrade) -> None:
    """Set up what a daemon can't do without. A failure ends the daemon, and systemd starts it again."""
    store = base.store
    base.add(ClusterFiles, CLUSTER_FILES)
    add_file_checks(base.services, store)
    base.services.forecasts.append(dependents.warnings)
    base.add(Participants, Participants())

    storage.set_up(base)
    upgrade.set_up(base, begun)
    notifications.set_up(base)
    ha.set_up(
        base,
        runs_here=lambda vmid: vmid in base.get(GuestManager).running_here(),
        replicate=lambda job, log: base.get(Runner).run(job, log),
    )
    outside = guests.Outside(
        resources=machine.resources,
        facts=machine.facts,
        find_accelerator=machine.find_accelerator,
        is_replicated=lambda vmid: bool(jobs_of(store, vmid)),
        is_synchronous=partial(_is_synchronous, store),
        is_test_vm=is_test_vm,
        around_shutdown=base.get(NodeShutdown).around_guests,
    )
    guests.set_up(base, outside)
    problems.set_up(base)  # it tells of the features that fail


def _set_up_features(base: Base) -> None:
    """Set up the features. Each one may use the services of those before it."""
    store = base.store
    with feature(base, "new guests"):
        guests.set_up_creation(base, free_id=partial(free_ids.lowest, store))
    with feature(base, "guest checks"):
        guest_checks.set_up(base, is_test_vm)
    with feature(base, "backup", guards_guests=True):
        backup.set_up(base, partial(_is_synchronous, store))
    with feature(base, "replication", guards_guests=True):
        replication.set_up(base, _ha_for_replication(base))
    with feature(base, "migration"):
        guests.set_up_migrations(base)
    with feature(base, "cluster", guards_guests=True):
        cluster.set_up(base)
    with feature(base, "ha", guards_guests=True):
        _set_up_ha_agent(base)

    with feature(base, "networks", guards_guests=True):
        sdn.set_up(base)
    with feature(base, "firewall", guards_guests=True):
        firewall.set_up(base)
    with feature(base, "node"):
        node.set_up(base, is_filtered=partial(filters_node, store))
    with feature(base, "sleep"):
        sleep.set_up(base, SleepFeatures(base))
    with feature(base, "acme"):
        acme.set_up(base, open_port=base.get(Loader).challenged)

    with feature(base, "alerts"):
        alerts.set_up(base)
    with feature(base, "verdicts"):
        verdict.set_up(base)
    with feature(base, "metrics"):
        metrics.set_up(base)
    with feature(base, "checks of the node"):
        problems.set_up_own_checks(base)

    with feature(base, "import", guards_guests=True):
        pve_import.set_up(base)
    with feature(base, "single files"):
        file_restore.set_up(base)
    with feature(base, "backup of settings"):
        config_backup.set_up(base)
    with feature(base, "protect"):
        protect.set_up(base)
    with feature(base, "cluster update"):
        rolling_update.set_up(base)
    with feature(base, "self-test"):
        selftest.set_up(base)


def _is_synchronous(store: Store, vmid: int) -> bool:
    return sync_job(store, vmid) is not None


def _ha_for_replication(base: Base) -> replication.Ha:
    managed = base.get(ManagedGuests)
    return replication.Ha(
        max_replica_age=managed.max_replica_age,
        end_error=managed.end_error,
        note_failover=base.get(FailureHistory).note_ha,
        waits_to_go_off=partial(waits_to_go_off, base.store),
        recently_paused=partial(outage_notices.recently_paused, base.store),
    )


def _set_up_ha_agent(base: Base) -> None:
    """HA does not know how guests start, migrate or pause. Two adapters do that for it."""
    manager = base.get(GuestManager)
    node_guests = NodeGuests(
        manager,
        base.get(Migrations),
        base.get(HostGuests),
        base.get(NodeShutdown),
        base.get(Failovers),
        base.get(DiskFailures),
    )
    pausable = PausableGuests(manager, base.get(ContainerVolumes), base.paths)
    ha.set_up_agent(
        base, base.add(NodeGuests, node_guests), pausable, runs=lambda vmid: manager.running(vmid) is not None
    )

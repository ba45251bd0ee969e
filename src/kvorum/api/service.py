"""Sets up what the daemon needs to take calls: users and their rights, tasks, and the cluster's log."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from kvorum.api.access import AccessAuthority, Authentication, Keys, PveRealm, Realms
from kvorum.api.access.audit import AuditLog
from kvorum.api.access.configured_realms import find_realm
from kvorum.api.access.openid.provider import Providers
from kvorum.api.access.second_factor import SecondFactor
from kvorum.api.access.throttle import Throttle
from kvorum.api.declaration import Authority, Caller, Peers, Router, Services
from kvorum.api.tasks import TaskRunner
from kvorum.api.tasks import service as tasks_service
from kvorum.api.tasks.archive import Archive
from kvorum.api.tasks.consoles import Consoles
from kvorum.api.wiring import Base, Host, Phase
from kvorum.core.paths import Paths
from kvorum.core.reconciler import Signal
from kvorum.core.recovery import Recovery
from kvorum.store import ClusterLog, Severity, Store


def set_up(
    store: Store, paths: Paths, host: Host, connect: Callable[[Router, Caller, Authentication], Peers]
) -> Base:
    """Returns the base for all other features. ``connect`` returns the connection to the nodes."""
    services = Services()
    authority = services.add(AccessAuthority, AccessAuthority(store))
    services.add(Authority, authority)
    services.add(Realms, Realms([*host.realms, PveRealm(store)], partial(find_realm, store)))
    services.add(SecondFactor, SecondFactor(store))
    services.add(Throttle, Throttle())
    services.add(Providers, Providers())
    authentication = services.add(Authentication, Authentication(Keys(store), authority))

    cluster_log = ClusterLog(store, "pvedaemon", save_path=paths.state / "clusterlog.json")
    services.add(ClusterLog, cluster_log)

    def write_log(user: str, text: str, ok: bool) -> None:
        cluster_log.note(user, text, Severity.INFO if ok else Severity.ERROR)

    changed = Signal()
    archive = services.add(Archive, Archive(paths.log / "tasks"))
    tasks = services.add(TaskRunner, TaskRunner(lambda: store.node, archive, changed.notify, write_log))
    services.add(Consoles, Consoles())

    router = services.add(Router, Router.generated())
    caller = services.add(Caller, Caller(store, services, authority, tasks, AuditLog(paths.audit_log)))
    peers = services.add(Peers, connect(router, caller, authentication))
    recovery = services.add(Recovery, Recovery(store))

    base = Base(store, paths, host, services, tasks, cluster_log, peers, recovery)
    base.run("tasks", tasks_service.running(store, tasks, changed, cluster_log), Phase.FOUNDATION)
    # A task can undo its work in a QEMU only while the daemon is attached to it. So tasks end before that.
    base.run("end of tasks", tasks_service.ended_on_exit(tasks), Phase.RECOVERY)
    base.run("recovery", recovery.running(), Phase.RECOVERY)
    return base

"""Sets up the delivery of notifications, and of root's mail."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from kvorum.api.wiring import Base
from kvorum.core.background import cancelled_on_exit
from kvorum.core.reconciler import running
from kvorum.notifications import outages
from kvorum.notifications.conditions import Conditions
from kvorum.notifications.delivery import Deliveries
from kvorum.notifications.notifier import Notifier
from kvorum.notifications.problems import undelivered
from kvorum.notifications.root_mail.spool import RootMail
from kvorum.notifications.senders import Senders
from kvorum.notifications.states import TargetStates
from kvorum.store import Store

HOSTS = Path("/etc/hosts")


def set_up(base: Base) -> None:
    """Create the ``Notifier``, and the ``Conditions`` that other features add theirs to."""
    store, host, state = base.store, base.host, base.paths.state
    states = TargetStates(state / "notification-targets.json", store)
    deliveries = Deliveries(
        state / "notifications", lambda waiting: notifier.send(waiting), states, base.note
    )
    base.add(Deliveries, deliveries)
    senders = base.add(Senders, Senders(store, host.full_name, host.sendmail))
    notifier: Notifier = base.add(Notifier, Notifier(store, senders, deliveries))
    conditions = base.add(Conditions, Conditions(store, notifier.notify))
    base.checks.add(
        "notifications", lambda: undelivered(store, deliveries.waiting, states), on=[deliveries.changed.watch]
    )
    spool = state / "root-mail/spool"
    root_mail = RootMail(
        spool, lambda: store.node, notifier.notify, base.warn, host.sendmail, installed=host.installed
    )
    base.add(RootMail, root_mail)
    base.run("notifications", _running(store, deliveries, conditions, root_mail))


@asynccontextmanager
async def _running(
    store: Store, deliveries: Deliveries, conditions: Conditions, root_mail: RootMail
) -> AsyncIterator[None]:
    tasks = asyncio.create_task(deliveries.run()), asyncio.create_task(conditions.run())
    async with cancelled_on_exit(*tasks), running(root_mail.reconciler, outages.publisher(store)):
        yield


def full_name(node: str, hosts: Path = HOSTS) -> str:
    """Returns a node's name with its domain from /etc/hosts. Never asks a name server."""
    try:
        text = hosts.read_text("utf-8", "replace")
    except OSError:
        return node
    words = (word for line in text.splitlines() for word in line.partition("#")[0].split()[1:])
    return next((word for word in words if word.startswith(f"{node}.")), node)

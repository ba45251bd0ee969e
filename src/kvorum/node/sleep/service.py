"""Sets up this node's planned absences, and the waking of other nodes."""

from __future__ import annotations

from kvorum.api.wiring import Base
from kvorum.core.reconciler import running
from kvorum.guests.lifecycle.host_boot import BootConditions
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.ha.closing import Closing
from kvorum.node.services import ServiceControl
from kvorum.node.sleep.alarms import Alarms
from kvorum.node.sleep.own_absence import Features, Host, OwnAbsence
from kvorum.node.sleep.waker import Waker


def set_up(base: Base, features: Features) -> None:
    """``features`` tells what the other features still have to do before this node may sleep."""
    closing = base.get(Closing)
    alarms = Alarms(base.host.root, installed=base.host.installed)
    host = Host(alarms, base.get(ServiceControl), closing, base.paths.run / "leaving")
    own = OwnAbsence(base.get(GuestManager), base.tasks, base.peers, host, features, base.note)
    base.add(OwnAbsence, own)
    base.get(BootConditions).append(lambda vmid: not own.is_brief_waking())
    waker = base.add(Waker, Waker(base.store, closing))
    base.run("sleep", running(own.reconciler, waker.reconciler))

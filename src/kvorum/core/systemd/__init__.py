"""Controls systemd's units and scopes over D-Bus, and notifies systemd of a daemon's state (sd_notify).

The D-Bus code is imported only when it is first used. This saves memory in daemons that only send
notifications.
"""

from typing import TYPE_CHECKING

from kvorum.core.systemd.notify import feed_systemd_watchdog, notify

if TYPE_CHECKING:
    from kvorum.core.systemd.manager import ConnectionLost, Systemd, SystemdError, Unit

__all__ = ["ConnectionLost", "Systemd", "SystemdError", "Unit", "feed_systemd_watchdog", "notify"]


def __getattr__(name: str) -> object:
    if name in ("ConnectionLost", "Systemd", "SystemdError", "Unit"):
        from kvorum.core.systemd import manager

        return getattr(manager, name)
    raise AttributeError(f"module {__name__} has no attribute {name}")

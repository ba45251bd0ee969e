"""Notifies systemd of a daemon's state (sd_notify(3)). Does nothing if systemd did not start the process."""

from __future__ import annotations

import os
import socket

from kvorum.core.reconciler import Reconciler


def notify(state: str) -> None:
    """Send a state such as ``READY=1`` or ``STATUS=waiting for quorum`` to ``$NOTIFY_SOCKET``."""
    address = os.environ.get("NOTIFY_SOCKET")
    if not address:
        return
    with socket.socket(
        socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_CLOEXEC | socket.SOCK_NONBLOCK
    ) as sock:
        try:
            sock.sendto(state.encode(), "\0" + address[1:] if address.startswith("@") else address)
        except OSError:
            return  # systemd may be restarting, and the daemon must keep running


async def feed_systemd_watchdog() -> None:
    """Send keep-alives to systemd's watchdog while this event loop runs (sd_watchdog_enabled(3)).

    Runs until it is cancelled. Returns at once if this process has no watchdog.
    """
    timeout_us = os.environ.get("WATCHDOG_USEC", "")
    if os.environ.get("WATCHDOG_PID", str(os.getpid())) != str(os.getpid()) or not timeout_us.isdigit():
        return

    async def feed() -> None:
        notify("WATCHDOG=1")

    await Reconciler("systemd's watchdog", feed, every_s=int(timeout_us) / 1e6 / 4).run()

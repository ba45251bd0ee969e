"""Starts and stops a daemon: sets up logging, opens the store, notifies systemd and handles signals."""

from __future__ import annotations

import argparse
import asyncio
import faulthandler
import gc
import logging
import resource
import signal
import sys
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractAsyncContextManager, contextmanager
from pathlib import Path

from kvorum.core import malloc_trim
from kvorum.core.errors import KvorumError
from kvorum.core.journal import log_to_stderr
from kvorum.core.paths import Paths
from kvorum.core.reconciler import Reconciler
from kvorum.core.systemd.notify import feed_systemd_watchdog, notify
from kvorum.store import Store, StoreClient

log = logging.getLogger(__name__)

TRIM_EVERY_S = 30.0
GROWN_BYTES = 4 << 20
"""After growing by more than this many bytes, the process gives unused memory back to the kernel."""
SHARED_THREADS = 512
"""The limit for the threads behind ``asyncio.to_thread``. They are started only when all others are busy.

Most of them wait for a disk or a program. With Python's default, the number of processors plus four, a few
slow operations would hold up all others. The limit leaves threads over when each of the 200 tasks has two.
"""

Running = Callable[[Store, Paths], AbstractAsyncContextManager[object]]


def allow_many_connections() -> None:
    """Increase this process's limit on open files to the maximum. The default is 1,024 (getrlimit(2))."""
    _, hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard_limit, hard_limit))


@contextmanager
def plain_errors() -> Iterator[None]:
    """Unwrap a ``KvorumError`` that a task group has put into an exception group."""
    try:
        yield
    except BaseExceptionGroup as group:
        kvorum_errors, others = group.split(KvorumError)
        if kvorum_errors is None or others is not None:
            raise
        error: BaseException = kvorum_errors
        while isinstance(error, BaseExceptionGroup):
            error = error.exceptions[0]
        raise error from None


async def trim_memory_periodically() -> None:
    """Give unused memory back to the kernel whenever this process has grown. Runs until cancelled."""
    baseline = malloc_trim.resident_bytes()

    async def trim() -> None:
        nonlocal baseline
        if malloc_trim.resident_bytes() > baseline + GROWN_BYTES:
            gc.collect()
            await asyncio.to_thread(malloc_trim.release_free_memory)
            baseline = malloc_trim.resident_bytes()

    await Reconciler("unused memory", trim, every_s=TRIM_EVERY_S).run()  # no event reports a growing heap


async def wait_for_stop_signal() -> None:
    """Wait for the signal to stop (SIGTERM, SIGINT)."""
    stop_requested = asyncio.Event()
    loop = asyncio.get_running_loop()
    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, stop_requested.set)
    await stop_requested.wait()


def main(name: str, running: Running) -> None:
    """Run a daemon until SIGTERM. If it can't start, exit with status 1 and an error message."""
    parser = argparse.ArgumentParser(prog=name)
    parser.add_argument("--root", type=Path, help="use files below this directory (for tests)")
    root = parser.parse_args().root
    log_to_stderr()
    allow_many_connections()
    # The units' WatchdogSignal. It ends the daemon without a core dump, which would hold secrets.
    faulthandler.register(signal.SIGUSR2, chain=True)
    gc.disable()  # during startup, which loads modules and creates almost no garbage
    asyncio.run(_run(name, running, Paths.under(root) if root else Paths.system()))


async def _run(name: str, running: Running, paths: Paths) -> None:
    """Open the store, start the daemon and notify systemd. Shut down on SIGTERM or SIGINT."""
    asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(SHARED_THREADS, "shared"))
    try:
        with plain_errors():
            async with StoreClient(paths.store_socket) as store, running(store, paths):
                gc.collect()
                gc.freeze()  # modules and declarations are never freed, so later collections can skip them
                gc.enable()
                notify("READY=1")
                log.info("%s is ready on node '%s'", name, store.node)
                trimming = asyncio.create_task(trim_memory_periodically())
                # The start and the stop have their own timeouts in systemd.
                feeding = asyncio.create_task(feed_systemd_watchdog())
                await wait_for_stop_signal()
                trimming.cancel()
                feeding.cancel()
                notify("STOPPING=1")
    except KvorumError as error:
        log.error("%s ends: %s", name, error)
        sys.exit(1)

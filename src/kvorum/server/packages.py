"""The list of all packages that provide methods and services to the daemons."""

from __future__ import annotations

import importlib
import importlib.util
import pkgutil
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager
from typing import cast

from kvorum.core.paths import Paths
from kvorum.interface import Method, Services, declared
from kvorum.store import Store

METHODS = (
    "access", "tasks", "storage", "guests", "notifications", "replication", "backup", "cluster", "ha", "node",
    "problems", "server",
)  # fmt: skip
"""The packages that declare methods."""

SERVICES = (
    "tasks", "storage", "guests", "notifications", "replication", "backup", "cluster", "ha", "node",
    "problems",
)  # fmt: skip
"""The packages that run services in pvedaemon. They start in this order, and stop in the reverse order."""

Running = Callable[[Services, Store, Paths], AbstractAsyncContextManager[None]]


def methods() -> tuple[Method, ...]:
    """Import every module with declarations of methods, and return the methods."""
    for package in METHODS:
        name = f"kvorum.{package}.methods"
        for module in pkgutil.iter_modules(getattr(_import(name), "__path__", [])):
            importlib.import_module(f"{name}.{module.name}")
    return declared()


@asynccontextmanager
async def services(registry: Services, store: Store, paths: Paths) -> AsyncIterator[None]:
    """Start the services of every package. Each service registers itself in ``registry``."""
    async with AsyncExitStack() as stack:
        for package in SERVICES:
            module = _import(f"kvorum.{package}.service")
            if module is not None:
                running = cast(Running, module.running)  # type: ignore[attr-defined]
                await stack.enter_async_context(running(registry, store, paths))
        yield


def _import(name: str) -> object | None:
    """Import a module, or return ``None`` if it does not exist. Errors in the module propagate."""
    if importlib.util.find_spec(name) is None:
        return None
    return importlib.import_module(name)

"""Tests that each daemon provides the services that its API methods look up."""

from __future__ import annotations

import functools
import inspect
import re
from collections.abc import Callable
from pathlib import Path
from typing import Any

from built import services_in
from generators.declarations import all_methods
from memory_store import MemoryStore

import kvorum
from kvorum.api.access import AccessAuthority, Authentication, Keys
from kvorum.api.declaration import Services
from kvorum.backup.vzdump.defaults import DefaultsFile
from kvorum.monitoring.metrics.collector import Collector
from kvorum.node.resource_rows import ResourceRows
from kvorum.server.pveproxy import proxy_services

LOOK_UP = re.compile(r"(?:\.service|services\.get)\(([A-Z]\w+)\)")


def provided(services: Services) -> set[str]:
    return {kind.__name__ for kind in services._by_type}


@functools.cache
def source_of(function: Callable[..., Any]) -> str:
    return inspect.getsource(function)


def looked_up(function: Any, seen: set[object]) -> set[str]:
    """Returns the services that a function looks up, directly or in functions to which it passes ``ctx``."""
    if function in seen or not inspect.isfunction(function):
        return set()
    seen.add(function)
    names = set(LOOK_UP.findall(source_of(function)))
    for module, name in re.findall(r"(?:(\w+)\.)?(\w+)\(\s*ctx\b", source_of(function)):
        scope = function.__globals__
        names |= looked_up(getattr(scope.get(module), name, None) if module else scope.get(name), seen)
    return names


async def test_pvedaemon_provides_every_service_that_any_code_looks_up(tmp_path: Path) -> None:
    files = Path(kvorum.__file__).parent.rglob("*.py")
    wanted = {name for file in files for name in LOOK_UP.findall(file.read_text())}
    assert "GuestManager" in wanted
    assert wanted - provided(services_in(tmp_path, MemoryStore())) == set()


def test_pveproxy_provides_the_services_of_the_methods_that_it_runs() -> None:
    store = MemoryStore()
    services = proxy_services(store, Authentication(Keys(store), AccessAuthority(store)), [])
    for kind in (ResourceRows, Collector, DefaultsFile):  # built at their first use
        services.get(kind)
    methods = [method for method in all_methods() if not method.protected]
    wanted = {(method.path, name) for method in methods for name in looked_up(method.handler, set())}
    assert {name for _, name in wanted} >= {"Prospects", "DefaultsFile"}
    assert {(path, name) for path, name in wanted if name not in provided(services)} == set()

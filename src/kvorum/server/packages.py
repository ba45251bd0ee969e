"""The list of all packages that declare API methods."""

from __future__ import annotations

import importlib
import pkgutil

from kvorum.interface import Method, declared

METHODS = (
    "access", "tasks", "storage", "operations", "operations.vm", "operations.container", "notifications",
    "replication", "backup", "cluster", "ha", "node", "rolling", "protection", "problems", "metrics",
    "moving", "server", "firewall", "acme",
)  # fmt: skip
"""The packages that declare methods."""


def methods() -> tuple[Method, ...]:
    """Import every module with declarations of methods, and return the methods."""
    for package in METHODS:
        name = f"kvorum.{package}.methods"
        for module in pkgutil.iter_modules(getattr(importlib.import_module(name), "__path__", [])):
            importlib.import_module(f"{name}.{module.name}")
    return declared()

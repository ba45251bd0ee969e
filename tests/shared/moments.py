"""Runs a test's callback at each point where a daemon may crash: before and after each write."""

from __future__ import annotations

import inspect
from collections.abc import Callable, Iterable
from typing import Any

import pytest


def around(
    patch: pytest.MonkeyPatch, writes: Iterable[tuple[Any, str]], on_point: Callable[[str], None]
) -> None:
    """Calls ``on_point`` before and after each function in ``writes``, which holds (owner, name) pairs."""
    for owner, name in writes:
        patch.setattr(owner, name, _wrap(getattr(owner, name), name, on_point))


def _wrap(function: Callable[..., Any], name: str, on_point: Callable[[str], None]) -> Callable[..., Any]:
    def sync_wrapper(*arguments: Any, **options: Any) -> Any:
        on_point(f"before {name}")
        try:
            return function(*arguments, **options)
        finally:
            on_point(f"after {name}")

    async def async_wrapper(*arguments: Any, **options: Any) -> Any:
        on_point(f"before {name}")
        try:
            return await function(*arguments, **options)
        finally:
            on_point(f"after {name}")

    return async_wrapper if inspect.iscoroutinefunction(function) else sync_wrapper

"""Fakes of a daemon's parts, for tests that call one API method directly."""

from __future__ import annotations

from collections.abc import Callable

from kvorum.api.declaration import Identity


class Everything:
    """A permission check (``Authority``) that allows everything."""

    def allowed(self, identity: Identity, path: str, privilege: str) -> bool:
        return True

    def rights(self, identity: Identity) -> Callable[[str, str], bool]:
        return lambda path, privilege: True

    def groups(self, user: str) -> frozenset[str] | None:
        return frozenset()


class Lines:
    """A task log that records its lines."""

    def __init__(self) -> None:
        self.lines: list[str] = []
        self.warnings: list[str] = []

    @property
    def text(self) -> str:
        """The whole log, with the warnings last."""
        return "\n".join([*self.lines, *self.warnings])

    def line(self, text: str) -> None:
        self.lines.append(text)

    def warn(self, text: str) -> None:
        self.warnings.append(text)

    def progress(self, fraction: float, text: str = "") -> None:
        return

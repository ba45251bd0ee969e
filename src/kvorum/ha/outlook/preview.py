"""Predicts the gaps that a change would open, with HA's own forecast on files that are never written."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import cast

from kvorum.core import plain_text
from kvorum.ha.outlook.prospects import Prospects
from kvorum.ha.outlook.protection import Gap, Gaps
from kvorum.store import File, Store


class _Supposed:
    """Reads like the store, but has other texts in some files."""

    def __init__(self, store: Store) -> None:
        self._store, self._files = store, dict[str, File]()
        self.version = store.version

    def suppose(self, texts: Mapping[str, str]) -> None:
        self.version += 1
        for path, text in texts.items():
            self._files[path] = File(path, plain_text.encode(text), self.version, 0.0)

    def read(self, path: str) -> File | None:
        return self._files.get(path) or self._store.read(path)

    def __getattr__(self, name: str) -> object:
        return getattr(self._store, name)


def new_gaps(
    store: Store, after: Mapping[str, str], vmids: Sequence[int] = (), before: Mapping[str, str] | None = None
) -> list[Gap]:
    """Returns the gaps that appear if files get the texts in ``after``: those of these guests, or all.

    ``before`` replaces files in the state to compare with. Raises the errors of ``read_status``.
    """
    supposed = _Supposed(store)
    gaps = Gaps(cast(Store, supposed), Prospects(cast(Store, supposed)))
    supposed.suppose(before or {})
    known = set(gaps.of(vmids))
    supposed.suppose(after)
    return [gaps.explained(gap) for gap in gaps.of(vmids) if gap not in known]

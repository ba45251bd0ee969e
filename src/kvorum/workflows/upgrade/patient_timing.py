"""Removes ``timing=patient`` of Kvorum 0.6 from the option ``ha`` in datacenter.cfg."""

from __future__ import annotations

from collections.abc import Callable, Iterator

from kvorum.core.options_file import OptionsFile
from kvorum.node import datacenter
from kvorum.store import Edit, Store

FILE = datacenter.FILE


def changes(store: Store) -> Iterator[Callable[[Edit], None]]:
    """Yields the change of the file, if it has that timing."""
    stored = OptionsFile.parse(Edit(store).text(FILE)).values.get("ha", "")
    if datacenter.without_retired_timing(stored) != stored:
        yield _remove


def _remove(edit: Edit) -> None:
    options = OptionsFile.parse(edit.text(FILE))
    stored = options.values.get("ha", "")
    if (rest := datacenter.without_retired_timing(stored)) != stored:
        changed = options.changed({"ha": rest}, []) if rest else options.changed({}, ["ha"])
        edit.write(FILE, changed.render())

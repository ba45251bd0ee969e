"""Removes the option ``api-quirks`` of Kvorum 0.5 and 0.6 from datacenter.cfg."""

from __future__ import annotations

from collections.abc import Callable, Iterator

from kvorum.core.options_file import OptionsFile
from kvorum.node import datacenter
from kvorum.store import Edit, Store

FILE = datacenter.FILE
_OPTION = datacenter.RETIRED_OPTION


def changes(store: Store) -> Iterator[Callable[[Edit], None]]:
    """Yields the change of the file, if it has the option."""
    if _OPTION in OptionsFile.parse(Edit(store).text(FILE)).values:
        yield _remove


def _remove(edit: Edit) -> None:
    options = OptionsFile.parse(edit.text(FILE))
    if _OPTION in options.values:
        edit.write(FILE, options.changed({}, [_OPTION]).render())

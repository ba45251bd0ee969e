"""Reads the options of the whole cluster."""

from __future__ import annotations

import functools
from collections.abc import Mapping

from kvorum.core.options_file import OptionsFile
from kvorum.store.api import Store


def cluster_option(store: Store, key: str) -> str:
    """Returns an option of datacenter.cfg as text, or "" if it is not set."""
    file = store.read("datacenter.cfg")
    return _values(file.text).get(key, "") if file is not None else ""


@functools.lru_cache(maxsize=1)
def _values(text: str) -> Mapping[str, str]:
    return OptionsFile.parse(text).values

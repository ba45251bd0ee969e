"""Reads the options of this node that concern its guests (nodes/NODE/config)."""

from __future__ import annotations

from kvorum.core.options_file import OptionsFile
from kvorum.store import Store


def node_option(store: Store, key: str) -> str:
    """Returns an option's text, or "" if it is not set."""
    file = store.read(f"nodes/{store.node}/config")
    return OptionsFile.parse(file.text if file else "").values.get(key, "")

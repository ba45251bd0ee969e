"""Loads the public names of a package from its modules when they are first used.

This makes a command or daemon that needs few of the names start faster and use less memory. The package
repeats the imports under ``if TYPE_CHECKING:``, for type checkers and editors.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from importlib import import_module


def first_use(package: str, names: Mapping[str, str]) -> Callable[[str], object]:
    """Returns a ``__getattr__`` function for a package that imports each public name on demand.

    ``names`` maps each module to its public names, separated by spaces. An entry of the form ``alias=name``
    exports the module's ``name`` as ``alias``.
    """
    homes = {
        public: (module, own or public)
        for module, words in names.items()
        for public, _, own in (word.partition("=") for word in words.split())
    }

    def load(name: str) -> object:
        if name not in homes:
            raise AttributeError(f"module {package!r} has no attribute {name!r}")
        module, own = homes[name]
        return getattr(import_module(f"{package}.{module}"), own)

    return load

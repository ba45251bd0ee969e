"""Loads the public names of a package from its modules when they are first used.

Most commands and daemons need only a few of these names, so they start faster and use less memory. For type
checkers and editors, the package also imports all names under ``if TYPE_CHECKING:``.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from importlib import import_module


def lazy_getattr(package: str, names: Mapping[str, str]) -> Callable[[str], object]:
    """Returns a package's ``__getattr__`` function, which imports each public name on demand.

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

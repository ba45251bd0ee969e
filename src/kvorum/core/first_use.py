"""Imports each public name of a package on first use.

Most commands and daemons need only a few of these names. Loading only those saves start-up time and memory.
For type checkers and editors, the package also imports all names under ``if TYPE_CHECKING:``.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from importlib import import_module


def lazy_getattr(package: str, names: Mapping[str, str]) -> Callable[[str], object]:
    """Returns a package's ``__getattr__`` function, which imports each public name on demand.

    ``names`` lists each module's exports. For example, ``{"files": "read save=write"}`` exports
    ``files.read`` as ``read``, and ``files.write`` as ``save``.
    """
    sources = {
        public: (module, original or public)
        for module, words in names.items()
        for public, _, original in (word.partition("=") for word in words.split())
    }

    def load(name: str) -> object:
        if name not in sources:
            raise AttributeError(f"module {package!r} has no attribute {name!r}")
        module, original = sources[name]
        return getattr(import_module(f"{package}.{module}"), original)

    return load

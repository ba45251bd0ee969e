"""Provides the default options of backups, from /etc/vzdump.conf and built-in values."""

from __future__ import annotations

from pathlib import Path
from typing import Literal, TypedDict

from kvorum.core import property_string
from kvorum.core.entry_checks import Speller
from kvorum.core.errors import KvorumError
from kvorum.core.options_file import OptionsFile
from kvorum.core.plain_text import visible

FILE = "vzdump.conf"
DEFAULT_STORAGE = "local"

BackupDefaults = TypedDict(
    "BackupDefaults",
    {
        "all": bool,
        "bwlimit": int,
        "compress": Literal["0", "1", "gzip", "lzo", "zstd"],
        "dumpdir": str,
        "exclude": str,
        "exclude-path": list[str],
        "fleecing": str,
        "ionice": int,
        "lockwait": int,
        "mailnotification": Literal["always", "failure"],
        "mailto": str,
        "mode": Literal["snapshot", "suspend", "stop"],
        "notes-template": str,
        "notification-mode": str,
        "pbs-change-detection-mode": str,
        "performance": str,
        "pigz": int,
        "pool": str,
        "protected": bool,
        "prune-backups": str,
        "quiet": bool,
        "remove": bool,
        "script": str,
        "stdexcludes": bool,
        "stop": bool,
        "stopwait": int,
        "storage": str,
        "tmpdir": str,
        "zstd": int,
    },
    total=False,
)
"""The options of a backup, with their names in vzdump.conf."""

BUILT_IN: dict[str, object] = {
    "all": False, "bwlimit": 0, "compress": "zstd", "ionice": 7, "lockwait": 180,
    "mailnotification": "always", "mode": "snapshot", "notification-mode": "auto", "pigz": 0,
    "prune-backups": "keep-all=1", "quiet": False, "remove": True, "stdexcludes": True, "stop": False,
    "stopwait": 10, "zstd": 1,
}  # fmt: skip
_NUMBERS = frozenset({"bwlimit", "ionice", "lockwait", "pigz", "stopwait", "zstd"})
_FLAGS = frozenset({"protected", "quiet", "remove", "stdexcludes"})
_NO_DEFAULTS = frozenset({"all", "exclude", "pool", "stop"})
"""The options that vzdump.conf can't set.

``stop`` would make every vzdump call cancel backups. The others would change which guests a job backs up.
"""


class DefaultsFile:
    """Reads this node's vzdump.conf. Each method call reads the file again."""

    def __init__(self, etc: Path = Path("/etc")) -> None:
        self._file = etc / FILE

    def read(self) -> dict[str, object]:
        """Returns the options in the file. Raises ``KvorumError`` for a wrong value. This call blocks."""
        return read_defaults(self._text())

    def ignored(self) -> list[str]:
        """Returns a message for each ignored line in the file. This call blocks."""
        return ignored_lines(self._text())

    def _text(self) -> str:
        try:
            return self._file.read_text("utf-8", "replace")
        except FileNotFoundError:
            return ""
        except OSError as error:
            raise KvorumError(f"can't read '{self._file}': {error.strerror}") from None


def ignored_lines(text: str) -> list[str]:
    """Returns a message for each ignored line in vzdump.conf, such as a line with a misspelled option."""
    file, valid_names = OptionsFile.parse(text), BackupDefaults.__annotations__
    messages = [str(problem) for problem in file.problems]
    line_numbers, speller = file.line_numbers, Speller()
    for name in file.values:
        if name in _NO_DEFAULTS:
            messages.append(f"line {line_numbers[name]}: '{name}' is ignored here; pass it to vzdump instead")
        elif name not in valid_names:
            similar = speller.similar(name, valid_names)
            hint = f"; did you mean '{similar}'?" if similar else ""
            hint = "; use 'prune-backups: keep-last=N'" if name == "maxfiles" else hint
            messages.append(f"line {line_numbers[name]}: '{visible(name)}' is unknown and ignored{hint}")
    return [f"/etc/{FILE} {message}" for message in messages]


def read_defaults(text: str) -> dict[str, object]:
    """Returns the options in vzdump.conf. Unknown options and those in ``_NO_DEFAULTS`` are left out.

    Raises ``KvorumError`` for a value of the wrong type.
    """
    options: dict[str, object] = {}
    for name, value in OptionsFile.parse(text).values.items():
        if name in _NO_DEFAULTS:
            continue
        if name in _FLAGS:
            try:
                options[name] = property_string.boolean(value)
            except ValueError as error:
                raise KvorumError(f"/etc/{FILE}: {name}: {error}") from None
        elif name in _NUMBERS:
            if not (value.isascii() and value.isdigit()):
                raise KvorumError(f"/etc/{FILE}: {name}: '{value}' is not a whole number")
            options[name] = int(value)
        elif name == "exclude-path":
            options[name] = value.split()
        elif name in BackupDefaults.__annotations__:
            options[name] = value
    return options

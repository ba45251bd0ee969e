"""Defines ``Finding``, the result of every check that says what is the matter and what to do. Does no I/O.

A finding does not say how much it weighs: the same one is an obstacle in one list and a warning in another.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from kvorum.core.error_codes import Cause


@dataclass(frozen=True, slots=True)
class Finding:
    """One obstacle, loss, warning or unknown fact. Nodes publish findings, so fields may only be added."""

    code: str = ""
    """Clients translate a finding by its code, so codes may only be added."""
    message: str = ""
    """What is the matter: a clause if there is a ``remedy``, and otherwise whole sentences."""
    remedy: str = ""
    key: str = ""
    """The setting that the finding is about, such as ``scsi0``."""
    value: str = ""
    """The node, volume, storage, bridge or snapshot that the finding is about."""
    values: Mapping[str, str] = field(default_factory=dict, hash=False)
    """The names in ``message``, for clients that need several to write their own sentences."""

    def __str__(self) -> str:
        return f"{self.message}; {self.remedy}" if self.remedy else self.message

    @classmethod
    def in_plain(cls, text: str, code: str = "") -> Finding:
        """Returns the finding in a text that has no declaration, such as the message of a plain ``raise``.

        Such a text has its remedy after a semicolon. No other function may take a sentence apart.
        """
        message, _, remedy = text.partition("; ")
        return cls(code, message, remedy)

    def after(self, start: str) -> Finding:
        """Returns the finding with some words before its message."""
        return replace(self, message=f"{start}{self.message}")

    def about(self, code: str, key: str, value: str = "") -> Finding:
        """Returns the finding as one about a guest's setting."""
        return Finding(code, f"{key}: {self.message}", self.remedy, key, value)

    @property
    def cause(self) -> Cause | None:
        """The code with all names that the finding has, or ``None`` without a code."""
        names = {name: text for name, text in (("key", self.key), ("value", self.value)) if text}
        return Cause(code=str(self.code), values={**names, **self.values}) if self.code else None

    @property
    def subject(self) -> str:
        """The setting and its value, as far as known, such as ``net0 (vmbr1)``."""
        return f"{self.key} ({self.value})" if self.key and self.value else self.key or self.value

    @property
    def sentence(self) -> str:
        """The message and the remedy as a sentence that can stand among others."""
        text = str(self).removesuffix(".")
        return f"{text}." if self.key and text.startswith(self.key) else f"{text[0].upper()}{text[1:]}."


@dataclass(frozen=True, slots=True)
class Reason:
    """Declares a finding that problems quote as their reason. Clients translate it by its code."""

    code: str
    message: str
    """A clause, with ``{name}`` for each value."""
    remedy: str

    def found(self, **values: object) -> Finding:
        """Returns the finding with these values."""
        texts = {name: str(value) for name, value in values.items()}
        return Finding(self.code, self.message.format_map(texts), self.remedy.format_map(texts), values=texts)

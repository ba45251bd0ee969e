"""Parses and renders the two files that contain hashed secrets.

priv/shadow.cfg has a line ``user:hash:`` for each password. Passwords are hashed with argon2id (RFC 9106),
because people choose them and they may be guessable.

priv/token.cfg has a line ``id hash`` for each API token. A token's secret has 122 random bits, so SHA-256 is
enough. Imported files contain the secret itself (a UUID) instead of a hash. Such lines work too.

An edit rewrites only the lines that it affects, and preserves lines that the parser does not understand.
"""

from __future__ import annotations

import hashlib
import hmac
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from typing import Self

from kvorum.access.files.kept_lines import KeptLine, merged
from kvorum.core.plain_text import lines, stripped

SHADOW = "priv/shadow.cfg"
TOKENS = "priv/token.cfg"

_HASHED = "$sha256$"


@dataclass(frozen=True, slots=True)
class _SecretFile:
    """The base class of the files that map names to hashed secrets."""

    secrets: Mapping[str, str] = field(default_factory=dict, repr=False)
    others: tuple[str, ...] = field(default=(), repr=False)
    source: tuple[KeptLine[str], ...] = field(default=(), compare=False, repr=False)
    """The lines as they were read, kept so that rendering can preserve the unchanged ones."""

    def put(self, name: str, kept: str) -> Self:
        """Returns a copy in which ``name`` has the hashed secret ``kept``."""
        return replace(self, secrets={**self.secrets, name: kept})

    def without(self, *names: str) -> Self:
        """Returns a copy without these entries."""
        return replace(self, secrets={n: kept for n, kept in self.secrets.items() if n not in names})

    @classmethod
    def _read(cls, text: str, record: Callable[[str], tuple[str, str] | None]) -> Self:
        """Parse a file.

        ``record`` splits a line into name and secret, or returns ``None`` if the line is invalid.
        """
        secrets: dict[str, str] = {}
        others: list[str] = []
        source: list[KeptLine[str]] = []
        for raw in lines(text):
            found = record(stripped(raw))
            if found is not None and found[0] not in secrets:
                secrets[found[0]] = found[1]
                source.append(KeptLine(raw, {found[0]: found[1]}))
            else:
                others += [raw.rstrip("\r\n")] if stripped(raw) else []
                # A repeated line for a name is removed or changed together with the first one.
                source.append(KeptLine(raw, {found[0]: secrets[found[0]]} if found else {}))
        return cls(secrets, tuple(others), tuple(source))

    def _render(self, write: Callable[[str], str]) -> str:
        """Returns the text of the file. ``write`` returns the line for a name."""
        if self.source:
            return merged(self.source, self.secrets, lambda names: map(write, names), lambda name: "")
        return "".join(f"{line}\n" for line in [*map(write, sorted(self.secrets)), *self.others])


@dataclass(frozen=True, slots=True)
class Shadow(_SecretFile):
    """The password hashes of the realm ``pve``. The keys are user names without ``@pve``."""

    @classmethod
    def parse(cls, text: str) -> Shadow:
        """Parse the text of the file. This never fails."""

        def record(line: str) -> tuple[str, str] | None:
            name, _, rest = line.partition(":")
            kept, _, more = rest.partition(":")
            return (name, kept) if name and kept and not more else None

        return cls._read(text, record)

    def render(self) -> str:
        """Returns the text of the file."""
        return self._render(lambda name: f"{name}:{self.secrets[name]}:")


@dataclass(frozen=True, slots=True)
class TokenSecrets(_SecretFile):
    """The hashed secrets of tokens by ``user@realm!token``."""

    @classmethod
    def parse(cls, text: str) -> TokenSecrets:
        """Parse the text of the file. This never fails."""

        def record(line: str) -> tuple[str, str] | None:
            words = line.split()
            return (words[0], words[1]) if len(words) == 2 and "!" in words[0] else None

        return cls._read(text, record)

    def render(self) -> str:
        """Returns the text of the file."""
        return self._render(lambda name: f"{name} {self.secrets[name]}")

    def verify_secret(self, name: str, secret: str) -> bool:
        """Returns whether this is the token's secret. Compares in constant time."""
        kept = self.secrets.get(name, "")
        if not kept or not secret:
            return False
        shown = hashed(secret) if kept.startswith(_HASHED) else secret
        return hmac.compare_digest(kept.encode("utf-8", "replace"), shown.encode("utf-8", "replace"))


def hashed(secret: str) -> str:
    """Returns the hash of a token's secret, in the form that token.cfg stores."""
    return _HASHED + hashlib.sha256(secret.encode("utf-8", "surrogatepass")).hexdigest()

"""Parses and renders the two files that contain hashed secrets.

priv/shadow.cfg has a line ``user:hash:`` for each password. People may choose guessable passwords, so the
hash is argon2id (RFC 9106). A user who has moved in keeps a hash of crypt(5) until the next change.

priv/token.cfg has a line ``id hash`` for each API token. A token's secret has 122 random bits, so SHA-256 is
enough. A line may also contain the secret itself (a UUID) instead of its hash, so that imported tokens keep
working.

An edit rewrites only the lines that it affects, and preserves lines that the parser does not understand.
"""

from __future__ import annotations

import hashlib
import hmac
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from typing import Self

from kvorum.api.access.files.kept_lines import KeptLine, merged
from kvorum.core.plain_text import lines, stripped

SHADOW = "priv/shadow.cfg"
TOKENS = "priv/token.cfg"

_HASH_PREFIX = "$sha256$"


@dataclass(frozen=True, slots=True)
class _SecretFile:
    """The base class of the files that map names to hashed secrets."""

    secrets: Mapping[str, str] = field(default_factory=dict, repr=False)
    unparsed: tuple[str, ...] = field(default=(), repr=False)
    source: tuple[KeptLine[str], ...] = field(default=(), compare=False, repr=False)
    """The lines as they were read, kept so that rendering can preserve the unchanged ones."""

    def put(self, name: str, secret_hash: str) -> Self:
        """Returns a copy in which ``name`` has this hashed secret."""
        return replace(self, secrets={**self.secrets, name: secret_hash})

    def without(self, *names: str) -> Self:
        """Returns a copy without these entries."""
        return replace(
            self, secrets={n: secret_hash for n, secret_hash in self.secrets.items() if n not in names}
        )

    @classmethod
    def _read(cls, text: str, parse_line: Callable[[str], tuple[str, str] | None]) -> Self:
        """Parse a file.

        ``parse_line`` splits a line into name and secret, or returns ``None`` if the line is invalid.
        """
        secrets: dict[str, str] = {}
        unparsed: list[str] = []
        source: list[KeptLine[str]] = []
        for raw in lines(text):
            entry = parse_line(stripped(raw))
            if entry is not None and entry[0] not in secrets:
                secrets[entry[0]] = entry[1]
                source.append(KeptLine(raw, {entry[0]: entry[1]}))
            else:
                unparsed += [raw.rstrip("\r\n")] if stripped(raw) else []
                # If a name has several lines, an edit removes or changes all of them.
                source.append(KeptLine(raw, {entry[0]: secrets[entry[0]]} if entry else {}))
        return cls(secrets, tuple(unparsed), tuple(source))

    def _render(self, render_line: Callable[[str], str]) -> str:
        """Returns the text of the file. ``render_line`` returns the line of a given user or token."""
        if self.source:
            return merged(self.source, self.secrets, lambda names: map(render_line, names), lambda name: "")
        return "".join(f"{line}\n" for line in [*map(render_line, sorted(self.secrets)), *self.unparsed])


@dataclass(frozen=True, slots=True)
class Shadow(_SecretFile):
    """The password hashes of the realm ``pve``. The keys are user names without ``@pve``."""

    @classmethod
    def parse(cls, text: str) -> Shadow:
        """Parse the text of the file. This never fails."""

        def parse_line(line: str) -> tuple[str, str] | None:
            name, _, rest = line.partition(":")
            password_hash, _, extra = rest.partition(":")
            return (name, password_hash) if name and password_hash and not extra else None

        return cls._read(text, parse_line)

    def render(self) -> str:
        """Returns the text of the file."""
        return self._render(lambda name: f"{name}:{self.secrets[name]}:")


@dataclass(frozen=True, slots=True)
class TokenSecrets(_SecretFile):
    """The hashed secrets of tokens by ``user@realm!token``."""

    @classmethod
    def parse(cls, text: str) -> TokenSecrets:
        """Parse the text of the file. This never fails."""

        def parse_line(line: str) -> tuple[str, str] | None:
            words = line.split()
            return (words[0], words[1]) if len(words) == 2 and "!" in words[0] else None

        return cls._read(text, parse_line)

    def render(self) -> str:
        """Returns the text of the file."""
        return self._render(lambda name: f"{name} {self.secrets[name]}")

    def verify_secret(self, name: str, secret: str) -> bool:
        """Returns whether this is the token's secret. Compares in constant time."""
        stored = self.secrets.get(name, "")
        if not stored or not secret:
            return False
        candidate = hashed(secret) if stored.startswith(_HASH_PREFIX) else secret
        return hmac.compare_digest(stored.encode("utf-8", "replace"), candidate.encode("utf-8", "replace"))


def hashed(secret: str) -> str:
    """Returns the hash of a token's secret, in the form that token.cfg stores."""
    return _HASH_PREFIX + hashlib.sha256(secret.encode("utf-8", "surrogatepass")).hexdigest()

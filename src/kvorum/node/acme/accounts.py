"""Reads and writes ACME accounts. Each is a JSON file in priv/acme/ that includes its private key."""

from __future__ import annotations

import json
import re
from dataclasses import asdict, dataclass, field
from typing import Any

import msgspec

from kvorum.core import plain_text
from kvorum.core.errors import KvorumError
from kvorum.node.acme_domains import ACCOUNT_FOLDER, NAME
from kvorum.store import Store

FOLDER = ACCOUNT_FOLDER
FILE = f"{FOLDER}/{{name}}"
DIRECTORIES = {
    "Let's Encrypt V2": "https://acme-v02.api.letsencrypt.org/directory",
    "Let's Encrypt V2 Staging": "https://acme-staging-v02.api.letsencrypt.org/directory",
}
"""The CAs that are offered by name."""


@dataclass(frozen=True, slots=True)
class Account:
    """An account at a CA."""

    directory: str
    location: str
    """The account's URL."""
    key: str = field(repr=False)
    """The private key in PEM form."""
    account: dict[str, Any] = field(default_factory=dict)
    """What the CA has last said about the account, such as its ``contact`` and ``status``."""
    tos: str | None = None
    """The URL of the terms of service that the administrator has accepted."""

    def text(self) -> str:
        """Returns the content of the account's file."""
        return json.dumps(asdict(self), indent=1, sort_keys=True) + "\n"


def names(store: Store) -> list[str]:
    """Returns the names of all accounts."""
    found = (name for name in store.names(FOLDER) if re.fullmatch(NAME, name))
    return sorted(name for name in found if store.read(FILE.format(name=name)))


def parse(name: str, text: str) -> Account:
    """Returns the account in a file's text. Raises ``KvorumError``, also for the "" of a missing file."""
    if not text:
        raise KvorumError(f"the ACME account '{name}' does not exist")
    try:
        return msgspec.json.decode(plain_text.split_bom(text)[1], type=Account)
    except (msgspec.DecodeError, UnicodeError):
        raise KvorumError(
            f"/etc/pve/{FILE.format(name=name)} is not an ACME account: it needs JSON with 'directory', "
            "'location' and 'key'"
        ) from None


def read(store: Store, name: str) -> Account:
    """Returns an account. Raises ``KvorumError`` if it is missing or damaged."""
    file = store.read(FILE.format(name=name))
    return parse(name, file.text if file else "")

"""Parses the options of a node that name its ACME account and its certificate's domains. Does no I/O.

acme: account=default,domains=a.example.com;b.example.com
acmedomain0: c.example.com,plugin=mydns,alias=validation.example.net
"""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping
from dataclasses import dataclass

from kvorum.core import property_string
from kvorum.core.entry_checks import words
from kvorum.core.errors import ParameterError

DEFAULT_ACCOUNT = "default"
ACCOUNT_FOLDER = "priv/acme"
STANDALONE = "standalone"
"""The built-in plugin, which answers on port 80."""
KEYS = ("acme", *(f"acmedomain{n}" for n in range(6)))
NAME = r"[A-Za-z][A-Za-z0-9_-]{1,63}"
"""The pattern for the names of accounts and plugins."""
_LABEL = r"[a-z0-9_](?:[a-z0-9_-]{0,61}[a-z0-9_])?"
_DOMAIN = re.compile(rf"(?:{_LABEL}\.)*(?!\d+$){_LABEL}")


@dataclass(frozen=True, slots=True)
class Domain:
    """A name in the certificate, and the plugin that proves that the node controls the name."""

    name: str
    plugin: str = STANDALONE
    alias: str = ""
    """The domain that gets the DNS record instead. A CNAME record must lead there."""

    @property
    def record(self) -> str:
        """The name of the TXT record for a DNS challenge (RFC 8555, section 8.4)."""
        return f"_acme-challenge.{self.alias or self.name.removeprefix('*.')}"


@dataclass(frozen=True, slots=True)
class Settings:
    """A node's ACME settings."""

    account: str = DEFAULT_ACCOUNT
    domains: tuple[Domain, ...] = ()


def parse(options: Mapping[str, str]) -> Settings:
    """Returns the ACME settings among a node's options. Raises ``ParameterError``."""
    account, domains = DEFAULT_ACCOUNT, dict[str, Domain]()
    for key in (key for key in KEYS if options.get(key)):
        try:
            if key == "acme":
                parts = _properties(options[key], None, ("account", "domains"))
                account = checked_name(parts.get("account", account))
                found = [_domain({"domain": name}) for name in words(parts.get("domains", ""))]
            else:
                found = [_domain(_properties(options[key], "domain", ("domain", "plugin", "alias")))]
            for domain in found:
                if domains.setdefault(domain.name, domain) != domain:
                    raise ValueError(f"'{domain.name}' is already listed with another plugin or alias")
        except ValueError as error:
            raise ParameterError({key: str(error)}) from None
    return Settings(account, tuple(domains.values()))


def checked_name(text: str) -> str:
    """Returns the name of an account or a plugin. Raises ``ValueError``."""
    if not re.fullmatch(NAME, text):
        raise ValueError(f"'{text}' is not a name; use a letter, then 1 to 63 letters, digits, '-' or '_'")
    return text


def _properties(text: str, default_key: str | None, known: Collection[str]) -> dict[str, str]:
    parts = property_string.parse(text, default_key)
    if unknown := parts.keys() - known:
        raise ValueError(f"'{min(unknown)}' is not one of {', '.join(known)}")
    return parts


def _domain(parts: Mapping[str, str]) -> Domain:
    name, plugin = parts.get("domain", ""), checked_name(parts.get("plugin", STANDALONE))
    star = "*." if name.startswith("*.") else ""
    if star and plugin == STANDALONE:
        raise ValueError(f"'{name}' is a wildcard, which needs a DNS plugin")
    alias = _host(parts["alias"]) if "alias" in parts else ""
    return Domain(star + _host(name.removeprefix(star)), plugin, alias)


def _host(text: str) -> str:
    name = text.lower().removesuffix(".")
    if not text.isascii():
        raise ValueError(f"write '{text}' in its ASCII form, which begins with 'xn--'")
    if len(name) > 253 or not _DOMAIN.fullmatch(name):
        raise ValueError(f"'{text}' is not a domain name; write for example pve1.example.com")
    return name

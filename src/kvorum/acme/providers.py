"""Lists the DNS providers for which Debian's package acme.sh has a script, with their settings.

Each script describes itself in a variable ``dns_NAME_info``, whose format is in the package's page
"DNS-API-Structural-Info-description". The scripts are only read here, and never run.
"""

from __future__ import annotations

import functools
import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path

from kvorum.core.errors import KvorumError
from kvorum.core.plain_text import listed

FOLDER = Path("/usr/share/acme.sh")
INSTALL = "apt install acme.sh curl"
EVALUATING = frozenset({"lexicon", "nsd", "oci"})
"""The scripts that run their settings as commands."""
_RESERVED = re.compile(
    r"PATH|ENV|IFS|HOME|USER|CDPATH|TMPDIR|DEBUG|PS\d|(BASH|LD|LC|LE|CURL|OPENSSL|ACME)_.*"
)
"""The variables that steer a shell or its programs. No script's description can make them settings."""
_REMEMBERED = re.compile(r"\$\{([A-Za-z]\w*):-\$\(_readaccountconf")
"""How acme.sh's guide for authors reads a setting."""


@dataclass(frozen=True, slots=True)
class Provider:
    """A DNS provider's script."""

    id: str
    title: str
    description: str
    fields: Mapping[str, str]
    """The settings that the script describes, with their descriptions."""
    accepted: frozenset[str]
    """These settings, and the other variables with their prefixes that the script reads."""

    def refusal(self, names: Iterable[str]) -> str:
        """Returns a sentence about those of ``names`` that are not settings of the script, or ""."""
        unknown = listed(sorted(set(names) - self.accepted))
        return unknown and f"'{self.id}' has no setting {unknown}; it has {', '.join(self.fields)}"


def describe(id: str, script: str) -> Provider | None:
    """Returns what a script says about itself, or ``None`` if it is unusable."""
    if id in EVALUATING or id == "myapi":  # myapi is a sample for authors
        return None
    info = re.search(r"(?m)^dns_\w+_info='([^'\n]*)([^']*)'", script)
    title, text = info.groups() if info else (id, "")
    head, _, rest = text.partition("\nOptions")
    options = dict(re.findall(r"(?m)^ ([A-Za-z][A-Za-z0-9]*_\w+|[A-Z]{4,})\b *(.*)", rest))
    read = set(re.findall(r"\$\{?(\w+)", script))
    if not options.keys() & read:  # the description is missing or wrong, as deSEC's is in acme.sh 3.1.1
        options = dict.fromkeys(_REMEMBERED.findall(script), "") or options
    if not (info or options):
        return None
    fields = {name: text for name, text in options.items() if not _RESERVED.fullmatch(name)}
    prefixes = tuple({f"{name.partition('_')[0]}_" for name in fields})
    related = (name for name in read if name.startswith(prefixes))
    accepted = frozenset(name for name in (*fields, *related) if not _RESERVED.fullmatch(name))
    description = " ".join(line.strip() for line in head.splitlines() if line.startswith(" "))
    return Provider(id, title.strip(), description, fields, accepted)


def installed() -> Mapping[str, Provider]:
    """Returns the providers by id. Without acme.sh, there are none. Blocks on the disk."""
    try:
        return _read(FOLDER / "dnsapi", (FOLDER / "dnsapi").stat().st_mtime_ns)
    except OSError:
        return {}


def find(id: str, among: Mapping[str, Provider]) -> Provider:
    """Returns one of the ``installed`` providers. Raises ``KvorumError``."""
    if id in EVALUATING:
        raise KvorumError(f"acme.sh's script for '{id}' runs its settings as commands, so Kvorum refuses it")
    if not among:
        raise KvorumError(f"DNS plugins need acme.sh on the node; run '{INSTALL}'")
    if id not in among:
        raise KvorumError(
            f"acme.sh has no DNS provider '{id}'; see 'pvesh get /cluster/acme/challenge-schema'"
        )
    return among[id]


@functools.lru_cache(maxsize=1)
def _read(folder: Path, changed_ns: int) -> dict[str, Provider]:
    """``changed_ns`` is only part of the cache's key. An update of the package changes it."""
    scripts = sorted(folder.glob("dns_*.sh"))
    found = (describe(path.stem.removeprefix("dns_"), path.read_text(errors="replace")) for path in scripts)
    return {provider.id: provider for provider in found if provider}

"""Lists the DNS providers for which Debian's package acme.sh or root has a script, with their settings.

Each script describes itself in a variable ``dns_NAME_info``, whose format is in the package's page
"DNS-API-Structural-Info-description". The scripts are only read here, and never run.
"""

from __future__ import annotations

import contextlib
import functools
import os
import re
import stat
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from pathlib import Path

from kvorum.core.errors import KvorumError
from kvorum.core.plain_text import listed
from kvorum.node.acme.plugins import API

FOLDER = Path("/usr/share/acme.sh")
OWN_FOLDER = Path("/usr/local/share/acme.sh/dnsapi")
"""The administrator's scripts. Each replaces the package's script of the same name."""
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
    own_script: str = ""
    """The text of a script from ``OWN_FOLDER``."""

    def refusal(self, names: Iterable[str]) -> str:
        """Returns a sentence about those of ``names`` that are not settings of the script, or ""."""
        unknown = listed(sorted(set(names) - self.accepted))
        return unknown and f"'{self.id}' has no setting {unknown}; it has {', '.join(self.fields)}"


def describe(id: str, script: str) -> Provider | None:
    """Returns what a script says about itself, or ``None`` if it is unusable."""
    if id in EVALUATING or id == "myapi":  # myapi is a sample for authors
        return None
    info = re.search(r"(?m)^dns_\w+_info='([^'\n]*+)([^']*)'", script)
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
        found = dict(_read(FOLDER / "dnsapi", (FOLDER / "dnsapi").stat().st_mtime_ns))
    except OSError:
        return {}
    for path in OWN_FOLDER.glob("dns_*.sh"):
        found.pop(id := path.stem.removeprefix("dns_"), None)  # an unusable script must not go unnoticed
        if re.fullmatch(API, id) and (provider := describe(id, script := _trusted_text(path))):
            found[id] = replace(provider, own_script=script)
    return dict(sorted(found.items()))


def _trusted_text(path: Path) -> str:
    """Returns a script, or "" if another user could have written it. A script gets the plugin's secrets."""
    with contextlib.suppress(OSError):
        facts = (path.stat(), path.parent.stat())
        is_safe = all(each.st_uid in (0, os.geteuid()) and not each.st_mode & 0o022 for each in facts)
        if is_safe and stat.S_ISREG(facts[0].st_mode):
            return path.read_text(errors="replace")
    return ""


def find(id: str, among: Mapping[str, Provider]) -> Provider:
    """Returns one of the ``installed`` providers. Raises ``KvorumError``."""
    if id in EVALUATING:
        raise KvorumError(f"acme.sh's script for '{id}' runs its settings as commands, so Kvorum refuses it")
    if not among:
        raise KvorumError(f"DNS plugins need acme.sh on the node; run '{INSTALL}'")
    if id not in among:
        raise KvorumError(
            f"acme.sh has no DNS provider '{id}'; see 'pvesh get /cluster/acme/challenge-schema'. "
            f"Your own {OWN_FOLDER}/dns_{id}.sh needs 'dns_{id}_info', and only root may be able to change it"
        )
    return among[id]


@functools.lru_cache(maxsize=1)
def _read(folder: Path, changed_ns: int) -> dict[str, Provider]:
    """``changed_ns`` is only part of the cache's key. An update of the package changes it."""
    scripts = sorted(folder.glob("dns_*.sh"))
    found = (describe(path.stem.removeprefix("dns_"), path.read_text(errors="replace")) for path in scripts)
    return {provider.id: provider for provider in found if provider}

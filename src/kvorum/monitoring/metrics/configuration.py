"""Parses and checks status.cfg, which lists the metric servers. Does no I/O.

    influxdb: home
        server 192.0.2.20
        port 8089

A server's token or headers are in a file below priv/metricserver/. A secret that somebody has written into
status.cfg works too, but it is reported, and the next change through the API moves it.
"""

from __future__ import annotations

import contextlib
import re
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from typing import Any

from kvorum.api.declaration.file_entries import keys_of
from kvorum.core.entry_checks import DISABLE, EntryType, Guards, Key, Known, check_sections, ignoring_case
from kvorum.core.errors import ParameterError
from kvorum.core.plain_text import stripped
from kvorum.core.sections import Problem, Section, SectionFile
from kvorum.monitoring.metrics import settings

FILE = "status.cfg"
SECRETS = {"influxdb": "token", "opentelemetry": "otel-headers"}
"""The secret setting of each type that has one."""
SECRET_FILES = {"token": "priv/metricserver/{name}.pw", "otel-headers": "priv/metricserver/{name}.headers"}
_CHOICES = ("influxdbproto", "proto", "otel-protocol", "otel-compression")


def _keys(model: type[settings.Common]) -> dict[str, Key]:
    """Returns a type's keys. All are vital, because a default could send the figures to the wrong place."""
    address = {name: replace(key, required=True) for name, key in keys_of(settings.Address).items()}
    return address | {
        name: replace(key, parse=ignoring_case(key.parse)) if name in _CHOICES else key
        for name, key in keys_of(model, vital=True).items()
    }


KEYS = {
    "influxdb": _keys(settings.Influx),
    "graphite": _keys(settings.Graphite),
    "opentelemetry": _keys(settings.OpenTelemetry),
}
_ALL_KEYS = frozenset(name for keys in KEYS.values() for name in keys)
GUARDS = Guards(dict.fromkeys(KEYS, (DISABLE,)))


@dataclass(frozen=True, slots=True)
class Server:
    """A valid entry, with its defaults and its secret."""

    id: str
    type: str
    host: str
    port: int
    protocol: str
    """``udp``, ``tcp``, ``http`` or ``https``."""
    timeout_s: int
    """The limit for one connection or request; 0 for none."""
    max_bytes: int
    """The limit for the content of one packet or request."""
    path: str
    """The start of Graphite's paths, the path before InfluxDB's API, or the path of an OTLP receiver."""
    verify: bool = True
    organization: str = ""
    bucket: str = ""
    gzip: bool = False
    attributes: Mapping[str, str] = field(default_factory=dict)
    secret: str = field(default="", repr=False)

    @property
    def destination(self) -> dict[str, object]:
        """The settings that decide who can read the secret."""
        names = ("otel-protocol", "otel-path", "otel-verify-ssl")
        if self.type == "influxdb":
            names = ("influxdbproto", "api-path-prefix", "verify-certificate")
        rest = zip(names, (self.protocol, self.path, self.verify), strict=True)
        return {"server": self.host, "port": self.port, **dict(rest)}


def parse(text: str) -> SectionFile:
    """Parses the file. This never fails."""
    return GUARDS.parse(text, lambda text: SectionFile.parse(text, KEYS, _ALL_KEYS))


def entries(file: SectionFile) -> dict[str, Section]:
    """Returns the entries of known types by name. Of two with one name, the first counts."""
    found: dict[str, Section] = {}
    for section in file.sections:
        if section.id and section.type in KEYS:
            found.setdefault(section.id, section)
    return found


def is_disabled(section: Section) -> bool:
    """Returns whether an entry is switched off."""
    return section.flag("disable", invalid=True)


def valid_values(section: Section) -> dict[str, Any]:
    """Returns an entry's known and valid settings, without its secret."""
    values = {}
    for name, key in KEYS[section.type].items():
        if name in section.options and name not in SECRET_FILES:
            with contextlib.suppress(ValueError):
                values[name] = key.parse(section.options[name])
    return values


def secret_path(section: Section) -> str | None:
    """Returns the file for an entry's secret, or ``None`` if it can't have one."""
    if section.type not in SECRETS or not re.fullmatch(settings.NAME, section.id):
        return None
    return SECRET_FILES[SECRETS[section.type]].format(name=section.id)


def secret_of(section: Section, text_of: Callable[[str], str]) -> str:
    """Returns an entry's secret, or "". ``text_of`` returns the text of a file in /etc/pve."""
    path = secret_path(section)
    return section.options.get(SECRETS.get(section.type, "")) or (stripped(text_of(path)) if path else "")


def server_of(section: Section, secret: str) -> Server:
    """Returns the server that an entry describes. Raises ``ParameterError`` if a setting is invalid."""
    texts = {**section.options, **({SECRETS[section.type]: secret} if secret else {})}
    values: dict[str, Any] = {}
    for name, key in KEYS[section.type].items():
        try:
            if name in texts:
                values[name] = key.parse(texts[name])
            elif key.required:
                raise ValueError("is missing")
        except ValueError as error:
            raise ParameterError({name: str(error)}) from None
    get = values.get
    # 48 bytes are the headers of IPv6 and UDP.
    datagram = min(get("mtu", 1500), 65535) - 48
    base = Server(
        section.id, section.type, values["server"], values["port"], get("proto", "udp"), get("timeout", 1),
        datagram, get("path", "proxmox"), secret=secret,
    )  # fmt: skip
    if section.type == "influxdb":
        protocol = get("influxdbproto", "udp")
        return replace(
            base,
            protocol=protocol,
            max_bytes=datagram if protocol == "udp" else get("max-body-size", 25_000_000),
            path=f"/{get('api-path-prefix', '').strip('/')}".rstrip("/"),
            verify=get("verify-certificate", True),
            organization=get("organization", "proxmox"),
            bucket=get("bucket", "proxmox"),
        )
    if section.type == "opentelemetry":
        return replace(
            base,
            protocol=get("otel-protocol", "https"),
            timeout_s=get("otel-timeout", 5),
            max_bytes=get("otel-max-body-size", 10_000_000),
            path=f"/{get('otel-path', 'v1/metrics').lstrip('/')}",
            verify=get("otel-verify-ssl", True),
            gzip=get("otel-compression", "gzip") == "gzip",
            attributes=settings.pairs(get("otel-resource-attributes", "")),
        )
    return base


def _public_secret(section: Section, known: Known) -> Iterator[Problem]:
    if (key := SECRETS.get(section.type, "")) in section.options:
        advice = f"'pvesh set /cluster/metrics/server/{section.id}' moves it to /etc/pve/priv"
        yield Problem(section.line_of(key), f"{key}: a secret does not belong in this file; {advice}")


_TYPES = {type: EntryType(keys, _public_secret, settings.checked_name) for type, keys in KEYS.items()}


def problems(text: str, known: Known) -> list[Problem]:
    """Returns the errors in the file."""
    return check_sections(parse(text), _TYPES, known)


def without_secrets(text: str) -> str:
    """Returns the valid settings of the file's entries, for the node's report."""
    return "".join(
        f"{section.type}: {id}\n"
        + "".join(f"\t{key} {section.options[key]}\n" for key in valid_values(section))
        for id, section in entries(parse(text)).items()
    )


def protocol_of(section: Section) -> str:
    """Returns an entry's protocol, or "" if the entry is invalid."""
    try:
        return server_of(section, "").protocol
    except ParameterError:
        return ""

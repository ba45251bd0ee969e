"""Declares the settings of a metric server. The API and status.cfg accept the same values."""

from __future__ import annotations

import base64
import ipaddress
import json
import re
from typing import Annotated, Literal

from pydantic import AfterValidator, Field

from kvorum.api.declaration import Boolean, Parameters, SchemaPattern
from kvorum.core.plain_text import readable

Type = Literal["graphite", "influxdb", "opentelemetry"]
NAME = r"[A-Za-z][A-Za-z0-9_-]{1,63}"
_HOST = r"[A-Za-z0-9_][A-Za-z0-9_-]{0,62}(?:\.[A-Za-z0-9_][A-Za-z0-9_-]{0,62})*\.?"
_URL_PATH = r"[A-Za-z0-9._~%:@+=,/-]*"
_GRAPHITE_PATH = r"(?:[A-Za-z0-9_-]+(?:\.[A-Za-z0-9_-]+)*)?"
_OWN_HEADERS = frozenset({"content-type", "content-length", "content-encoding", "transfer-encoding"})


def checked_name(text: str) -> str:
    """Returns a server's name, or raises ``ValueError``."""
    if not re.fullmatch(NAME, text):
        raise ValueError("use 2 to 64 letters, digits, '-' and '_', and begin with a letter")
    return text


def _host(text: str) -> str:
    try:
        ipaddress.ip_address(text)
    except ValueError:
        if not re.fullmatch(_HOST, text):  # the text is not quoted, because a URL may have a password
            raise ValueError("write only a host name or an IP address, without 'http://' or a port") from None
    return text


def _matching(pattern: str, advice: str) -> AfterValidator:
    def checked(text: str) -> str:
        if not re.fullmatch(pattern, text):
            raise ValueError(advice)
        return text

    return AfterValidator(checked)


def pairs(text: str) -> dict[str, str]:
    """Decodes a JSON object in base64. Raises ``ValueError`` with a message that quotes nothing."""
    try:
        decoded = json.loads(base64.b64decode(text + "=" * (-len(text) % 4), validate=True)) if text else {}
    except (ValueError, RecursionError):
        decoded = None
    if not isinstance(decoded, dict) or not all(isinstance(v, str | int | float) for v in decoded.values()):
        raise ValueError('write a JSON object such as {"name": "value"}, encoded in base64')
    texts = {key: value if isinstance(value, str) else json.dumps(value) for key, value in decoded.items()}
    return {readable(key): readable(value) for key, value in texts.items()}


def _attributes(text: str) -> str:
    pairs(text)
    return text


def _headers(text: str) -> str:
    for name, value in pairs(text).items():
        if not re.fullmatch(r"[A-Za-z0-9!#$%&'*+.^_`|~-]+", name) or not value.isprintable():
            raise ValueError("a header's name must be one word, and its value one line")
        if name.lower() in _OWN_HEADERS:
            raise ValueError(f"Kvorum sets the header '{name}' itself; leave it out")
    return text


Name = Annotated[
    str, AfterValidator(checked_name), SchemaPattern(NAME), Field(description="The metric server's name.")
]
Host = Annotated[str, AfterValidator(_host), SchemaPattern(r"[A-Za-z0-9_.:%-]+")]
Port = Annotated[int, Field(ge=1, le=65535)]
_Line = Annotated[
    str,
    _matching(
        r"(?:[^\s\x00-\x1f\x7f](?:[^\x00-\x1f\x7f]*[^\s\x00-\x1f\x7f])?)?",
        "must be a single line without spaces at the start or end",
    ),
]
_UrlPath = Annotated[
    str, _matching(_URL_PATH, "write only a path, such as '/v1/metrics'"), SchemaPattern(_URL_PATH)
]
_GraphitePath = Annotated[
    str,
    _matching(_GRAPHITE_PATH, "write words with dots between them, such as 'proxmox.office'"),
    SchemaPattern(_GRAPHITE_PATH),
]
SERVER = "The server's host name or IP address."
PORT = "The server's port."


class Common(Parameters):
    """The optional settings of all types."""

    disable: Boolean | None = Field(None, description="Keep the server, but neither test it nor send to it.")
    mtu: Annotated[int, Field(ge=512, le=65536)] | None = Field(
        None, description="The size of a UDP packet in bytes, with its headers. Default: 1500."
    )
    timeout: Annotated[int, Field(ge=0)] | None = Field(
        None, description="Seconds to wait for InfluxDB or Graphite. Default: 1. 0 waits up to 10 s."
    )


class Influx(Common):
    """The optional settings for InfluxDB."""

    influxdbproto: Literal["udp", "http", "https"] | None = Field(
        None, description="InfluxDB: the protocol. Default: udp."
    )
    organization: _Line | None = Field(
        None, description="InfluxDB by HTTP: the organization. Default: proxmox."
    )
    bucket: _Line | None = Field(
        None, description="InfluxDB by HTTP: the bucket or database. Default: proxmox."
    )
    token: _Line | None = Field(
        None,
        description="InfluxDB by HTTP: the token, or USER:PASSWORD for InfluxDB 1. The API never returns it.",
    )
    api_path_prefix: _UrlPath | None = Field(
        None, alias="api-path-prefix", description="InfluxDB by HTTP: its path behind a reverse proxy."
    )
    max_body_size: Annotated[int, Field(ge=1)] | None = Field(
        None,
        alias="max-body-size",
        description="InfluxDB by HTTP: the most bytes per request. Default: 25000000.",
    )
    verify_certificate: Boolean | None = Field(
        None, alias="verify-certificate", description="InfluxDB by HTTPS: check the certificate. Default: 1."
    )


class Graphite(Common):
    """The optional settings for Graphite."""

    proto: Literal["udp", "tcp"] | None = Field(None, description="Graphite: the protocol. Default: udp.")
    path: _GraphitePath | None = Field(
        None, description="Graphite: the start of all paths. Default: proxmox."
    )


class OpenTelemetry(Common):
    """The optional settings for OpenTelemetry."""

    otel_protocol: Literal["http", "https"] | None = Field(
        None, alias="otel-protocol", description="OpenTelemetry: the protocol. Default: https."
    )
    otel_path: _UrlPath | None = Field(
        None, alias="otel-path", description="OpenTelemetry: the receiver's path. Default: /v1/metrics."
    )
    otel_headers: Annotated[str, Field(max_length=1024), AfterValidator(_headers)] | None = Field(
        None,
        alias="otel-headers",
        description="OpenTelemetry: HTTP headers, as a JSON object in base64. The API never returns them.",
    )
    otel_resource_attributes: Annotated[str, Field(max_length=1024), AfterValidator(_attributes)] | None = (
        Field(
            None,
            alias="otel-resource-attributes",
            description="OpenTelemetry: further attributes of the resource, as a JSON object in base64.",
        )
    )
    otel_compression: Literal["none", "gzip"] | None = Field(
        None, alias="otel-compression", description="OpenTelemetry: the compression. Default: gzip."
    )
    otel_timeout: Annotated[int, Field(ge=1, le=10)] | None = Field(
        None, alias="otel-timeout", description="OpenTelemetry: seconds to wait for an answer. Default: 5."
    )
    otel_max_body_size: Annotated[int, Field(ge=1024)] | None = Field(
        None,
        alias="otel-max-body-size",
        description="OpenTelemetry: the most bytes per request, before compression. Default: 10000000.",
    )
    otel_verify_ssl: Boolean | None = Field(
        None, alias="otel-verify-ssl", description="OpenTelemetry: check the certificate. Default: 1."
    )


class Settings(Influx, Graphite, OpenTelemetry):
    """The optional settings of any type."""


class Address(Parameters):
    """The settings that every server needs."""

    server: Host = Field(description=SERVER)
    port: Port = Field(description=PORT)

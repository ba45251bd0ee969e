"""Decides when a node renews its page's certificate, and what it reports meanwhile. Does no I/O.

All times are in Unix seconds.
"""

from __future__ import annotations

import base64
import datetime
import zlib
from dataclasses import dataclass, replace

from cryptography import x509

from kvorum.core.problems import Object, Problem, ProblemType, Severity, View
from kvorum.node import certificates

HOUR_S, DAY_S = 3600, 86_400
BEFORE_EXPIRY_S = 30 * DAY_S
FIRST_RETRY_S, LONGEST_RETRY_S = HOUR_S, 6 * HOUR_S
"""Let's Encrypt allows five failed validations of a name in an hour."""
URGENT_S = 7 * DAY_S
ASK_EVERY_S, SHORTEST_ASK_S = 6 * HOUR_S, 60
"""The usual and the shortest pause between two requests for a renewal window (RFC 9773, section 4.3)."""

CERTIFICATE_DAMAGED = ProblemType(
    "certificate-damaged",
    Severity.ERROR,
    values="node",
    message="The file pveproxy-ssl.pem of node {node} is not a certificate{obstacle}.",
    remedy="Run 'pvenode acme cert order --force' or 'pvenode cert set --force' on that node.",
    page_remedy="Order a new one, or install your own.",
    view=View(datacenter="certificates"),
    manual="certificates.md",
)
CERTIFICATE_NOT_RENEWABLE = ProblemType(
    "certificate-not-renewable",
    Severity.WARNING,
    values="node day reason",
    message="The certificate of the web page of node {node} is valid until {day}, and can't be renewed: "
    "{reason}.",
    remedy="Correct the node's ACME account, plugins or domains.",
    view=View(datacenter="certificates"),
    manual="certificates.md",
)
CERTIFICATE_RENEWAL_FAILED = ProblemType(
    "certificate-renewal-failed",
    Severity.WARNING,
    values="node day reason",
    message="The certificate of the web page of node {node} is valid until {day}, and its renewal has "
    "failed: {reason}.",
    remedy="Remove the cause, then run 'pvenode acme cert renew --force' on that node.",
    page_remedy="Remove the cause, then click Renew now.",
    view=View(datacenter="certificates"),
    manual="certificates.md",
)
CERTIFICATE_EXPIRES = ProblemType(
    "certificate-expires",
    Severity.WARNING,
    values="node day",
    message="The certificate of the web page of node {node} is valid until {day}, and Kvorum does not renew "
    "it.",
    remedy="Install a new one with 'pvenode cert set', or let the node get its certificates by ACME.",
    page_remedy="Install a new one, or let the node get its certificates by ACME.",
    view=View(datacenter="certificates"),
    manual="certificates.md",
)


@dataclass(frozen=True, slots=True)
class Installed:
    """The custom certificate of a node's page."""

    fingerprint: str
    begins: int
    ends: int
    id: str = ""
    """The name by which its CA knows it, or "" if it has none."""
    advised: int | None = None
    """The time of the renewal within the CA's window, if that is known."""

    @classmethod
    def of(cls, pem: bytes) -> Installed | None:
        """Returns the facts of a certificate, or ``None`` if it is invalid."""
        row = certificates.row("", pem)
        return (
            cls(row["fingerprint"], row["notbefore"], row["notafter"], _id(pem))
            if "notafter" in row
            else None
        )

    @property
    def due(self) -> int:
        """When the renewal begins: 30 days before the expiry, or halfway through a short lifetime.

        The CA may advise any earlier time. A later one must leave half of that reserve for failures.
        """
        reserve_s = min(BEFORE_EXPIRY_S, (self.ends - self.begins) // 2)
        if self.advised is None:
            return self.ends - reserve_s
        return max(self.begins, min(self.advised, self.ends - reserve_s // 2))

    def within(self, start: int, end: int) -> Installed:
        """Returns the certificate with the CA's advice. An empty window is invalid, and changes nothing.

        The fingerprint picks the time, so that nodes spread over the window and each keeps its choice.
        """
        if end <= start:
            return self
        return replace(self, advised=start + zlib.crc32(self.fingerprint.encode()) % (end - start))


def _id(pem: bytes) -> str:
    """Returns the id of the issuer's key and the serial number, as in RFC 9773, section 4.1."""
    try:
        certificate = x509.load_pem_x509_certificate(pem)
        key = certificate.extensions.get_extension_for_class(x509.AuthorityKeyIdentifier).value.key_identifier
    except (ValueError, x509.ExtensionNotFound, x509.DuplicateExtension):
        return ""
    number = certificate.serial_number
    parts = (key, number.to_bytes(number.bit_length() // 8 + 1, signed=True)) if key else ()
    return ".".join(base64.urlsafe_b64encode(part).decode().rstrip("=") for part in parts)


DAMAGED = Installed("", 0, 0)
"""Stands for a file that is no certificate. It is due at once."""


@dataclass(frozen=True, slots=True)
class Attempt:
    """A node's last order. It is saved when it begins, so that a crash does not lead to a flood of orders."""

    time: int = 0
    replaces: str = ""
    """The fingerprint of the certificate that the node had, or "" if it had none."""
    count: int = 0
    """The number of attempts to replace that certificate."""
    error: str = ""
    not_before: int = 0
    """The end of the pause that the CA has asked for."""

    def next(self, now: int, installed: Installed | None) -> Attempt:
        """Returns the record for an order that begins now. The last error stays until that order ends."""
        if self.concerns(installed):
            return Attempt(now, self.replaces, self.count + 1, self.error)
        return Attempt(now, installed.fingerprint if installed else "", 1)

    def concerns(self, installed: Installed | None) -> bool:
        """Returns whether the node still has the certificate that this attempt was to replace."""
        return self.replaces == (installed.fingerprint if installed else "")


def next_try(installed: Installed, last: Attempt, now: float) -> int:
    """Returns when the node orders a certificate by itself."""
    if last.time > now + FIRST_RETRY_S:
        return installed.due  # the clock was wrong at that attempt
    if last.count and not last.error and not last.concerns(installed) and 0 < installed.due <= last.time:
        return last.time + DAY_S  # the new certificate was due at once, and the next one would be too
    failures = last.count if last.concerns(installed) else 0
    pause_s = min(FIRST_RETRY_S << min(max(failures - 1, 0), 8), LONGEST_RETRY_S)
    return max(installed.due, last.time + pause_s, last.not_before)


def problem(
    node: str, installed: Installed, last: Attempt, now: float, *, has_domains: bool, obstacle: str
) -> Problem | None:
    """Returns the entry for the list of problems. ``obstacle`` says why the node could not order now."""
    if installed is DAMAGED:
        reason = (obstacle or (last.error if last.concerns(installed) else "")) if has_domains else ""
        why = reason and f", and the node can't order a new one: {reason}"
        return CERTIFICATE_DAMAGED.at(Object.node(node), node=node, obstacle=why)
    day = datetime.datetime.fromtimestamp(installed.ends, datetime.UTC).strftime("%Y-%m-%d")
    is_urgent = installed.ends - now < min(URGENT_S, (installed.ends - installed.due) / 2)
    severity, where = Severity.ERROR if is_urgent else Severity.WARNING, Object.node(node)
    if has_domains and obstacle:
        return CERTIFICATE_NOT_RENEWABLE.at(where, severity, node=node, day=day, reason=obstacle)
    if has_domains and last.error and last.concerns(installed):
        return CERTIFICATE_RENEWAL_FAILED.at(where, severity, node=node, day=day, reason=last.error)
    # Another program may renew the certificate. It gets half of the usual time for that.
    if not has_domains and now > (installed.due + installed.ends) / 2:
        return CERTIFICATE_EXPIRES.at(where, severity, node=node, day=day)
    return None

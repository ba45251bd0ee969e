"""Reads and writes the quorum device in corosync.conf, and selects a suitable one for a cluster. Pure."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Literal

from kvorum.core.errors import Conflict
from kvorum.corosync import Configuration, DocumentError, Section

Algorithm = Literal["ffsplit", "lms"]
HeuristicsMode = Literal["on", "sync"]
"""When the heuristics run: regularly and at membership changes (``on``), or only at changes (``sync``)."""

QNETD_PORT = 5403
TIMEOUT_MS = 2500
"""Milliseconds for which a node's Corosync keeps the QDevice's vote without a renewal.

QNetd declares a silent node dead after 1.2 times this value: the heartbeat interval is 0.8 times the value,
and QNetd waits for 1.5 intervals.
"""
SYNC_TIMEOUT_MS = 5000
"""Milliseconds for which Corosync delays a membership change until the QDevice has voted again.

This has to be longer than QNetd needs to detect a dead node (3 s). Otherwise, the remaining nodes would lose
quorum for a moment.
"""


@dataclass(frozen=True, slots=True)
class Device:
    """The settings of a QDevice."""

    address: str
    algorithm: Algorithm
    votes: int
    heuristics: str = ""
    """The heuristics command, or "" for none. QNetd prefers the partition in which it succeeds."""
    mode: HeuristicsMode = "on"


def suitable(configuration: Configuration, algorithm: Algorithm | None = None) -> tuple[Algorithm, int]:
    """Returns the algorithm and the QDevice's votes.

    The default is ffsplit for an even number of nodes, and lms for an odd one. With ffsplit, the QDevice has
    one vote. With lms, it has the nodes' total votes minus one, so that the last remaining node is quorate
    (corosync-qdevice(8)).
    """
    chosen: Algorithm = algorithm or ("lms" if len(configuration.nodes) % 2 else "ffsplit")
    votes = sum(node.votes for node in configuration.nodes)
    return chosen, 1 if chosen == "ffsplit" else max(1, votes - 1)


def with_device(configuration: Configuration, device: Device) -> Configuration:
    """Returns the next version of a configuration, with this device instead of any other."""
    net = Section.of(
        "net",
        {
            "algorithm": device.algorithm,
            "host": device.address,
            "port": str(QNETD_PORT),
            "tls": "required",
        },
    )
    sections = [net]
    if device.heuristics:
        sections.append(Section.of("heuristics", {"exec_kvorum": device.heuristics, "mode": device.mode}))
    values = {
        "model": "net",
        "sync_timeout": str(SYNC_TIMEOUT_MS),
        "timeout": str(TIMEOUT_MS),
        "votes": str(device.votes),
    }
    section = Section.of("device", values, *sections)
    quorum = configuration.document.section("quorum")
    if quorum is None:
        raise DocumentError("corosync.conf has no section 'quorum'")
    old = quorum.section("device")
    new = quorum.with_section(section, instead_of=old) if old else quorum.with_section(section)
    return Configuration.of(configuration.document.with_section(new, instead_of=quorum)).bumped()


def without_device(configuration: Configuration) -> Configuration:
    """Returns the next version of a configuration, without the QDevice.

    A configuration that has no QDevice is returned unchanged.
    """
    quorum = configuration.document.section("quorum")
    old = quorum.section("device") if quorum else None
    if quorum is None or old is None:
        return configuration
    new = quorum.without_section(old)
    return Configuration.of(configuration.document.with_section(new, instead_of=quorum)).bumped()


def algorithm_of(configuration: Configuration) -> str:
    """Returns the configured device's algorithm, or an empty text if there is no device."""
    quorum = configuration.document.section("quorum")
    section = quorum.section("device") if quorum else None
    net = section.section("net") if section else None
    if section is None:
        return ""
    return (net.get("algorithm") if net else None) or "ffsplit"


def check_setup(
    configuration: Configuration, address: str, online: Sequence[str], *, force: bool
) -> list[str]:
    """Check that a QDevice can be set up, and return warnings. Raises ``Conflict`` with all refusals.

    With ``force``, an existing QDevice and offline nodes cause warnings instead of refusals.
    """
    refusals, doubts = [], []
    for node in configuration.nodes:
        if address in node.addresses.values() or address == node.name:
            refusals.append(
                f"{address} is node '{node.name}' of this cluster; the QDevice must be another machine"
            )
    if configuration.device is not None:
        doubts.append(
            f"the cluster already has a QDevice at {configuration.device.host or 'no address'}; remove "
            "it first (pvecm qdevice remove), or use --force to set it up again"
        )
    away = [node.name for node in configuration.nodes if node.name not in online]
    if away:
        doubts.append(
            f"{', '.join(away)} can't be prepared while offline; start all nodes first, or use --force "
            "(a node that comes back prepares itself if corosync-qdevice is installed there)"
        )
    if not force:
        refusals += doubts
    if refusals:
        raise Conflict("\n".join(refusals))
    return doubts


def advice(configuration: Configuration, algorithm: Algorithm) -> list[str]:
    """Returns warnings if the algorithm suits the cluster's number of nodes or their votes poorly."""
    count = len(configuration.nodes)
    found = []
    if algorithm == "lms":
        found.append(
            f"with {count} nodes and lms, the QDevice has as many votes as all nodes minus one: a single "
            "node can continue alone, but without the QDevice no further node may fail. A QDevice is "
            "meant for an even number of nodes"
        )
    elif count % 2:
        found.append(
            f"{count} nodes are an odd number: quorum needs one more vote because of the QDevice, but with "
            "ffsplit its vote never decides between two parts. As many nodes may fail without a QDevice"
        )
    if algorithm == "ffsplit" and len({node.votes for node in configuration.nodes}) > 1:
        found.append(
            "the nodes have different numbers of votes: ffsplit counts nodes, so its vote may not decide"
        )
    return found


def misfit(configuration: Configuration) -> str:
    """Returns a sentence if the configured device does not suit the number of nodes, else an empty text."""
    present = algorithm_of(configuration)
    if configuration.device is None or not present:
        return ""
    wanted, votes = suitable(configuration)
    if wanted == present and votes == configuration.device.votes:
        return ""
    return (
        f"the QDevice uses {present} with {_count(configuration.device.votes, 'vote')}, which does not "
        f"fit {_count(len(configuration.nodes), 'node')}; set it up again (pvecm qdevice setup "
        f"{configuration.device.host} --force), or remove it (pvecm qdevice remove)"
    )


def _count(number: int, what: str) -> str:
    return f"{number} {what}{'' if number == 1 else 's'}"

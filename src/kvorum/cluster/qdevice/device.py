"""Reads and writes the quorum device in corosync.conf, and selects its algorithm and votes. Does no I/O."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Literal

from kvorum.core.errors import Conflict
from kvorum.store.corosync import Configuration, DocumentError, Section

Algorithm = Literal["ffsplit", "lms"]
HeuristicsMode = Literal["on", "sync"]
"""The mode that decides when a node runs the heuristics command.

With ``sync``, the command runs at each membership change. With ``on``, it also runs at regular intervals.
"""

QNETD_PORT = 5403
TIMEOUT_MS = 2500
"""Milliseconds for which a node's Corosync keeps the QDevice's vote without a renewal.

This value also sets how soon QNetd detects a dead node. With 2,500 ms, each node sends a heartbeat every 2 s
(80 % of the timeout), and QNetd drops a node after 3 s of silence (1.5 heartbeat intervals).
"""
SYNC_TIMEOUT_MS = 5000
"""How long Corosync waits for the QDevice's vote during a membership change, in milliseconds.

QNetd needs 3 s to detect a dead node. If Corosync stopped waiting earlier, the remaining nodes would briefly
lose quorum.
"""


@dataclass(frozen=True, slots=True)
class Device:
    """The settings of a QDevice."""

    address: str
    algorithm: Algorithm
    votes: int
    heuristics: str = ""
    """The heuristics command, or "" for none.

    If the cluster splits, QNetd prefers the partition in which this command succeeds.
    """
    mode: HeuristicsMode = "on"


def choose_algorithm_and_votes(
    configuration: Configuration, algorithm: Algorithm | None = None
) -> tuple[Algorithm, int]:
    """Returns the QDevice's algorithm and its number of votes.

    The default algorithm is ``ffsplit`` for an even number of nodes, and ``lms`` for an odd number.
    """
    chosen: Algorithm = algorithm or ("lms" if len(configuration.nodes) % 2 else "ffsplit")
    votes = sum(node.votes for node in configuration.nodes)
    # With lms, a single node and the QDevice must reach quorum (corosync-qdevice(8)). For example, with 3
    # nodes the QDevice has 2 votes, so one node and the QDevice have 3 of the 5 votes.
    return chosen, 1 if chosen == "ffsplit" else max(1, votes - 1)


def votes_to_reset(configuration: Configuration, algorithm: Algorithm) -> dict[str, int]:
    """Returns the present votes of the nodes that must get one vote, because ``ffsplit`` needs that."""
    return {
        node.name: node.votes for node in configuration.nodes if algorithm == "ffsplit" and node.votes != 1
    }


def with_device(configuration: Configuration, device: Device) -> Configuration:
    """Returns the next version of a configuration, with this QDevice. An existing QDevice is replaced."""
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
    """Returns the QDevice's algorithm, or an empty string if no QDevice is configured."""
    quorum = configuration.document.section("quorum")
    section = quorum.section("device") if quorum else None
    net = section.section("net") if section else None
    if section is None:
        return ""
    return (net.get("algorithm") if net else None) or "ffsplit"


def check_setup(
    configuration: Configuration, address: str, online: Sequence[str], *, force: bool
) -> list[str]:
    """Check that a QDevice can be set up, and return warnings.

    Raises ``Conflict`` with all reasons for a refusal. With ``force``, an existing QDevice or an offline node
    causes a warning instead of a refusal.
    """
    refusals, warnings = [], []
    for node in configuration.nodes:
        if address in node.addresses.values() or address == node.name:
            refusals.append(
                f"{address} is node '{node.name}' of this cluster; the QDevice must be another machine"
            )
    if configuration.device is not None:
        warnings.append(
            f"the cluster already has a QDevice at {configuration.device.host or 'no address'}; remove "
            "it first (pvecm qdevice remove), or use --force to set it up again"
        )
    offline = [node.name for node in configuration.nodes if node.name not in online]
    if offline:
        warnings.append(
            f"{', '.join(offline)} can't be prepared while offline; start all nodes first, or use --force "
            "(a node that comes back prepares itself if corosync-qdevice is installed there)"
        )
    if not force:
        refusals += warnings
    if refusals:
        raise Conflict("\n".join(refusals))
    return warnings


def advice(configuration: Configuration, algorithm: Algorithm) -> list[str]:
    """Returns warnings if the QDevice's algorithm is a poor choice for this cluster.

    For example, ``ffsplit`` does not suit an odd number of nodes.
    """
    count = len(configuration.nodes)
    warnings = []
    if algorithm == "lms":
        warnings.append(
            f"with {count} nodes and lms, the QDevice has as many votes as all nodes minus one: a single "
            "node can continue alone, but without the QDevice no further node may fail. A QDevice is "
            "meant for an even number of nodes"
        )
    elif count % 2:
        warnings.append(
            f"{count} nodes are an odd number: quorum needs one more vote because of the QDevice, but with "
            "ffsplit its vote never breaks a tie. The cluster survives just as many node failures without "
            "a QDevice"
        )
    return warnings


def mismatch_warning(configuration: Configuration) -> str:
    """Returns a warning if the QDevice's algorithm or votes don't suit the number of nodes.

    Otherwise, returns an empty string.
    """
    algorithm = algorithm_of(configuration)
    if configuration.device is None or not algorithm:
        return ""
    recommended, votes = choose_algorithm_and_votes(configuration)
    if recommended == algorithm and votes == configuration.device.votes:
        return ""
    return (
        f"the QDevice uses {algorithm} with {_count(configuration.device.votes, 'vote')}, which does not "
        f"fit {_count(len(configuration.nodes), 'node')}; set it up again (pvecm qdevice setup "
        f"{configuration.device.host} --force), or remove it (pvecm qdevice remove)"
    )


def _count(number: int, noun: str) -> str:
    return f"{number} {noun}{'' if number == 1 else 's'}"

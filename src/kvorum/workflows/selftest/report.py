"""Defines a self-test's result, and prints it as one table. Does no I/O, apart from reading the store.

A row has a code and values instead of a sentence. So clients can translate it, and ``anonymous`` knows where
the names are.
"""

from __future__ import annotations

import time
from collections import Counter, defaultdict
from collections.abc import Mapping
from typing import Literal, get_args

import msgspec
from msgspec.structs import replace

from kvorum.core import lenient
from kvorum.store import Store

FILE = "selftest-report.json"
Result = Literal["passed", "failed", "not-tested"]
Check = Literal[
    "node", "kvm", "ports", "packets", "qdevice", "bridge", "run", "snapshot", "backup", "replication",
    "migration", "pause", "fencing", "failover", "flushes", "store-flushes", "clean-up",
]  # fmt: skip
Mode = Literal["default", "drill", "pull-plug", "outage"]

_SENTENCES: Mapping[Result, Mapping[str, str]] = {
    "passed": {
        "kvm": "a VM ran under KVM, with QEMU {qemu}",
        "open": "{ports}",
        "arrived": "{bytes} bytes arrive from {nodes}",
        "votes": "the QDevice gives its vote",
        "ran": "a flushed write takes {ms} ms",
        "windows": "a VM started with Windows' settings, Secure Boot and a TPM, on {storage}",
        "rolled-back": "a rollback brought the data back",
        "restored": "restored from {storage}",
        "replicated": "to {nodes}",
        "migrated": "live to {nodes}, with all writes",
        "reset": "reset after {seconds} s, with a safety margin of {margin} s ({watchdog})",
        "went-on": "paused {seconds} s into the outage, and went on with its memory {after} s after its end",
        "was-paused": "the VM was paused {margin} s before its takeover, and has ended after the outage",
        "was-off": "the node was off {margin} s before the takeover",
        "failed-over": "ran on {nodes} after {seconds} s, and lost none of {count} flushed writes",
        "kept": "no loss in 1 power cut, with {count} flushed writes",
        "clean": "all test VMs and their data are removed",
    },
    "failed": {
        "error": "{error}",
        "no-kvm": "no KVM, so VMs are about ten times slower: {error}",
        "no-windows": "a VM with Windows' settings does not start: {error}",
        "closed": "{ports} closed for {nodes}; check the firewalls and cables between them",
        "small-mtu": "{bytes} bytes don't arrive from {nodes}; give all cards and switches the same MTU",
        "no-vote": "the QDevice gives no vote; check its host and TCP 5403",
        "unconnected": "the bridge has no port with a signal; check its card and cable",
        "blocked": "iptables drops the guests' packets; the list of problems has the remedy",
        "unreached": "no untagged frame arrives from {nodes}; check the cables and the switch",
        "network-down": "the node has not set up this network; the list of problems says why",
        "tunnel-closed": "no frame arrives from {nodes}; open {ports} between the nodes, and check the "
        "zone's peers",
        "vlan-closed": "no frame arrives from {nodes}; let the switch and the zone's bridge pass this VLAN",
        "network-mtu": "{bytes} bytes don't arrive from {nodes}; lower the network's MTU or raise the link's",
        "late": "the watchdog is late: the node still ran {margin} s after the takeover, so a guest can run "
        "twice; run 'ha-manager watchdog-test' there ({watchdog})",
        "not-paused": "the VM was not paused until the outage's end; see 'journalctl -u pve-ha-lrm' there",
        "not-resumed": "the VM did not go on within {seconds} s after the outage; see 'ha-manager status'",
        "restarted": "the VM has lost its memory; see 'journalctl -u pve-ha-lrm' there",
        "was-reset": "the node was reset instead of pausing; see 'journalctl -b -1 -u pve-ha-lrm' there",
        "late-pause": "the VM was not paused from its takeover to the outage's end, so a guest can run twice",
        "not-ended": "the old VM still exists {seconds} s after the outage, although HA has moved it",
        "stays-away": "the node has not answered within {seconds} s after the outage",
        "failover-lost": "ran on {nodes} after {seconds} s, but lost {lost} of {count} flushed writes",
        "no-failover": "the VM did not run on another node within {seconds} s; see 'ha-manager status'",
        "lost": "lost {lost} of {count} flushed writes; the disk or its controller ignores flushes",
        "unreadable": "the VM does not start after the power cut; the disk may ignore flushes: {error}",
        "too-risky": "the node was left alone, because a fault in the network could stop other nodes' guests",
        "stays-off": "the node has not booted within {seconds} s",
        "unclean": "the clean-up has not ended on {nodes}, and goes on; the system log there says why",
    },
    "not-tested": {
        "interrupted": "the self-test has not got this far",
        "offline": "the node is offline",
        "alone": "needs a second node that has it",
        "no-bridge": "the node has no such bridge",
        "internal": "the bridge has no port on any node",
        "only-tagged": "no untagged frame arrives from {nodes}; the switch may pass only VLANs",
        "no-storage": "the node has no storage for it",
        "no-snapshots": "the storage has no snapshots",
        "repository": "a test backup in {storage} could not be removed without a trace",
        "busy": "another backup is running on the node",
        "skipped": "an earlier step has failed",
        "needs-drill": "needs 'pvecm selftest --drill NODE'",
        "needs-outage": "needs 'pvecm selftest --outage NODE'",
        "only-local": "the outage is tested only on local storages",
        "needs-plug": "needs 'pvecm selftest --pull-plug NODE'",
        "no-ha": "HA does not run on all nodes, or is disarmed",
        "called-off": "the power cut was called off, so repeat the test: {error}",
        "no-cut": "the node went on running after it fell silent, so this was no power cut",
        "too-soon": "the node was back before HA moved the VM; a longer power cut shows a failover",
        "only-reset": "reset after {seconds} s ({watchdog}), but the margin is unknown without a takeover",
        "fence-device": "a fence device may have been faster than the watchdog",
        "no-takeover": "HA has moved no test VM",
        "not-back": "the node has not come back",
    },
}
CODES = {code: (result, text) for result, texts in _SENTENCES.items() for code, text in texts.items()}
_NO_NAMES = {
    "qemu", "ports", "bytes", "ms", "seconds", "after", "margin", "watchdog", "count", "lost", "version",
}  # fmt: skip


class Row(msgspec.Struct, frozen=True):
    """One result. ``subject`` is a bridge or a storage, and ``nodes`` are the other nodes concerned."""

    check: Check
    node: str
    subject: str
    result: Result
    code: str
    nodes: list[str]
    values: dict[str, str]

    @property
    def text(self) -> str:
        """The details in English."""
        values = defaultdict(lambda: "(left out)", self.values, nodes=", ".join(self.nodes))
        return CODES[self.code][1].format_map(values) if self.code in CODES else self.code


class Place(msgspec.Struct, frozen=True):
    """What a row is about."""

    check: Check
    node: str = ""
    subject: str = ""

    def row(self, code: str, *nodes: str, **values: object) -> Row:
        """Returns the row with this outcome."""
        texts = {
            name: f"{value:.1f}" if isinstance(value, float) else " ".join(str(value).split())[:400]
            for name, value in values.items()
        }
        return Row(self.check, self.node, self.subject, CODES[code][0], code, sorted({*nodes}), texts)


class Report(msgspec.Struct, frozen=True):
    """The result of a self-test. Later versions read it, so fields may only be added."""

    version: str
    started: int
    seconds: int
    rows: list[Row]
    types: dict[str, str]
    """The type of each storage."""
    node: str = ""
    """The node that is reset, cut off or loses its power."""
    waits_for: Literal["", "cut", "power"] = ""
    hardware: dict[str, dict[str, str]] = {}
    """The parts of each node."""


def read(store: Store) -> Report | None:
    """Returns the last report."""
    return lenient.from_json(file.data, Report) if (file := store.read(FILE)) else None


def in_order(rows: list[Row]) -> list[Row]:
    """Returns the rows in the table's order."""
    return sorted(rows, key=lambda row: (get_args(Check).index(row.check), row.node, row.subject))


def unreached(planned: list[Place], rows: list[Row]) -> list[Row]:
    """Returns a row for each planned place that has none. A place without a node stands for all nodes."""
    reached = {place for r in rows for place in (Place(r.check), Place(r.check, r.node, r.subject))}
    return [place.row("interrupted") for place in planned if place not in reached]


def anonymous(report: Report) -> Report:
    """Returns a report without names and addresses. Error messages are left out, since they may have any."""
    numbers: dict[str, dict[str, int]] = defaultdict(dict)

    def alias(kind: str, name: str) -> str:
        return name and f"{kind}{numbers[kind].setdefault(name, len(numbers[kind]) + 1)}"

    def storage(name: str) -> str:
        return alias(report.types.get(name, "storage"), name)

    def hidden(row: Row) -> Row:
        values = {name: value for name, value in row.values.items() if name in _NO_NAMES}
        values |= {"storage": storage(row.values["storage"])} if "storage" in row.values else {}
        subject = alias("bridge", row.subject) if row.check == "bridge" else storage(row.subject)
        node, *nodes = (alias("node", name) for name in (row.node, *row.nodes))
        return Row(row.check, node, subject, row.result, row.code, nodes, values)

    rows = [*map(hidden, report.rows)]
    hardware = {alias("node", node): parts for node, parts in report.hardware.items()}
    return replace(report, rows=rows, types={}, node=alias("node", report.node), hardware=hardware)


def hardware_text(report: Report) -> str:
    """Returns a paragraph about each node's parts."""
    return "".join(
        f"\nHardware of {node}\n" + "".join(f"  {name:11}{text}\n" for name, text in parts.items())
        for node, parts in sorted(report.hardware.items())
    )


def table(report: Report, *, is_running: bool = False) -> str:
    """Returns the report as text."""
    words = {"passed": "passed", "failed": "FAILED", "not-tested": "not tested"}
    cells = [("Check", "Node", "On", "Result", "Details")]
    cells += [(r.check, r.node or "-", r.subject or "-", words[r.result], r.text) for r in report.rows]
    widths = [max(map(len, column)) for column in zip(*cells, strict=True)]
    counts = Counter[str](row.result for row in report.rows)
    day = time.strftime("%Y-%m-%d %H:%M UTC", time.gmtime(report.started))
    lines = [
        f"Self-test of Kvorum {report.version}, {day}, {report.seconds} s",
        *("  ".join(map(str.ljust, row, widths)).rstrip() for row in cells),
        ", ".join(f"{counts[result]} {word.lower()}" for result, word in words.items()),
    ]
    if any(row.code == "interrupted" for row in report.rows):
        state = "STILL RUNNING" if is_running else "NOT FINISHED"
        lines[0] = f"{state}: self-test of Kvorum {report.version}, {day}, its first {report.seconds} s"
        lines[-1] = f"{state}: {lines[-1]}"
        lines.append("Earlier reports are in their tasks' logs: pvenode task list --typefilter selftest")
    return "".join(f"{line}\n" for line in lines)

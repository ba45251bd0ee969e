"""Names every exported figure in each protocol. Does no I/O.

Dashboards and alert rules query these names, so never change or remove one. The names for InfluxDB, and those
for OpenTelemetry that begin with ``proxmox_``, are the ones that dashboards for Proxmox VE query.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import NamedTuple


class Figure(NamedTuple):
    """One value of a row. A protocol in which the figure has no name leaves it out."""

    field: str
    """The name for InfluxDB and Graphite."""
    otel: str = ""
    prometheus: str = ""
    help: str = ""
    unit: str = ""
    """The unit for OpenTelemetry: ``By`` or ``s``."""
    is_counter: bool = False


class Label(NamedTuple):
    """A text that tells the rows of a group apart."""

    name: str
    """The name for Prometheus and OpenTelemetry."""
    tag: str = ""
    """The name for InfluxDB."""
    is_scraped: bool = True
    """Whether /metrics has the label."""


@dataclass(frozen=True, slots=True, eq=False)
class Group:
    """Figures that have the same labels."""

    measurement: str
    """InfluxDB's measurement."""
    object: str
    """InfluxDB's tag ``object``."""
    path: str
    """Graphite's path, with labels in braces."""
    labels: tuple[Label, ...]
    figures: tuple[Figure, ...]


Value = float | str | None
"""``None`` stands for an unknown value, which no protocol sends. Only InfluxDB takes a text."""
Row = tuple[tuple[str, ...], tuple[Value, ...]]
"""The texts of a group's labels, and the values of its figures."""


class Table(NamedTuple):
    """The rows of one group at one moment."""

    group: Group
    rows: Sequence[Row]


class Reading(NamedTuple):
    """The figures of one node at one moment."""

    node: str
    cluster: str
    """The cluster's name, or "" for a single node."""
    time: int
    """In Unix seconds."""
    tables: Sequence[Table]


def _own(field: str, name: str, help: str, *, is_counter: bool = False) -> Figure:
    """Returns a figure that has the same name for Prometheus and OpenTelemetry."""
    unit = "s" if name.endswith("_seconds") else ""
    return Figure(field, f"kvorum_{name}", f"kvorum_{name}", help, unit, is_counter)


def _in(prefix: str, field: str, unit: str = "", name: str = "", help: str = "") -> Figure:
    return Figure(field, f"proxmox_{prefix}_{field}", f"kvorum_{name}" if name else "", help, unit)


def _bytes_total(prefix: str, field: str, name: str = "", help: str = "") -> Figure:
    scraped = f"kvorum_{name}_bytes_total" if name else ""
    return Figure(field, f"proxmox_{prefix}_{field}_total", scraped, help, "By", is_counter=True)


_NODE = Label("node", "host")
_VIEWER = Label("node", "host", is_scraped=False)
"""The node whose view of the whole cluster a row shows. Prometheus has its label ``instance`` for this."""
_GUEST = (Label("node", "nodename"), Label("vmid", "vmid"), Label("name", "host"))

# fmt: off
QUORUM = Group("quorum", "nodes", "nodes.{node}.quorum", (_VIEWER,), (
    _own("quorate", "quorate", "Whether this node has quorum."),
    _own("tolerated_failures", "quorum_tolerated_failures",
         "How many more voters may fail, whichever they are, before quorum is lost."),
))
MEMBERS = Group("members", "nodes", "nodes.{viewer}.members.{node}", (
    Label("viewer", "host", is_scraped=False), Label("node", "member"),
), (
    _own("online", "member_online", "Whether the node is online."),
    _own("votes", "member_votes", "Number of votes of the node."),
))
NODE = Group("system", "nodes", "nodes.{node}", (_NODE,), (
    _in("node", "uptime", "s", "node_uptime_seconds", "Seconds since the node booted."),
))
VERSION = Group("", "", "", (_NODE, Label("version")), (
    Figure("", "", "kvorum_node_info", "The node's Kvorum version."),
))
CPU = Group("cpustat", "nodes", "nodes.{node}.cpustat", (_NODE,), (
    _in("node_cpustat", "cpu", "", "node_cpu_usage_ratio",
        "CPU usage of the node; 1 means that all cores are busy."),
    _in("node_cpustat", "wait", "", "node_cpu_wait_ratio", "Fraction of the CPU time spent waiting for I/O."),
    _in("node_cpustat", "cpus", "", "node_cpus", "Number of logical CPUs of the node."),
    *(_in("node_cpustat", field) for field in ("avg1", "avg5", "avg15")),
    *(_in("node_cpustat", field) for field in ("user", "nice", "system", "idle", "iowait")),
))
MEMORY = Group("memory", "nodes", "nodes.{node}.memory", (_NODE,), (
    _in("node_memory", "memtotal", "By", "node_memory_size_bytes", "Total memory of the node."),
    _in("node_memory", "memused", "By", "node_memory_used_bytes", "Memory in use."),
    *(_in("node_memory", field, "By")
      for field in ("memfree", "memavailable", "swaptotal", "swapused", "swapfree", "arcsize")),
))
ROOT = Group("blockstat", "nodes", "nodes.{node}.blockstat", (_NODE,), (
    _in("node_blockstat", "blocks", "By", "node_root_size_bytes", "Size of the root file system."),
    _in("node_blockstat", "used", "By", "node_root_used_bytes", "Space in use on the root file system."),
    _in("node_blockstat", "bfree", "By"),
))
NODE_NICS = Group("nics", "nodes", "nodes.{node}.nics.{device}", (_NODE, Label("device", "instance")), (
    _bytes_total("node_network", "receive"),
    _bytes_total("node_network", "transmit"),
))
GUESTS = Group("system", "qemu", "qemu.{vmid}", (*_GUEST, Label("type", is_scraped=False)), (
    _own("running", "guest_up", "Whether the guest runs."),
    _in("vm", "cpu", "", "guest_cpu_usage_ratio",
        "CPU usage of the guest; 1 means that all its CPUs are busy."),
    _in("vm", "cpus", "", "guest_cpus", "Number of virtual CPUs of the guest."),
    _in("vm", "mem", "By", "guest_memory_used_bytes",
        "Memory in use, as the guest reports it. Without a report, its memory on the node."),
    _in("vm", "memhost", "By", "guest_memory_host_bytes", "Memory that the guest occupies on its node."),
    _in("vm", "freemem", "By", "guest_memory_free_bytes", "Free memory, if the guest reports it."),
    _in("vm", "maxmem", "By", "guest_memory_size_bytes", "Total memory of the guest."),
    _in("vm", "disk", "By"),
    _in("vm", "maxdisk", "By", "guest_disk_size_bytes", "Size of the guest's disks."),
    _in("vm", "uptime", "s", "guest_uptime_seconds", "Seconds since the guest was started."),
    _bytes_total("vm", "diskread", "guest_disk_read", "Bytes read from disks since the guest was started."),
    _bytes_total("vm", "diskwrite", "guest_disk_written",
                 "Bytes written to disks since the guest was started."),
    _bytes_total("vm", "netin", "guest_network_receive",
                 "Bytes received from the network since the guest was started."),
    _bytes_total("vm", "netout", "guest_network_transmit",
                 "Bytes sent to the network since the guest was started."),
    *map(Figure, ("status", "pid", "vmid", "template")),
))
GUEST_NICS = Group("nics", "qemu", "qemu.{vmid}.nics.{device}", (*_GUEST, Label("device", "instance")), (
    Figure("netin"),
    Figure("netout"),
))
STORAGES = Group("system", "storages", "storages.{node}.{storage}", (
    Label("node", "nodename"), Label("storage", "host"), Label("type", "type", is_scraped=False),
), (
    _in("storage", "active", "", "storage_up", "Whether the storage is available."),
    _in("storage", "enabled"),
    _in("storage", "shared"),
    *(_in("storage", field, "By") for field in ("total", "used", "avail")),
))
SCRAPED_SIZES = Group("", "", "", (Label("node"), Label("storage")), (
    Figure("", "", "kvorum_storage_size_bytes", "Total size of the storage; 0 if it is unknown."),
    Figure("", "", "kvorum_storage_used_bytes", "Space in use on the storage."),
))
PROTECTION = Group("protection", "qemu", "qemu.{vmid}.protection", _GUEST, (
    _own("backup_age", "guest_backup_age_seconds", "Seconds since the guest's newest existing backup began."),
    _own("ha_managed", "guest_ha_managed", "Whether HA manages the guest."),
    _own("ha_restartable", "guest_ha_restartable",
         "Whether HA could start the guest on another node if its node failed now."),
    _own("level", "guest_protection_level", "The guest's protection: 0 fine, 1 unknown, 2 gap, 3 broken."),
    _own("backup_level", "guest_backup_level", "The guest's backup: 0 fine, 1 unknown, 2 gap, 3 broken."),
    _own("restore_test_age", "guest_restore_test_age_seconds", "Seconds since the last restore test."),
    _own("restore_test_passed", "guest_restore_test_passed", "Whether the last restore test has passed."),
))
REPLICAS = Group("replicas", "qemu", "qemu.{vmid}.replicas.{target}.{replication}", (
    *_GUEST, Label("target", "target"), Label("replication", "replication"),
), (
    _own("usable", "guest_replica_usable", "Whether the replica has all disks that its job replicates."),
    _own("age", "guest_replica_age_seconds", "Seconds of the guest's writes that the replica may lack."),
    _own("in_sync", "guest_replica_in_sync",
         "Whether a synchronous replica has every flushed write. An asynchronous one has no such value."),
))
PROBLEM_COUNTS = Group("problems", "nodes", "nodes.{node}.problems.{severity}", (
    _VIEWER, Label("severity", "severity"),
), (
    _own("open", "problems", "Number of entries in the cluster's list of problems."),
))
PROBLEMS = Group("problem", "nodes", "nodes.{node}.problem.{severity}.{code}.{type}.{id}", (
    _VIEWER, *(Label(name, name) for name in ("severity", "code", "type", "id")),
), (
    _own("open", "problem", "Number of entries with this code about this object."),
))
DELIVERIES = Group("deliveries", "nodes", "nodes.{node}.deliveries.{server}", (
    _NODE, Label("server", "server"),
), (
    _own("sent", "metric_server_sent_total", "Readings sent to the metric server.", is_counter=True),
    _own("dropped", "metric_server_dropped_total", "Readings that were late or refused.", is_counter=True),
))
# fmt: on

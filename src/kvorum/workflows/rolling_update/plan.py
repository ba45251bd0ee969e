"""Plans an update: the order of the nodes, where their guests go, and what stands in the way. Does no I/O.

Each node gets its guests back before the next one begins. So every node's turn starts from today's placement.
A guest returns only to a node that has been updated, and never has to migrate back to an older QEMU.
"""

from __future__ import annotations

import hashlib
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace

from kvorum.cluster.quorum.shape import Shape, holds_without
from kvorum.core.features import version_key
from kvorum.core.findings import Finding
from kvorum.core.guest_types import GuestType, named
from kvorum.guests.placement.affinity import Constraints
from kvorum.guests.placement.board import Board, Scheduler
from kvorum.guests.placement.model import Fit, Host, Tenant, Usage
from kvorum.workflows.rolling_update.facts import Cluster, GuestReport, Packages
from kvorum.workflows.rolling_update.record import Immovable, Options, Reboot

RESERVE = 0.05
"""The share of a node's memory that guests leave free."""
NAMED_GUESTS = 10
"""How many guests a sentence names. The log is part of the record, and the store limits a file's size."""
_GIB = 1 << 30
_LISTS = {
    "never": "has never refreshed its package lists",
    "old": "has not refreshed its package lists for more than two days",
    "failed": "could not refresh its package lists",
}


@dataclass(frozen=True, slots=True)
class Placement:
    """Where a running guest is while its node is updated."""

    vmid: int
    by_ha: bool
    target: str = ""
    """Empty if the guest can't move."""
    reason: str = ""
    """Why the guest can't move, as a sentence."""
    copied: int = 0
    """The bytes of local disks that have to be copied whole."""
    overloads: bool = False
    """Whether HA would move the guest although the target lacks the memory."""
    must_run: bool = False
    """Whether the other nodes would lose quorum if the guest went off with its node."""
    is_container: bool = False
    changes_vendor: bool = False


@dataclass(frozen=True, slots=True)
class NodePlan:
    """One node's part of the plan."""

    node: str
    packages: Packages = field(default_factory=Packages)
    quorate: bool = True
    """Whether the other nodes keep quorum while this one is away."""
    skipped: Finding | None = None
    guests: tuple[Placement, ...] = ()

    @property
    def staying(self) -> tuple[Placement, ...]:
        """The guests that can't move."""
        return tuple(guest for guest in self.guests if not guest.target)

    @property
    def restarted(self) -> tuple[int, ...]:
        """The containers that migrate. Each one restarts when it leaves, and again when it returns."""
        moving = (guest for guest in self.guests if guest.target and not self.skipped)
        return tuple(guest.vmid for guest in moving if guest.is_container)


@dataclass(frozen=True, slots=True)
class Plan:
    """The nodes in their order, with the skipped ones last. An update starts only without ``obstacles``."""

    nodes: tuple[NodePlan, ...]
    options: Options
    obstacles: tuple[Finding, ...] = ()
    warnings: tuple[Finding, ...] = ()
    boots: Mapping[str, str] = field(default_factory=dict)
    """The boot id of each node that has answered."""

    def may_stop(self, node: NodePlan) -> tuple[int, ...]:
        """Returns the guests that are off while a node reboots."""
        stops = self.options.immovable is Immovable.SHUTDOWN and self.options.reboot is not Reboot.NEVER
        vmids = tuple(guest.vmid for guest in node.staying if not guest.must_run)
        return vmids if stops and not node.skipped else ()

    @property
    def files(self) -> dict[tuple[str, str], list[str]]:
        """The version and the checksum of each package file, with the nodes that have that file."""
        files: dict[tuple[str, str], list[str]] = {}
        for node in sorted(self.nodes, key=lambda node: node.node):
            if node.packages.file_version:
                files.setdefault((node.packages.file_version, node.packages.file_sha256), []).append(
                    node.node
                )
        return files

    @property
    def digest(self) -> str:
        """A checksum of what the administrator agrees to: nodes, interrupted guests and the package file."""
        due = (node for node in self.nodes if not node.skipped)
        agreed = sorted((node.node, sorted((*self.may_stop(node), *node.restarted))) for node in due)
        return hashlib.sha1(repr([*agreed, *self.files]).encode(), usedforsecurity=False).hexdigest()


def make_plan(cluster: Cluster, options: Options, *, last: str) -> Plan:
    """Returns the plan. All reports must be full. The node ``last`` comes last if nothing else decides."""
    packages = {name: report.packages or Packages() for name, report in cluster.reports.items()}
    due = [name for name in cluster.nodes if name in packages and has_work(packages[name], options)]
    # A node that only needs its reboot has the new QEMU already, so its guests need updated targets.
    due.sort(
        key=lambda name: (
            not packages[name].are_due,
            version_key(cluster.versions.get(name, "")),
            name not in cluster.ha.maintenance,
            name == last,
        )
    )
    updated, nodes = set(packages) - set(due), []
    for name in due:
        node = NodePlan(name, packages[name], holds_without(cluster.voters, name))
        node = replace(node, guests=place(cluster, name, updated))
        if options.immovable is Immovable.SKIP and (blocking := blockers(node.guests, options, ())):
            node = replace(node, skipped=skipped_for(name, blocking[0]))
        else:
            updated.add(name)
        nodes.append(node)
    nodes += [_idle(cluster, name) for name in cluster.nodes if name not in due]
    boots = {name: report.boot for name, report in cluster.reports.items()}
    plan = Plan(tuple(sorted(nodes, key=lambda node: node.skipped is not None)), options, boots=boots)
    return replace(plan, obstacles=tuple(_obstacles(cluster, plan)), warnings=tuple(_warnings(cluster, plan)))


def has_work(packages: Packages, options: Options) -> bool:
    """Returns whether a node needs a turn."""
    return packages.are_due or must_reboot(packages, options)


def must_reboot(packages: Packages, options: Options) -> bool:
    """Returns whether a node with these packages is rebooted."""
    return options.reboot is Reboot.ALWAYS or (options.reboot is Reboot.NEEDED and packages.reboot_needed)


def quorum_remark(shape: Shape, node: str) -> Finding:
    """Returns why a node can't be spared."""
    missing = [voter.name for voter in shape.nodes if not voter.present]
    if shape.device is not None and not shape.device.present:
        missing.append("the QDevice")
    if missing:
        names = ", ".join(missing)
        message = f"Without {node} the cluster has no quorum; bring back {names} first."
        return Finding("voters-missing", message, values={"node": node, "missing": names})
    message = (
        f"Without {node} the cluster has no quorum; add a vote, such as a QDevice, or update each node by "
        "itself."
    )
    return Finding("no-quorum", message, values={"node": node})


def blockers(guests: Collection[Placement], options: Options, may_stop: Collection[int]) -> list[Placement]:
    """Returns the guests that keep their node from being updated."""
    return [
        guest
        for guest in guests
        if guest.overloads or not (guest.target or guest.vmid in may_stop or options.reboot is Reboot.NEVER)
    ]


def cannot_leave(node: str, guest: Placement) -> str:
    """Returns the sentence about a guest that keeps its node from being updated."""
    type = GuestType.CONTAINER if guest.is_container else GuestType.VM
    return f"{type.label(guest.vmid)} can't leave {node}: {guest.reason.rstrip('.')}."


def named_vms(vmids: Sequence[int], containers: Collection[int] = ()) -> str:
    """Returns a text such as "VM 100, 101"."""
    more = len(vmids) - NAMED_GUESTS
    return named(vmids[:NAMED_GUESTS], containers) + f" and {more} more" * (more > 0)


def doubt_about_lists(node: str, packages: Packages) -> str:
    """Returns the sentence about package lists that may lack updates, or ""."""
    if not packages.lists:
        return ""
    return f"{node} {_LISTS.get(packages.lists, 'has outdated package lists')}, so updates may be missing."


def skipped_for(node: str, guest: Placement) -> Finding:
    """Returns why a node is skipped for a guest's sake."""
    return Finding("skipped-guest", cannot_leave(node, guest), values={"node": node, "vmid": str(guest.vmid)})


def place(
    cluster: Cluster, node: str, updated: Collection[str], planned: Mapping[int, str] | None = None
) -> tuple[Placement, ...]:
    """Returns a target for each running guest of ``node``, whose report must be full.

    HA chooses for its guests. For the others, the ``planned`` node comes first, then one with a replica, then
    an ``updated`` one, then the one with the most free memory.
    """
    room = _Room(cluster, node)
    running = [guest for guest in cluster.reports[node].guests if guest.running]
    placements = []
    for guest in sorted(running, key=lambda guest: (guest.vmid not in cluster.ha.guests, -guest.memory)):
        if (managed := cluster.ha.guests.get(guest.vmid)) is not None:
            placement = Placement(guest.vmid, True, managed.target, managed.reason)
            if managed.target in room.board.nodes and (lack := room.lacks_memory(guest, managed.target)):
                placement = replace(placement, reason=f"HA would move it, but {lack}", overloads=True)
        else:
            placement = _choose(room, guest, updated, (planned or {}).get(guest.vmid, ""))
        if not placement.target and _has_deciding_device(cluster, node, guest.vmid):
            reason = f"it runs the QDevice, so it must not be shut down; {placement.reason}"
            placement = replace(placement, reason=reason, must_run=True)
        room.take(guest, placement.target)
        changes_vendor = placement.target in guest.other_vendor
        placements.append(replace(placement, is_container=guest.is_container, changes_vendor=changes_vendor))
    return tuple(sorted(placements, key=lambda placement: placement.vmid))


def _has_deciding_device(cluster: Cluster, node: str, vmid: int) -> bool:
    shape = cluster.shape
    if vmid != cluster.device_guest or shape.device is None:
        return False
    return not holds_without(shape._replace(device=shape.device._replace(present=False)), node)


class _Room:
    """Tracks the memory and the disk space that the other nodes have left."""

    def __init__(self, cluster: Cluster, node: str) -> None:
        others = {name: report for name, report in cluster.reports.items() if name != node}
        self._cluster = cluster
        hosts = (
            Host(
                name,
                capacity=Usage(0, one.memory - int(one.memory * RESERVE)),
                unmanaged_usage=Usage(0, one.memory - one.free_memory),
            )
            for name, one in others.items()
        )
        closed = {name: f"{name} is in maintenance" for name in cluster.ha.maintenance}
        guests = (
            Tenant(
                str(guest.vmid),
                size=Usage(0, guest.memory),
                fit=Fit({**guest.obstacles, **closed}, other_vendor=frozenset(guest.other_vendor)),
            )
            for guest in cluster.reports[node].guests
        )
        # Only HA's guests have rules, and HA's own board has applied them.
        self.board = Board(hosts, {guest.sid: guest for guest in guests}, Constraints(), Scheduler())
        self._space = {name: dict(report.storages) for name, report in others.items()}

    def copies(self, guest: GuestReport, target: str) -> Mapping[str, int]:
        """Returns the bytes that a migration copies whole, by storage."""
        return {} if target in self._cluster.replicas.get(guest.vmid, ()) else guest.local

    def lacks_memory(self, guest: GuestReport, target: str) -> str:
        if self.board.fits(str(guest.vmid), target):
            return ""
        return (
            f"{target} has {_gib(self.board.free_memory(target))} of memory left for its {_gib(guest.memory)}"
        )

    def obstacle(self, guest: GuestReport, target: str) -> str:
        """Returns why a node can't take a guest, or ""."""
        if reason := self.board.fit(str(guest.vmid)).obstacles.get(target) or self.lacks_memory(
            guest, target
        ):
            return reason
        for storage, size in self.copies(guest, target).items():
            if (free := self._space[target].get(storage)) is None:
                return f"storage '{storage}' does not work on {target}"
            if size > free:
                return f"storage '{storage}' on {target} has {_gib(free)} left for its {_gib(size)}"
        return ""

    def take(self, guest: GuestReport, target: str) -> None:
        if target in self.board.nodes:
            self.board.put(str(guest.vmid), (target,))
            for storage, size in self.copies(guest, target).items():
                if storage in self._space[target]:
                    self._space[target][storage] -= size


def _choose(room: _Room, guest: GuestReport, updated: Collection[str], planned: str) -> Placement:
    def cost(name: str) -> tuple[object, ...]:
        free = room.board.free_memory(name)
        return name != planned, bool(room.copies(guest, name)), name not in updated, -free

    for name in room.board.targets(str(guest.vmid), cost, room.board.nodes, live=True):
        if not room.obstacle(guest, name):
            return Placement(guest.vmid, False, name, copied=sum(room.copies(guest, name).values()))
    reasons = (room.obstacle(guest, name).rstrip(".") for name in sorted(room.board.nodes, key=cost))
    return Placement(guest.vmid, False, reason="; ".join([*dict.fromkeys(reasons)][:2]) or "no node is left")


def _idle(cluster: Cluster, name: str) -> NodePlan:
    report = cluster.reports.get(name)
    if report is not None:
        skipped = Finding("up-to-date", f"{name} has no updates.", values={"node": name})
        if report.packages is not None and report.packages.lists:
            skipped = Finding(
                "none-listed", f"It is unknown whether {name} has updates.", values={"node": name}
            )
        return NodePlan(name, report.packages or Packages(), skipped=skipped)
    return NodePlan(name, skipped=Finding("offline", f"{name} does not answer.", values={"node": name}))


def _obstacles(cluster: Cluster, plan: Plan) -> Iterator[Finding]:
    if len(cluster.nodes) == 1:
        message = "A single node has no other node for its guests; update it by itself."
        yield Finding("single-node", message)
        return
    for name, error in sorted(cluster.errors.items()):
        yield Finding(
            "no-report", f"Can't ask {name}: {error.rstrip('.')}.", values={"node": name, "error": error}
        )
    for name in cluster.asleep:
        message = f"{name} sleeps, and would miss the update; refresh the lists of packages, which wakes it."
        yield Finding("asleep", message, values={"node": name})
    due = [node for node in plan.nodes if not node.skipped]
    if needed := next((node for node in due if not node.quorate), None):
        yield quorum_remark(cluster.voters, needed.node)
    if len(plan.files) > 1:
        nodes = ", ".join(names[0] for names in plan.files.values())
        message = f"The package files on {nodes} differ; give the right file again."
        yield Finding("files-differ", message, values={"nodes": nodes})
    if due and cluster.ha.trouble:
        yield Finding("ha", cluster.ha.trouble, values={"reason": cluster.ha.trouble})
    for node in due:
        if reason := node.packages.refusal.rstrip("."):
            message = f"{node.node} can't install its updates: {reason}."
            yield Finding("packages", message, values={"node": node.node, "reason": reason})
        for guest in blockers(node.guests, plan.options, plan.may_stop(node)):
            values = {"node": node.node, "vmid": str(guest.vmid), "reason": guest.reason}
            yield Finding(
                "overload" if guest.overloads else "immovable", cannot_leave(node.node, guest), values=values
            )


def _warnings(cluster: Cluster, plan: Plan) -> Iterator[Finding]:
    due = [node for node in plan.nodes if not node.skipped]
    for node in plan.nodes:
        name = node.node
        if doubt := doubt_about_lists(name, node.packages):
            yield Finding(f"lists-{node.packages.lists}", doubt, values={"node": name})
        if version := _missed_version(cluster, plan, node):
            message = (
                f"{name} lacks the package file, and won't get Kvorum {version} from it; give the file again."
            )
            yield Finding("file-missing", message, values={"node": name, "version": version})
        if node.packages.unfinished and not node.skipped:
            message = f"{name} has an unfinished installation, which the update tries to complete."
            yield Finding("unfinished", message, values={"node": name})
        if reason := node.packages.boot_obstacle:
            message = f"The update will not reboot {name} as it is now: {reason}."
            yield Finding("kernel-incomplete", message, values={"node": name, "reason": reason})
        if vmids := node.restarted:
            guests = named(vmids, vmids)
            message = f"The update restarts {guests} twice: to leave {name}, and to return."
            yield Finding("containers-restart", message, values={"node": name, "guests": guests})
        if not node.skipped and (crossing := [guest.vmid for guest in node.guests if guest.changes_vendor]):
            guests = named_vms(crossing)
            message = (
                f"{guests} would migrate from {name} to a processor of another vendor, and may crash. To be "
                f"safe, shut down {guests} first."
            )
            yield Finding("other-vendor", message, values={"node": name, "guests": guests})
        if not node.skipped and name in cluster.ha.maintenance:
            yield Finding("in-maintenance", f"{name} is in maintenance, and stays so.", values={"node": name})
        if plan.options.reboot is Reboot.NEVER and (
            node.packages.reboot_needed or node.packages.reboot_likely
        ):
            yield Finding(
                "reboot-left", f"{name} will still need a reboot afterwards.", values={"node": name}
            )
    for trouble in sorted({cluster.reports[node.node].storage_trouble for node in due} - {""}):
        yield Finding("storage", f"The update will wait, because {trouble}.", values={"reason": trouble})
    versions = {cluster.versions.get(name, "") for name in cluster.reports} - {""}
    if len(versions) > 1 and due:
        message = "The nodes have different versions of Kvorum, and a migration to an older one may fail."
        yield Finding("versions", message)


def _missed_version(cluster: Cluster, plan: Plan, node: NodePlan) -> str:
    """Returns the version of the other nodes' package file, if this node needs that file and lacks it."""
    version, own = next((version for version, _ in plan.files), ""), cluster.versions.get(node.node, "")
    return version if not node.packages.file_version and version_key(own) < version_key(version) else ""


def _gib(size: float) -> str:
    return f"{size / _GIB:.3g} GiB"

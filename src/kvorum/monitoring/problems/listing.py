"""Builds the list of problems that one user sees. Does no I/O.

A user sees the entries of the objects that the user may audit. A tenant may not see that a node is offline,
but an empty list would then be a lie. So a hidden entry that leaves a guest's or a storage's state unknown is
replaced by an entry about that guest or storage.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, replace

from kvorum.core.guest_types import GuestType
from kvorum.core.problems import Object, ObjectType, Problem, ProblemType, Severity, Trait
from kvorum.monitoring.problems.cluster import Entry
from kvorum.monitoring.problems.report import urgency
from kvorum.storage import StorageEntry

MAX_ENTRIES = 1000
"""The most entries in one answer. One more entry counts the rest."""

_UNREACHABLE = frozenset({"node-offline", "node-away", "read-only", "store-down"})
"""The codes which say that a node's guests can't be managed."""
_INCOMPLETE = frozenset({"node-silent", "check-failed", "check-hangs", "feature-failed", "report-too-long"})
"""The codes which say that a node may have further problems."""
_NO_STORAGE = "storage-config-invalid"
"""The code which says that storage.cfg defines no storage. Its message can quote the file."""

Rights = Callable[[str, str], bool]

GUEST_STORAGE_UNUSABLE = ProblemType(
    "guest-storage-unusable",
    Severity.ERROR,
    values="vmid",
    message="{guest} can't open disks on any storage, because the storages' configuration is invalid.",
    remedy="Ask the administrator of the cluster. Don't stop the {noun} until then, if it runs.",
    page_message="{guest} can't open disks, because the storages' configuration is invalid.",
    manual="troubleshooting.md",
    note="Shown in place of an entry that you may not see.",
)
GUEST_UNREACHABLE = ProblemType(
    "guest-unreachable",
    Severity.ERROR,
    values="vmid node",
    message="{guest} can't be managed, because its node {node} is offline or read-only.",
    remedy="Ask the administrator of node {node}.",
    manual="troubleshooting.md",
    note="Shown in place of an entry that you may not see.",
)
GUEST_UNCHECKED = ProblemType(
    "guest-unchecked",
    Severity.NOTICE,
    values="vmid node",
    message="{guest} may have problems that its node {node} does not report.",
    remedy="If this entry stays, ask the administrator of node {node}.",
    traits=Trait.UNSETTLED,
    manual="troubleshooting.md",
    note="Shown in place of an entry that you may not see.",
)
STORAGE_UNCHECKED = ProblemType(
    "storage-unchecked",
    Severity.NOTICE,
    values="storage",
    message="Storage '{storage}' may have problems that some nodes do not report.",
    remedy="If this entry stays, ask the administrator of these nodes.",
    traits=Trait.UNSETTLED,
    manual="troubleshooting.md",
    note="Shown in place of an entry that you may not see.",
)
LIST_TOO_LONG = ProblemType(
    "list-too-long",
    Severity.WARNING,
    values="count",
    message="There are more problems than this list can hold; it leaves out {count}.",
    remedy="Mend the listed problems, or list those of one node with 'pvenode problems --node NODE'.",
    page_remedy="Mend the listed problems.",
    manual="troubleshooting.md",
    note="The list holds 1,000 entries.",
)


@dataclass(frozen=True, slots=True)
class Placement:
    """Says where the guests and storages are. The functions are only called if a node's entry is hidden."""

    owners: Callable[[], Mapping[int, str]]
    """Returns the node of each guest, by VM id."""
    storages: Callable[[], Iterable[StorageEntry]]
    type_of: Callable[[int], GuestType]


def may_see(is_allowed: Rights, object: Object) -> bool:
    """Returns whether a user may see an object's entries. ``is_allowed`` is from ``Context.rights``."""
    match object.type:
        case ObjectType.CLUSTER:
            return is_allowed("/", "Sys.Audit")
        case ObjectType.NODE:
            return is_allowed(f"/nodes/{object.id}", "Sys.Audit")
        case ObjectType.STORAGE:
            return is_allowed(f"/storage/{object.id}", "Datastore.Audit")
        case ObjectType.GUEST:
            return is_allowed(f"/vms/{object.id}", "VM.Audit")


def listing(
    findings: Iterable[Entry], is_allowed: Rights, placement: Placement, only_node: str | None = None
) -> list[Entry]:
    """Returns a user's list, the most urgent entry first. Equal problems of several nodes become one entry.

    ``only_node`` limits the list to the problems of that node, and those that show on that node.
    """
    visible, hidden = list[Entry](), list[Entry]()
    for finding in findings:
        (visible if may_see(is_allowed, finding.problem.object) else hidden).append(finding)
    nodes: dict[Problem, set[str]] = defaultdict(set)
    stand_ins = (
        *_replacements(hidden, is_allowed, placement),
        *_without_storage(hidden, is_allowed, placement),
    )
    for finding in (*visible, *stand_ins):
        nodes[finding.problem].update(finding.nodes)
    entries = [
        Entry(problem, tuple(sorted(nodes[problem])))
        for problem in sorted(nodes, key=urgency)
        if only_node is None or only_node in nodes[problem] or problem.object == Object.node(only_node)
    ]
    rest = entries[MAX_ENTRIES:]
    return entries[:MAX_ENTRIES] + (
        [Entry(LIST_TOO_LONG.at(Object.cluster(), rest[0].problem.severity, count=len(rest)), ())]
        if rest
        else []
    )


def _replacements(hidden: list[Entry], is_allowed: Rights, placement: Placement) -> Iterator[Entry]:
    """Yields an entry for each of the user's guests and storages on a node whose state is in doubt."""
    unreachable = {f.problem.object.id for f in hidden if f.problem.code in _UNREACHABLE}
    in_doubt = unreachable | {f.problem.object.id for f in hidden if f.problem.code in _INCOMPLETE}
    if not in_doubt:
        return
    failed = {
        f.problem.object.id
        for f in hidden
        if f.problem.code in _UNREACHABLE and f.problem.severity is not Severity.NOTICE
    }
    for vmid, node in placement.owners().items():
        if node in in_doubt and may_see(is_allowed, Object.guest(vmid)):
            describe = _guest_unreachable if node in unreachable else _guest_unchecked
            problem = describe(placement.type_of(vmid), vmid, node)
            # A planned absence is no error for the guest's user either.
            yield Entry(problem if node in failed else replace(problem, severity=Severity.NOTICE), (node,))
    for entry in placement.storages():
        nodes = tuple(node for node in in_doubt if entry.available_on(node))
        if nodes and may_see(is_allowed, Object.storage(entry.id)):
            yield Entry(STORAGE_UNCHECKED.at(Object.storage(entry.id), storage=entry.id), nodes)


def _without_storage(hidden: list[Entry], is_allowed: Rights, placement: Placement) -> Iterator[Entry]:
    """Yields an entry for each of the user's guests if no storage can be used. No storage has a name then."""
    if any(finding.problem.code == _NO_STORAGE for finding in hidden):
        for vmid, node in placement.owners().items():
            if may_see(is_allowed, Object.guest(vmid)):
                yield Entry(_guest_storage_unusable(placement.type_of(vmid), vmid), (node,))


def _guest_storage_unusable(type: GuestType, vmid: int) -> Problem:
    return GUEST_STORAGE_UNUSABLE.at(Object.guest(vmid), vmid=vmid, guest=type.label(vmid), noun=type.noun)


def _guest_unreachable(type: GuestType, vmid: int, node: str) -> Problem:
    return GUEST_UNREACHABLE.at(Object.guest(vmid), vmid=vmid, node=node, guest=type.label(vmid))


def _guest_unchecked(type: GuestType, vmid: int, node: str) -> Problem:
    return GUEST_UNCHECKED.at(Object.guest(vmid), vmid=vmid, node=node, guest=type.label(vmid))

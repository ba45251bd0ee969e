"""Defines the entries of the list of problems, which answers "what needs the administrator?". Does no I/O.

Each code is declared once, as a ``ProblemType`` beside the check that finds it. ``make generate`` writes the
page's English and the reference from the declarations. A *check* is an async function that returns all the
problems of its subject that exist right now::

    NO_BRIDGE = ProblemType(
        "no-bridge",
        Severity.WARNING,
        values="node",
        message="Node {node} has no bridge, so its VMs can't reach the network.",
        remedy="Run 'pvenode network bridge' on {node}.",
        page_remedy="Create a bridge on the node's network card.",
        button="bridge",
        view=View(node="network"),
        manual="network.md",
    )

    async def check_bridge() -> list[Problem]:
        if await asyncio.to_thread(has_bridge):
            return []
        return [NO_BRIDGE.at(Object.node(store.node), node=store.node)]

    base.checks.add("bridge", check_bridge, on=[kernel.changes])

pvedaemon runs each check on its node: at its start, when ``Checks.add`` says, and for ``pvenode problems``.
The package ``kvorum.monitoring.problems`` publishes the results, and answers ``GET /cluster/problems``.

- An entry vanishes when the check no longer returns it. Call ``services.checks.run_soon("bridge")`` after a
  change that causes or mends a problem, so that the list shows the change at once.
- A check must not block the event loop. It reads files in a thread, and changes nothing.
- A check needs no error handling. A check that raises or takes too long becomes an entry itself.
- Equal entries from several nodes are shown as one entry.
- An entry that only waits for a node names it in the value ``awaits``. It then belongs to that node's outage.

**How to add an entry**

1. Declare the code at the top level of the module with its check. The fields of ``ProblemType`` say what it
   needs. Add a ``page_remedy`` if the remedy names a command for which the page has a control, and ``traits``
   if data or a failover is at risk.
2. Write the check. Choose the ``Object`` with care, because it decides who sees the entry. A healthy node
   must have no entry.
3. Declare a reason with a fixed wording as a ``Reason`` (``core/findings.py``), and pass its ``found(...)``
   as ``reason``. Clients get it as a nested code. Never take a finished sentence apart.
4. Register the check in its feature's ``service.py``, with ``base.checks.add``. A check that belongs to no
   feature goes into ``monitoring/problems/checks/``, and into ``add_checks`` in
   ``monitoring/problems/service.py``. If it needs ``base.paths``, add it in ``set_up_own_checks`` there. No
   test notices a check that you forget to register. If every node can derive the problem from the store, add
   a function to ``monitoring/problems/cluster.py`` instead.
5. Run ``make generate``. It writes the page's English, its links, and ``docs/reference/problems.md``.
6. Add ``"code": "Message.|Remedy."`` in German to ``problemTexts`` in ``ui/src/i18n/deProblems.ts``, and a
   reason to ``problemReasons``. The German never quotes ``{reason}``: the page adds the nested code's German.
   ``tests/unit/monitoring/problems/test_problem_types.py`` checks the declaration and the German.

Entries of one code share a row if only their node, guest or figures differ
(``monitoring/problems/causes.py``). A new entry sends a notification by itself. If another type of
notification reports it, add its code to ``OWN_TYPE`` in ``monitoring/problems/notices.py``.
"""

from __future__ import annotations

import enum
import re
from collections.abc import Awaitable, Callable, Iterable, Mapping
from dataclasses import KW_ONLY, dataclass, field
from typing import TYPE_CHECKING, NamedTuple

from kvorum.core.error_codes import Cause
from kvorum.core.findings import Finding

if TYPE_CHECKING:
    from kvorum.core.reconciler import Source

_NAME = re.compile(r"[a-z][a-z0-9]*(-[a-z0-9]+)*")


class Severity(enum.StrEnum):
    """How urgent a problem is. The most urgent severity comes first."""

    ERROR = "error"
    """Something that is configured does not work now, or data is at risk."""
    WARNING = "warning"
    """Something works badly, or will fail when it is needed."""
    NOTICE = "notice"
    """Everything works, but the administrator has something left to do."""


class ObjectType(enum.StrEnum):
    """The kinds of objects that can have a problem."""

    CLUSTER = "cluster"
    NODE = "node"
    STORAGE = "storage"
    GUEST = "guest"


@dataclass(frozen=True, slots=True)
class Object:
    """The object that has a problem. Only users who may audit the object see the entry."""

    type: ObjectType
    id: str = ""
    """The name of the node or storage, or the guest's VM id. The cluster has no id."""

    @classmethod
    def cluster(cls) -> Object:
        """Returns the object for the whole cluster and its settings. It needs ``Sys.Audit`` on ``/``."""
        return cls(ObjectType.CLUSTER)

    @classmethod
    def node(cls, name: str) -> Object:
        """Returns the object for a node. It needs ``Sys.Audit`` on the node."""
        return cls(ObjectType.NODE, name)

    @classmethod
    def storage(cls, name: str) -> Object:
        """Returns the object for a storage. It needs ``Datastore.Audit`` on the storage."""
        return cls(ObjectType.STORAGE, name)

    @classmethod
    def guest(cls, vmid: int) -> Object:
        """Returns the object for a guest. It needs ``VM.Audit`` on the guest."""
        return cls(ObjectType.GUEST, str(vmid))


@dataclass(frozen=True, slots=True)
class Problem:
    """One thing that needs the administrator. ``ProblemType.at`` makes it."""

    code: str
    severity: Severity
    object: Object
    message: str
    """One sentence that says what is wrong. It names the object, and never contains a secret."""
    remedy: str
    """What the administrator should do, with the command if there is one."""
    values: Mapping[str, str | int] = field(default_factory=dict, hash=False)
    """Every name and number in ``message`` and ``remedy``, for clients that write their own sentences."""
    reason: Cause | None = field(default=None, compare=False)
    """The nested code of the value ``reason``, if it has one. Nodes before Kvorum 0.6 report none."""

    def __post_init__(self) -> None:
        if not _NAME.fullmatch(self.code):
            raise ValueError(f"the code {self.code!r} is not made of lower-case words and hyphens")
        if not self.message or not self.remedy:
            raise ValueError(f"the problem {self.code!r} needs a message and a remedy")


class Trait(enum.Flag):
    """What the list must know about a type of problem, apart from its severity."""

    NONE = 0
    RISKS_DATA = enum.auto()
    """Data may get lost while the problem lasts."""
    HINDERS_FAILOVER = enum.auto()
    """The problem stands in a failover's way, or hides other problems."""
    OWN_CAUSE = enum.auto()
    """The problem is about one part of one node or guest. Two failing disks have two causes."""
    PROGRESS = enum.auto()
    """Something catches up after the return of the node in the value ``awaits``."""
    UNSETTLED = enum.auto()
    """The notice says that the list is incomplete, or that work is half done. The page does not fold it."""


class View(NamedTuple):
    """The page's tabs for a problem. The link leads to the first one that fits the problem's object."""

    guest: str = ""
    storage: bool = False
    node: str = ""
    """A tab of the problem's node, or of the first affected node."""
    datacenter: str = ""


class Case(NamedTuple):
    """What differs from a ``ProblemType`` for one of its causes."""

    message: str = ""
    remedy: str = ""
    page_message: str = ""
    page_remedy: str = ""
    button: str | None = None
    view: View | None = None


@dataclass(frozen=True, slots=True)
class ProblemType:
    """Declares one code. Its sentences have ``{name}`` for each argument of ``at``."""

    code: str
    """Clients rely on codes and their values, so never rename or reuse one."""
    severity: Severity
    """The usual severity."""
    _: KW_ONLY
    values: str = ""
    """The names of the arguments that clients get, with spaces between them. The others are only wording.

    An acknowledgement depends on the values, so a new one belongs into ``problems.causes._PARTICULARS``.
    """
    message: str
    """``{guest}`` is the label of the guest ``vmid``, to which the page adds the guest's name."""
    remedy: str
    """The remedy for a terminal, with the command if there is one."""
    page_message: str = ""
    """The page's own message. It can only use ``{guest}`` and the values."""
    page_remedy: str = ""
    """The page's own remedy, where ``remedy`` names a command for which the page has a control."""
    button: str = ""
    """The page's button that mends the problem: a ``Button`` in ui/src/problems/model.ts."""
    view: View | None = None
    """Without a view, the page's link leads to the problem's object."""
    cases: Mapping[str, Case] = field(default_factory=dict, hash=False)
    """The exceptions, by the value ``cause``. The key ``job`` is for an entry that has that value."""
    traits: Trait = Trait.NONE
    manual: str
    """A page's path below ``docs/``, such as ``network.md``. The reference lists the code under its title."""
    note: str = ""
    """What the reference adds, such as a limit that the message does not name."""

    def at(
        self, object: Object, severity: Severity | None = None, /, **given: str | int | Finding | None
    ) -> Problem:
        """Returns the problem of an object. A value that is ``None`` is left out.

        If ``reason`` is a ``Finding``, its code becomes the nested code, and its two clauses become
        ``{reason}`` and ``{remedy}``. ``{Reason}`` and ``{Remedy}`` start a sentence with them.
        """
        words = {name: each for name, each in given.items() if not isinstance(each, Finding | None)}
        nested = None
        if isinstance(found := given.get("reason"), Finding):
            words |= {"reason": found.message, "Reason": _capitalized(found.message)}
            words |= {"remedy": found.remedy, "Remedy": _capitalized(found.remedy)}
            nested = found.cause
        values = {name: words[name] for name in self.values.split() if name in words}
        case = self.cases.get(str(values.get("cause")), Case())
        message = (case.message or self.message).format_map(words)
        remedy = (case.remedy or self.remedy).format_map(words)
        return Problem(self.code, severity or self.severity, object, message, remedy, values, nested)


def _capitalized(clause: str) -> str:
    return f"{clause[:1].upper()}{clause[1:]}"


FindProblems = Callable[[], Awaitable[Iterable[Problem]]]


@dataclass(frozen=True, slots=True)
class Check:
    """A registered check."""

    name: str
    find: FindProblems
    on: tuple[Source, ...]
    every_s: float | None
    while_: Callable[[], object]


class Checks:
    """The registry of a daemon's checks. Every ``Services`` object has one, as ``services.checks``."""

    def __init__(self) -> None:
        self._checks: dict[str, Check] = {}
        self._listeners: list[Callable[[Check], None]] = []

    def add(
        self,
        name: str,
        find: FindProblems,
        *,
        on: Iterable[Source] = (),
        every_s: float | None = None,
        while_: Callable[[], object] = lambda: True,
    ) -> None:
        """Register a check under a unique name, such as ``bridge``. The options are those of ``Reconciler``.

        ``on`` should tell of each new problem. Unless ``every_s`` applies, the check also runs once a minute,
        and at each tick while it has entries.
        A check that starts a program or uses the network should have an ``every_s`` of 30 or more.
        """
        assert _NAME.fullmatch(name), f"{name!r} is not made of lower-case words and hyphens"
        assert name not in self._checks, f"check {name} registered twice"
        self._checks[name] = Check(name, find, tuple(on), every_s, while_)
        self.run_soon(name)

    def run_soon(self, name: str) -> None:
        """Ask for a run of a check now, without waiting for it. Does nothing if no such check exists."""
        if check := self._checks.get(name):
            for listener in self._listeners:
                listener(check)

    def all(self) -> tuple[Check, ...]:
        """Returns the checks in the order of their registration."""
        return tuple(self._checks.values())

    def listen(self, listener: Callable[[Check], None]) -> Callable[[], None]:
        """Call ``listener`` with each check that is added or should run now. Returns a function to stop."""
        self._listeners.append(listener)
        return lambda: self._listeners.remove(listener)

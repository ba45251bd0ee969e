"""Reads and edits the files that administrators write: ha/resources.cfg, rules.cfg, groups.cfg and fence.cfg.

    file = HaFile.parse(RESOURCES, text)
    found = resources(file)                      # by id; found.problems has a sentence for each mistake
    text = file.changed("vm:100", {"state": "stopped"}).render()

Reading never fails. An unusable section is skipped. An invalid ``state`` is read as ``ignored``, so that HA
leaves the guest alone. Any other invalid value is replaced by its default.

An edit touches only the affected lines, and refuses invalid values.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, replace

from kvorum.core import ids, property_string
from kvorum.core.entry_checks import BOOLEAN, DISABLE, Guard, Guards, corrections, no_value, read_as
from kvorum.core.error_codes import ErrorCode
from kvorum.core.errors import KvorumError
from kvorum.core.memo import Memo
from kvorum.core.plain_text import visible
from kvorum.core.sections import Problem, Section, SectionFile, duplicate_problem
from kvorum.guests.placement.affinity import Group, NodeAffinity, ResourceAffinity, Rule
from kvorum.ha.fencing.fence_devices import (
    AGENT_NAME,
    MAX_TIMEOUT_S,
    FenceDevice,
    checked_agent,
    parse_options,
)
from kvorum.ha.model import Request, Resource

RESOURCES, RULES, GROUPS = "ha/resources.cfg", "ha/rules.cfg", "ha/groups.cfg"
FENCING = "ha/fence.cfg"

_KEYS: Mapping[str, Mapping[str, tuple[str, ...]]] = {
    RESOURCES: dict.fromkeys(
        ("vm", "ct"),
        ("state", "group", "max_restart", "max_relocate", "failback", "max_replica_age", "comment"),
    ),
    RULES: {
        "node-affinity": ("resources", "nodes", "affinity", "strict", "disable", "comment"),
        "resource-affinity": ("resources", "affinity", "disable", "comment"),
    },
    GROUPS: {"group": ("nodes", "restricted", "nofailback", "comment")},
    FENCING: {"device": ("node", "agent", "options", "level", "timeout", "required", "comment")},
}
"""Maps each file to its section types, and each section type to its allowed keys."""
_GUARDS = Guards(
    {
        "vm": (
            Guard("state", "stopped|disabled|ignored"),
            Guard("failback", BOOLEAN),
            Guard("max_replica_age", r"\d+"),
        ),
        "node-affinity": (DISABLE, Guard("strict")),
        "resource-affinity": (DISABLE,),
        "group": (Guard("restricted"), Guard("nofailback")),
        "device": (Guard("required"),),
    }
)
_NOUNS = {RESOURCES: "resource", RULES: "ha rule", GROUPS: "ha group", FENCING: "entry"}
"""The words after "no such". Terraform's providers recognize a missing object by this beginning."""


@dataclass(frozen=True, slots=True)
class HaFile:
    """One HA configuration file. It is immutable, so an edit returns a new ``HaFile``."""

    path: str
    file: SectionFile

    @classmethod
    def parse(cls, path: str, text: str) -> HaFile:
        """Parse an HA file's text. ``path`` must be ``RESOURCES``, ``RULES``, ``GROUPS`` or ``FENCING``."""
        types = _KEYS[path]
        keys = {key for keys in types.values() for key in keys}
        return cls(path, _GUARDS.parse(text, lambda text: SectionFile.parse(text, types, keys)))

    def render(self) -> str:
        """Returns the file's text. Unchanged parts stay exactly as they were read."""
        return self.file.render()

    def find(self, name: str) -> Section:
        """Returns the section of a resource (``vm:100``), rule or group.

        Raises ``KvorumError`` if there is no such section.
        """
        for section in self.file.sections:
            if self._name(section) == name:
                return section
        raise KvorumError(f"no such {_NOUNS[self.path]} '{name}' in {self.path}: it does not exist")

    def added(self, type: str, id: str, options: Mapping[str, str]) -> HaFile:
        """Returns the file with a new section. Raises ``KvorumError`` for a wrong value or a name in use."""
        file = self.file.with_section(type, id, options)
        new = file.sections[-1]
        if any(self._name(section) == self._name(new) for section in self.file.sections):
            raise KvorumError(f"'{self._name(new)}' is already in {self.path}").because(
                ErrorCode.NAME_TAKEN, name=self._name(new)
            )
        return self._checked(file, new, options)

    def changed(self, name: str, settings: Mapping[str, str], delete: Collection[str] = ()) -> HaFile:
        """Returns the file with the section ``name`` changed.

        ``settings`` are the options to set, and ``delete`` lists the options to remove. Raises
        ``KvorumError`` if the section is missing or a value is invalid.
        """
        old = self.find(name)
        new = _GUARDS.changed(old, settings, delete)
        return self._checked(self.file.replaced(old, new), new, settings)

    def removed(self, name: str) -> HaFile:
        """Returns the file without the sections called ``name``.

        Raises ``KvorumError`` if no section has that name.
        """
        self.find(name)
        file = self.file
        for section in self.file.sections:
            if self._name(section) == name:
                file = file.without(section)
        return replace(self, file=file)

    def _name(self, section: Section) -> str:
        return _sid(section) if self.path == RESOURCES else section.id

    def _checked(self, file: SectionFile, section: Section, settings: Collection[str]) -> HaFile:
        values = _SectionReader(section)
        values.unknown(_KEYS[self.path].get(section.type, ()))
        _READERS[self.path](section, values)
        for key, problem in values.problems:
            if key in settings or key not in section.options or (key == "nodes" and "affinity" in settings):
                raise KvorumError(f"{self._name(section)}: {problem.cause}")
        return replace(self, file=file)


@dataclass(frozen=True, slots=True)
class Found[T]:
    """The result of reading an HA file: its usable entries by name, and the mistakes that were found."""

    entries: Mapping[str, T]
    problems: tuple[Problem, ...] = ()


_RESOURCES = Memo[tuple[str, HaFile], Found[Resource]](lambda inputs: _read(inputs[1], _resource))


def resources(file: HaFile) -> Found[Resource]:
    """Returns the resources in ha/resources.cfg."""
    return _RESOURCES.of((file.file.render(), file))  # equal files may differ in their line numbers


def rules(file: HaFile) -> Found[Rule]:
    """Returns the rules of ha/rules.cfg that are not disabled."""
    return _read(file, _rule)


def groups(file: HaFile) -> Found[Group]:
    """Returns the groups of ha/groups.cfg."""
    return _read(file, _group)


def fence_devices(file: HaFile) -> Found[FenceDevice]:
    """Returns the fence devices (devices that switch nodes off) that are configured in ha/fence.cfg."""
    return _read(file, _fence_device)


def nodes_requiring_agent(file: HaFile) -> frozenset[str]:
    """Returns the nodes whose guests must wait until a fence agent has switched the node off.

    These nodes have a device with ``required`` in ha/fence.cfg. A mistake in the device doesn't lift that.
    """
    sections = [section for section in file.file.sections if "node" in section.options]
    return frozenset(s.options["node"] for s in sections if _is_required(s, _SectionReader(s)))


def broken_fence_levels(file: HaFile, node: str) -> dict[int, str]:
    """Returns the node's fencing levels that have an unusable device, each with that device's name."""
    usable = fence_devices(file).entries
    return {
        _SectionReader(section).number("level", 1): section.id
        for section in file.file.sections
        if section.id and section.id not in usable and section.options.get("node") == node
    }


def problems(path: str, text: str) -> tuple[Problem, ...]:
    """Returns the mistakes in ``text``, which is the content of the HA file at ``path``."""
    return _read(HaFile.parse(path, text), _READERS[path]).problems


def members(section: Section) -> list[str]:
    """Returns the resource ids that a rule lists. A bare number such as ``100`` becomes ``vm:100``."""
    return [f"vm:{word}" if word.isdigit() else word for word in _words(section, "resources")]


def without_member(rule: Section, sid: str) -> Section | None:
    """Returns a rule without the resource ``sid``, or ``None`` if that was the rule's only resource."""
    if sid not in members(rule):
        return rule
    others = ",".join(other for other in members(rule) if other != sid)
    return rule.rewritten(("resources",), lambda _: others) if others else None


def _words(section: Section, key: str) -> list[str]:
    """Split an option's value at commas, semicolons and spaces."""
    return section.options.get(key, "").replace(",", " ").replace(";", " ").split()


class _SectionReader:
    """Reads the values of a section, and records those that are wrong."""

    def __init__(self, section: Section) -> None:
        self.problems: list[tuple[str, Problem]] = []
        self._section = section

    def add_problem(self, key: str, cause: str) -> None:
        """Record what is wrong with an option."""
        self.problems.append(
            (key, Problem(self._section.line_of(key), visible(f"{key.partition('=')[0]}: {cause}")))
        )

    def unknown(self, known_keys: Collection[str]) -> None:
        """Record a problem for each unknown option, unless it counts as a near miss of a known one."""
        corrected = corrections(self._section)
        for key in {**self._section.offsets, **self._section.options}:
            if key not in known_keys and self._section.line_of(key) not in corrected:
                self.add_problem(key, f"it is unknown and ignored; known: {', '.join(known_keys)}")

    def flag(self, key: str, default: bool) -> bool:
        """Returns a boolean option."""
        text = self._section.options.get(key)
        try:
            return default if text is None else property_string.boolean(text)
        except ValueError as error:
            self.add_problem(key, str(error))
            return default

    def number(self, key: str, default: int) -> int:
        """Returns the value of an option that must be a non-negative integer."""
        text = self._section.options.get(key)
        if text is None or (text.isascii() and text.isdigit()):
            return default if text is None else int(text)
        self.add_problem(key, f"'{text}' is not a whole number; using {default}")
        return default

    def names(self, key: str) -> list[str]:
        """Split a list option into its items, and record a problem if it is missing or empty."""
        words = _words(self._section, key)
        if not words:
            self.add_problem(key, "it is missing or empty")
        return words

    def nodes(self) -> dict[str, int]:
        """Parse the option ``nodes``, such as ``n1:2,n2``, into a mapping from node name to priority."""
        priorities = {}
        for word in self.names("nodes"):
            name, _, priority = word.partition(":")
            try:
                priorities[ids.node_name(name)] = int(priority or 0)
            except ValueError:
                self.add_problem(
                    "nodes", f"'{word}' is not a node with a priority; write for example n1:2,n2"
                )
        return priorities

    def sids(self) -> frozenset[str]:
        """Returns the resource ids that a rule lists. A bare number such as ``100`` becomes ``vm:100``."""
        self.names("resources")
        return frozenset(members(self._section))


type _Reader[T] = Callable[[Section, _SectionReader], T | None]


def _read[T](file: HaFile, reader: _Reader[T]) -> Found[T]:
    entries: dict[str, T] = {}
    lines: dict[str, int] = {}
    problems = list(file.file.problems)
    keys_by_type = _KEYS[file.path]
    for section in file.file.sections:
        name = file._name(section) if section.id else ""
        problems += (replace(problem, entry=name, fatal=not name) for problem in section.problems)
        if not name:
            continue
        if name in lines:
            problems.append(replace(duplicate_problem(section, lines[name]), entry=name))
            continue
        lines[name] = section.line
        if section.type not in keys_by_type:
            cause = f"'{section.type}' is not a type of entry; known: {', '.join(keys_by_type)}"
            problems.append(Problem(section.line, visible(cause), name, fatal=True))
            continue
        values = _SectionReader(section)
        values.unknown(keys_by_type[section.type])
        entry = reader(section, values)
        problems += [replace(problem, entry=name, fatal=entry is None) for _, problem in values.problems]
        faulty = {key for key, _ in values.problems}
        for line, (written, key, value) in corrections(section).items():
            problems.append(Problem(line, read_as(written, key, value), name))
            faulty.add(written)
        for key in section.offsets.keys() - section.options.keys() - faulty - {"comment", "group", "options"}:
            problems.append(Problem(section.line_of(key), no_value(key), name))
        if entry is not None:
            entries[name] = entry
    return Found(entries, tuple(sorted(problems, key=lambda problem: problem.line)))


def _sid(section: Section) -> str:
    return f"{section.type}:{section.id}"


def _resource(section: Section, values: _SectionReader) -> Resource | None:
    try:
        ids.vmid(section.id)
    except ValueError as error:
        values.add_problem("id", str(error))
        return None
    state = section.options.get("state", "started")
    try:
        request = Request.STARTED if state == "enabled" else Request(state)
    except ValueError:
        values.add_problem("state", f"'{state}' is not one of {', '.join(Request)}; HA ignores the guest")
        request = Request.IGNORED
    return Resource(
        _sid(section),
        request,
        values.number("max_restart", 1),
        values.number("max_relocate", 1),
        failback=values.flag("failback", True),
        group=section.options.get("group", ""),
        max_replica_age=values.number("max_replica_age", 0) if "max_replica_age" in section.options else None,
    )


def _rule(section: Section, values: _SectionReader) -> Rule | None:
    members, disabled = values.sids(), values.flag("disable", False)
    if section.type == "node-affinity":
        rule = _node_rule(section, members, values)
        return rule if members and not disabled else None
    affinity = section.options.get("affinity", "")
    if affinity not in ("positive", "negative"):
        values.add_problem(
            "affinity", f"'{affinity}' is not valid; use positive (together) or negative (apart)"
        )
        return None
    return ResourceAffinity(section.id, members, affinity == "positive") if members and not disabled else None


def _node_rule(section: Section, members: frozenset[str], values: _SectionReader) -> NodeAffinity | None:
    nodes, strict = values.nodes(), values.flag("strict", False)
    affinity = section.options.get("affinity", "positive")
    if affinity not in ("positive", "negative"):
        values.add_problem(
            "affinity", f"'{affinity}' is not valid; use positive (on the nodes) or negative (off them)"
        )
        return None
    # A mistyped line 'affinity negative' must not send the guests to the nodes that they should avoid.
    unknown = (
        f"{key} {value}" for _, key, value in section.entries() if key not in _KEYS[RULES][section.type]
    )
    if any("negativ" in line.lower() for line in unknown):
        return None
    if affinity == "negative" and any(nodes.values()):
        values.add_problem("nodes", "a negative rule has no priorities; write for example n1,n2")
    return NodeAffinity(section.id, members, nodes, strict, affinity == "negative") if nodes else None


def _group(section: Section, values: _SectionReader) -> Group | None:
    restricted, nofailback = values.flag("restricted", False), values.flag("nofailback", False)
    nodes = values.nodes()
    return Group(section.id, nodes, restricted, not nofailback) if nodes else None


def _fence_device(section: Section, values: _SectionReader) -> FenceDevice | None:
    node, agent = section.options.get("node", ""), section.options.get("agent", "")
    try:
        ids.node_name(node)
    except ValueError as error:
        values.add_problem("node", str(error))
        return None
    _is_required(section, values)
    if (timeout := values.number("timeout", 0)) > MAX_TIMEOUT_S:
        values.add_problem("timeout", f"{timeout} is more than {MAX_TIMEOUT_S} seconds")
    try:
        return FenceDevice(
            section.id,
            node,
            checked_agent(agent),
            parse_options(section.options.get("options", "")),
            values.number("level", 1),
            min(timeout, MAX_TIMEOUT_S),
        )
    except ValueError as error:
        values.add_problem("options" if AGENT_NAME.fullmatch(agent) else "agent", str(error))
        return None


def _is_required(section: Section, values: _SectionReader) -> bool:
    return values.flag("required", "required" in section.options)  # an invalid value counts as the safe one


_READERS: Mapping[str, _Reader[object]] = {
    RESOURCES: _resource,
    RULES: _rule,
    GROUPS: _group,
    FENCING: _fence_device,
}

"""Finds the errors in HA's files, including names that don't exist and rules that conflict. Does no I/O."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace

from kvorum.core.entry_checks import Known, Named, check_layout, missing, words
from kvorum.core.guest_types import GuestType
from kvorum.core.sections import Problem, Section
from kvorum.ha.settings import config
from kvorum.ha.settings.changes import Draft
from kvorum.ha.settings.config import FENCING, GROUPS, RESOURCES, RULES, HaFile


def problems(path: str, text: str, known: Known) -> Iterator[Problem]:
    """Yields the errors in the HA file at ``path``."""
    own = config.problems(path, text)
    yield from own
    file, faulty_lines = HaFile.parse(path, text), {problem.line for problem in own}
    for section in file.file.sections:
        name = f"{section.type}:{section.id}" if path == RESOURCES else section.id
        if section.id and section.line not in faulty_lines:
            found = (*_REFERENCES[path](section, known), *check_layout(section))
            yield from (replace(each, entry=name) for each in found if each.line not in faulty_lines)
    if path == RULES:
        resources, groups = (HaFile.parse(other, known.text(other)) for other in (RESOURCES, GROUPS))
        conflicts = dict(Draft(resources, file, groups).constraints(tuple(known.names(Named.NODE))).conflicts)
        for rule in file.file.sections:
            if rule.id in conflicts:
                yield Problem(rule.line, conflicts[rule.id], rule.id, fatal=True)


def _resource(resource: Section, known: Known) -> Iterator[Problem]:
    for problem in missing(resource.line, resource.type, Named.GUEST, [resource.id], known):
        yield replace(problem, fatal=True)
    for other in (type for type in GuestType if type.prefix != resource.type and resource.id.isdecimal()):
        vmid = int(resource.id)
        if any(known.text(other.config_path(node, vmid)) for node in known.names(Named.NODE)):
            cause = f"the guest with this id is {other.label(vmid)}; write '{other.prefix}: {vmid}'"
            yield Problem(resource.line, cause, fatal=True)
    groups = words(resource.options.get("group", ""))
    yield from missing(resource.line_of("group"), "group", Named.HA_GROUP, groups, known)


def _nodes(section: Section, known: Known) -> Iterator[Problem]:
    names = [word.partition(":")[0] for word in words(section.options.get("nodes", ""))]
    return missing(section.line_of("nodes"), "nodes", Named.NODE, names, known)


def _rule(rule: Section, known: Known) -> Iterator[Problem]:
    yield from _nodes(rule, known)
    yield from missing(rule.line_of("resources"), "resources", Named.HA_RESOURCE, config.members(rule), known)


def _device(device: Section, known: Known) -> Iterator[Problem]:
    for problem in missing(
        device.line_of("node"), "node", Named.NODE, [device.options.get("node", "")], known
    ):
        yield replace(problem, fatal=True)


_REFERENCES: Mapping[str, Callable[[Section, Known], Iterator[Problem]]] = {
    RESOURCES: _resource,
    RULES: _rule,
    GROUPS: _nodes,
    FENCING: _device,
}

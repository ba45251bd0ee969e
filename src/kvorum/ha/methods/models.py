"""Parameter types, permissions and result rows that the HA methods share."""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping
from typing import Annotated

from pydantic import AfterValidator, Field

from kvorum.api.declaration import Parameters, Privilege, SchemaPattern, TextList, list_of, split_list
from kvorum.core import ids, property_string
from kvorum.core.errors import ParameterError, check_node
from kvorum.core.sections import Section
from kvorum.ha.model import label_of, sid_in, vmid_of
from kvorum.ha.settings import config
from kvorum.ha.settings.changes import read_file
from kvorum.store import Store

Row = dict[str, object]

AUDIT = Privilege("/", "Sys.Audit")
CHANGE = Privilege("/", "Sys.Console")

SID = "The guest's HA resource id, such as vm:100 or ct:200, or just its VMID."
_NUMBERS = frozenset({"max_restart", "max_relocate", "max_replica_age", "timeout"})
_FLAGS = frozenset({"failback", "restricted", "nofailback", "strict", "disable", "required"})


def resource_id(text: str) -> str:
    """Returns a resource id such as ``vm:100``, or a bare number for ``resolved``. Raises ``ValueError``."""
    type, _, id = text.rpartition(":")
    if type not in ("", "vm", "ct"):
        raise ValueError(f"'{text}' is not an HA resource; write for example vm:100 or 100")
    return f"{type}:{ids.vmid(id)}".removeprefix(":")


def resolved(store: Store, sid: str) -> str:
    """Returns a result of ``resource_id`` with a prefix. A bare number gets the prefix of its guest."""
    if ":" in sid:
        return sid
    return sid_in(store.guests(), int(sid), config.resources(read_file(store, config.RESOURCES)).entries)


def _one_line(text: str) -> str:
    if len(text.splitlines()) > 1:
        raise ValueError("it has several lines; write a single line")
    return text.strip()


def _nodes(text: str) -> str:
    """Validate a list of nodes with priorities, and return it in the HA files' format: ``n1:2,n2``."""
    for word in split_list(text):
        name, colon, priority = word.partition(":")
        ids.node_name(name)
        if colon and not (priority.isascii() and priority.isdigit()):
            raise ValueError(f"'{word}' has no whole number as its priority; write for example n1:2,n2")
    return ",".join(split_list(text))


def _resources(text: str) -> str:
    return ",".join(dict.fromkeys(resource_id(word) for word in split_list(text)))


def _config_id(text: str) -> str:
    if not re.fullmatch(_CONFIG_ID, text):
        raise ValueError(
            f"{text!r} is not a valid name; use two or more characters, and start with a letter, then use "
            "letters, digits, _ and -"
        )
    return text


_CONFIG_ID = r"[A-Za-z][A-Za-z0-9_-]+"
_SID = rf"(?:(?:vm|ct):)?{ids.VMID}"
ResourceId = Annotated[str, AfterValidator(resource_id), SchemaPattern(_SID)]
OneLine = Annotated[str, AfterValidator(_one_line)]
NodeList = Annotated[str, AfterValidator(_nodes), SchemaPattern(list_of(rf"{ids.NODE}(?::[0-9]+)?"))]
ResourceList = Annotated[str, AfterValidator(_resources), SchemaPattern(list_of(_SID))]
ConfigId = Annotated[str, Field(max_length=128), AfterValidator(_config_id), SchemaPattern(_CONFIG_ID)]


class ResourcePath(Parameters):
    sid: ResourceId = Field(description=SID)


class Comment(Parameters):
    comment: OneLine | None = Field(
        None, max_length=4096, description="A note for administrators, in one line."
    )


class Update(Comment):
    delete: TextList = Field((), description="The names of the settings to remove, separated by commas.")
    digest: str | None = Field(
        None,
        max_length=64,
        description="Refuse the change if the configuration file no longer has this SHA-1 digest.",
    )


def settings(p: Parameters, *names: str) -> dict[str, str]:
    """Returns the parameters in ``names`` that are set and not empty, in the format of the HA files."""
    return {name: value for name, value in _set_parameters(p, names).items() if value}


def edits(p: Update, *names: str) -> tuple[dict[str, str], frozenset[str]]:
    """Returns the settings to write, and the names of the settings to delete.

    A parameter with an empty value deletes its setting. Raises ``ParameterError`` if ``p.delete`` names a
    setting that is unknown or is also being set.
    """
    values = _set_parameters(p, names)
    if both := sorted(set(p.delete) & values.keys()):
        raise ParameterError({key: f"can't delete '{key}' and set it at the same time" for key in both})
    if unknown := sorted(set(p.delete) - set(names)):
        allowed = ", ".join(names)
        raise ParameterError({"delete": f"'{unknown[0]}' can't be removed, only {allowed}"})
    return settings(p, *names), frozenset({*p.delete, *(key for key, value in values.items() if not value)})


def _set_parameters(p: Parameters, names: Collection[str]) -> dict[str, str]:
    values = p.model_dump(exclude_none=True, exclude_unset=True, include=set(names))
    return {name: _text(values[name]) for name in names if name in values}


def _text(value: object) -> str:
    return str(int(value)) if isinstance(value, bool) else str(value)


def row(section: Section, **fields: object) -> Row:
    """Returns a section as an API row, with numbers and booleans converted from their strings."""
    values: Row = dict(fields)
    for key, text in section.options.items():
        values[key] = _value(key, text)
    return values


def _value(key: str, text: str) -> object:
    if key in _NUMBERS and text.isascii() and text.isdigit():
        return int(text)
    if key in _FLAGS:
        try:
            return property_string.boolean(text)
        except ValueError:
            return text
    return text


def digest(store: Store, path: str) -> str:
    """Returns the digest of a file, or an empty string if the file does not exist."""
    file = store.read(path)
    return file.digest if file is not None else ""


def check_nodes(store: Store, settings: Mapping[str, str]) -> None:
    """Raise ``ParameterError`` if the setting ``nodes`` names a node that is not in the cluster."""
    for word in split_list(settings.get("nodes", "")):
        check_node(word.partition(":")[0], store.membership.nodes, "nodes")


def check_guests(store: Store, sids: Collection[str], parameter: str) -> None:
    """Raise ``ParameterError`` unless each resource id names an existing guest of its type."""
    guests = store.guests()
    for sid in sids:
        if str(vmid_of(sid)) not in guests:
            raise ParameterError({parameter: f"{label_of(sid)} does not exist in the cluster"})
        if (right := sid_in(guests, vmid_of(sid))) != sid:
            raise ParameterError({parameter: f"'{sid}' has the id of {label_of(right)}; write {right}"})

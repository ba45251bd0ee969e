"""Converts between a rule's line, its fields in the API, and the model's rule. No I/O.

fields, error = split("IN SSH(ACCEPT) -source +admins")   # {"type": "in", "macro": "SSH", …}
rule = build(fields, level, in_group=False)
line = render(fields)
"""

from __future__ import annotations

import contextlib
import re
from collections.abc import Iterator, Mapping

from msgspec.structs import replace

from kvorum.core.plain_text import visible
from kvorum.network.firewall import values
from kvorum.network.firewall.document import Entry, Level
from kvorum.network.firewall.macros import MACROS
from kvorum.network.firewall.model import (
    ICMP,
    ICMPV6,
    PORT_PROTOCOLS,
    Action,
    Addresses,
    AnyRule,
    BrokenRule,
    Direction,
    GroupRule,
    LogLevel,
    Rule,
    Service,
)

FLAGS = {
    "iface": "i", "source": "source", "dest": "dest", "proto": "p", "dport": "dport", "sport": "sport",
    "icmp-type": "icmp-type", "log": "log",
}  # fmt: skip
"""The API's optional fields, each with its flag in the file."""
_FIELDS = {flag: field for field, flag in FLAGS.items()} | {field: field for field in FLAGS}
_ACTION = re.compile(r"([\w-]+)\s*\(\s*(\w+)\s*\)|(\S+)")


class FieldError(ValueError):
    """A field of a rule is wrong. ``field`` is its name in the API."""

    def __init__(self, field: str, message: str) -> None:
        super().__init__(visible(message))
        self.field = field

    @property
    def sentence(self) -> str:
        """The message with the field's name, if it concerns one field."""
        return f"{self.field}: {self}" if self.field else str(self)


@contextlib.contextmanager
def _field(name: str) -> Iterator[None]:
    try:
        yield
    except ValueError as error:
        raise FieldError(name, str(error)) from None


def tight(text: str) -> str:
    """Returns a text without blanks around its commas and at its ends."""
    return ",".join(part.strip() for part in text.split(","))


def split(content: str) -> tuple[dict[str, str], str]:
    """Returns a line's fields, and a sentence if a part of the line fits into none."""
    fields = {"enable": "0" if content.startswith("|") else "1"}
    type, rest = (*content.removeprefix("|").split(maxsplit=1), "", "")[:2]
    match = _ACTION.match(rest)
    macro, action, plain = match.groups("") if match else ("", "", "")
    fields |= {"type": type.lower(), "action": action or plain} | ({"macro": macro} if macro else {})
    if fields["type"] != "group":
        fields["action"] = fields["action"].upper()
    words = iter(tight(rest[match.end() if match else 0 :]).split())
    for word in words:
        flag, _, value = word.partition("=")
        field = _FIELDS.get(flag.lstrip("-").lower()) if flag.startswith("-") else None
        if field is None:
            return fields, visible(f"'{word}' is not one of {', '.join(f'-{f}' for f in FLAGS.values())}")
        if field in fields:
            return fields, f"'{flag}' is there twice; write one list with commas"
        if not (value := value or next(words, "")) or value.startswith("-"):
            return fields, f"'{flag}' has no value"
        fields[field] = value
    return fields, ""


def render(fields: Mapping[str, str]) -> str:
    """Returns the line for fields that ``build`` has accepted, without a comment."""
    action = f"{MACROS[fields['macro'].lower()].name}({fields['action']})" if "macro" in fields else ""
    words = [fields["type"].upper(), action or fields["action"]]
    words += (f"-{flag} {fields[field]}" for field, flag in FLAGS.items() if field in fields)
    return "|" * (fields["enable"] == "0") + " ".join(words)


def read(entry: Entry, level: Level, *, in_group: bool) -> AnyRule:
    """Returns the rule of a line."""
    fields, cause = split(entry.content)
    if entry.is_stray:
        cause = "the rule is in no section for rules; write [RULES] above it"
    try:
        rule = build(fields, level, in_group=in_group)
    except FieldError as error:
        cause = cause if cause and error.field not in ("type", "action") else error.sentence
    else:
        if not cause:
            return replace(rule, line=entry.line, text=entry.content)
    accepts = fields["action"] == Action.ACCEPT and not re.search("DROP|REJECT", entry.content)
    direction = next((each for each in Direction if each == fields["type"]), None)
    return BrokenRule(cause, not accepts, direction, fields["enable"] == "1", entry.line, entry.content)


def build(fields: Mapping[str, str], level: Level, *, in_group: bool) -> Rule | GroupRule:
    """Returns the rule with these fields. Raises ``FieldError``."""
    type, action, enabled = fields["type"], fields["action"], fields["enable"] != "0"
    if type == "group":
        if in_group:
            raise FieldError("type", "a security group can't contain another group")
        if extra := sorted(fields.keys() & {*FLAGS, "macro"} - {"iface", "log"}):
            raise FieldError(extra[0], "a rule that names a security group takes only an interface")
        with _field("action"):
            group = values.name(action)
        return GroupRule(group, _iface(fields, level), enabled)
    if type not in tuple(Direction):
        raise FieldError("type", f"'{type.upper()}' is not one of IN, OUT, FORWARD, GROUP")
    if type == Direction.FORWARD and level is Level.GUEST:
        raise FieldError("type", "a guest has no FORWARD rules; write IN or OUT")
    if action not in tuple(Action):
        raise FieldError("action", f"'{action}' is not one of ACCEPT, DROP, REJECT")
    if (log := fields.get("log", "nolog").lower()) not in tuple(LogLevel):
        raise FieldError("log", f"'{log}' is not one of {', '.join(LogLevel)}")
    source, dest, services = _addresses(fields, "source"), _addresses(fields, "dest"), _services(fields)
    iface = _iface(fields, level)
    return Rule(Direction(type), Action(action), source, dest, services, iface, LogLevel(log), enabled)


def _iface(fields: Mapping[str, str], level: Level) -> str:
    iface = fields.get("iface", "")
    if iface and level is Level.GUEST and not re.fullmatch("net(0|[1-9][0-9]?)", iface):
        raise FieldError("iface", f"'{iface}' is not a guest's network card, such as net0")
    if iface and not re.fullmatch("[A-Za-z][A-Za-z0-9_.:-]{0,14}", iface):
        raise FieldError("iface", f"'{iface}' is not the name of a network interface")
    return iface


def _addresses(fields: Mapping[str, str], name: str) -> Addresses | None:
    if name not in fields:
        return None
    with _field(name):
        return values.addresses(fields[name])


def _services(fields: Mapping[str, str]) -> tuple[Service, ...]:
    with _field("proto"):
        protocol = values.protocol(fields["proto"]) if "proto" in fields else None
    if "macro" not in fields:
        if protocol is not None:
            return (_narrowed(Service(protocol), fields),)
        if given := sorted(fields.keys() & {"dport", "sport", "icmp-type"}):
            raise FieldError("proto", f"'{given[0]}' needs a protocol, such as tcp")
        return ()
    if (macro := MACROS.get(fields["macro"].lower())) is None:
        raise FieldError("macro", f"there is no macro '{fields['macro']}'")
    if not (services := [each for each in macro.services if protocol in (None, each.protocol)]):
        raise FieldError("proto", f"the macro {macro.name} does not use the protocol '{fields['proto']}'")
    return tuple(_narrowed(service, fields) for service in services)


def _narrowed(service: Service, fields: Mapping[str, str]) -> Service:
    """Returns a protocol or a part of a macro, with the rule's ports and ICMP type."""
    for name in ("sport", "dport", "icmp-type"):
        if name not in fields:
            continue
        with _field(name):
            if service.protocol in (ICMP, ICMPV6) and name != "sport":  # older files have the type in -dport
                type, code = values.icmp_type(service.protocol, fields[name])
                before: object = service.icmp_type is not None
                new = replace(service, icmp_type=type, icmp_code=code)
            elif name == "icmp-type":
                raise ValueError("an ICMP type needs the protocol icmp or icmpv6")
            elif service.protocol not in PORT_PROTOCOLS:
                raise ValueError("the rule's protocol has no ports")
            elif name == "sport":
                before, new = service.source_ports, replace(service, source_ports=values.ports(fields[name]))
            else:
                before, new = service.dest_ports, replace(service, dest_ports=values.ports(fields[name]))
            if before and new != service:
                raise ValueError("the macro or another field sets this already; remove one of them")
        service = new
    return service

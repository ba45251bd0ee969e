"""Finds the errors in user.cfg and domains.cfg, and declares the jobs that sync realms. Does no I/O."""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import replace

from kvorum.api.access.directory.settings import CHOICES
from kvorum.api.access.files import domains_cfg
from kvorum.api.access.files.domains_cfg import RealmConfig
from kvorum.api.access.files.user_cfg import Grant, UserConfig
from kvorum.api.access.methods.realm_settings import REQUIRED, SETTINGS, RealmSettings
from kvorum.api.access.realm_factor import OFF, RealmFactor
from kvorum.api.access.rights import roles
from kvorum.api.access.rights.privileges import PRIVILEGES
from kvorum.api.declaration.file_entries import keys_of
from kvorum.core.entry_checks import (
    FLAG,
    SCHEDULE,
    EntryType,
    Key,
    Known,
    Named,
    check_sections,
    ignoring_case,
    missing,
    one_of,
)
from kvorum.core.plain_text import visible
from kvorum.core.sections import Problem, Section

_VITAL_FLAG = replace(FLAG, vital=True)
_OUTLIVED = {
    "/storage": Named.STORAGE,
    "/mapping/pci": Named.PCI_MAPPING,
    "/mapping/usb": Named.USB_MAPPING,
    "/mapping/dir": Named.DIRECTORY_MAPPING,
    "/access/groups": Named.GROUP,
    "/access/realm": Named.REALM,
}
"""The objects whose permissions may have outlasted them, by the folder of their ACL path."""
SYNC_JOB_ID, SYNC_JOB_ID_LENGTH = r"^[A-Za-z][A-Za-z0-9_-]+$", 64


def _sync_job_name(text: str) -> None:
    if not re.match(SYNC_JOB_ID, text) or len(text) > SYNC_JOB_ID_LENGTH:
        raise ValueError(f"use 2 to {SYNC_JOB_ID_LENGTH} letters, digits, '-' and '_', with a letter first")


SYNC_JOB = EntryType(
    {
        "realm": Key(names=Named.REALM, required=True),
        "schedule": replace(SCHEDULE, required=True),
        "scope": Key(one_of("users", "groups", "both"), vital=True),
        "remove-vanished": Key(
            lambda text: [*map(one_of("acl", "entry", "properties", "none"), text.split(";"))], vital=True
        ),
        "enable-new": _VITAL_FLAG,
        "enabled": _VITAL_FLAG,
        "repeat-missed": FLAG,
        "comment": Key(),
    },
    name=_sync_job_name,
)
"""A ``realm-sync`` section of jobs.cfg."""


def _whole_realm(section: Section, known: Known) -> Iterator[Problem]:
    if not domains_cfg.takes_effect(section):
        cause = f"a realm of type '{section.type}' can't have the name '{section.id}'"
        yield Problem(section.line, visible(cause), fatal=True)
    elif section.type in domains_cfg.BUILT_IN and section.id != section.type:
        yield Problem(
            section.line,
            f"there is only one realm of this type; write '{section.type}: {section.type}'",
            fatal=True,
        )


def _factor(text: str) -> None:
    if text.lower() in OFF:
        raise ValueError(f"'{text}' demands no second factor; remove the line")
    try:
        RealmFactor.parse(text)
    except ValueError as error:
        raise ValueError(f"{error} (this line demands one, too)") from None


def _realm_type(type: str) -> EntryType:
    keys = keys_of(RealmSettings) | {"tfa": Key(_factor)}
    keys |= {name: Key(ignoring_case(one_of(*choices)), vital=True) for name, choices in CHOICES.items()}
    names = {*SETTINGS[type], *(("check-connection",) if type in REQUIRED else ())}
    required = REQUIRED.get(type, ())
    return EntryType(
        {key: replace(keys.get(key, Key()), required=key in required) for key in sorted(names)},
        _whole_realm,
        keys["realm"].parse,
    )


_REALM_TYPES = {type: _realm_type(type) for type in SETTINGS}


def realm_problems(text: str, known: Known) -> list[Problem]:
    """Returns the errors in domains.cfg."""
    listed, found = (
        set(realm_names(text)),
        check_sections(domains_cfg.GUARDS.parse(text), _REALM_TYPES, known),
    )
    return [each if each.entry in listed else replace(each, entry="") for each in found]


def realm_names(text: str | None) -> list[str]:
    """Returns the realms that domains.cfg defines, including the built-in ones."""
    return list(RealmConfig.parse(text or "").realms)


def user_problems(text: str, known: Known) -> Iterator[Problem]:
    """Yields the errors in user.cfg: unreadable lines, and names of things that don't exist."""
    config = UserConfig.parse(text)
    yield from (replace(problem, fatal=True) for problem in config.problems)
    for number, line in enumerate(config.source, 1):
        problems: dict[Problem, None] = {}
        for kind, name in line.records:
            entry = f"acl:{name.path}" if isinstance(name, Grant) else f"{kind}:{name}"
            for problem in _references(config, number, kind, name, known):
                problems[replace(problem, entry=entry)] = None
        yield from problems


def _references(
    config: UserConfig, line: int, kind: str, name: str | Grant, known: Known
) -> Iterator[Problem]:
    if isinstance(name, Grant):
        yield from (Problem(line, visible(f"acl: there is no {what}")) for what in _lacks(config, name))
        yield from _missing_object(line, name.path, known)
    elif kind == "user":
        yield from missing(line, name, Named.REALM, [name.rpartition("@")[2]], known)
    elif kind == "group":
        yield from missing(line, name, Named.USER, sorted(config.groups[name].users), known)
    elif kind == "pool":
        yield from missing(line, name, Named.GUEST, map(str, sorted(config.pools[name].vms)), known)
        yield from missing(line, name, Named.STORAGE, sorted(config.pools[name].storages), known)
    elif kind == "role":
        for privilege in sorted(config.roles[name].privileges - PRIVILEGES):
            yield Problem(line, visible(f"{name}: there is no privilege '{privilege}'"))


def _missing_object(line: int, path: str, known: Known) -> Iterator[Problem]:
    folder, _, name = path.rpartition("/")
    if (kind := _OUTLIVED.get(folder)) is not None and name not in known.names(kind):
        cause = f"acl: there is no {kind} '{name}', and a new one would get this permission"
        yield Problem(line, visible(f"{cause}; revoke it, or create the {kind}"))


def _lacks(config: UserConfig, grant: Grant) -> Iterator[str]:
    """Yields what an ACL entry names, but what does not exist. Its path may name a future guest."""
    user, _, token = grant.grantee.partition("!")
    if user.startswith("@"):
        if user[1:] not in config.groups:
            yield f"group '{user[1:]}'"
    elif user not in config.users or (token and token not in config.users[user].tokens):
        yield f"{'token' if token else 'user'} '{grant.grantee}'"
    if grant.role not in config.roles and grant.role not in roles.BUILT_IN:
        yield f"role '{grant.role}'"

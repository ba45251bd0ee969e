"""Validates the names of users, groups, roles, pools and realms.

Each validator returns the name if it is valid, and otherwise raises ``ValueError`` with a message for the
user.
"""

from __future__ import annotations

import re
from typing import Annotated

from pydantic import AfterValidator

from kvorum.api.declaration import SchemaPattern, split_list
from kvorum.core.error_codes import ErrorCode, InvalidValue

MAX_NAME = 64
MAX_NUMBER = 10**15 - 1
"""The largest value that a numeric field in user.cfg may have."""

_REALM = re.compile(r"[A-Za-z][A-Za-z0-9.\-_]+")
_USER = re.compile(r"[^\s:/!@\x00-\x1f\x7f][^\s:/!\x00-\x1f\x7f]*")
_NAME = re.compile(r"[A-Za-z0-9.\-_]+")
_TOKEN = re.compile(r"[A-Za-z][A-Za-z0-9.\-_]*")
USER = f"{_USER.pattern}@{_REALM.pattern}"
TOKEN = f"{USER}!{_TOKEN.pattern}"
NAME = _NAME.pattern
_PATH = re.compile(r"/(?:[A-Za-z0-9.\-_@:+!]+(?:/[A-Za-z0-9.\-_@:+!]+)*)?")
EMAIL = r"[^\s@:]+@[^\s@:]+"
_EMAIL = re.compile(EMAIL)

AREAS = ("access", "mapping", "nodes", "pool", "sdn", "storage", "vms")
"""The top-level components of ACL paths, such as ``vms`` in ``/vms/100``."""
ACL_PATH = rf"/(?:(?:{'|'.join(AREAS)})(?:/[A-Za-z0-9.\-_@:+!]+)*)?"


def user_id(text: str) -> str:
    """Validate a user id, ``name@realm``."""
    name, at, realm = text.rpartition("@")
    if not at or len(text) > MAX_NAME or not _USER.fullmatch(name) or not _REALM.fullmatch(realm):
        raise InvalidValue(
            f"value '{text}' does not look like a valid user name: write name@realm with at most "
            f"{MAX_NAME} characters, without spaces, ':', '/' or '!'"
        ).because(ErrorCode.WRONG_FORM, example="anna@pve")
    return text


def token_id(text: str) -> str:
    """Validate the full id of a token, ``name@realm!token``."""
    user, separator, token = text.partition("!")
    if not separator:
        raise ValueError(f"value '{text}' does not look like a token: write name@realm!token")
    user_id(user)
    token_name(token)
    return text


def token_name(text: str) -> str:
    """Validate a token's name, which is the part of its id after the ``!``."""
    return _checked(_TOKEN, text, "token", "start with a letter; use letters, digits, '.', '-', '_'")


def realm(text: str) -> str:
    """Validate the name of a realm."""
    return _checked(
        _REALM, text, "realm", "start with a letter; use at least two letters, digits, '.', '-', '_'"
    )


def group(text: str) -> str:
    """Validate the name of a group."""
    return _checked(_NAME, text, "group", "use letters, digits, '.', '-', '_'")


def role(text: str) -> str:
    """Validate the name of a role."""
    return _checked(_NAME, text, "role", "use letters, digits, '.', '-', '_'")


def pool(text: str) -> str:
    """Validate the name of a pool. Pools can be nested up to three levels: ``a/b/c``."""
    parts = text.split("/")
    if len(parts) > 3 or any(part in (".", "..") for part in parts):
        raise ValueError(f"'{text}' is not a pool name: pools can have at most three levels, and no '..'")
    for part in parts:
        _checked(_NAME, part, "pool", "use letters, digits, '.', '-', '_', and '/' between pools")
    return text


def acl_path(text: str) -> str:
    """Validate an ACL path such as ``/vms/100``, and return it without extra slashes."""
    path = "/" + "/".join(part for part in text.split("/") if part)
    parts = path.split("/")[1:]
    is_known_area = path == "/" or parts[0] in AREAS
    if not _PATH.fullmatch(path) or not is_known_area or any(part in (".", "..") for part in parts):
        raise InvalidValue(
            f"invalid ACL path '{text}': use / or a path below {', '.join('/' + a for a in AREAS)}"
        ).because(ErrorCode.WRONG_FORM, example="/vms/100")
    return path


def email(text: str) -> str:
    """Validate an e-mail address. An empty string is accepted too."""
    if text and (not _EMAIL.fullmatch(text) or not text.isprintable()):
        raise InvalidValue(f"value '{text}' does not look like a valid email address").because(
            ErrorCode.WRONG_FORM, example="anna@example.org"
        )
    return text


def _checked(pattern: re.Pattern[str], text: str, kind: str, rule: str) -> str:
    if len(text) > MAX_NAME or not pattern.fullmatch(text):
        raise InvalidValue(f"'{text}' is not a {kind} name: {rule}").because(
            ErrorCode.INVALID_NAME, signs="- _ ."
        )
    return text


UserId = Annotated[str, AfterValidator(user_id), SchemaPattern(USER)]
TokenName = Annotated[str, AfterValidator(token_name), SchemaPattern(_TOKEN.pattern)]
RealmName = Annotated[str, AfterValidator(realm), SchemaPattern(_REALM.pattern)]
GroupName = Annotated[str, AfterValidator(group), SchemaPattern(NAME)]
RoleName = Annotated[str, AfterValidator(role), SchemaPattern(NAME)]
PoolName = Annotated[str, AfterValidator(pool), SchemaPattern(f"{NAME}(?:/{NAME}){{0,2}}")]


def unique_values(text: str | None) -> tuple[str, ...]:
    """Split a list parameter such as ``a,b,c`` into its values, and drop duplicates."""
    return tuple(dict.fromkeys(split_list(text or "")))


def fits_in_list(name: str) -> bool:
    """Returns whether a name is free of list separators, so that it can be in a group's member list."""
    return unique_values(name) == (name,)

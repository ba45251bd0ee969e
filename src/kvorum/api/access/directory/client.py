"""Queries a directory server over LDAP.

The functions are synchronous and wait at most ``TIMEOUT_S`` for each answer. Their ``connection`` parameter
is a python-ldap ``LDAPObject``.
"""

from __future__ import annotations

import logging
from collections import defaultdict
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Any

from kvorum.api.access.directory.link import Unreachable
from kvorum.api.access.directory.settings import Directory
from kvorum.core.connection_errors import describe
from kvorum.core.errors import AuthenticationError, KvorumError

TIMEOUT_S = 15
PAGE_SIZE = 500
"""The number of entries per page of search results. Active Directory sends at most 1,000."""
MEMBER_ATTRIBUTES = ("member", "uniqueMember")
"""The attributes that name a group's members by DN. A posixGroup has ``memberUid``, with their ``uid``."""
_log = logging.getLogger(__name__)

Attributes = Mapping[str, list[bytes]]


@dataclass(frozen=True, slots=True)
class FoundUser:
    """A user in the directory."""

    name: str
    dn: str
    properties: Mapping[str, str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class FoundGroup:
    """A group in the directory, with the normalized distinguished names (DNs) of its members."""

    name: str
    members: frozenset[str] = frozenset()


def check_password(directory: Directory, connection: Any, user: str, password: str) -> None:
    """Log in to the directory as ``user``.

    Raises ``AuthenticationError`` for a wrong name or password, ``Unreachable`` if the server does not
    answer, and ``KvorumError`` if the realm's settings are wrong.
    """
    import ldap

    # An LDAP bind with an empty password succeeds, but does not authenticate the user (RFC 4513).
    if not password or "\0" in password:
        raise AuthenticationError("authentication failure")
    with _translate_errors(directory.password, password):
        if directory.domain:
            dn = f"{user}@{directory.domain}"
        else:
            _bind(directory, connection)
            dn = _dn_of(directory, connection, user)
        try:
            _login(connection, dn, password)
        except (ldap.INVALID_CREDENTIALS, ldap.NO_SUCH_OBJECT, ldap.INAPPROPRIATE_AUTH):
            raise AuthenticationError("authentication failure") from None


def check_connection(directory: Directory, connection: Any) -> None:
    """Bind as the realm's ``bind_dn``. Raises ``KvorumError`` with the reason if that fails."""
    with _translate_errors(directory.password):
        _bind(directory, connection)


def read(directory: Directory, connection: Any) -> tuple[list[FoundUser], list[FoundGroup]]:
    """Returns all users and groups. Raises ``KvorumError`` if they can't be read completely."""
    with _translate_errors(directory.password):
        _bind(directory, connection)
        base = directory.base or _default_base(connection)
        attribute_names = [directory.user_attribute, "uid", *directory.properties.values()]
        users, dns_by_uid = [], defaultdict[str, list[str]](list)
        for dn, attributes in _search(connection, base, directory.user_filter, attribute_names):
            if name := _text(attributes, directory.user_attribute):
                properties = {key: _text(attributes, value) for key, value in directory.properties.items()}
                users.append(FoundUser(name, normalized(dn), {k: v for k, v in properties.items() if v}))
                for uid in _texts(attributes, "uid") or [name]:
                    dns_by_uid[uid].append(dn)
        groups = []
        attribute_names = [directory.group_attribute, "memberUid", *MEMBER_ATTRIBUTES]
        for dn, attributes in _search(
            connection, directory.group_base or base, directory.group_filter, attribute_names
        ):
            name = _text(attributes, directory.group_attribute) or _first_value(dn)
            members = [
                *_members(connection, dn, attributes),
                *(member for uid in _texts(attributes, "memberUid") for member in dns_by_uid[uid]),
            ]
            groups.append(FoundGroup(name, frozenset(map(normalized, members))))
        return users, groups


def normalized(dn: str) -> str:
    """Returns a DN in canonical form, so that DNs can be compared as strings."""
    from ldap import DECODING_ERROR
    from ldap.dn import dn2str, str2dn

    try:
        return str(dn2str(str2dn(dn))).casefold()
    except DECODING_ERROR:
        return dn.casefold()


@contextmanager
def _translate_errors(*secrets: str) -> Iterator[None]:
    """Convert python-ldap's exceptions to ``Unreachable`` or ``KvorumError``."""
    import ldap

    try:
        yield
    except (ldap.SERVER_DOWN, ldap.TIMEOUT, ldap.CONNECT_ERROR, ldap.UNAVAILABLE, ldap.BUSY) as error:
        raise Unreachable(f"the directory does not answer: {describe(error, secrets)}") from None
    except ldap.LDAPError as error:
        raise KvorumError(f"the directory refuses the request: {describe(error, secrets)}") from None


def _bind(directory: Directory, connection: Any) -> None:
    """Bind as the realm's ``bind_dn``, or anonymously if it has none."""
    import ldap

    if directory.bind_dn and not directory.password:
        raise KvorumError("the realm has a 'bind_dn' but no password; set it with 'pveum realm modify'")
    try:
        _login(connection, directory.bind_dn, directory.password if directory.bind_dn else "")
    except ldap.INVALID_CREDENTIALS:
        raise KvorumError("the directory refuses the login of 'bind_dn' with its password") from None


def _login(connection: Any, dn: str, password: str) -> None:
    connection.result3(connection.simple_bind(dn, password), timeout=TIMEOUT_S)


def _dn_of(directory: Directory, connection: Any, user: str) -> str:
    """Returns the user's DN. Raises ``AuthenticationError`` unless exactly one entry matches."""
    import ldap
    from ldap.filter import escape_filter_chars

    search_filter = f"({directory.user_attribute}={escape_filter_chars(user)})"
    rows = connection.search_ext_s(
        directory.base, ldap.SCOPE_SUBTREE, search_filter, ["1.1"], timeout=TIMEOUT_S, sizelimit=0
    )
    dns = [str(dn) for dn, _ in rows if dn]
    if len(dns) > 1:
        _log.warning(
            "%d entries below %s match %s, so the login is refused", len(dns), directory.base, search_filter
        )
    if len(dns) != 1:
        raise AuthenticationError("authentication failure")
    return dns[0]


def _default_base(connection: Any) -> str:
    import ldap

    rows = connection.search_ext_s("", ldap.SCOPE_BASE, attrlist=["defaultNamingContext"], timeout=TIMEOUT_S)
    base = _text(rows[0][1], "defaultNamingContext") if rows else ""
    if not base:
        raise KvorumError("the directory does not report its base; set 'base_dn'")
    return base


def _search(
    connection: Any, base: str, search_filter: str, attributes: list[str]
) -> Iterator[tuple[str, Attributes]]:
    """Yields the DN and the attributes of each matching entry below ``base``, using a paged search."""
    import ldap
    from ldap.controls.libldap import SimplePagedResultsControl

    page = SimplePagedResultsControl(True, size=PAGE_SIZE, cookie="")
    while True:
        message_id = connection.search_ext(
            base, ldap.SCOPE_SUBTREE, search_filter, attributes, serverctrls=[page]
        )
        _, rows, _, controls = connection.result3(message_id, timeout=TIMEOUT_S)
        yield from ((str(dn), entry) for dn, entry in rows if dn)  # rows without a DN are referrals
        page.cookie = next(
            (control.cookie for control in controls if control.controlType == page.controlType), ""
        )
        if not page.cookie:
            return


def _members(connection: Any, dn: str, attributes: Attributes) -> Iterator[str]:
    """Yields the DNs of a group's members.

    For a large group, Active Directory puts only the first part of the member list into a search result. This
    function then fetches the remaining parts.
    """
    import ldap

    for name, values in attributes.items():
        attribute, _, value_range = name.partition(";range=")
        if attribute.casefold() not in map(str.casefold, MEMBER_ATTRIBUTES):
            continue
        yield from (value.decode("utf-8", "replace") for value in values)
        while value_range and not value_range.endswith("-*"):
            start = int(value_range.partition("-")[2]) + 1
            next_range = [f"{attribute};range={start}-*"]
            rows = connection.search_ext_s(dn, ldap.SCOPE_BASE, attrlist=next_range, timeout=TIMEOUT_S)
            value_range = ""
            for ranged_name, next_values in (rows[0][1] if rows else {}).items():
                value_range = ranged_name.partition(";range=")[2]
                yield from (value.decode("utf-8", "replace") for value in next_values)


def _text(attributes: Attributes, name: str) -> str:
    """Returns the first value of an attribute, or ""."""
    return next(iter(_texts(attributes, name)), "")


def _texts(attributes: Attributes, name: str) -> list[str]:
    """Returns the values of an attribute. Attribute names are case-insensitive."""
    values = next((values for key, values in attributes.items() if key.casefold() == name.casefold()), [])
    return [value.decode("utf-8", "replace").strip() for value in values]


def _first_value(dn: str) -> str:
    from ldap.dn import str2dn

    return str(str2dn(dn)[0][0][1])

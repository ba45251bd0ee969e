"""Parses and renders user.cfg, which has a line for each user, token, group, pool, role and ACL entry.

    user:ID:ENABLE:EXPIRE:FIRST:LAST:EMAIL:COMMENT:KEYS:
    token:USER!ID:EXPIRE:PRIVSEP:COMMENT:
    group:ID:USER,USER:COMMENT:
    pool:ID:COMMENT:VMID,VMID:STORAGE,STORAGE:
    role:ID:PRIVILEGE,PRIVILEGE:
    acl:PROPAGATE:PATH:WHO,WHO:ROLE,ROLE:        WHO: user, user!token or @group

Text fields use percent-encoding for colons, percent signs and all characters other than printable ASCII.

An edit rewrites only the lines that it affects. Content that this version does not understand is preserved:

- A line has no effect if it is invalid, is of an unknown kind, or repeats a name. Such a line is kept in
  ``UserConfig.unparsed`` and reported in ``UserConfig.problems``.
- Extra fields at the end of a line are kept.
- An invalid name in a list is ignored, and the other names still count. Pools are the exception: an invalid
  member makes the whole line invalid.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from types import MappingProxyType
from urllib.parse import unquote

from kvorum.api.access.files import names
from kvorum.api.access.files.kept_lines import KeptLine, merged
from kvorum.api.declaration import ROOT
from kvorum.core import ids, property_string
from kvorum.core.plain_text import lines, readable, stripped, visible, with_newlines
from kvorum.core.sections import Problem

FILE = "user.cfg"

_COMMENT = re.compile(r":\s+#(?!.*:$)")
"""Matches the start of a comment after a line's last colon. A field may begin with `` #`` too."""


@dataclass(frozen=True, slots=True)
class Token:
    """An API token, without its secret."""

    expire: int = 0
    """The expiry time in Unix seconds, or 0 if the token expires with its user."""
    privsep: bool = True
    """Whether the token has privilege separation.

    With privilege separation, the token has a permission only if both the token and its user were granted it.
    Without privilege separation, the token has all permissions of its user.
    """
    comment: str = ""
    extra: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class User:
    """A user, without the password."""

    enable: bool = True
    expire: int = 0
    """The expiry time in Unix seconds, or 0 for never."""
    firstname: str = ""
    lastname: str = ""
    email: str = ""
    comment: str = ""
    keys: str = ""
    tokens: Mapping[str, Token] = field(default_factory=dict)
    extra: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Group:
    """A group of users. Permissions granted to the group apply to all its members."""

    users: frozenset[str] = frozenset()
    comment: str = ""
    extra: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Pool:
    """A pool of guests and storages. Permissions granted on the pool apply to all its members."""

    comment: str = ""
    vms: frozenset[int] = frozenset()
    storages: frozenset[str] = frozenset()
    extra: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Role:
    """A named set of privileges. Unknown privileges are preserved and grant nothing."""

    privileges: frozenset[str] = frozenset()
    extra: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True, order=True)
class Grant:
    """One entry of the access control list. ``grantee`` is a user, a token or ``@group``."""

    path: str
    grantee: str
    role: str
    propagate: bool = True


type _Key = tuple[str, str | Grant]
"""The key of a record, such as ``("user", "joe@pve")``. For an ACL entry, it is ``("acl", Grant(…))``."""


@dataclass(frozen=True, slots=True)
class UserConfig:
    """The whole content of user.cfg. It is immutable: edits return a new object."""

    users: Mapping[str, User] = field(default_factory=lambda: MappingProxyType({ROOT: User()}))
    groups: Mapping[str, Group] = field(default_factory=dict)
    pools: Mapping[str, Pool] = field(default_factory=dict)
    roles: Mapping[str, Role] = field(default_factory=dict)
    """The roles that administrators have created. The built-in roles are defined in ``rights.roles``."""
    grants: frozenset[Grant] = frozenset()
    unparsed: tuple[str, ...] = ()
    """The original text of the lines that the parser did not understand."""
    problems: tuple[Problem, ...] = field(default=(), compare=False)
    """An explanation for each line that the parser did not understand. Comment lines are not reported."""
    source: tuple[KeptLine[_Key], ...] = field(default=(), compare=False, repr=False)
    """The lines as they were read, kept so that ``render`` can preserve the unchanged ones."""

    @classmethod
    def parse(cls, text: str) -> UserConfig:
        """Parse the text of the file. This never fails. ``root@pam`` always exists."""
        return _Reader().read(text)

    def render(self) -> str:
        """Returns the text of the file: the original text, with only the changed lines rewritten."""
        records = self._records()
        grants = [("acl", grant) for grant in sorted(self.grants)]

        def render_lines(keys: Iterable[_Key]) -> list[str]:
            key_list = list(keys)
            return [records[key] for key in key_list if key[0] != "acl"] + _grant_lines(
                key[1] for key in key_list if isinstance(key[1], Grant)
            )

        if self.source:
            if self.users.get(ROOT) == User() and not any(("user", ROOT) in k.records for k in self.source):
                del records["user", ROOT]
            return merged(
                self.source, {**records, **dict.fromkeys(grants, "")}, render_lines, lambda key: key[0]
            )
        kinds = (("user", "token"), ("group",), ("pool",), ("role",))
        blocks = [[line for key, line in records.items() if key[0] in kind] for kind in kinds]
        blocks += [render_lines(grants), list(self.unparsed)]
        return "\n".join("".join(f"{line}\n" for line in block) for block in blocks if block)

    def _records(self) -> dict[_Key, str]:
        """Returns the rendered line of each user, token, group, pool and role, by key."""
        records: dict[_Key, str] = {}
        for name, user in sorted(self.users.items()):
            records["user", name] = _user_line(name, user)
        for name, user in sorted(self.users.items()):
            for token_name, token in sorted(user.tokens.items()):
                records["token", f"{name}!{token_name}"] = _token_line(name, token_name, token)
        for name, group in sorted(self.groups.items()):
            records["group", name] = _group_line(name, group)
        for name, pool in sorted(self.pools.items()):
            records["pool", name] = _pool_line(name, pool)
        for name, role in sorted(self.roles.items()):
            records["role", name] = _role_line(name, role)
        return records

    def groups_of(self, user: str) -> frozenset[str]:
        """Returns the groups of a user."""
        return frozenset(name for name, group in self.groups.items() if user in group.users)


def _line(kind: str, *fields: object) -> str:
    return ":".join((kind, *(str(int(f)) if isinstance(f, bool) else str(f) for f in fields), ""))


def _user_line(name: str, user: User) -> str:
    texts = (user.firstname, user.lastname, user.email, user.comment, user.keys)
    return _line("user", name, user.enable, user.expire, *map(_encode, texts), *user.extra)


def _token_line(user: str, name: str, token: Token) -> str:
    return _line("token", f"{user}!{name}", token.expire, token.privsep, _encode(token.comment), *token.extra)


def _group_line(name: str, group: Group) -> str:
    return _line("group", name, ",".join(sorted(group.users)), _encode(group.comment), *group.extra)


def _pool_line(name: str, pool: Pool) -> str:
    vms, storages = ",".join(map(str, sorted(pool.vms))), ",".join(sorted(pool.storages))
    return _line("pool", name, _encode(pool.comment), vms, storages, *pool.extra)


def _role_line(name: str, role: Role) -> str:
    return _line("role", name, ",".join(sorted(role.privileges)), *role.extra)


def _grant_lines(grants: Iterable[Grant]) -> list[str]:
    """Returns the ``acl:`` lines, sorted by path. Users with the same roles on a path share a line."""
    roles: dict[tuple[str, str, bool], list[str]] = {}
    for grant in sorted(grants):
        roles.setdefault((grant.path, grant.grantee, grant.propagate), []).append(grant.role)
    lines: dict[tuple[str, str, bool], list[str]] = {}
    for (path, grantee, propagate), role_names in roles.items():
        lines.setdefault((path, ",".join(role_names), propagate), []).append(grantee)
    return [
        _line("acl", propagate, path, ",".join(grantees), role_names)
        for (path, role_names, propagate), grantees in sorted(lines.items())
    ]


def _encode(text: str) -> str:
    return "".join(c if c not in ":%" and 32 <= ord(c) < 127 else _percent(c) for c in text)


def _percent(character: str) -> str:
    return "".join(f"%{byte:02X}" for byte in character.encode("utf-8", "replace"))


class _InvalidLine(ValueError):
    """Raised for a line that can't be parsed. The message says why."""


class _DuplicateLine(_InvalidLine):
    """Raised for a duplicate line, such as a second line for the same user.

    The parser ignores the duplicate. But changing or removing the record affects both lines.
    """

    def __init__(self, cause: str, keys: Iterable[_Key]) -> None:
        super().__init__(cause)
        self.keys = tuple(keys)


class _Reader:
    def __init__(self) -> None:
        self._users: dict[str, User] = {}
        self._tokens: dict[str, dict[str, Token]] = {}
        self._groups: dict[str, Group] = {}
        self._pools: dict[str, Pool] = {}
        self._roles: dict[str, Role] = {}
        self._grants: set[Grant] = set()

    def read(self, text: str) -> UserConfig:
        parsed_lines: list[tuple[str, tuple[_Key, ...]]] = []
        unparsed: list[str] = []
        problems: list[Problem] = []
        for number, raw in enumerate(lines(with_newlines(text)), 1):
            keys: tuple[_Key, ...] = ()
            if content := stripped(raw):
                try:
                    keys = self._take(content)
                except ValueError as error:
                    unparsed.append(raw.rstrip("\r\n"))
                    keys = error.keys if isinstance(error, _DuplicateLine) else ()
                    if not content.startswith("#"):
                        content = content if content.startswith("acl") else ":".join(content.split(":")[:2])
                        problems.append(
                            Problem(number, f"'{visible(content)}' is ignored: {visible(str(error))}")
                        )
            parsed_lines.append((raw, keys))
        self._users.setdefault(ROOT, User())
        users = {name: replace(user, tokens=self._tokens.get(name, {})) for name, user in self._users.items()}
        grants = frozenset(self._grants)
        config = UserConfig(users, self._groups, self._pools, self._roles, grants, problems=tuple(problems))
        records = config._records()
        records.update({("acl", grant): "" for grant in grants})
        for number, (raw, keys) in enumerate(parsed_lines, 1):
            if keys and not records.keys() & keys:
                unparsed.append(raw.rstrip("\r\n"))
                problems.append(
                    Problem(number, f"'{visible(stripped(raw))}' is ignored: its user does not exist")
                )
        source = tuple(
            KeptLine(raw, {k: records[k] for k in keys if k in records}) for raw, keys in parsed_lines
        )
        return replace(config, unparsed=tuple(unparsed), problems=tuple(problems), source=source)

    def _take(self, line: str) -> tuple[_Key, ...]:
        """Parse one line and return the keys of its records. Raises ``ValueError`` if it is invalid."""
        if comment := _COMMENT.search(line):
            line = line[: comment.start() + 1]
        kind, *fields = line.split(":")
        if fields and not stripped(fields[-1]):
            fields.pop()
        f = _Fields(fields)
        match stripped(kind):
            case "user":
                name = f.name(names.user_id)
                user = User(f.flag(True), f.number(), f.text(), f.text(), f.text(), f.text(), f.text(),
                            extra=f.rest())  # fmt: skip
                return _add_record("user", self._users, name, user)
            case "token":
                name = f.name(names.token_id)
                user_name, _, token = name.partition("!")
                tokens = self._tokens.setdefault(user_name, {})
                _add_record("token", tokens, token, Token(f.number(), f.flag(True), f.text(), f.rest()), name)
                return (("token", name),)
            case "group":
                return _add_record(
                    "group", self._groups, f.name(names.group), Group(f.users(), f.text(), f.rest())
                )
            case "pool":
                name = f.name(names.pool)
                return _add_record(
                    "pool", self._pools, name, Pool(f.text(), f.vmids(), f.storages(), f.rest())
                )
            case "role":
                return _add_record(
                    "role", self._roles, f.name(names.role), Role(frozenset(f.words()), f.rest())
                )
            case "acl":
                return self._acl(f)
        raise _InvalidLine("a line must start with user, token, group, pool, role or acl")

    def _acl(self, f: _Fields) -> tuple[_Key, ...]:
        propagate, path = f.flag(True), names.acl_path(f.name(str))
        grantees, roles = f.words(), f.words()
        if not grantees or not roles or any(map(stripped, f.rest())):
            raise _InvalidLine("write acl:PROPAGATE:PATH:WHO:ROLE:")
        grants = {Grant(path, grantee, role, propagate) for grantee in grantees for role in roles}
        conflicts = {Grant(g.path, g.grantee, g.role, not propagate) for g in grants} & self._grants
        if conflicts:
            raise _DuplicateLine(
                "an earlier line has the same entry with another PROPAGATE", [("acl", g) for g in conflicts]
            )
        self._grants |= grants
        return tuple(("acl", grant) for grant in sorted(grants))


class _Fields:
    """Reads the fields of a line one after another. Missing fields are read as empty."""

    def __init__(self, fields: list[str]) -> None:
        self._fields = fields
        self._next = 0

    def _take(self) -> str:
        self._next += 1
        return self._fields[self._next - 1] if self._next <= len(self._fields) else ""

    def name(self, check: type[str] | object) -> str:
        text = stripped(self._take())
        if not text or not callable(check):
            raise _InvalidLine("the name is missing")
        if visible(text) != text:
            raise _InvalidLine("its name contains an invisible character")
        return str(check(text))

    def text(self) -> str:
        raw = self._take()
        return readable(unquote(raw, errors="surrogateescape") if "%" in raw else raw)

    def words(self) -> tuple[str, ...]:
        return names.unique_values(stripped(self._take()))

    def users(self) -> frozenset[str]:
        return frozenset(self.words())

    def vmids(self) -> frozenset[int]:
        return frozenset(ids.vmid(word) for word in self.words())

    def storages(self) -> frozenset[str]:
        return frozenset(ids.storage_name(word) for word in self.words())

    def number(self) -> int:
        text = stripped(self._take())
        if text and not re.fullmatch(r"[0-9]{1,15}", text):
            raise _InvalidLine(f"'{text}' is not a number")
        return int(text or "0")

    def flag(self, default: bool) -> bool:
        text = stripped(self._take())
        return property_string.boolean(text) if text else default

    def rest(self) -> tuple[str, ...]:
        return tuple(self._fields[self._next :])


def _add_record[T](kind: str, table: dict[str, T], name: str, value: T, key: str = "") -> tuple[_Key, ...]:
    keys = ((kind, key or name),)
    if name in table:
        raise _DuplicateLine(f"an earlier line has the same {kind}", keys)
    table[name] = value
    return keys

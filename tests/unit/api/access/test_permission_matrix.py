"""Tests that each method of the Proxmox VE API admits exactly the callers that the API's schema allows.

The file ``schema_permissions.json`` has the schema's facts for each method: verb, path, permission
expression, and whether API tokens may call it. The expressions never come from Kvorum's own declarations, and
this module evaluates them with its own code.
"""

from __future__ import annotations

import asyncio
import itertools
import json
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
from generators.declarations import all_methods
from memory_store import MemoryStore

from kvorum.api.access import AccessAuthority
from kvorum.api.access.files.user_cfg import Grant, Group, Role, Token, User, UserConfig
from kvorum.api.declaration import (
    Caller,
    Identity,
    Match,
    Method,
    NoAudit,
    NodeOnly,
    NoTasks,
    Route,
    Services,
)
from kvorum.api.declaration.permission import ALLOCATES
from kvorum.core.errors import PermissionDenied

SCHEMA = {
    (verb, path): (permissions, tokens)
    for verb, path, permissions, tokens in json.loads(
        Path(__file__).with_name("schema_permissions.json").read_text()
    )
}
# The schema checks /nodes/{node} here, although the method has no such parameter.
SCHEMA["GET", "/cluster/acme/meta"] = ({"check": ["perm", "/", ["Sys.Audit"]]}, 1)
CALLER = "caller@pve"
OTHER = "other@pve"
GROUP = "staff"
VALUES = {"node": "n1", "vmid": "100", "newid": "200", "userid": OTHER, "path": "/vms/100", "groups": GROUP}
"""The values of the parameters in permission expressions. An unlisted parameter has its name as its value."""

METHODS = {(m.verb, m.path): m for m in all_methods()}
BOTH = sorted(SCHEMA.keys() & METHODS.keys())


@dataclass(frozen=True)
class PathPrivilege:
    path: str
    name: str


def fill(template: str) -> str:
    parts = (VALUES.get(p[1:-1], p[1:-1]) if p.startswith("{") else p for p in template.split("/"))
    return "/".join(parts)


def is_satisfied(check: Any, rights: frozenset[PathPrivilege]) -> bool:
    """Returns whether an expression of the schema admits a caller with exactly these rights."""
    kind, *rest = check
    if kind == "and":
        return all(is_satisfied(part, rights) for part in rest)
    if kind == "or":
        return any(is_satisfied(part, rights) for part in rest)
    if kind == "perm":
        template, privileges, *options = rest
        is_granted = [PathPrivilege(fill(template), name) in rights for name in privileges]
        return any(is_granted) if "any" in options else all(is_granted)
    if kind == "userid-param":
        realm = OTHER.partition("@")[2]
        return rest[0] != "self" and PathPrivilege(f"/access/realm/{realm}", rest[0]) in rights
    if kind == "userid-group":
        paths = ("/access/groups", f"/access/groups/{GROUP}")
        return any(PathPrivilege(path, name) in rights for path in paths for name in rest[0])
    if kind == "perm-modify":
        path = VALUES["path"]
        names = ("Permissions.Modify", ALLOCATES[path.split("/")[1]])
        return any(PathPrivilege(path, name) in rights for name in names)
    raise AssertionError(f"the schema has a form this test does not know: {kind}")


def rights_in(check: Any) -> set[PathPrivilege]:
    """Returns every right that an expression names, with values filled in."""
    kind, *rest = check
    if kind in ("and", "or"):
        return set().union(*(rights_in(part) for part in rest))
    if kind == "perm":
        return {PathPrivilege(fill(rest[0]), name) for name in rest[1]}
    if kind == "userid-param":
        return set() if rest[0] == "self" else {PathPrivilege("/access/realm/pve", rest[0])}
    if kind == "userid-group":
        paths = ("/access/groups", f"/access/groups/{GROUP}")
        return {PathPrivilege(path, name) for path in paths for name in rest[0]}
    path = VALUES["path"]
    return {PathPrivilege(path, "Permissions.Modify"), PathPrivilege(path, ALLOCATES[path.split("/")[1]])}


def config(rights: frozenset[PathPrivilege], role: str = "") -> UserConfig:
    """Returns a user.cfg that gives the caller exactly these rights, without propagation."""
    by_path: dict[str, set[str]] = {}
    for right in rights:
        by_path.setdefault(right.path, set()).add(right.name)
    roles = {f"r{n}": (path, names) for n, (path, names) in enumerate(sorted(by_path.items()))}
    grants = {Grant(path, CALLER, name, propagate=False) for name, (path, _) in roles.items()}
    if role:
        grants.add(Grant("/", CALLER, role))
    return UserConfig(
        users={"root@pam": User(), CALLER: User(tokens={"tok": Token(privsep=False)}), OTHER: User()},
        groups={GROUP: Group(frozenset({OTHER}))},
        roles={name: Role(frozenset(names)) for name, (_, names) in roles.items()},
        grants=frozenset(grants),
    )


def is_admitted(method: Method, user_config: UserConfig, identity: Identity = Identity(CALLER)) -> bool:  # noqa: B008
    """Returns whether our permission check admits the caller to the method."""
    store = MemoryStore()
    asyncio.run(store.write("user.cfg", user_config.render()))
    caller = Caller(store, Services(), AccessAuthority(store), NoTasks(), NoAudit())
    names = [field.alias or name for name, field in method.parameters.model_fields.items()]
    values = {name: VALUES.get(name, name) for name in names}
    in_path = {name: value for name, value in values.items() if "{" + name + "}" in method.path}
    pairs = [(name, value) for name, value in values.items() if name not in in_path]
    try:
        caller.authorise(Match(Route.of(method), in_path), identity, pairs)
    except PermissionDenied:
        return False
    return True


def cases(check: Any) -> list[frozenset[PathPrivilege]]:
    """Returns the sets of rights to try: none, each single one, each pair, and all."""
    single = sorted(rights_in(check), key=lambda right: (right.path, right.name))
    pairs = itertools.combinations(single, 2) if len(single) <= 8 else ()
    return [frozenset(), *(frozenset({r}) for r in single), *map(frozenset, pairs), frozenset(single)]


def identifier(key: tuple[str, str]) -> str:
    return f"{key[0]} {key[1]}"


@pytest.mark.parametrize("key", BOTH, ids=identifier)
def test_a_method_admits_the_callers_that_the_schema_admits(key: tuple[str, str]) -> None:
    permissions, _ = SCHEMA[key]
    method = METHODS[key]
    if permissions is None:  # without an expression, only root itself may call it
        assert not is_admitted(method, config(frozenset(), "Administrator"))
        assert is_admitted(method, config(frozenset()), Identity("root@pam"))
        return
    if "check" not in permissions:
        assert permissions["user"] in ("all", "world")
        assert is_admitted(method, config(frozenset()))
        return
    for rights in cases(permissions["check"]):
        expected = permissions.get("user") == "all" or is_satisfied(permissions["check"], rights)
        assert is_admitted(method, config(rights)) is expected, f"with {sorted(map(str, rights))}"
    assert is_admitted(method, config(frozenset(), "Administrator"))


@pytest.mark.parametrize("key", BOTH, ids=identifier)
def test_a_token_may_call_the_methods_that_the_schema_allows_for_tokens(key: tuple[str, str]) -> None:
    permissions, tokens = SCHEMA[key]
    if permissions is None:
        return  # only root itself, no token
    administrator = config(frozenset(), "Administrator")
    assert is_admitted(METHODS[key], administrator, Identity(CALLER, token="tok")) is bool(tokens)


def test_the_matrix_covers_the_core_methods_of_access() -> None:
    access = {key for key in BOTH if key[1].startswith(("/access", "/pools"))}
    assert len(access) >= 40


def test_methods_outside_the_schema_are_under_kvorum() -> None:
    ours = {key for key in METHODS.keys() - SCHEMA.keys() if not key[1].startswith("/kvorum/")}
    assert ours == {("GET", "/cluster/problems"), ("POST", "/cluster/problems")}  # beside /cluster/resources


def test_own_methods_without_a_privilege_check_are_listed() -> None:
    """Lists Kvorum's own methods that need no privilege. A new one must be added here deliberately."""
    nobody = config(frozenset())
    open_to_all = {
        key
        for key, method in METHODS.items()
        if key[1].startswith("/kvorum/")
        and not isinstance(method.permission, NodeOnly)
        and is_admitted(method, nobody)
    }
    assert open_to_all == {
        ("GET", "/kvorum/storage-kinds"),
        ("GET", "/kvorum/dependents"),  # checks the right to manage the object
        ("GET", "/kvorum/cluster/networks"),  # both list only what the caller may see
        ("GET", "/kvorum/cluster/forwards"),
        ("GET", "/kvorum/cluster/guest-addresses"),  # checks the rights on each guest
        ("GET", "/kvorum/nodes/{node}/file-restore/list"),  # both check the rights on their source
        ("GET", "/kvorum/nodes/{node}/file-restore/download"),
        ("GET", "/kvorum/nodes/{node}/vm-images"),  # names, without addresses
        ("GET", "/kvorum/nodes/{node}/launch"),  # the caller's own defaults and launches
        ("GET", "/kvorum/nodes/{node}/applications/image"),  # checks the rights to read the template
        ("POST", "/kvorum/nodes/{node}/applications"),  # checks the rights to create the container
        ("POST", "/kvorum/nodes/{node}/launch"),  # checks the rights to create the VM
        *((verb, "/kvorum/firewall/trial") for verb in ("GET", "POST", "DELETE")),  # the caller's own change
        (
            "GET",
            "/kvorum/cluster/removed",
        ),  # the caller knows a certificate's fingerprint, and learns only about that certificate
        ("GET", "/kvorum/cluster/clock"),  # the time, which every Date header shows too
        ("POST", "/kvorum/cluster/join/admit"),  # these three check a join token
        ("POST", "/kvorum/cluster/join/information"),
        ("POST", "/kvorum/cluster/join/withdraw"),
        ("GET", "/kvorum/cluster/backups"),  # checks the right on each guest
        ("GET", "/kvorum/cluster/backup-plan"),  # checks the right on each guest and storage
        ("GET", "/kvorum/cluster/deleted-guests"),  # lists only the backups that the caller may see
        ("GET", "/kvorum/cluster/changes"),  # checks the right on each guest, and on /
        ("GET", "/kvorum/cluster/guests"),  # checks the right on each guest
        ("GET", "/kvorum/cluster/locate"),  # checks the right on the guest
        ("GET", "/kvorum/cluster/protection"),  # checks the right on each guest
        ("GET", "/kvorum/cluster/rescues"),  # checks the right on each guest
        ("POST", "/kvorum/cluster/shutdown"),  # checks the right on each node
        ("GET", "/kvorum/orphaned-copies"),  # checks the right on each guest
        ("POST", "/kvorum/nodes/{node}/replicas/{id}/boot-test"),  # checks the right to replicate
        ("POST", "/kvorum/nodes/{node}/replication/{id}/rollback"),  # checks the right on the guest
        ("POST", "/kvorum/nodes/{node}/replication/{id}/verify"),  # checks the right to replicate
        ("GET", "/kvorum/nodes/{node}/import-plan"),  # these four check the rights on the source's storage
        ("GET", "/kvorum/nodes/{node}/imports"),
        ("DELETE", "/kvorum/nodes/{node}/imports"),
        ("POST", "/kvorum/nodes/{node}/qemu/{vmid}/import"),
        ("DELETE", "/kvorum/nodes/{node}/templates"),  # checks the right on the template's storage
        ("POST", "/kvorum/nodes/{node}/restore-test"),  # checks the rights to read and restore the backup
        ("GET", "/kvorum/nodes/{node}/qemu/{vmid}/spicesocket"),  # checks ticket and password
    }, "give the method a Privilege, or list it in this test with the reason why it needs none"


def test_changes_run_where_they_can_be_audited() -> None:
    offenders = [identifier(key) for key, m in METHODS.items() if m.verb != "GET" and not m.protected]
    assert offenders == [], "give these methods protected=True, and run 'make generate'"

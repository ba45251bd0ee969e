"""Names the permissions, pools, tokens and users that depend on an object."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from kvorum.api.access import edits
from kvorum.api.access.changes import read_users
from kvorum.api.access.files.user_cfg import UserConfig
from kvorum.api.access.objects import acl_readers
from kvorum.api.declaration import Context
from kvorum.core.dependents import Dependent, Effect, Subject, SubjectType
from kvorum.core.errors import KvorumError

_PATHS = {
    SubjectType.STORAGE: "/storage",
    SubjectType.GUEST: "/vms",
    SubjectType.NODE: "/nodes",
    SubjectType.MAPPING: "/mapping",
    SubjectType.POOL: "/pool",
    SubjectType.GROUP: "/access/groups",
    SubjectType.REALM: "/access/realm",
}
"""The folders of the ACL paths that go with their objects."""
_USER_READERS = (("/access/groups", "User.Modify"), ("/access/groups", "Sys.Audit"))


async def find(ctx: Context, subject: Subject) -> Iterable[Dependent]:
    """Returns the dependents in user.cfg."""
    config = read_users(ctx.store)
    try:
        after = _without(config, subject)
    except KvorumError:
        return ()  # it is gone already, or the removal refuses it with its own reason
    return [*_users(config, subject), *losses(config, after)]


def losses(before: UserConfig, after: UserConfig) -> Iterator[Dependent]:
    """Yields the permissions that a change removes, and the pools that lose a member."""
    for grant in sorted(before.grants - after.grants):
        name = f"{grant.grantee} ({grant.role}, {grant.path})"
        yield Dependent(Effect.PERMISSION_GOES, name, acl_readers(grant.path))
    for name, pool in sorted(after.pools.items()):
        if pool != before.pools[name]:
            yield Dependent(Effect.LEAVES_POOL, name, ((f"/pool/{name}", "Pool.Audit"),))


def _without(config: UserConfig, subject: Subject) -> UserConfig:
    """Makes the removal's own edit, so that the answer can't differ from what happens."""
    match subject.type:
        case SubjectType.USER:
            return edits.remove_user(config, subject.id)
        case SubjectType.TOKEN:
            user, _, token = subject.id.rpartition("!")
            return edits.remove_token(config, user, token)
        case SubjectType.GROUP:
            return edits.remove_group(config, subject.id)
        case SubjectType.ROLE:
            return edits.remove_role(config, subject.id)
    if subject.type in _PATHS:
        return edits.without_rights_on(config, f"{_PATHS[subject.type]}/{subject.id}")
    return config


def _users(config: UserConfig, subject: Subject) -> Iterator[Dependent]:
    id = subject.id
    if subject.type is SubjectType.USER and id in config.users:
        for token in sorted(config.users[id].tokens):
            yield Dependent(Effect.TOKEN_GOES, f"{id}!{token}", _USER_READERS)
    elif subject.type is SubjectType.REALM:
        for user in edits.users_of_realm(config, id):
            yield Dependent(Effect.USER_DISABLED, user, _USER_READERS)
    elif (
        subject.type is SubjectType.GROUP
        and id in config.groups
        and edits.rights_of(config, grantee=f"@{id}")
    ):
        for user in sorted(config.groups[id].users):
            yield Dependent(Effect.MEMBER_LOSES_RIGHTS, user, _USER_READERS)

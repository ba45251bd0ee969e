"""The API methods for realms."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Annotated, Literal, NotRequired, TypedDict

from pydantic import Field

from kvorum.api.access import edits, objects
from kvorum.api.access.changes import Draft, change, read_realms, read_users
from kvorum.api.access.configured_realms import DIRECTORIES, directory_realm
from kvorum.api.access.directory.realm import DirectoryRealm
from kvorum.api.access.directory.settings import Directory
from kvorum.api.access.directory.sync import SyncOptions, synchronize
from kvorum.api.access.files import domains_cfg, names
from kvorum.api.access.files.domains_cfg import BUILT_IN, RealmEntry
from kvorum.api.access.methods.realm_settings import (
    REQUIRED,
    SECRETS,
    SETTINGS,
    RealmPath,
    RealmSettings,
)
from kvorum.api.access.openid.provider import Providers, require_safe
from kvorum.api.access.openid.users import DEFAULT_CLAIM
from kvorum.api.access.realm_factor import RealmFactor
from kvorum.api.access.realm_secrets import drop_secret, put_secret, secret_of
from kvorum.api.access.realms import Realms
from kvorum.api.access.sessions import end_sessions
from kvorum.api.declaration import (
    AllOf,
    Anyone,
    Boolean,
    Command,
    Context,
    Fields,
    NoParameters,
    Privilege,
    TaskLog,
    Work,
    method,
)
from kvorum.api.declaration.result_schema import Marked
from kvorum.core import task_lines
from kvorum.core.dependents import Affects, SubjectType
from kvorum.core.error_codes import ErrorCode
from kvorum.core.errors import Conflict, KvorumError, ParameterError
from kvorum.core.stored_secrets import require_again
from kvorum.store import Operation
from kvorum.store.cluster_files import ClusterFiles

_ALLOCATE = Privilege("/access/realm", "Realm.Allocate")


class Domain(TypedDict):
    """A realm as the login dialog lists it."""

    realm: str
    type: str
    comment: str
    default: NotRequired[bool]
    tfa: NotRequired[Literal["oath"]]


class NewRealm(RealmSettings):
    type: Literal["ad", "ldap", "openid", "pam", "pve"] = Field(
        description=(
            "Where the users log in: Active Directory (ad), LDAP (ldap) or OpenID Connect (openid). The "
            "built-in types pam and pve are refused."
        )
    )
    username_claim: str | None = Field(
        None,
        alias="username-claim",
        pattern=r"^[A-Za-z0-9._:/-]+$",
        description=(
            "The OpenID claim that contains the user name, such as subject (the default), username or email. "
            "It can't be changed later."
        ),
    )


class ChangedRealm(RealmSettings):
    delete: str | None = Field(
        None,
        max_length=4096,
        description="The names of the settings to remove from the realm, separated by commas.",
    )
    digest: str | None = Field(
        None, max_length=64, description="Refuse the change if domains.cfg no longer has this SHA-1 digest."
    )


RealmRow = Annotated[
    dict[str, object], Fields({"type": str, "digest": str | None}, NewRealm, hidden=(*SECRETS, "realm"))
]
"""A realm's settings."""


@method("GET", "/access/domains", permission=Anyone(), commands=(Command("pveum realm list"),))
async def list_realms(ctx: Context, p: NoParameters) -> list[Marked[Domain]]:
    """List the realms that users can log in to, with their types and labels."""
    built_in = {realm.name: realm for realm in ctx.service(Realms)}
    rows = []
    for name, entry in read_realms(ctx.store).realms.items():
        realm = built_in.get(name)
        comment = entry.comment or (realm.comment if realm else BUILT_IN.get(name, name))
        row = Domain(realm=name, type=entry.type, comment=comment)
        if RealmFactor.of(entry) is not None:
            row["tfa"] = "oath"
        rows.append({**row, "default": True} if entry.default else row)
    return rows


@method(
    "POST",
    "/access/domains",
    permission=_ALLOCATE,
    protected=True,
    commands=(Command("pveum realm add", "realm"),),
)
async def create_realm(ctx: Context, p: NewRealm) -> None:
    """Add a realm whose users log in with LDAP, Active Directory or OpenID Connect.
    Connections to LDAP and AD are encrypted by default; see 'mode'.
    """
    if p.type in BUILT_IN:
        raise ParameterError(
            {"type": f"the realm '{p.type}' is built in; there can't be a second one of this type"}
        )
    settings = p.realm_options(p.type)
    if p.username_claim is not None:
        if p.type != "openid":
            raise ParameterError({"username-claim": f"a realm of type '{p.type}' does not have this setting"})
        settings["username-claim"] = p.username_claim
    if missing := [name for name in REQUIRED[p.type] if name not in settings]:
        raise ParameterError(dict.fromkeys(missing, f"is required for a realm of type '{p.type}'"))
    if p.type in DIRECTORIES:
        if not settings.keys() & {"mode", "secure"}:
            settings["mode"] = "ldaps"
        settings.setdefault("verify", "1")
    entry = RealmEntry(p.type, settings)
    await _check(ctx, p, entry, p.secret or "")

    def edit(draft: Draft) -> None:
        if p.realm in draft.realms.realms:
            raise Conflict(f"domain '{p.realm}' already exists").because(ErrorCode.NAME_TAKEN, name=p.realm)
        draft.realms = draft.realms.add(p.realm, entry)

    secret_operations = put_secret(p.realm, p.secret) if p.secret else []
    await change(ctx.store, edit, who=ctx.identity.name, extra_operations=lambda: secret_operations)
    objects.warn_of_existing(ctx, f"/access/realm/{p.realm}")
    config = read_users(ctx.store)
    groups = [f"group {name}" for name in sorted(config.groups) if name.endswith(f"-{p.realm}")]
    left = [*edits.users_of_realm(config, p.realm), *groups]
    objects.warn(ctx, f"realm '{p.realm}' takes over existing users and groups with their permissions", left)


def _destination(entry: RealmEntry) -> dict[str, str]:
    """Returns the settings that decide who can read a realm's secret, with their defaults."""
    options = entry.options
    mode = options.get("mode") or ("ldaps" if entry.flag("secure") else "ldap")
    names = ("server1", "server2", "issuer-url")
    return {name: options.get(name, "") for name in names} | {
        "mode": mode,
        "port": options.get("port", "636" if mode == "ldaps" else "389"),
    }


async def _check(ctx: Context, p: RealmSettings, entry: RealmEntry, password: str) -> None:
    """Validate a realm's settings. With ``check-connection``, also test the connection to its server."""
    if p.tfa is not None:
        try:
            RealmFactor.parse(p.tfa)
        except ValueError as error:
            raise ParameterError({"tfa": str(error)}) from None
    if entry.type == "openid":
        require_safe(entry.options["issuer-url"])
        if p.check_connection:
            await Providers().describe(entry.options["issuer-url"])
    if entry.type not in DIRECTORIES:
        return
    Directory.of(entry, password)
    if defaults := entry.options.get("sync-defaults-options"):
        SyncOptions.of({"scope": "both"}, defaults)
    if p.check_connection:
        await DirectoryRealm(p.realm, entry, password).check_connection()


@method(
    "GET",
    "/access/domains/{realm}",
    permission=Privilege("/access/realm", "Realm.Allocate", "Sys.Audit", any_of=True),
)
async def read_realm(ctx: Context, p: RealmPath) -> RealmRow:
    """Get a realm's type and settings, without its password or client secret."""
    entry = read_realms(ctx.store).get(p.realm)
    file = ctx.store.read(domains_cfg.FILE)
    result: dict[str, object] = {"type": entry.type, **entry.api_options()}
    for name in SECRETS:  # a hand-edited domains.cfg may contain secrets
        result.pop(name, None)
    return {**result, "digest": file.digest} if file is not None else result


@method(
    "PUT",
    "/access/domains/{realm}",
    permission=_ALLOCATE,
    protected=True,
    commands=(Command("pveum realm modify", "realm"),),
)
async def update_realm(ctx: Context, p: ChangedRealm) -> None:
    """Change or remove settings of a realm. Its type can't be changed."""
    entry = read_realms(ctx.store).get(p.realm)
    if entry.type not in SETTINGS:
        raise KvorumError(f"realms of type '{entry.type}' are not supported; '{p.realm}' can only be removed")
    deleted, settings = names.unique_values(p.delete), p.realm_options(entry.type)
    for name in deleted:
        if name not in SETTINGS[entry.type] and name not in SECRETS:
            raise ParameterError({"delete": f"a realm of type '{entry.type}' has no setting '{name}'"})
        if name in REQUIRED.get(entry.type, ()):
            raise ParameterError({"delete": f"a realm of type '{entry.type}' needs '{name}'"})
        if name == "username-claim" and entry.options.get(name, DEFAULT_CLAIM) != DEFAULT_CLAIM:
            raise ParameterError(
                {"delete": f"'{name}' can't be changed, because it determines user names; add a new realm"}
            )
        if name in settings:
            raise ParameterError({name: f"can't delete '{name}' and set it at the same time"})
    drops_secret = bool(SECRETS.keys() & set(deleted))
    password = p.secret or ("" if drops_secret else secret_of(ctx.store, p.realm))
    remaining = {key: value for key, value in entry.options.items() if key not in deleted}
    if entry.type in DIRECTORIES and "verify" not in remaining:  # a node with 0.6 checks nothing without it
        settings.setdefault("verify", "1")
        deleted = tuple(name for name in deleted if name != "verify")
    changed = RealmEntry(entry.type, {**remaining, **settings})
    kept = [name for name, types in SECRETS.items() if entry.type in types and password and not p.secret]
    require_again(_destination(entry), _destination(changed), kept, by_root=ctx.identity.is_root)
    await _check(ctx, p, changed, password)

    def edit(draft: Draft) -> None:
        draft.realms = draft.realms.update(p.realm, settings, deleted)

    def secret_operations() -> Sequence[Operation]:
        if p.secret:
            return put_secret(p.realm, p.secret)
        return drop_secret(ctx.store, p.realm) if drops_secret else ()

    await change(
        ctx.store,
        edit,
        who=ctx.identity.name,
        digest=p.digest,
        path=domains_cfg.FILE,
        extra_operations=secret_operations,
    )


@method(
    "DELETE",
    "/access/domains/{realm}",
    permission=_ALLOCATE,
    protected=True,
    commands=(Command("pveum realm delete", "realm"),),
    affects=Affects(SubjectType.REALM, "{realm}"),
)
async def delete_realm(ctx: Context, p: RealmPath) -> None:
    """Delete a realm, its stored secret and the permissions on it. Its users remain, but are disabled."""
    removal = objects.Removal(f"/access/realm/{p.realm}")

    def edit(draft: Draft) -> list[str]:
        draft.realms = draft.realms.remove(p.realm)
        # Otherwise their tokens would go on working, and a later realm of this name could log in as them.
        users = edits.users_of_realm(draft.users, p.realm)
        draft.users = edits.disable_users(removal.of(draft.users), users)
        return users

    users = await change(
        ctx.store, edit, who=ctx.identity.name, extra_operations=lambda: drop_secret(ctx.store, p.realm)
    )
    removal.warn(ctx)
    objects.warn(ctx, f"the users of realm '{p.realm}' keep their permissions, but were disabled", users)


class Sync(RealmPath):
    dry_run: Boolean = Field(
        False, alias="dry-run", description="Write the changes to the task's log without making them."
    )
    enable_new: Boolean | None = Field(
        None,
        alias="enable-new",
        description="Enable the users that the sync creates, so that they can log in.",
    )
    full: Boolean | None = Field(
        None,
        description=(
            "An older way to write 'remove-vanished entry;properties'. It is ignored if 'remove-vanished' is "
            "set."
        ),
    )
    purge: Boolean | None = Field(
        None,
        description="An older way to write 'remove-vanished acl'. It is ignored if 'remove-vanished' is set.",
    )
    remove_vanished: str | None = Field(
        None,
        alias="remove-vanished",
        pattern="^((acl|properties|entry)(;(acl|properties|entry))*|none)$",
        description=(
            "What to remove, separated by semicolons: the permissions of users and groups that are no longer "
            "in the directory (acl), these users and groups themselves (entry), or user properties that the "
            "directory does not have (properties). 'none' removes nothing."
        ),
    )
    scope: Literal["users", "groups", "both"] | None = Field(
        None,
        description=(
            "Whether to sync users, groups or both. It is required unless the realm's "
            "'sync-defaults-options' set it."
        ),
    )

    def sync_options(self) -> dict[str, str]:
        """Returns the given options as strings, in the format of 'sync-defaults-options'."""
        values = self.model_dump(by_alias=True, exclude_none=True, exclude={"realm", "dry_run"})
        return {key: str(int(value)) if isinstance(value, bool) else value for key, value in values.items()}


@method(
    "POST",
    "/access/domains/{realm}/sync",
    permission=AllOf(
        (
            Privilege("/access/realm/{realm}", "Realm.AllocateUser"),
            Privilege("/access/groups", "User.Modify"),
        )
    ),
    protected=True,
    task=True,
    commands=(Command("pveum realm sync", "realm"),),
)
async def sync(ctx: Context, p: Sync) -> Work:
    """Sync the users and groups of an LDAP or AD realm into user.cfg. Groups are named NAME-REALM."""
    realm = directory_realm(ctx.store, p.realm)
    defaults = read_realms(ctx.store).get(p.realm).options.get("sync-defaults-options", "")
    options = SyncOptions.of(p.sync_options(), defaults)

    async def work(log: TaskLog) -> None:
        entries = await realm.read()
        log.line(f"the directory has {len(entries[0])} users and {len(entries[1])} groups")
        lines: list[str] = []

        def edit(draft: Draft) -> set[str]:
            lines.clear()  # the edit is repeated if someone else has changed the files in the meantime
            before = draft.users, draft.tokens, draft.factors
            synchronize(draft, p.realm, entries, options, lines.append)
            if p.dry_run:
                draft.users, draft.tokens, draft.factors = before
            return before[0].users.keys() - draft.users.users.keys()

        if removed := await change(
            ctx.store, edit, who=ctx.identity.name, other_files=ctx.service(ClusterFiles)
        ):
            # Old tickets must not work for new users who get the same names.
            await end_sessions(ctx.store, *removed, who=ctx.identity.name)
        for line in lines:
            log.line(line)
        log.line(task_lines.result("dry run: nothing was changed" if p.dry_run else f"{len(lines)} changes"))

    return Work("auth-realm-sync", p.realm, work)

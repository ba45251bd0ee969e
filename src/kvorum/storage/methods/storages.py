"""The API methods for the storages: their settings in storage.cfg, and their state on a node."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Annotated, Any, NotRequired, TypedDict

from pydantic import ConfigDict, Field

from kvorum.api.access import objects
from kvorum.api.declaration import (
    Boolean,
    Command,
    Context,
    Fields,
    LoggedIn,
    NodeName,
    NodeOnly,
    Parameters,
    Privilege,
    SchemaPattern,
    StorageName,
    Where,
    list_of,
    method,
    split_list,
)
from kvorum.api.declaration.result_schema import Marked
from kvorum.core import ids
from kvorum.core.dependents import Affects, SubjectType
from kvorum.core.error_codes import CodedWarning, ErrorCode
from kvorum.core.errors import ParameterError
from kvorum.core.keep.permit import NOTHING
from kvorum.core.stored_secrets import require_again
from kvorum.storage import named_by, old_keys, prune
from kvorum.storage.config import (
    COMMON_KEYS,
    CONTENT_TYPES,
    FILE,
    StorageConfig,
    ignored_settings,
)
from kvorum.storage.descriptions import option_groups
from kvorum.storage.entry import StorageEntry, is_on
from kvorum.storage.errors import StorageError
from kvorum.storage.kinds.pbs.keyring import OLD_KEYS
from kvorum.storage.kinds.pbs.settings import KEY
from kvorum.storage.kinds.registry import KINDS, all_settings, entry_of
from kvorum.storage.methods.encryption import (
    KEYS,
    KeyChange,
    earlier_keys,
    key_in_place,
    plain_again,
    retire_keys,
)
from kvorum.storage.methods.models import (
    AUDIT,
    ContentTypes,
    DiskFormat,
    NodeStoragePath,
    Row,
    is_visible,
)
from kvorum.storage.model import RESTRICT_DELETION
from kvorum.storage.passwords import SECRETS, drop_passwords, password_of, put_password, replace_passwords
from kvorum.storage.storages import Storages, StorageState
from kvorum.store import Edit, Operation

"""The types of the claims that only their own node knows."""

_ALLOCATE = Privilege("/storage", "Datastore.Allocate")
_REDIRECTING = frozenset({"addr", "ip", "path", "port", "target", "unc"})
"""The mount options with which mount.cifs(8) connects to something other than the storage's ``server``."""
_FIXED = frozenset({"path", "type"})
"""The settings that can't be changed once a storage exists.

Each kind of storage can declare further such settings (``Setting.fixed``).
"""
_SETTINGS = all_settings()
BOOLEANS = frozenset({"disable"}).union(setting.key for setting in _SETTINGS if setting.type is bool)
OTHER_BOOLEANS = ("krbd", "nowritecache")
"""The boolean settings that have no effect in Kvorum, including those of unsupported kinds of storage."""
NUMBERS = frozenset({"port"}).union(setting.key for setting in _SETTINGS if setting.type is int)
"""The settings that the API returns as integers."""
API_TYPES: Mapping[str, object] = {
    **dict.fromkeys((*COMMON_KEYS, *(setting.key for setting in _SETTINGS)), str),
    **dict.fromkeys(sorted({*BOOLEANS, *OTHER_BOOLEANS}), bool),
    **dict.fromkeys(sorted(NUMBERS), int | str),
}
"""The type with which the API returns each setting."""


class IndexParameters(Parameters):
    type: str | None = Field(None, description="List only the storages of this type, such as nfs.")


class StoragePath(Parameters):
    storage: StorageName


class StorageSettings(Parameters):
    """The settings of a storage in an API request.

    Settings that are not declared here, such as an NFS storage's ``export``, go to storage.cfg unchanged.
    """

    model_config = ConfigDict(extra="allow", populate_by_name=True, frozen=True)

    storage: StorageName
    content: Annotated[str, SchemaPattern(list_of("|".join(("none", *CONTENT_TYPES))))] | None = Field(
        None, description="What the storage may hold, separated by commas, such as images,iso,backup."
    )
    nodes: Annotated[str, SchemaPattern(f"(?:{list_of(ids.NODE)})?")] | None = Field(
        None, description="The nodes that can use the storage, separated by commas. Default: all nodes."
    )
    shared: Boolean | None = Field(
        None,
        description=(
            "Declare that all nodes see the same files on the storage. A storage on a server, such as an "
            "NFS export, always counts as shared."
        ),
    )
    disable: Boolean | None = Field(None, description="Keep the storage's settings, but let no node use it.")
    format: DiskFormat | None = Field(
        None, description="The format that a new disk gets if its request names none."
    )
    preallocation: Annotated[str, SchemaPattern("off|metadata|falloc|full")] | None = Field(
        None,
        description=(
            "How to reserve space for new disk files: off (the default), metadata, falloc or full. For raw "
            "files, metadata is the same as off."
        ),
    )
    password: str | None = Field(
        None,
        description="The password of a server's user, or the password that encrypts a restic repository.",
    )
    server_password: str | None = Field(
        None,
        alias="server-password",
        description="For restic: the REST server's password, or S3's secret key.",
    )

    keyring: str | None = Field(
        None, description="For Ceph: the text of the user's keyring. A command takes the name of the file."
    )
    encryption_key: str | None = Field(
        None,
        alias="encryption-key",
        description=(
            "For a backup server: the text of a key file without a passphrase, or 'autogen' for a new key. "
            "A command takes the name of the file."
        ),
    )
    master_pubkey: str | None = Field(
        None,
        alias="master-pubkey",
        description=(
            "For a backup server: a public RSA key in PEM format, or that in base64. Each backup gets a copy "
            "of the encryption key that only its private key opens. A command takes the name of the file."
        ),
    )

    def secrets(self) -> dict[str, str]:
        """Returns the passwords in the request, keyed by setting name (see ``passwords.SECRETS``)."""
        values = self.model_dump(exclude_none=True, by_alias=True)
        return {name: values[name] for name in SECRETS if name in values}

    def options(self, exclude: frozenset[str]) -> dict[str, str]:
        """Returns the request's settings as strings for storage.cfg.

        Passwords and the keys in ``exclude`` are omitted. An empty value means that the setting is to be
        removed.
        """
        given = {**self.model_dump(exclude_none=True, by_alias=True), **(self.model_extra or {})}
        if (value := _text(given.get(RESTRICT_DELETION.key, ""))) and not is_on(value):
            message = "can't be switched off; give Datastore.Allocate to those who may delete all backups"
            raise ParameterError({RESTRICT_DELETION.key: message})
        values = prune.without_maxfiles(given)
        return {
            key: _text(value) for key, value in values.items() if key not in exclude | {"storage", *SECRETS}
        }


class CreateParameters(StorageSettings):
    type: str = Field(description=f"The kind of storage: {', '.join(sorted(KINDS))}.")
    path: str | None = Field(
        None,
        description="The absolute path of the storage's directory or mount point. It can't be changed later.",
    )
    repository: str | None = Field(
        None,
        description=(
            "The address of a restic repository: /PATH, sftp:USER@HOST:/PATH, rest:https://HOST/NAME or "
            "s3:HOST/BUCKET. It can't be changed later."
        ),
    )


class UpdateParameters(StorageSettings):
    delete: str | None = Field(
        None, description="The names of the settings to remove from the storage, separated by commas."
    )
    digest: str | None = Field(
        None, description="Refuse the change if storage.cfg no longer has this SHA-1 digest."
    )


class NodeParameters(Parameters):
    node: NodeName
    storage: StorageName | None = Field(None, description="List only the storage with this name.")
    content: ContentTypes | None = Field(
        None, description="List only storages that allow one of these types of content, such as images,iso."
    )
    enabled: Boolean = Field(False, description="Leave out the storages that are disabled.")
    target: NodeName | None = Field(
        None, description="The name of a second node. List only storages that are enabled there too."
    )
    format: Boolean = Field(
        False, description="Add each storage's supported disk formats and its default format."
    )


EntryRow = Annotated[
    dict[str, object], Fields({"storage": str, "type": str, "content": str, "digest": str | None}, API_TYPES)
]
"""A storage's settings. A kind that Kvorum does not support may have others."""


Generated = TypedDict("Generated", {"encryption-key": str})


class Stored(TypedDict):
    """The storage that was added or changed."""

    storage: str
    type: str
    config: NotRequired[Generated]
    """The key file that ``autogen`` has made."""


class Formats(TypedDict):
    """The formats of disk images that a storage can hold."""

    supported: list[str]
    default: str


StateRow = Annotated[
    dict[str, object],
    Fields(
        {
            "storage": str,
            "type": str,
            "content": str,
            "enabled": bool,
            "shared": bool,
            "active": bool,
            "total": int,
            "used": int,
            "avail": int,
            "used_fraction": float | None,
            "error": str | None,
            "notice": str | None,
            "formats": Formats | None,
            "select_existing": bool | None,
        }
    ),
]
"""A storage's state on a node. Sizes are in bytes."""


@method("GET", "/storage", permission=LoggedIn(), protected=True)
async def index(ctx: Context, p: IndexParameters) -> list[Marked[EntryRow]]:
    """List the cluster's storages that the caller may see, with their settings."""
    entries = ctx.service(Storages).config().entries
    return [_row(ctx, e) for e in entries if (p.type is None or e.type == p.type) and is_visible(ctx, e.id)]


@method(
    "POST",
    "/storage",
    permission=_ALLOCATE,
    protected=True,
    commands=(Command("pvesm add", "type", "storage"),),
    option_groups=option_groups(),
)
async def create(ctx: Context, p: CreateParameters) -> Stored:
    """Add a storage to the cluster. Unless it is disabled, it must pass a test on this node."""
    storages = ctx.service(Storages)
    if p.type not in storages.kinds():
        raise ParameterError({"type": f"'{p.type}' is not supported; allowed: {', '.join(storages.kinds())}"})
    options = {key: value for key, value in p.options(frozenset({"type"})).items() if value}
    given = {key: options.pop(key) for key in KEYS if key in options}
    options.setdefault("content", ",".join(entry_of(p.type, p.storage, options).content))
    if path := entry_of(p.type, p.storage, options).path:
        options.setdefault("path", path)
    entry, old = entry_of(p.type, p.storage, options), storages.config()
    old.add(entry)  # refuses invalid settings before the passwords are tried
    if conflict := next(filter(None, (entry.kind.conflict(entry, other) for other in old.entries)), ""):
        raise StorageError(conflict)
    secrets = _with_earlier_password(ctx, entry, p.secrets())
    secret_operations = _secret_operations(entry, secrets)
    _check_password(entry, secrets.get("password", ""))
    given = key_in_place(ctx.store, entry) | given
    earlier = {} if KEY in given else earlier_keys(ctx.store, entry)
    keys = KeyChange.of(entry, earlier | given)
    await storages.set_up(entry)
    await storages.try_secrets(entry, secrets, None)

    def add_more(edit: Edit) -> None:
        if (left := password_of(ctx.store, entry.id)) and secrets.get("password", left) != left:
            old_keys.add(edit, entry.id, old_keys.Kept(password=left))  # it may open a removed repository
        keys.apply(edit)

    async def save() -> None:
        await storages.change(
            lambda config: config.add(entry_of(p.type, p.storage, options | keys.options)),
            who=ctx.identity.name,
            extra_operations=lambda: secret_operations,
            extra_edit=add_more,
        )

    if entry.available_on(node := ctx.store.node):
        async with storages.testing(entry, secrets) as failure:
            if failure:
                raise _test_failed(entry, node, failure)
            await save()
    else:
        await save()
        why = "it is disabled" if entry.disabled else f"node '{node}' is not one of its nodes"
        cause = ErrorCode.STORAGE_UNTESTED.cause(storage=entry.id, node=node)
        ctx.warnings.append(CodedWarning(f"storage '{entry.id}' was not tested, because {why}", cause))
    objects.warn_of_existing(ctx, f"/storage/{p.storage}")
    ctx.warnings.extend(
        named_by.warnings(ctx, p.storage, "they now get the volumes with those names from the new storage")
    )
    ctx.warnings.extend((*ignored_settings(options, _SETTINGS).values(), *keys.warnings))
    if earlier or secrets != p.secrets():
        what = "encryption key" if earlier else "password"
        ctx.warnings.append(f"storage '{entry.id}' uses the {what} that its backups had before its removal")
    ctx.warnings.extend(plain_again(ctx.store, entry))
    return _stored(entry, keys)


@method(
    "GET",
    "/storage/{storage}",
    permission=Privilege("/storage/{storage}", "Datastore.Allocate"),
    protected=True,
)
async def read(ctx: Context, p: StoragePath) -> Marked[EntryRow]:
    """Get the settings of a storage, without its passwords."""
    return _row(ctx, ctx.service(Storages).config().get(p.storage))


@method(
    "PUT",
    "/storage/{storage}",
    permission=_ALLOCATE,
    protected=True,
    commands=(Command("pvesm set", "storage"),),
)
async def update(ctx: Context, p: UpdateParameters) -> Stored:
    """Change the settings of a storage. Its type and path can't be changed."""
    storages = ctx.service(Storages)
    old = storages.config()
    options = p.options(frozenset({"delete", "digest"}))
    changes = {key: value for key, value in options.items() if value}
    delete = (*split_list(p.delete or ""), *(key for key in options if not options[key]))
    before = old.get(p.storage)
    unchangeable = _FIXED.union(each.key for each in before.kind.settings if each.fixed)
    current = {"path": before.path, **before.options, "type": before.type}
    # A client may send back what it has read.
    changes = {key: new for key, new in changes.items() if key not in unchangeable or new != current.get(key)}
    if fixed := sorted(unchangeable & {*changes, *delete}):
        raise ParameterError({key: f"'{key}' can only be set when the storage is added" for key in fixed})
    if conflicts := sorted(set(delete) & changes.keys()):
        raise ParameterError({key: f"can't delete '{key}' and set it at the same time" for key in conflicts})
    keys = KeyChange.of(before, changes, delete)
    changes = {key: value for key, value in changes.items() if key not in KEYS} | keys.options

    def change(config: StorageConfig) -> StorageConfig:
        return config.update(p.storage, changes, tuple(key for key in delete if key not in SECRETS))

    entry = change(old).get(p.storage)
    if "password" in delete or p.password is not None:
        _check_password(entry, p.password or "")
    new_secrets = _secret_operations(entry, p.secrets())
    dropped_secrets = [key for key in SECRETS if key in (*delete, *p.secrets())]
    kept = [
        key
        for key in SECRETS
        if key not in (*delete, *p.secrets()) and password_of(ctx.store, p.storage, key)
    ]
    require_again(_destination(old.get(p.storage)), _destination(entry), kept, by_root=ctx.identity.is_root)
    await storages.try_secrets(entry, p.secrets(), before)

    def change_more(edit: Edit) -> None:
        is_replaced = "password" in dropped_secrets
        permit = old_keys.keep_password(edit, before) if is_replaced else NOTHING
        edit.add(*replace_passwords(ctx.store, before, permit, dropped_secrets, new_secrets))
        keys.apply(edit)

    await storages.change(
        change,
        who=ctx.identity.name,
        digest=p.digest or "",
        extra_edit=change_more,
    )
    ctx.warnings.extend((*ignored_settings(changes, _SETTINGS).values(), *keys.warnings))
    return _stored(entry, keys)


@method(
    "DELETE",
    "/storage/{storage}",
    permission=_ALLOCATE,
    protected=True,
    commands=(Command("pvesm remove", "storage"),),
    affects=Affects(SubjectType.STORAGE, "{storage}"),
)
async def delete(ctx: Context, p: StoragePath) -> None:
    """Remove a storage, its logins and the permissions on it. Its data, and what decrypts that, stay."""
    entry = ctx.service(Storages).config().get(p.storage)
    has_password = entry.kind.takes_password(entry) and password_of(ctx.store, p.storage)
    removal, keys = objects.Removal(f"/storage/{p.storage}"), KeyChange(p.storage, deleted=KEYS)

    def remove_more(edit: Edit) -> None:
        removal.apply(edit)
        edit.add(*drop_passwords(ctx.store, entry, old_keys.keep_password(edit, entry), *SECRETS))
        retire_keys(edit, entry, keys)

    ctx.service(Storages).volumes.check_storage_unfrozen(p.storage)
    await ctx.service(Storages).change(
        lambda config: config.remove(p.storage),
        who=ctx.identity.name,
        extra_edit=remove_more,
    )
    ctx.warnings.extend(keys.warnings)
    if has_password:
        ctx.warnings.append(
            f"the password of storage '{p.storage}' stays in /etc/pve/{OLD_KEYS}; adding the repository "
            "again uses it"
        )
    removal.warn(ctx)


@method(
    "POST",
    "/kvorum/nodes/{node}/storage/{storage}/copies",
    permission=NodeOnly(),
    where=Where.NODE,
    protected=True,
)
async def copies(ctx: Context, p: NodeStoragePath) -> list[str]:
    """List the replicas and last states that have volumes on a node's storage."""
    return await ctx.service(Storages).volumes.holders(p.storage, named_by.COPIES)


@method(
    "GET",
    "/nodes/{node}/storage",
    permission=LoggedIn(),
    where=Where.NODE,
    protected=True,
    commands=(Command("pvesm status", output="storage_status"),),
)
async def node_index(ctx: Context, p: NodeParameters) -> list[StateRow]:
    """List a node's storages, with their state and their total, used and free bytes."""
    storages = ctx.service(Storages)
    rows = []
    content_types = frozenset(split_list(p.content or ""))
    for entry in storages.config().entries:
        if (p.storage and entry.id != p.storage) or not is_visible(ctx, entry.id):
            continue
        if (p.enabled and entry.disabled) or (content_types and not content_types & set(entry.content)):
            continue
        if (entry.nodes and p.node not in entry.nodes) or (p.target and not entry.available_on(p.target)):
            continue
        row = {"storage": entry.id, **_state(await storages.state(entry))}
        rows.append(row | (_formats(storages, entry) if p.format else {}))
    return rows


@method("GET", "/nodes/{node}/storage/{storage}", permission=AUDIT)
async def directory(ctx: Context, p: NodeStoragePath) -> list[Row]:
    """List the subpaths of a storage."""
    return [{"subdir": name} for name in ("content", "rrddata", "status")]


@method("GET", "/nodes/{node}/storage/{storage}/status", permission=AUDIT, where=Where.NODE, protected=True)
async def status(ctx: Context, p: NodeStoragePath) -> Row:
    """Get a storage's state on a node, and its total, used and free bytes."""
    storages = ctx.service(Storages)
    return _state(await storages.state(storages.config().get(p.storage)))


def _stored(entry: StorageEntry, keys: KeyChange) -> Stored:
    stored = Stored(storage=entry.id, type=entry.type)
    if keys.generated:
        stored["config"] = {"encryption-key": keys.generated}
    return stored


def _test_failed(entry: StorageEntry, node: str, failure: str) -> StorageError:
    """Returns the error that refuses a new storage."""
    reason = re.sub(rf"^(unable to activate )?storage '{re.escape(entry.id)}': ", "", failure)
    reason = reason.replace(f"run 'pvesm set {entry.id} --is_mountpoint 0'", "give '--is_mountpoint 0'")
    return StorageError(
        f"storage '{entry.id}' was not added, because its test on node '{node}' failed: {reason}; "
        "to add it without a test, give '--disable 1'"
    ).because(ErrorCode.STORAGE_TEST_FAILED, storage=entry.id, node=node, reason=reason)


def _destination(entry: StorageEntry) -> dict[str, object]:
    """Returns the settings that decide which server gets a storage's passwords."""
    mount_options = entry.options.get("options", "").split(",")
    keys = ("server", "port", "repository", "fingerprint", "skip-cert-verification")
    return {key: entry.options.get(key) for key in keys} | {
        "options": sorted(text for text in mount_options if text.partition("=")[0].lower() in _REDIRECTING)
    }


def _secret_operations(entry: StorageEntry, secrets: Mapping[str, str]) -> list[Operation]:
    """Returns the store operations that save new secrets. Raises ``ParameterError``."""
    declared = {secret.key: secret for secret in entry.kind.secrets}
    for name, text in secrets.items():
        if name not in declared or not all(entry.options.get(key) for key in declared[name].needs):
            raise _unexpected_secret_error(name)
        if not (re.sub(r"[\t\r\n]", "", text) if declared[name].multiline else text).isprintable():
            raise ParameterError({name: "it contains a control character"})
    return [
        operation
        for name, text in secrets.items()
        for operation in put_password(entry.id, text, name, bare=declared[name].bare)
    ]


def _unexpected_secret_error(name: str) -> ParameterError:
    """Returns the error for a password setting ``name`` that the storage does not accept.

    The message lists the kinds of storage that accept this setting.
    """
    descriptions = [
        " with ".join((f"a {kind.type} storage", *(f"a '{key}'" for key in secret.needs)))
        for kind in KINDS.values()
        for secret in kind.secrets
        if secret.key == name
    ]
    return ParameterError({name: f"only {' and '.join(descriptions)} can have a {name}"})


def _with_earlier_password(ctx: Context, entry: StorageEntry, secrets: dict[str, str]) -> dict[str, str]:
    """Returns a new storage's secrets. Without a password, its repository gets the one that it had before."""
    if secrets.get("password") or not entry.kind.takes_password(entry):
        return secrets
    password = old_keys.newest(ctx.store, old_keys.place_of(entry)).password
    return {**secrets, "password": password} if password else secrets


def _check_password(entry: StorageEntry, password: str) -> None:
    """Raise ``ParameterError`` if an encrypted storage can't have this password, which may be empty."""
    if entry.kind.takes_password(entry) and not password:
        message = f"a {entry.type} storage needs a password, which encrypts its backups"
        raise ParameterError({"password": f"{message}; keep a copy in a safe place"})
    if entry.kind.encrypted and password and not entry.kind.takes_password(entry):
        message = f"storage '{entry.id}' keeps a password of its own in its folder"
        raise ParameterError({"password": f"{message}; leave this one out"})


def _formats(storages: Storages, entry: StorageEntry) -> Row:
    """Returns the fields of an API response that list a storage's image formats.

    The result is empty if the storage can't hold disks, or can't be used on this node.
    """
    try:
        formats = storages.open(entry).capabilities.formats
    except StorageError:
        formats = ()
    if not formats:
        return {}
    default = entry.options.get("format", formats[0])
    return {"formats": {"supported": list(formats), "default": default}, "select_existing": False}


def _row(ctx: Context, entry: StorageEntry) -> Row:
    file = ctx.store.read(FILE)
    row: Row = {"storage": entry.id, "type": entry.type, **entry.options}
    row |= {
        key: is_on(entry.options[key]) for key in entry.options if key in BOOLEANS or key in OTHER_BOOLEANS
    }
    row |= {
        key: int(text)
        for key, text in entry.options.items()
        if key in NUMBERS and re.fullmatch(r"-?[0-9]+", text)
    }
    row["content"] = ",".join(entry.content)
    return {**row, "digest": file.digest} if file else row


def _state(state: StorageState) -> Row:
    entry, space = state.entry, state.status
    row: Row = {
        "type": entry.type,
        "content": ",".join(entry.content),
        "enabled": not entry.disabled,
        "shared": entry.shared,
        "active": space is not None and not state.error,
        "total": space.total if space else 0,
        "used": space.used if space else 0,
        "avail": space.avail if space else 0,
    }
    if space and space.total:
        row["used_fraction"] = space.used / space.total
    if state.error:
        row["error"] = state.error
    if entry.notice:
        row["notice"] = entry.notice
    return row


def _text(value: Any) -> str:
    return str(int(value)) if isinstance(value, bool) else str(value)

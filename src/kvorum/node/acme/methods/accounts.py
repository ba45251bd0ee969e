"""The API methods for ACME accounts, and for what a CA says about itself."""

from __future__ import annotations

import asyncio
import re
from dataclasses import replace
from typing import Annotated, Any, NotRequired, TypedDict
from urllib.parse import urlsplit

import msgspec
from pydantic import AfterValidator, Field

from kvorum.api.declaration import (
    Boolean,
    Command,
    Context,
    LoggedIn,
    NoParameters,
    Parameters,
    Privilege,
    RootOnly,
    SchemaPattern,
    TaskLog,
    Work,
    list_of,
    method,
    split_list,
)
from kvorum.core import task_lines
from kvorum.core.connection_errors import excerpt
from kvorum.core.dependents import Affects, SubjectType
from kvorum.core.errors import Conflict, KvorumError, NoQuorum, ParameterError
from kvorum.node.acme import accounts, request
from kvorum.node.acme.accounts import DIRECTORIES, FILE, Account
from kvorum.node.acme.authority import connected, new_key
from kvorum.node.acme.methods.models import Name
from kvorum.node.acme_domains import DEFAULT_ACCOUNT
from kvorum.store import Edit, edit_files

_PATH = "/cluster/acme/account"
_MAIL = r"[^\s@,;]+@[^\s@,;]+"
_MAX_QUESTIONS = 4
_questions: set[object] = set()
"""The running requests for a CA's description. Each has a process, and every user may make one."""


def _directory(text: str) -> str:
    parts = urlsplit(text)
    if parts.scheme not in ("http", "https") or not parts.hostname or not re.fullmatch(r"[!-~]+", text):
        raise ValueError("is not the URL of a directory, such as https://ca.example.com/acme/directory")
    if parts.username is not None:
        raise ValueError("must not contain a user name or a password")
    return text


def _contact(text: str) -> str:
    if not re.fullmatch(list_of(_MAIL), text):
        raise ValueError(f"'{text}' is not a list of mail addresses")
    return text


Url = Annotated[str, Field(max_length=2048), AfterValidator(_directory), SchemaPattern("https?://.*")]
Contact = Annotated[str, Field(max_length=2048), AfterValidator(_contact), SchemaPattern(list_of(_MAIL))]
_CONTACT = "The mail addresses at which the CA reaches you, separated by commas."


class Directory(Parameters):
    directory: Url = Field(description="The URL of the CA's ACME directory.")


class Named(Parameters):
    name: Name = Field(DEFAULT_ACCOUNT, description="The account's name in this cluster.")


class Registration(Named):
    contact: Contact = Field(description=_CONTACT)
    directory: Url = Field(
        next(iter(DIRECTORIES.values())),
        description="The URL of the CA's ACME directory. The command asks for it.",
    )
    tos_url: str | None = Field(
        None,
        max_length=2048,
        description="The URL of the CA's terms of service, which you accept by naming it. The command asks.",
    )
    eab_kid: str | None = Field(
        None,
        alias="eab-kid",
        max_length=1024,
        description="The key id of your account at a CA that needs external account binding.",
    )
    eab_hmac_key: str | None = Field(
        None, alias="eab-hmac-key", max_length=1024, description="The HMAC key for that key id, in base64."
    )


class Update(Named):
    contact: Contact | None = Field(None, description=_CONTACT)


class Deactivation(Named):
    force: Boolean = Field(False, description="Remove the account here even if the CA can't deactivate it.")


class Listed(TypedDict):
    """An account."""

    name: str


class Details(TypedDict):
    """What the CA has last said about an account."""

    status: NotRequired[str]
    contact: NotRequired[list[str]]
    createdAt: NotRequired[str]
    orders: NotRequired[str]


class Information(TypedDict):
    """An account, without its key."""

    account: Details
    directory: str
    location: str
    tos: NotRequired[str]


class KnownDirectory(TypedDict):
    """A well-known CA."""

    name: str
    url: str


class Meta(TypedDict):
    """What a CA says about itself."""

    termsOfService: NotRequired[str]
    website: NotRequired[str]
    caaIdentities: NotRequired[list[str]]
    externalAccountRequired: NotRequired[bool]


@method("GET", "/cluster/acme/directories", permission=LoggedIn())
async def directories(ctx: Context, p: NoParameters) -> list[KnownDirectory]:
    """List well-known CAs and the URLs of their ACME directories. This contacts none of them."""
    return [{"name": name, "url": url} for name, url in DIRECTORIES.items()]


@method("GET", "/cluster/acme/meta", permission=Privilege("/", "Sys.Audit"), protected=True)
async def meta(ctx: Context, p: Directory) -> Meta:
    """Ask a CA for its terms of service, and whether it needs external account binding.

    A CA that is not well-known also needs Sys.Modify on /.
    """
    if p.directory not in DIRECTORIES.values():
        ctx.require("/", "Sys.Modify")  # the node would otherwise connect to any address for any user
    if len(_questions) >= _MAX_QUESTIONS:
        raise KvorumError("this node is already waiting for several CAs; try again in a moment")
    _questions.add(task := asyncio.current_task())
    try:
        async with connected(ctx.store, p.directory) as authority:
            return _meta(authority.meta)
    finally:
        _questions.discard(task)


@method("GET", "/cluster/acme/tos", permission=LoggedIn(), protected=True)
async def terms(ctx: Context, p: Directory) -> str | None:
    """Ask a CA for the URL of its terms of service. A CA that is not well-known needs Sys.Modify on /."""
    described: Meta = await meta(ctx, p)
    return described.get("termsOfService")


@method("GET", _PATH, permission=LoggedIn(), protected=True, commands=(Command("pvenode acme account list"),))
async def list_accounts(ctx: Context, p: NoParameters) -> list[Listed]:
    """List the names of the ACME accounts."""
    return [{"name": name} for name in accounts.names(ctx.store)]


@method(
    "GET",
    f"{_PATH}/{{name}}",
    permission=RootOnly(),
    protected=True,
    commands=(Command("pvenode acme account info", "name"),),
)
async def read_account(ctx: Context, p: Named) -> Information:
    """Get the CA, the contact and the status of an ACME account. This does not contact the CA."""
    account = accounts.read(ctx.store, p.name)
    result = Information(
        account=_fitting(account.account, Details), directory=account.directory, location=account.location
    )
    if account.tos:
        result["tos"] = account.tos
    return result


@method(
    "POST",
    _PATH,
    permission=RootOnly(),
    protected=True,
    task=True,
    commands=(Command("pvenode acme account register", "name", "contact"),),
)
async def register(ctx: Context, p: Registration) -> Work:
    """Register an account at a CA. All nodes can order their certificates with it."""
    path, hmac_key = FILE.format(name=p.name), _hmac_key(p)

    def check_free(edit: Edit) -> None:
        if edit.exists(path) or ctx.store.names(path):
            raise Conflict(f"the ACME account '{p.name}' already exists; choose another name")

    async def run(log: TaskLog) -> None:
        account = Account(p.directory, "", new_key()[1], tos=p.tos_url or None)
        log.line(f"Registering the account '{p.name}' at {p.directory}")
        async with connected(ctx.store, p.directory, log) as authority:
            _check_conditions(p, _meta(authority.meta))
            await authority.log_in(account)
            call = ("register", _mailto(p.contact), bool(p.tos_url), p.eab_kid or "", hmac_key)
            location, details = await authority.call("register the account", *call)

        def save(edit: Edit) -> None:
            check_free(edit)
            edit.write(path, replace(account, location=location, account=_fitting(details, Details)).text())

        await edit_files(ctx.store, save, who=ctx.identity.name)
        log.line(task_lines.result(f"The account's URL is {excerpt(location)}"))

    check_free(Edit(ctx.store))
    _check_quorum(ctx)
    return Work("acmeregister", p.name, run)


@method(
    "PUT",
    f"{_PATH}/{{name}}",
    permission=RootOnly(),
    protected=True,
    task=True,
    commands=(Command("pvenode acme account update", "name"),),
)
async def update(ctx: Context, p: Update) -> Work:
    """Change the contact of an ACME account. Without a contact, only fetch its status from the CA."""
    path, account = FILE.format(name=p.name), accounts.read(ctx.store, p.name)

    async def run(log: TaskLog) -> None:
        changes = {"contact": _mailto(p.contact)} if p.contact else {}
        details = await _change(ctx, account, "update the account", changes, log)

        def save(edit: Edit) -> None:
            if accounts.parse(p.name, edit.text(path)).key == account.key:
                edit.write(path, replace(account, account=dict(details)).text())

        await edit_files(ctx.store, save, who=ctx.identity.name)
        log.line(task_lines.result(f"The account '{p.name}' is {excerpt(details.get('status', 'updated'))}"))

    _check_quorum(ctx)
    return Work("acmeupdate" if p.contact else "acmerefresh", p.name, run)


@method(
    "DELETE",
    f"{_PATH}/{{name}}",
    permission=RootOnly(),
    protected=True,
    task=True,
    commands=(Command("pvenode acme account deactivate", "name"),),
    affects=Affects(SubjectType.ACME_ACCOUNT, "{name}"),
)
async def deactivate(ctx: Context, p: Deactivation) -> Work:
    """Deactivate an ACME account at its CA for good, and remove it. Its certificates stay valid."""
    if (file := ctx.store.read(FILE.format(name=p.name))) is None:
        raise KvorumError(f"the ACME account '{p.name}' does not exist")

    def remove(edit: Edit) -> None:
        edit.check_unchanged(file)
        edit.delete(file.path)

    async def run(log: TaskLog) -> None:
        try:
            account = accounts.parse(p.name, file.text)
            await _change(ctx, account, "deactivate the account", {"status": "deactivated"}, log)
        except KvorumError as error:
            if not p.force:
                raise KvorumError(f"{error}. The account stays; 'force' removes it all the same") from None
            log.warn(str(error))
        await edit_files(ctx.store, remove, who=ctx.identity.name)
        log.line(task_lines.result(f"The account '{p.name}' is removed"))
        if nodes := [n for n, each in request.valid_settings(ctx.store).items() if each.account == p.name]:
            log.warn(f"{', '.join(nodes)} can't renew a certificate before it has another account.")

    _check_quorum(ctx)
    return Work("acmedeactivate", p.name, run)


async def _change(
    ctx: Context, account: Account, purpose: str, changes: dict[str, Any], log: TaskLog
) -> Details:
    async with connected(ctx.store, account.directory, log) as authority:
        await authority.log_in(account)
        details: Details = _fitting(await authority.call(purpose, "update", changes), Details)
        return details


def _check_quorum(ctx: Context) -> None:
    """The CA must not change an account whose file this node could not change afterwards."""
    if not ctx.store.membership.quorate:
        raise NoQuorum("this node has no quorum, so it could not save a change of the account")


def _check_conditions(p: Registration, meta: Meta) -> None:
    if (url := meta.get("termsOfService")) and not p.tos_url:
        raise KvorumError(f"the CA has terms of service; read {excerpt(url)}, and pass that URL as 'tos_url'")
    if meta.get("externalAccountRequired") and not p.eab_kid:
        raise KvorumError("the CA needs external account binding; pass its 'eab-kid' and 'eab-hmac-key'")


def _hmac_key(p: Registration) -> str:
    """Returns the key in the form of RFC 8555. CAs hand out both alphabets of base64."""
    key = (p.eab_hmac_key or "").strip().rstrip("=").translate(str.maketrans("+/", "-_"))
    if bool(p.eab_kid) != bool(key):
        missing = "eab-hmac-key" if p.eab_kid else "eab-kid"
        raise ParameterError({missing: "external account binding needs both the key id and the HMAC key"})
    if not re.fullmatch(r"[A-Za-z0-9_-]*", key) or len(key) % 4 == 1:
        raise ParameterError({"eab-hmac-key": "is not in base64; copy it again from the CA"})
    return key


def _mailto(contact: str) -> list[str]:
    return [f"mailto:{address.removeprefix('mailto:')}" for address in split_list(contact)]


def _meta(document: object) -> Meta:
    result: Meta = _fitting(document, Meta)
    return result


def _fitting(document: object, shape: type) -> Any:
    """Returns those fields of a CA's answer that ``shape`` declares, if they have the declared types."""
    result: dict[str, Any] = {}
    for key, value in document.items() if isinstance(document, dict) else ():
        try:
            result |= msgspec.convert({key: value}, shape)
        except msgspec.ValidationError:
            continue
    return result

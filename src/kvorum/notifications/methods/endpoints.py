"""API methods that list, add, change and remove the targets of notifications, for each type of target."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from dataclasses import dataclass
from typing import Annotated, Any, Literal

from pydantic import AfterValidator, Field

from kvorum.api.declaration import (
    Context,
    Fields,
    NoParameters,
    Parameters,
    Requirement,
    SchemaPattern,
    method,
)
from kvorum.api.declaration.result_schema import TROUBLE
from kvorum.core.error_codes import ErrorCode
from kvorum.core.errors import KvorumError, ParameterError
from kvorum.core.stored_secrets import MASK, require_again
from kvorum.notifications import presets, webhook
from kvorum.notifications.configuration import SECRETS, Configuration, Entry, Origin
from kvorum.notifications.mail import checked_address
from kvorum.notifications.methods.models import (
    AUDIT,
    CONNECT,
    MODIFY,
    READ,
    Changed,
    Common,
    Line,
    Lines,
    Named,
    Row,
    check_required,
    each,
    find,
    may_connect,
    row,
    settings,
    with_digest,
    write,
)
from kvorum.notifications.notifier import configuration
from kvorum.notifications.senders import PORTS


def _server(text: str) -> str:
    if any(character in text for character in " /@"):
        raise ValueError(f"'{text}' is not a server; write its name or address, such as 'mail.example.com'")
    return text


def _url(text: str) -> str:
    if not text.startswith(("http://", "https://")):
        raise ValueError("must start with 'https://' or 'http://'")
    return text


Address = Annotated[Line, AfterValidator(checked_address)]
Server = Annotated[Line, AfterValidator(_server), SchemaPattern(r"[^\s/@]+")]
Url = Annotated[Line, AfterValidator(_url), SchemaPattern(r"https?://\S*")]
Pairs = Annotated[Lines, each(webhook.parse_name_value)]
Encoded = Annotated[Line, AfterValidator(lambda text: (webhook.decoded(text) and text) or text)]
Port = Annotated[int, Field(ge=1, le=65535)]
Mode = Literal["insecure", "starttls", "tls"]
Verb = Literal["post", "put", "get"]
_MASKS = {"url": f"https://{MASK}", "server": f"https://{MASK}", "body": webhook.encoded(MASK)}
_SERVER = "The name or address of the mail server, such as mail.example.com."


class Mail(Common):
    """The parameters that sendmail and SMTP targets have in common."""

    author: Line | None = Field(
        None, description="The name that mails show as their sender, next to the address."
    )
    mailto: Annotated[Lines, each(checked_address)] | None = Field(
        None, description="The e-mail addresses to which notifications are sent."
    )
    mailto_user: Lines | None = Field(
        None,
        alias="mailto-user",
        description="Users, such as max@pve, who get the mail at their configured address.",
    )


class Sendmail(Mail):
    from_address: Address | None = Field(
        None,
        alias="from-address",
        description=(
            "The address that mails come from. Default: the cluster's option 'email_from', or else root at "
            "the node's host name."
        ),
    )


class SendmailChange(Changed, Sendmail):
    pass


class SmtpSettings(Mail):
    mode: Mode | None = Field(
        None,
        description=(
            "How the connection is encrypted: from the start (tls, the default), after STARTTLS (starttls), "
            "or not at all (insecure)."
        ),
    )
    username: Line | None = Field(
        None,
        description="The user name for the login to the mail server. Without it, Kvorum does not log in.",
    )
    password: Line | None = Field(
        None, description="The password that belongs to 'username'. The API never returns it."
    )
    port: Port | None = Field(
        None, description="The mail server's port. Default: 465 (tls), 587 (starttls) or 25 (insecure)."
    )


class Smtp(SmtpSettings):
    server: Server = Field(description=_SERVER)
    from_address: Address = Field(alias="from-address", description="The address that mails come from.")


class SmtpChange(Changed, SmtpSettings):
    server: Server | None = Field(None, description=_SERVER)
    from_address: Address | None = Field(
        None, alias="from-address", description="The address that mails come from."
    )


class Gotify(Common):
    server: Url = Field(description="The Gotify server's URL, to which Kvorum appends /message.")
    token: Line = Field(
        description="The token of the Gotify application to post as. The API never returns it."
    )


class GotifyChange(Changed, Common):
    server: Url | None = Field(None, description="The Gotify server's URL, to which Kvorum appends /message.")
    token: Line | None = Field(
        None, description="The token of the Gotify application to post as. The API never returns it."
    )


class WebhookSettings(Common):
    header: Pairs | None = Field(
        None,
        description=(
            "The request's HTTP headers, each as name=NAME,value=BASE64. A value may contain templates. A "
            "name without a value keeps its existing value."
        ),
    )
    body: Encoded | None = Field(
        None,
        description=(
            "The request's body, encoded in base64. It may contain templates, such as {{ message }}. "
            "Default: the notification as JSON."
        ),
    )
    secret: Pairs | None = Field(
        None,
        description=(
            "Values that templates can use as {{ secrets.NAME }}, each as name=NAME,value=BASE64. A name "
            "without a value keeps its existing secret."
        ),
    )


class Webhook(WebhookSettings):
    method: Verb = Field(description="The HTTP method of the request that delivers a notification.")
    url: Url = Field(description="The http or https URL that receives the request. It may contain templates.")


class WebhookChange(Changed, WebhookSettings):
    method: Verb | None = Field(
        None, description="The HTTP method of the request that delivers a notification."
    )
    url: Url | None = Field(
        None, description="The http or https URL that receives the request. It may contain templates."
    )


@dataclass(frozen=True, slots=True)
class _Kind:
    name: str
    create: type[Parameters]
    change: type[Parameters]
    required: tuple[str, ...]
    list_permission: Requirement


_KINDS = (
    _Kind("sendmail", Sendmail, SendmailChange, (), READ),
    _Kind("smtp", Smtp, SmtpChange, ("server", "from-address"), READ),
    _Kind("gotify", Gotify, GotifyChange, ("server", "token"), AUDIT),
    _Kind("webhook", Webhook, WebhookChange, ("method", "url"), AUDIT),
)


def _declare(kind: _Kind) -> None:
    """Declare the API methods that list, read, create, change and delete the targets of one type."""
    path = f"/cluster/notifications/endpoints/{kind.name}"

    async def list_targets(ctx: Context, p: NoParameters) -> list[Row]:
        targets = configuration(ctx.store).targets.values()
        return [{**shown(ctx, entry), "origin": entry.origin} for entry in targets if entry.type == kind.name]

    async def read(ctx: Context, p: Named) -> Row:
        return with_digest(ctx, shown(ctx, find(configuration(ctx.store).targets, p.name, kind.name)))

    async def create(ctx: Context, p: Any) -> None:
        values = _unmasked(settings(p)[0], None)
        secrets = _pop_secrets(kind.name, values, None)
        _require_recipient(kind.name, values)
        warnings = _check_templates(values, secrets or ())
        await write(ctx, lambda config: config.created(kind.name, p.name, values, secrets or ()))
        ctx.warnings.extend(warnings)

    async def change(ctx: Context, p: Any) -> None:
        warnings: list[str] = []

        def edit(config: Configuration) -> Configuration:
            values, deleted = settings(p)
            check_required(kind.required, deleted)
            target = find(config.targets, p.name, kind.name)
            values = _unmasked(values, target)
            if target.get(presets.OPTION) and (unused := sorted(values.keys() & {"body", "header"})):
                raise ParameterError(
                    dict.fromkeys(unused, "has no effect, because a preset writes the requests")
                )
            if deleted & {"mailto", "mailto-user"}:
                _require_recipient(kind.name, dict(target.section.changed(values, deleted).options))
            kept = _kept_secrets(target, values, deleted)
            secrets = _pop_secrets(kind.name, values, target)
            if SECRETS.get(kind.name) in deleted:
                secrets = ()
            warnings[:] = _check_templates(values, target.secrets() if secrets is None else secrets)
            changed = config.changed(target, values, deleted, secrets)
            require_again(
                _destination(target),
                _destination(changed.targets[p.name]),
                kept,
                by_root=ctx.identity.is_root,
            )
            return changed

        await write(ctx, edit, p.digest)
        ctx.warnings.extend(warnings)

    async def delete(ctx: Context, p: Named) -> None:
        await write(ctx, lambda config: _without_target(config, p.name, kind.name))

    preset = {presets.OPTION: str | None} if kind.name == "webhook" else {}
    fields = Fields(
        {"name": str, "origin": Origin | None, "digest": str | None, **preset},
        kind.create,
        hidden=("password", "token"),
    )
    shown_row: Any = Annotated[Row, fields, TROUBLE]
    read.__annotations__["return"], list_targets.__annotations__["return"] = shown_row, list[shown_row]
    create.__annotations__["p"], change.__annotations__["p"] = kind.create, kind.change
    for verb, route, handler, permission, summary in (
        ("GET", path, list_targets, kind.list_permission, f"List the targets of the type {kind.name}."),
        ("GET", f"{path}/{{name}}", read, READ, f"Get the settings of one {kind.name} target."),
        ("POST", path, create, CONNECT, f"Create a notification target of the type {kind.name}."),
        ("PUT", f"{path}/{{name}}", change, CONNECT, f"Change the settings of one {kind.name} target."),
        (
            "DELETE",
            f"{path}/{{name}}",
            delete,
            MODIFY,
            f"Delete one {kind.name} target that no matcher uses.",
        ),
    ):
        handler.__doc__ = summary
        typed_handler: Callable[[Context, Any], Awaitable[Any]] = handler
        method(verb, route, permission=permission, protected=True)(typed_handler)


def shown(ctx: Context, target: Entry) -> Row:
    """Returns a target as the API shows it.

    The values of secrets are left out. For a webhook, the names of its secrets are listed. People also write
    tokens into a URL, a header or the body, so only those who may change the target get these.
    """
    result = row(target)
    if target.type == "webhook" and target.secrets():
        result["secret"] = webhook.names(target.secrets())
    if target.type in ("gotify", "webhook") and not may_connect(ctx):
        result |= {key: mask for key, mask in _MASKS.items() if key in result}
        if "header" in result:
            result["header"] = webhook.names(target.all("header"))
    return result


def _unmasked(values: Mapping[str, Any], target: Entry | None) -> dict[str, Any]:
    """Returns new settings with the target's stored values in place of what ``shown`` has hidden."""
    result = dict(values)
    for key in (key for key, mask in _MASKS.items() if values.get(key) == mask):
        if target is None or not target.get(key):
            raise ParameterError({key: "is a mask that stands for no stored value; give the value"})
        result[key] = target.get(key)
    if "header" in values and target is not None:
        stored = dict(zip(webhook.names(target.all("header")), target.all("header"), strict=True))
        result["header"] = tuple(stored.get(text, text) for text in values["header"])
    return result


def _without_target(config: Configuration, name: str, type: str) -> Configuration:
    """Returns the configuration without a target. Raises ``KvorumError`` if the target must stay."""
    target = find(config.targets, name, type)
    if target.origin == "builtin":
        raise KvorumError(f"target '{name}' is built in and can't be removed; set 'disable' instead")
    if target.origin == "user-created" and (own := config.problems_matcher(name)) is not None:
        config = config.without(own)
        target = config.targets[name]
    matchers = [other for other, matcher in config.matchers.items() if name in matcher.all("target")]
    if matchers and target.origin == "user-created":
        message = f"matcher '{matchers[0]}' uses target '{name}'; remove the target there first"
        raise KvorumError(message).because(ErrorCode.TARGET_IN_USE, target=name, matcher=matchers[0])
    return config.without(target)


def _check_templates(values: Mapping[str, Any], secrets: Sequence[str]) -> list[str]:
    """Returns the warnings about a webhook's new templates. Raises ``ParameterError`` for an error in one."""
    warnings = []
    for key in webhook.TEMPLATES:
        given = values.get(key, ())
        for value in (given,) if isinstance(given, str) else given:
            try:
                found = webhook.template_warnings(key, value, [webhook.name_of(text) for text in secrets])
            except ValueError as error:
                raise ParameterError({key: str(error)}) from None
            warnings += [f"{key}: {warning}" for warning in found]
    return warnings


def _destination(target: Entry) -> dict[str, str]:
    """Returns the settings that decide who can read a target's secrets."""
    if target.type == "smtp":
        mode = target.get("mode", "tls").lower()
        return {
            "server": target.get("server"),
            "mode": mode,
            "port": target.get("port", str(PORTS.get(mode))),
        }
    # The whole URL counts, because on a public service another path belongs to somebody else.
    hosts = [text for text in target.all("header") if webhook.name_of(text).lower() == "host"]
    return {"server": target.get("server").rstrip("/"), "url": target.get("url"), "header": " ".join(hosts)}


def _kept_secrets(target: Entry, values: Mapping[str, Any], deleted: Collection[str]) -> list[str]:
    """Returns the parameter for a target's secrets if a change keeps one of the stored ones."""
    if not target.secrets() or (key := SECRETS[target.type]) in deleted:
        return []
    given = values.get(key)
    names_one = isinstance(given, tuple) and any(webhook.parse_name_value(text)[1] is None for text in given)
    return [key] if given is None or names_one else []


def _pop_secrets(type: str, values: dict[str, Any], target: Entry | None) -> tuple[str, ...] | None:
    """Remove the secrets from ``values``. Returns the secrets, or ``None`` if there are none."""
    secrets = values.pop(SECRETS.get(type, ""), None)
    if secrets is None or isinstance(secrets, str):
        return None if secrets is None else (secrets,)
    existing = {webhook.name_of(text): text for text in target.secrets()} if target is not None else {}
    texts = []
    for text in secrets:
        name, value = webhook.parse_name_value(text)
        if value is None and name not in existing:
            raise ParameterError({"secret": f"secret '{name}' has no value; write name={name},value=BASE64"})
        texts.append(existing[name] if value is None else text)
    return tuple(texts)


def _require_recipient(type: str, values: dict[str, Any]) -> None:
    if type in ("sendmail", "smtp") and not (values.get("mailto") or values.get("mailto-user")):
        raise ParameterError({"mailto": "is missing; set an address, or a user in 'mailto-user'"})


for _kind in _KINDS:
    _declare(_kind)

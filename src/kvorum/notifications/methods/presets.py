"""API methods that set up a target for a known service, and send the cluster's problems to a target."""

from __future__ import annotations

from typing import NotRequired, TypedDict

from pydantic import Field

from kvorum.api.declaration import Boolean, Command, Context, NoParameters, method
from kvorum.core.errors import KvorumError, ParameterError
from kvorum.notifications import presets, webhook
from kvorum.notifications.configuration import Configuration
from kvorum.notifications.methods.endpoints import Mode, Port
from kvorum.notifications.methods.models import CONNECT, MODIFY, USE, Line, Named, find, write
from kvorum.notifications.presets import PRESETS, PresetName

_PATH = "/kvorum/cluster/notifications"


class InputRow(TypedDict):
    """A parameter that a preset takes."""

    name: str
    required: bool
    secret: bool
    default: NotRequired[str]


class PresetRow(TypedDict):
    """A preset, and its parameters in the order in which a form should ask for them."""

    preset: PresetName
    inputs: list[InputRow]


class NewTarget(Named):
    preset: PresetName = Field(description="The service that gets the notifications.")
    topic: Line | None = Field(
        None, description="ntfy: the topic. Whoever knows it can read it, so choose one that nobody guesses."
    )
    server: Line | None = Field(
        None,
        description="ntfy, telegram: the server's URL; default: the public service. mail: the mail server.",
    )
    token: Line | None = Field(None, description="telegram: the bot's token. ntfy: an optional access token.")
    chat: Line | None = Field(None, description="telegram: the chat's id, or a channel as @NAME.")
    url: Line | None = Field(None, description="discord, slack: the webhook's URL. It is kept secret.")
    mailto: Line | None = Field(None, description="mail: the address that gets the notifications.")
    password: Line | None = Field(None, description="mail: the password for the mail server.")
    username: Line | None = Field(None, description="mail: the login. Default, with a password: 'mailto'.")
    port: Port | None = Field(None, description="mail: the server's port. Default: that of the mode.")
    mode: Mode | None = Field(
        None, description="mail: the encryption. Default: starttls, or tls on port 465."
    )
    comment: Line | None = Field(None, max_length=4096, description="A one-line note about the target.")
    problems: Boolean | None = Field(
        None, description="Send all warnings and errors to the target. Default: yes, unless with 'replace'."
    )
    replace: Boolean = Field(False, description="Give an existing target these values, in place of its own.")


@method("GET", f"{_PATH}/presets", permission=USE)
async def list_presets(ctx: Context, p: NoParameters) -> list[PresetRow]:
    """List the services for which a target can be set up from a few values."""

    def row(each: presets.Input) -> InputRow:
        result = InputRow(name=each.name, required=each.required, secret=each.secret)
        return {**result, "default": each.default} if each.default else result

    return [PresetRow(preset=each.name, inputs=list(map(row, each.inputs))) for each in PRESETS.values()]


@method(
    "POST", f"{_PATH}/targets", permission=CONNECT, protected=True,
    commands=(Command("pvecm notifications add", "name", "preset"),),
)  # fmt: skip
async def add(ctx: Context, p: NewTarget) -> None:
    """Add a notification target for ntfy, Telegram, Discord, Slack or mail, and send the problems to it."""
    given = p.model_dump(exclude={"name", "preset", "comment", "problems", "replace"}, exclude_none=True)
    type, settings, plain = PRESETS[p.preset].target({name: str(value) for name, value in given.items()})
    secrets = list(plain.values())
    if type == "webhook":
        secrets = [f"name={name},value={webhook.encoded(value)}" for name, value in plain.items()]
        try:
            webhook.check_url(settings["url"])
        except KvorumError as error:
            raise ParameterError({"url" if p.url else "server": str(error)}) from None
    settings = {**settings, "comment": p.comment} if p.comment else settings

    def edit(config: Configuration) -> Configuration:
        if p.replace:  # no stored secret is kept, so none can go to a new address
            old = find(config.targets, p.name, type)
            kept = {"disable", *settings, *(("comment",) if p.comment is None else ())}
            config = config.changed(old, settings, old.section.options.keys() - kept, secrets)
        else:
            config = config.created(type, p.name, settings, secrets)
        wants_problems = not p.replace if p.problems is None else p.problems
        return config.with_problems_to(p.name) if wants_problems else config

    await write(ctx, edit)


@method("POST", f"{_PATH}/targets/{{name}}/problems", permission=MODIFY, protected=True)
async def send_problems(ctx: Context, p: Named) -> None:
    """Send all warnings and errors to a target. This adds a matcher, which is removed with the target."""

    def edit(config: Configuration) -> Configuration:
        if p.name not in config.targets:
            raise KvorumError(f"notification target '{p.name}' does not exist")
        return config.with_problems_to(p.name)

    await write(ctx, edit)

"""Defines the parameters, permissions and helper functions that the API methods for notifications share."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from typing import Annotated

from pydantic import AfterValidator, BeforeValidator, Field

from kvorum.api.declaration import AllOf, AnyOf, Boolean, Context, Parameters, Privilege
from kvorum.api.declaration.formats import TextList
from kvorum.core import plain_text
from kvorum.core.errors import KvorumError, ParameterError
from kvorum.notifications.configuration import (
    FILE,
    LISTS,
    MATCHER,
    MAX_NAME,
    PRIVATE_FILE,
    Configuration,
    Entry,
)
from kvorum.store import Edit, edit_files

Row = dict[str, object]
_ACL_PATH = "/mapping/notifications"
AUDIT = Privilege(_ACL_PATH, "Mapping.Audit")
MODIFY = Privilege(_ACL_PATH, "Mapping.Modify")
READ = AnyOf((MODIFY, AUDIT))
USE = AnyOf((MODIFY, AUDIT, Privilege(_ACL_PATH, "Mapping.Use")))
CONNECT = AllOf(
    (MODIFY, AnyOf((Privilege("/", "Sys.Audit", "Sys.Modify"), Privilege("/", "Sys.AccessNetwork"))))
)
"""The permission to create or change a notification target.

``MODIFY`` alone is not enough, because a target makes the nodes connect to another server.
"""


def may_connect(ctx: Context) -> bool:
    """Returns whether the caller has the permission ``CONNECT``."""
    is_admin = ctx.allowed("/", "Sys.Audit") and ctx.allowed("/", "Sys.Modify")
    return ctx.allowed(_ACL_PATH, "Mapping.Modify") and (is_admin or ctx.allowed("/", "Sys.AccessNetwork"))


def _one_line(text: str) -> str:
    if any(ord(character) < 32 for character in text) or plain_text.stripped(text) != text:
        raise ValueError("must be a single line without spaces at the start or end")
    return text


def _as_tuple(value: object) -> object:
    return (value,) if isinstance(value, str) else value


def each(check: Callable[[str], object]) -> AfterValidator:
    """Returns a validator that checks each text of a list."""

    def checked(texts: tuple[str, ...]) -> tuple[str, ...]:
        for text in texts:
            check(text)
        return texts

    return AfterValidator(checked)


Line = Annotated[str, AfterValidator(_one_line)]
Lines = Annotated[tuple[Line, ...], BeforeValidator(_as_tuple)]
"""An array parameter whose items may contain commas and spaces.

A parameter with a ``-list`` format, in contrast, is split at these characters.
"""
Name = Annotated[
    str,
    Field(
        max_length=MAX_NAME,
        pattern=r"^[A-Za-z][\w.-]+$",
        description="The name of the target or matcher, such as 'mail-to-admins'.",
    ),
]


class Named(Parameters):
    name: Name


class Common(Named):
    """The parameters of both targets and matchers."""

    comment: Line | None = Field(
        None, max_length=4096, description="A one-line note about the target or matcher."
    )
    disable: Boolean | None = Field(
        None, description="Keep the target or matcher, but don't use it for notifications."
    )


class Changed(Parameters):
    """The parameters that every update of a target or matcher accepts."""

    delete: TextList = Field((), description="The names of the settings to remove, separated by commas.")
    digest: str | None = Field(
        None,
        max_length=64,
        description="Refuse the change if notifications.cfg no longer has this SHA-1 digest.",
    )


def settings(p: Parameters) -> tuple[dict[str, str | tuple[str, ...]], set[str]]:
    """Convert API parameters to settings for notifications.cfg.

    Returns the settings to write, and the names of the settings to remove. A setting is removed if it is
    listed in ``delete``, or if its parameter is empty.
    """
    values: dict[str, str | tuple[str, ...]] = {}
    deleted = set(getattr(p, "delete", ()))
    for name, value in p.model_dump(by_alias=True, exclude_none=True).items():
        if name in ("name", "delete", "digest"):
            continue
        if value in ("", ()):
            deleted.add(name)
        elif isinstance(value, tuple):
            values[name] = value
        else:
            values[name] = str(int(value)) if isinstance(value, bool) else str(value)
    if conflicts := sorted(deleted & values.keys()):
        raise ParameterError(dict.fromkeys(conflicts, "can't be set and deleted at the same time"))
    return values, deleted


def row(entry: Entry) -> Row:
    """Returns a target or matcher as the API shows it, without secrets."""
    result: Row = {"name": entry.name}
    for key, value in entry.section.options.items():
        if key in LISTS:
            result[key] = list(entry.all(key))
        elif key in ("disable", "invert-match"):
            result[key] = entry.flag(key)
        else:
            result[key] = int(value) if key == "port" and value.isdigit() else value
    return result


def find(entries: Mapping[str, Entry], name: str, type: str) -> Entry:
    """Returns the entry called ``name``. Raises ``KvorumError`` if it is missing or has another ``type``."""
    if (entry := entries.get(name)) is None or entry.type != type:
        label = MATCHER if type == MATCHER else f"{type} target"
        raise KvorumError(f"notification {label} '{name}' does not exist")
    return entry


def with_digest(ctx: Context, result: Row) -> Row:
    """Returns the row ``result`` with the digest of notifications.cfg added, if the file exists.

    A client can send the digest with an update. The update is then refused if the file has changed.
    """
    file = ctx.store.read(FILE)
    return {**result, "digest": file.digest} if file is not None else result


async def write(
    ctx: Context, edit: Callable[[Configuration], Configuration], digest: str | None = None
) -> None:
    """Apply ``edit`` to notifications.cfg and to the file with the targets' secrets.

    ``edit`` must look up its entry anew each time it is called. Raises ``Conflict`` if ``digest`` is given
    and does not match notifications.cfg.
    """

    def change(files: Edit) -> None:
        files.check_digest(FILE, digest)
        after = edit(Configuration.parse(files.text(FILE), files.text(PRIVATE_FILE)))
        files.update(FILE, after.file.render())
        files.update(PRIVATE_FILE, after.private.render())

    await edit_files(ctx.store, change, who=ctx.identity.name)


def check_required(names: Collection[str], deleted: Collection[str]) -> None:
    """Raise ``ParameterError`` if a required setting is removed."""
    if missing := sorted(set(names) & set(deleted)):
        raise ParameterError(dict.fromkeys(missing, "is required, so it can't be removed"))

"""The API methods that list, add, change and remove metric servers, and show their state."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Collection
from typing import Annotated, Literal, NotRequired, TypedDict

from pydantic import Field

from kvorum.api.declaration import Context, Fields, NoParameters, Parameters, Privilege, TextList, method
from kvorum.api.declaration.result_schema import TROUBLE
from kvorum.core.error_codes import CodedWarning, ErrorCode
from kvorum.core.errors import KvorumError, ParameterError
from kvorum.core.sections import Section, SectionFile
from kvorum.core.stored_secrets import require_again
from kvorum.monitoring.metrics import configuration, settings, states
from kvorum.monitoring.metrics.collector import Collector
from kvorum.monitoring.metrics.configuration import FILE, KEYS, SECRET_FILES, SECRETS, Server
from kvorum.monitoring.metrics.transport import DeliveryError, Transport
from kvorum.store import Edit, edit_files

_AUDIT, _MODIFY = Privilege("/", "Sys.Audit"), Privilege("/", "Sys.Modify")
_PATH = "/cluster/metrics/server"


class Named(Parameters):
    id: settings.Name


class Creation(Named, settings.Address, settings.Settings):
    type: settings.Type = Field(description="The kind of server.")


class Change(Named, settings.Settings):
    server: settings.Host | None = Field(None, description=settings.SERVER)
    port: settings.Port | None = Field(None, description=settings.PORT)
    delete: TextList = Field((), description="The names of the settings to remove, separated by commas.")
    digest: str | None = Field(
        None, max_length=64, description="Refuse the change if status.cfg no longer has this SHA-1 digest."
    )


ServerRow = Annotated[
    dict[str, object],
    Fields(
        {"id": str, "type": settings.Type, "digest": str | None, "kvorum-has-secret": bool | None},
        settings.Address,
        settings.Settings,
        hidden=tuple(SECRET_FILES),
    ),
    TROUBLE,
]


@method("GET", _PATH, permission=_AUDIT)
async def list_servers(ctx: Context, p: NoParameters) -> list[ServerRow]:
    """List the metric servers."""
    sections = configuration.entries(_file(Edit(ctx.store)))
    return [
        {**_row(sections[id]), "disable": configuration.is_disabled(sections[id])} for id in sorted(sections)
    ]


@method("GET", f"{_PATH}/{{id}}", permission=_AUDIT, protected=True)
async def read_server(ctx: Context, p: Named) -> ServerRow:
    """Get the settings of a metric server, without its token or headers."""
    files = Edit(ctx.store)
    section, file = _find(_file(files), p.id), files.original(FILE)
    secret = {"kvorum-has-secret": True} if configuration.secret_of(section, files.text) else {}
    return {**_row(section), **secret, "digest": file.digest if file else None}


@method("POST", f"{_PATH}/{{id}}", permission=_MODIFY, protected=True)
async def create_server(ctx: Context, p: Creation) -> None:
    """Add a metric server. It is saved only if it passes a test from this node, or is disabled."""
    values, _ = _changes(p, p.type, ())
    secret = values.pop(SECRETS.get(p.type, ""), "")

    def change(files: Edit) -> Server | None:
        file = _file(files)
        if any(section.id == p.id for section in file.sections):
            raise KvorumError(f"metric server '{p.id}' already exists")
        _delete_secrets(files, p.id)  # those of an entry that somebody has removed by hand
        return _write(files, file.with_section(p.type, p.id, values), p.id, secret)

    await _test_and_save(ctx, change)


@method("PUT", f"{_PATH}/{{id}}", permission=_MODIFY, protected=True)
async def change_server(ctx: Context, p: Change) -> None:
    """Change a metric server. The change is saved only if the server passes a test, or is disabled."""

    def change(files: Edit) -> Server | None:
        files.check_digest(FILE, p.digest)
        file = _file(files)
        before = _find(file, p.id)
        values, deleted = _changes(p, before.type, p.delete)
        key, stored = SECRETS.get(before.type, ""), configuration.secret_of(before, files.text)
        is_kept = bool(stored) and key not in values and key not in deleted
        secret = values.pop(key, stored if is_kept else "")
        after = configuration.GUARDS.changed(before, values, {*deleted, *SECRET_FILES})
        kept = [key] if is_kept else []
        require_again(_destination(before), _destination(after), kept, by_root=ctx.identity.is_root)
        return _write(files, file.replaced(before, after), p.id, secret)

    await _test_and_save(ctx, change)


@method("DELETE", f"{_PATH}/{{id}}", permission=_MODIFY, protected=True)
async def delete_server(ctx: Context, p: Named) -> None:
    """Remove a metric server and its secret. The figures that it has received stay there."""

    def change(files: Edit) -> None:
        file = _file(files)
        files.write(FILE, file.without(_find(file, p.id)).render())
        _delete_secrets(files, p.id)

    await edit_files(ctx.store, change, who=ctx.identity.name)


class StatusRow(TypedDict):
    """The deliveries of one node to one server. Times are in Unix seconds."""

    id: str
    node: str
    state: Literal["ok", "unconfirmed", "failing", "unknown", "offline"]
    """``unconfirmed`` means that UDP packets were sent, and that no refusal came back."""
    sent: NotRequired[int]
    """The number of readings since the server was changed or the node's pvedaemon started."""
    dropped: NotRequired[int]
    last_success: NotRequired[int]
    last_failure: NotRequired[int]
    error: NotRequired[str]
    """Why the last dropped reading was dropped."""


@method("GET", "/kvorum/cluster/metrics/status", permission=_AUDIT)
async def server_status(ctx: Context, p: NoParameters) -> list[StatusRow]:
    """List for each enabled metric server and each node whether the figures arrive, and the last error."""
    store, rows = ctx.store, []
    published = {node: states.decode(data) for node, data in store.published(states.KEY).items()}
    for id, section in sorted(configuration.entries(_file(Edit(store))).items()):
        for node in (
            () if configuration.is_disabled(section) else sorted({store.node, *store.membership.nodes})
        ):
            row, state = StatusRow(id=id, node=node, state="unknown"), published.get(node, {}).get(id)
            if node != store.node and not store.membership.is_online(node):
                row["state"] = "offline"
            elif state is not None and (state.sent or state.dropped):
                row["state"] = "failing" if state.failures else "unconfirmed" if _is_udp(section) else "ok"
                row["sent"], row["dropped"] = state.sent, state.dropped
                if state.sent:
                    row["last_success"] = state.last_success
                if state.dropped:
                    row["last_failure"], row["error"] = state.last_failure, state.error
            rows.append(row)
    return rows


def _file(files: Edit) -> SectionFile:
    return configuration.parse(files.text(FILE))


def _find(file: SectionFile, id: str) -> Section:
    if (section := configuration.entries(file).get(id)) is None:
        raise KvorumError(f"metric server '{id}' does not exist")
    return section


def _row(section: Section) -> dict[str, object]:
    return {"id": section.id, "type": section.type, **configuration.valid_values(section)}


def _is_udp(section: Section) -> bool:
    return configuration.protocol_of(section) == "udp"


def _destination(section: Section) -> dict[str, object]:
    """Returns the settings that decide who can read an entry's secret. Invalid ones count as written."""
    with contextlib.suppress(ParameterError):
        return configuration.server_of(section, "").destination
    return {key: value for key, value in section.options.items() if key not in ("disable", *SECRET_FILES)}


def _changes(p: Parameters, type: str, delete: Collection[str]) -> tuple[dict[str, str], set[str]]:
    """Returns the settings to write and those to remove. An empty value removes its setting."""
    given = p.model_dump(by_alias=True, exclude_none=True, exclude={"id", "type", "delete", "digest"})
    texts = {key: str(int(value) if isinstance(value, bool) else value) for key, value in given.items()}
    values = {key: text for key, text in texts.items() if text}
    errors = dict.fromkeys(values.keys() - KEYS[type], f"a server of the type {type} has no such setting")
    errors |= dict.fromkeys(values.keys() & delete, "can't be set and deleted at the same time")
    errors |= dict.fromkeys({"server", "port"}.intersection(delete), "is required, so it can't be removed")
    if errors:
        raise ParameterError(dict(sorted(errors.items())))
    return values, {*delete, *(texts.keys() - values.keys())}


def _delete_secrets(files: Edit, id: str) -> None:
    for template in SECRET_FILES.values():
        files.delete(template.format(name=id))


def _write(files: Edit, file: SectionFile, id: str, secret: str) -> Server | None:
    """Write the file and an entry's secret. Returns the entry's server, or ``None`` if it is disabled."""
    files.write(FILE, file.render())
    section = _find(_file(files), id)
    if path := configuration.secret_path(section):
        if secret:
            files.update(path, f"{secret}\n")
        else:
            files.delete(path)
    return None if configuration.is_disabled(section) else configuration.server_of(section, secret)


async def _test_and_save(ctx: Context, change: Callable[[Edit], Server | None]) -> None:
    """Make a change on trial, send a few figures to the server that results, and then make it for good."""
    if (server := change(Edit(ctx.store))) is not None:
        try:
            await Transport(server).send(ctx.service(Collector).sample())
        except DeliveryError as error:
            reason, advice = str(error).rstrip("."), "Correct the settings, or save it as disabled."
            refusal = KvorumError(f"metric server '{server.id}' was not saved: {reason}. {advice}")
            raise refusal.because(ErrorCode.METRIC_SERVER_REFUSED, server=server.id, reason=reason) from None
    await edit_files(ctx.store, change, who=ctx.identity.name)
    if server is not None and server.protocol == "udp":
        text = (
            f"UDP has no answers, so the test shows only that '{server.host}' did not refuse the packets. "
            "Check on the server that the figures arrive."
        )
        ctx.warnings.append(CodedWarning(text, ErrorCode.METRIC_SERVER_UNTESTED.cause(host=server.host)))

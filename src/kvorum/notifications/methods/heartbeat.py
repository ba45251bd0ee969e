"""The API methods that set up the heartbeat, and show whether it is called."""

from __future__ import annotations

from typing import Literal, NotRequired, TypedDict
from urllib.parse import urlsplit

from pydantic import Field

from kvorum.api.declaration import Command, Context, NoParameters, Parameters, method
from kvorum.core.errors import KvorumError, ParameterError
from kvorum.core.features import TODAYS_FORMS
from kvorum.notifications import heartbeat
from kvorum.notifications.cluster_files import HEARTBEAT_FILE
from kvorum.notifications.methods.models import CONNECT, MODIFY, USE, Line
from kvorum.notifications.senders import Senders
from kvorum.store import Edit, edit_files
from kvorum.store.node_versions import need_feature

_PATH = "/kvorum/cluster/notifications/heartbeat"

HeartbeatStatus = TypedDict(
    "HeartbeatStatus",
    {
        "state": Literal["off", "silent", "ok", "withheld", "failing"],
        "server": NotRequired[str],
        "node": NotRequired[str],
        "last-success": NotRequired[int],
        "error": NotRequired[str],
        "withheld-for": NotRequired[str],
    },
)


class NewHeartbeat(Parameters):
    url: Line = Field(
        max_length=2048, description="The URL that the monitoring service has given you. It is kept secret."
    )


@method(
    "GET", _PATH, permission=USE, protected=True,
    commands=(Command("pvecm heartbeat status", output="key value"),),
)  # fmt: skip
async def status(ctx: Context, p: NoParameters) -> HeartbeatStatus:
    """Get whether the cluster calls its heartbeat's URL.

    The state is 'withheld' while an error is not acknowledged, and 'silent' if no node calls, as without
    quorum. Of the URL, only the server's name is shown.
    """
    if not (url := heartbeat.read_url(ctx.store)):
        return {"state": "off"}
    row: HeartbeatStatus = {"state": "silent", "server": _server(url)}
    if (found := heartbeat.published(ctx.store)) is None:
        return row
    row["node"], state = found
    if state.success_time:
        row["state"], row["last-success"] = "ok", int(state.success_time)
    if state.error:
        row["state"], row["error"] = "failing", state.error
    if state.withheld_for:
        row["state"] = "withheld"
        if ctx.allowed("/", "Sys.Audit"):
            row["withheld-for"] = ", ".join(state.withheld_for)
    return row


@method("POST", _PATH, permission=CONNECT, protected=True, commands=(Command("pvecm heartbeat set", "url"),))
async def set_url(ctx: Context, p: NewHeartbeat) -> None:
    """Call a URL twice a minute, while the cluster has quorum and no error that is not acknowledged.

    A monitoring service, such as Healthchecks or Uptime Kuma, raises the alarm when the calls stop. The URL
    is tried first, and is only saved if that works.
    """
    await need_feature(ctx.store, TODAYS_FORMS)
    try:
        await heartbeat.call(ctx.service(Senders), p.url)
    except KvorumError as error:
        raise ParameterError({"url": str(error)}) from None
    await edit_files(ctx.store, lambda edit: edit.update(HEARTBEAT_FILE, f"{p.url}\n"), who=ctx.identity.name)


@method("DELETE", _PATH, permission=MODIFY, protected=True, commands=(Command("pvecm heartbeat remove"),))
async def remove(ctx: Context, p: NoParameters) -> None:
    """Stop calling the heartbeat's URL, and forget it. Pause the monitoring service's check first."""

    def change(edit: Edit) -> None:
        if edit.exists(HEARTBEAT_FILE):
            edit.delete(HEARTBEAT_FILE)

    await edit_files(ctx.store, change, who=ctx.identity.name)


def _server(url: str) -> str:
    try:
        return urlsplit(url).hostname or ""
    except ValueError:  # the file was edited by hand
        return ""

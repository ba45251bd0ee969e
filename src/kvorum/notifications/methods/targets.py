"""API methods that list all targets of notifications, and send a test to one."""

from __future__ import annotations

import asyncio
from typing import Literal, NotRequired, TypedDict, cast

from kvorum.api.declaration import Command, Context, NoParameters, method
from kvorum.api.declaration.result_schema import Marked
from kvorum.notifications import presets
from kvorum.notifications.configuration import Origin
from kvorum.notifications.methods.models import USE, Named
from kvorum.notifications.notifier import Notifier, configuration
from kvorum.notifications.senders import SENDMAIL

TargetType = Literal["sendmail", "smtp", "gotify", "webhook"]


TargetRow = TypedDict(
    "TargetRow",
    {
        "name": str,
        "type": TargetType,
        "origin": Origin,
        "comment": NotRequired[str],
        "disable": NotRequired[bool],
        "kvorum-preset": NotRequired[str],
    },
)


@method(
    "GET", "/cluster/notifications/targets", permission=USE, protected=True,
    commands=(Command("pvecm notifications targets"),),
)  # fmt: skip
async def targets(ctx: Context, p: NoParameters) -> list[Marked[TargetRow]]:
    """List the notification targets of all types, including the built-in and disabled ones."""
    rows = []
    for target in configuration(ctx.store).targets.values():
        row: TargetRow = {"name": target.name, "type": cast(TargetType, target.type), "origin": target.origin}
        if target.get("comment"):
            row["comment"] = target.get("comment")
        if target.disabled:
            row["disable"] = True
        if preset := target.get(presets.OPTION):
            row["kvorum-preset"] = preset
        rows.append(row)
    return rows


@method("GET", "/kvorum/cluster/notifications/sendmail", permission=USE)
async def has_sendmail(ctx: Context, p: NoParameters) -> bool:
    """Check whether the node that answers has /usr/sbin/sendmail, which targets of type sendmail need."""
    return await asyncio.to_thread(SENDMAIL.exists)


@method(
    "POST", "/cluster/notifications/targets/{name}/test", permission=USE, protected=True,
    commands=(Command("pvecm notifications test", "name"),),
)  # fmt: skip
async def test(ctx: Context, p: Named) -> None:
    """Send a test notification to a target now, even if the target is disabled.
    If the delivery fails, the error gives the reason.
    """
    await ctx.service(Notifier).test(p.name)

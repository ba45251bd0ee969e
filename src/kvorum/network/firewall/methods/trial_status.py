"""The API method that shows the change of the firewall that is on trial."""

from __future__ import annotations

import math
import time
from typing import TypedDict

from kvorum.api.declaration import Context, LoggedIn, NoParameters, method
from kvorum.network.firewall import trial

PATH = "/kvorum/firewall/trial"


class TrialRow(TypedDict):
    """The change on trial."""

    user: str
    seconds: int
    """How long it is until the change is undone."""


@method("GET", PATH, permission=LoggedIn())
async def get_trial(ctx: Context, p: NoParameters) -> TrialRow | None:
    """Get the change of the firewall that waits for its confirmation. Another user's needs Sys.Audit on /."""
    pending = trial.decode(ctx.store.read(trial.FILE))
    if pending is None or not (ctx.identity.owns(pending.user) or ctx.allowed("/", "Sys.Audit")):
        return None
    return TrialRow(user=pending.user, seconds=math.ceil(trial.left_s(pending, time.time())))

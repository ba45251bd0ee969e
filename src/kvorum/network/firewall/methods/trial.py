"""API methods that confirm and undo a change of the firewall that is on trial."""

from __future__ import annotations

import time

from kvorum.api.declaration import Context, LoggedIn, NoParameters, method
from kvorum.api.declaration.declare import NEW_CONNECTION_S
from kvorum.core.error_codes import ErrorCode
from kvorum.core.errors import Conflict
from kvorum.network.firewall import stored, trial
from kvorum.network.firewall.changes import end_trial
from kvorum.network.firewall.loader import Loader, State
from kvorum.network.firewall.methods.trial_status import PATH

LOADED_S = 2.0
"""How long a node may need to put a change in force, in seconds."""


def _current(ctx: Context) -> trial.Trial:
    pending = trial.decode(ctx.store.read(trial.FILE))
    if pending is None or not stored.trial_left_s(ctx.store):
        raise _over()
    if not ctx.identity.owns(pending.user):
        ctx.require("/", "Sys.Modify")
    return pending


def _over() -> Conflict:
    message = "no change of the firewall waits for a confirmation; it may have been undone"
    return Conflict(message).because(ErrorCode.FIREWALL_TRIAL_OVER)


@method("POST", PATH, permission=LoggedIn(), protected=True, new_connection=True)
async def confirm_trial(ctx: Context, p: NoParameters) -> None:
    """Keep the change of the firewall that is on trial. Another user's needs Sys.Modify on /.

    The request must come over a connection that has passed the new rules.
    """
    pending, loader = _current(ctx), ctx.service(Loader)
    file = ctx.store.read(trial.FILE)
    is_loaded = file is not None and loader.version >= file.version
    if not is_loaded or time.time() < pending.changed + LOADED_S + NEW_CONNECTION_S:
        message = "this connection may be older than the new rules; try again in a second"
        raise Conflict(message).because(ErrorCode.OLD_CONNECTION)
    if loader.state in (State.FAILED, State.STOPPED):
        cause = loader.error or "its firewall is stopped; run 'pve-firewall start' there"
        raise Conflict(
            f"the new rules can't be confirmed, because node '{ctx.store.node}' has not loaded them: {cause}"
        )
    if not await end_trial(ctx.store, pending, keep=True, who=ctx.identity.name):
        raise _over()


@method("DELETE", PATH, permission=LoggedIn(), protected=True)
async def undo_trial(ctx: Context, p: NoParameters) -> None:
    """Undo the change of the firewall that is on trial. Another user's needs Sys.Modify on /."""
    if not await end_trial(ctx.store, _current(ctx), keep=False, who=ctx.identity.name):
        raise _over()

"""Names the nodes whose certificates depend on an ACME account or plugin."""

from __future__ import annotations

from collections.abc import Iterable

from kvorum.api.declaration import Context
from kvorum.core import loading
from kvorum.core.dependents import CLUSTER_READERS, Dependent, Effect, Subject, SubjectType


async def find(ctx: Context, subject: Subject) -> Iterable[Dependent]:
    """Returns the dependents in the nodes' options."""
    if subject.type not in (SubjectType.ACME_ACCOUNT, SubjectType.ACME_PLUGIN):
        return ()
    await loading.load("kvorum.node.acme.request")  # most nodes never need this code
    from kvorum.node.acme.request import valid_settings

    is_account = subject.type is SubjectType.ACME_ACCOUNT
    return [
        Dependent(Effect.NO_RENEWAL, node, CLUSTER_READERS)
        for node, settings in valid_settings(ctx.store).items()
        if subject.id in ([settings.account] if is_account else [each.plugin for each in settings.domains])
    ]

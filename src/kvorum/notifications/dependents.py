"""Names the notification targets that mail to a user."""

from __future__ import annotations

from collections.abc import Iterable

from kvorum.api.declaration import Context
from kvorum.core.dependents import Dependent, Effect, Subject, SubjectType
from kvorum.core.sections import SectionFile
from kvorum.notifications import configuration
from kvorum.store import Edit

_READERS = (("/mapping/notifications", "Mapping.Audit"), ("/mapping/notifications", "Mapping.Modify"))


async def find(ctx: Context, subject: Subject) -> Iterable[Dependent]:
    """Returns the dependents in notifications.cfg."""
    if subject.type is not SubjectType.USER:
        return ()
    found = []
    for target in SectionFile.parse(Edit(ctx.store).text(configuration.FILE)).sections:
        users = set(target.values("mailto-user"))
        if subject.id in users:
            has_others = len(users) > 1 or target.values("mailto")
            found.append(
                Dependent(Effect.LEAVES_TARGET if has_others else Effect.NO_RECIPIENT, target.id, _READERS)
            )
    return found

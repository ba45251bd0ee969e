"""Lists and closes what an upgrade or a move has left open. ``store/openings.py`` has the record."""

from __future__ import annotations

from kvorum.api.access.openings import REALM
from kvorum.backup.guest_jobs import PLAIN_JOB
from kvorum.core.problems import Checks, Object, Problem, ProblemType, Severity, View
from kvorum.core.reconciler import Reconciler
from kvorum.network.firewall.openings import KINDS as FIREWALL
from kvorum.network.sdn.openings import ZONE
from kvorum.store import Edit, Store, edit_files, openings
from kvorum.store.openings import Kind

KINDS: tuple[Kind, ...] = (*FIREWALL, ZONE, REALM, PLAIN_JOB)
"""Each package adds its kinds here."""
NAMED = 12
"""The problem names this many entries."""

LEFT_OPEN = ProblemType(
    "left-open",
    Severity.WARNING,
    values="count settings",
    message="An upgrade or a move has left these settings open, so that nothing was cut off: {settings}.",
    remedy="Run 'pvecm openings close'. If one should stay open, first run 'pvecm openings keep ID'; "
    "'pvecm openings list' has the ids.",
    page_remedy="Close them, unless you need them open.",
    button="closeOpenings",
    view=View(datacenter="firewall"),
    manual="upgrade.md",
    note="It never lists a value that a user has set.",
)


def _described(edit: Edit) -> dict[str, str | None]:
    """Maps each recorded id of a known kind to its ``Kind.describe``."""
    kinds = {kind.id: kind for kind in KINDS}
    parts = {id: id.partition(":") for id in openings.recorded(edit.text(openings.FILE))}
    return {id: kinds[kind].describe(edit, name) for id, (kind, _, name) in parts.items() if kind in kinds}


def listed(edit: Edit) -> dict[str, str]:
    """Maps the id of each entry that is open now to its description."""
    return {id: text for id, text in _described(edit).items() if text}


def close(edit: Edit, id: str) -> None:
    """Close an entry, unless it has ended. Raises like ``Kind.close``."""
    kind_id, _, name = id.partition(":")
    kind = next(each for each in KINDS if each.id == kind_id)
    if id in openings.recorded(edit.text(openings.FILE)) and kind.describe(edit, name):
        kind.close(edit, name)
        openings.forget(edit, id)


def problems(store: Store) -> list[Problem]:
    """Returns the one problem, if anything is open."""
    if not (texts := list(listed(Edit(store)).values())):
        return []
    more = [f"+{len(texts) - NAMED}"] if len(texts) > NAMED else []
    return [LEFT_OPEN.at(Object.cluster(), count=len(texts), settings=", ".join([*texts[:NAMED], *more]))]


def forget_changed(edit: Edit) -> None:
    """Remove the entries whose settings have changed. If they open again, a user has chosen that."""
    if ended := [id for id, text in _described(edit).items() if text is None]:
        openings.forget(edit, *ended)


def follower(store: Store, checks: Checks) -> Reconciler:
    """Add the check, and return the work that keeps the record current."""
    files = store.on_files(openings.FILE, *(path for kind in KINDS for path in kind.files))

    async def find() -> list[Problem]:
        return problems(store)

    async def follow() -> None:
        if store.membership.quorate:
            await edit_files(store, forget_changed, who="root@pam")

    checks.add("openings", find, on=[files])
    return Reconciler("openings", follow, on=[files, store.watch_membership], pause_s=0.2)

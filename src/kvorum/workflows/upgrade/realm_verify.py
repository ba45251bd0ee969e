"""Writes ``verify 0`` into the realms that had no such line under Kvorum 0.6, which then checked nothing.

A missing line means 1 today, and looks the same. So a line that somebody leaves out of the file while only
today's release runs is written as ``verify 1``, before a later start could take it for an old one.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator

from kvorum.api.access import openings
from kvorum.api.access.files import domains_cfg
from kvorum.core.features import TODAYS_FORMS
from kvorum.store import Edit, Store, edit_files, restore_marker
from kvorum.store.node_versions import node_versions

FILE = domains_cfg.FILE


def changes(store: Store) -> Iterator[Callable[[Edit], None]]:
    """Yields the change of the file, if a realm lacks the line."""
    if _lacking(Edit(store)):
        yield _keep_old_meaning


async def follow(store: Store) -> None:
    """Write the line into a realm that has appeared without it while the daemon runs."""

    def change(edit: Edit) -> None:
        if restore_marker.is_paused(store) or not node_versions(store).all_have(TODAYS_FORMS):
            _keep_old_meaning(edit)
        for name in _lacking(edit):
            openings.set_verify(edit, name, "1")

    if store.membership.quorate and _lacking(Edit(store)):
        await edit_files(store, change, who="root@pam")


def _keep_old_meaning(edit: Edit) -> None:
    for name in _lacking(edit):
        openings.leave_unverified(edit, name)


def _lacking(edit: Edit) -> list[str]:
    realms = domains_cfg.GUARDS.parse(edit.text(FILE)).sections
    return [realm.id for realm in realms if realm.id and openings.lacks_verify(realm)]

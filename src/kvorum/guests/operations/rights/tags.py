"""Enforces the cluster's options ``registered-tags`` and ``user-tag-access``."""

from __future__ import annotations

from collections.abc import Collection

from kvorum.api.declaration import Context
from kvorum.core import property_string
from kvorum.core.errors import PermissionDenied
from kvorum.guests.model.config import GuestConfig
from kvorum.guests.model.config.document import Document
from kvorum.guests.model.config.values import words
from kvorum.store import Store
from kvorum.store.options import cluster_option


def check_change(ctx: Context, before: str, after: str) -> None:
    """Raise ``PermissionDenied`` unless the caller may add and remove the tags in which two values differ."""
    for tag, option in _restricted(ctx, before, after).items():
        raise PermissionDenied(
            f"Permission check failed (/, Sys.Modify): the cluster's option '{option}' restricts the tag "
            f"'{tag}'; ask an administrator to add or remove it"
        )


def allowed_tags(ctx: Context, inherited: str, config: GuestConfig | None = None) -> str:
    """Returns the tags of a clone or a restored guest. ``config`` is the guest that a restore overwrites.

    The operation adds and removes only those that the caller may. A refusal would make a backup useless.
    """
    restricted = _restricted(ctx, config.text("tags") if config else "", inherited)
    return ";".join(sorted({*words(inherited)} ^ {*restricted})) if restricted else inherited


def _restricted(ctx: Context, before: str, after: str) -> dict[str, str]:
    """Returns the changed tags that the caller may not change, each with the option that forbids it."""
    changed = {*words(before)} ^ {*words(after)}
    if not changed or ctx.allowed("/", "Sys.Modify"):
        return {}
    # The page shows 'Prod' like 'prod', so another case must not get round the registration.
    registered = words(cluster_option(ctx.store, "registered-tags").lower())
    usable = _usable(ctx.store)
    return {
        tag: "registered-tags" if tag.lower() in registered else "user-tag-access"
        for tag in sorted(changed)
        if tag.lower() in registered or (usable is not None and tag not in usable)
    }


def _usable(store: Store) -> Collection[str] | None:
    """Returns the tags that users may use, or ``None`` for all. A mistyped option allows none."""
    try:
        access = property_string.parse(cluster_option(store, "user-tag-access"))
    except ValueError:
        return ()
    if access.keys() - {"user-allow", "user-allow-list"}:
        return ()
    mode, listed = access.get("user-allow", "free"), words(access.get("user-allow-list", ""))
    if mode == "existing":
        files = filter(None, map(store.read, store.guests().values()))
        tags = filter(None, (Document.parse(file.text).settings("").get("tags") for file in files))
        return {*listed, *(tag for setting in tags for tag in words(setting.value))}
    return None if mode == "free" else listed if mode == "list" else ()

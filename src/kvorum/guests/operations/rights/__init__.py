"""Checks the caller's rights on everything that an operation brings into a guest.

An API method describes its request, and never checks a setting or a volume itself::

    check_rights(ctx, Request(Kind.CREATE, vmid, chosen=settings, pool=pool))

Only this package imports its modules ``settings``, ``volumes`` and ``containers``.
"""

from kvorum.guests.operations.rights.filters import restored_filter, rolled_back_filter
from kvorum.guests.operations.rights.requests import (
    MAY_CLONE,
    Request,
    check_image,
    check_may_create,
    check_rights,
    check_target,
    kept_for_root,
    with_lines_kept_for_root,
)
from kvorum.guests.operations.rights.tags import allowed_tags

__all__ = [
    "MAY_CLONE",
    "Request",
    "allowed_tags",
    "check_image",
    "check_may_create",
    "check_rights",
    "check_target",
    "kept_for_root",
    "restored_filter",
    "rolled_back_filter",
    "with_lines_kept_for_root",
]

"""Asks each feature what depends on an object (see ``core/dependents.py``)."""

from __future__ import annotations

import logging
from collections.abc import Iterable
from importlib import import_module

from kvorum.api.declaration import Context
from kvorum.core import loading
from kvorum.core.dependents import Consequence, Dependent, Effect, Subject, SubjectType, consequences
from kvorum.core.error_codes import CodedWarning, ErrorCode

log = logging.getLogger(__name__)

PACKAGES = (
    "guests.operations",
    "storage",
    "backup",
    "replication",
    "ha",
    "network.sdn",
    "api.access",
    "notifications",
    "node.acme",
)
"""The packages that have a module ``dependents``. They are loaded with the first question."""
_WARNING_THEMSELVES = ("replication", "ha", "node.acme")
"""These packages have their own warnings after a change."""


async def ask(ctx: Context, subject: Subject, packages: Iterable[str] = PACKAGES) -> list[Consequence]:
    """Returns what becomes of the subject's dependents, as far as the caller may see them."""
    found: list[Dependent] = []
    for module in (f"kvorum.{package}.dependents" for package in packages):
        await loading.load(module)
        found += await import_module(module).find(ctx, subject)
    return consequences(found, ctx.rights())


async def warnings(ctx: Context, subject: Subject) -> list[str]:
    """Returns a warning for each thing that a change is about to break. Never raises."""
    if subject.type is SubjectType.DISK and not subject.storage:
        return []  # the disk goes to another guest, which is refused while anything needs it
    try:
        rows = await ask(ctx, subject, (each for each in PACKAGES if each not in _WARNING_THEMSELVES))
    except Exception as error:  # a broken file must not keep anybody from removing its cause
        log.info("the dependents of %s '%s' are unknown: %r", subject.type, subject.id, error)
        return []
    return [_warning(subject, row) for row in rows if row["breaks"]]


def _warning(subject: Subject, row: Consequence) -> str:
    text = f"{subject.type.replace('-', ' ')} '{subject.id}': {row['message']}"
    if (subject.type, row["code"]) == (SubjectType.STORAGE, Effect.CANNOT_START):
        return CodedWarning(text, ErrorCode.STORAGE_HAS_GUESTS.cause(storage=subject.id))
    return CodedWarning(text, ErrorCode.BREAKS_DEPENDENTS.cause(effect=row["code"].value))

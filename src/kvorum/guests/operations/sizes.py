"""Finds the sizes that are almost certainly a slip of the unit: more than a whole storage or node has.

Such a size is possible on purpose, on a thin storage or for a larger node. So a caller chooses with
``kvorum-must-fit`` between a refusal and a warning. The page always asks for the refusal.
"""

from __future__ import annotations

from typing import Annotated

from pydantic import Field

from kvorum.api.declaration import Boolean, Context
from kvorum.core import node_memory
from kvorum.core.error_codes import Cause, CodedWarning, ErrorCode
from kvorum.core.errors import ParameterError
from kvorum.guests.model.config import Disk
from kvorum.storage import Storages
from kvorum.storage.space import size_text

MustFit = Annotated[
    Boolean,
    Field(
        alias="kvorum-must-fit",
        description="Refuse a size that the whole storage or node could not hold. Default: only warn.",
    ),
]


async def check_growth(ctx: Context, disk: Disk, old_bytes: int, new_bytes: int, *, must_fit: bool) -> None:
    """Object if a disk grows by more than its whole storage has. No disk can shrink again."""
    assert disk.volume is not None
    storage = disk.volume.storage
    status = (await ctx.service(Storages).space.look([storage])).get(storage)
    if status is not None and 0 < status.total < new_bytes - old_bytes:
        size, total = size_text(new_bytes), size_text(status.total)
        text = f"the disk's new size is {size}, but the whole storage '{storage}' has only {total}"
        cause = ErrorCode.DISK_EXCEEDS_STORAGE.cause(size=size, storage=storage, total=total)
        _object(ctx, "size", text, cause, must_fit)


def check_memory(ctx: Context, memory_mib: int, *, must_fit: bool) -> None:
    """Object if a VM gets more memory than this node could ever give it."""
    if not node_memory.could_give(memory_mib << 20):
        node, size, total = ctx.store.node, size_text(memory_mib << 20), size_text(node_memory.read().total)
        text = f"the VM can't start with {size} of memory on node '{node}', which has only {total}"
        cause = ErrorCode.MEMORY_EXCEEDS_NODE.cause(size=size, node=node, total=total)
        _object(ctx, "memory", text, cause, must_fit)


def _object(ctx: Context, parameter: str, text: str, cause: Cause, must_fit: bool) -> None:
    if must_fit:
        raise ParameterError({parameter: f"{text}; check the unit"}, causes={parameter: cause})
    ctx.warnings.append(CodedWarning(text, cause))

"""Parameters, permissions and functions that the storages' API methods share."""

from __future__ import annotations

from typing import Annotated

from pydantic import AfterValidator, Field

from kvorum.api.declaration import (
    Context,
    NodeName,
    Parameters,
    Privilege,
    SchemaPattern,
    StorageName,
    list_of,
    split_list,
)
from kvorum.core.errors import ParameterError
from kvorum.core.ids import VolumeId
from kvorum.storage.config import CONTENT_TYPES

Row = dict[str, object]

AUDIT = Privilege("/storage/{storage}", "Datastore.Audit", "Datastore.AllocateSpace", any_of=True)

DiskFormat = Annotated[str, SchemaPattern("raw|qcow2|subvol|vmdk")]


def _content_types(text: str) -> str:
    for content in split_list(text):
        if content not in CONTENT_TYPES:
            raise ValueError(f"'{content}' is not a type of content; allowed: {', '.join(CONTENT_TYPES)}")
    return text


ContentTypes = Annotated[str, AfterValidator(_content_types), SchemaPattern(list_of("|".join(CONTENT_TYPES)))]


class NodeStoragePath(Parameters):
    node: NodeName = Field(description="The node that accesses the storage.")
    storage: StorageName = Field(description="The storage's name.")


def volume_id(text: str, storage: str | None) -> VolumeId:
    """Parse a volume id. Raises ``ParameterError`` if it is invalid.

    If ``text`` has no ``STORAGE:`` prefix, the volume is taken to be on ``storage``.
    """
    try:
        return VolumeId.parse(text if ":" in text.partition("/")[0] else f"{storage}:{text}")
    except ValueError as error:
        raise ParameterError({"volume": str(error)}) from None


def is_visible(ctx: Context, storage: str) -> bool:
    """Returns whether the caller may see a storage."""
    path = f"/storage/{storage}"
    return ctx.allowed(path, "Datastore.Audit") or ctx.allowed(path, "Datastore.AllocateSpace")

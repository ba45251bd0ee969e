"""The API methods for uploads to a storage, and for downloads from a URL."""

from __future__ import annotations

import os
from typing import Literal, NotRequired, TypedDict

from pydantic import Field

from kvorum.api.declaration import (
    AllOf,
    AnyOf,
    Boolean,
    Context,
    NodeName,
    Parameters,
    Privilege,
    StorageName,
    TaskLog,
    Where,
    Work,
    method,
)
from kvorum.core import task_lines
from kvorum.core.error_codes import ErrorCode
from kvorum.core.errors import KvorumError, ParameterError, PermissionDenied
from kvorum.core.ids import VolumeId
from kvorum.storage.arrival import IncomingFile, Outcome, destination_of, has_checksum
from kvorum.storage.claims import Strength
from kvorum.storage.download_rights import address_filter
from kvorum.storage.fetch import fetching, query_file_info, redact_url
from kvorum.storage.half_made import IncompleteVolumes
from kvorum.storage.space import Need
from kvorum.storage.storages import Storages
from kvorum.store.options import cluster_option

_ALLOCATE_TEMPLATE = Privilege("/storage/{storage}", "Datastore.AllocateTemplate")
_NETWORK = AnyOf((Privilege("/", "Sys.Audit", "Sys.Modify"), Privilege("/nodes/{node}", "Sys.AccessNetwork")))
"""The permission to make the node fetch a URL.

It is restricted, because a user could use such requests to scan the node's network.
"""


class _NewFile(Parameters):
    node: NodeName
    storage: StorageName
    content: Literal["iso", "vztmpl", "import"] = Field(
        description=(
            "What the file is: an ISO image (iso), a container template (vztmpl), or an appliance or disk "
            "image to import (import). The storage must allow this content."
        )
    )
    filename: str = Field(
        max_length=255,
        description=(
            "The file's name on the storage, with an extension that fits 'content', such as .iso. "
            "Directories are dropped, and special characters become '_'."
        ),
    )
    checksum: str | None = Field(
        None,
        description="Keep the file only if it has this checksum, in hexadecimal. Needs 'checksum-algorithm'.",
    )
    checksum_algorithm: Literal["md5", "sha1", "sha224", "sha256", "sha384", "sha512"] | None = Field(
        None,
        alias="checksum-algorithm",
        description="The hash function that 'checksum' was calculated with. Needs 'checksum'.",
    )

    def check_checksum_pair(self) -> None:
        """Raise ``ParameterError`` if a checksum was given without its algorithm, or vice versa."""
        if (self.checksum is None) != (self.checksum_algorithm is None):
            missing = "checksum" if self.checksum is None else "checksum-algorithm"
            raise ParameterError({missing: "set the checksum and its algorithm together"})


class UploadParameters(_NewFile):
    tmpfilename: str | None = Field(None, description="Not supported: send the file in the body.")


class DownloadParameters(_NewFile):
    url: str = Field(
        pattern=r"^https?://.*",
        description="The http:// or https:// address that the node fetches the file from.",
    )
    compression: str | None = Field(
        None,
        description="Decompress the file: gz, bz2, xz or zst. 'checksum' is that of the compressed file.",
    )
    verify_certificates: Boolean = Field(
        True,
        alias="verify-certificates",
        description="Refuse an HTTPS server whose certificate the node can't verify.",
    )


class UrlMetadataParameters(Parameters):
    node: NodeName
    url: str = Field(pattern=r"^https?://.*", description="The http:// or https:// address of the file.")
    verify_certificates: Boolean = Field(
        True,
        alias="verify-certificates",
        description="Refuse an HTTPS server whose certificate the node can't verify.",
    )


class UrlMetadata(TypedDict):
    """The server's information about a file. ``size`` is in bytes."""

    filename: NotRequired[str]
    mimetype: NotRequired[str]
    size: NotRequired[int]


@method(
    "POST",
    "/nodes/{node}/storage/{storage}/upload",
    permission=_ALLOCATE_TEMPLATE,
    where=Where.NODE,
    protected=True,
    task=True,
    upload=True,
)
async def upload(ctx: Context, p: UploadParameters) -> Work:
    """Upload a file to a storage: an ISO image, a container template, or a file for a later import.

    The upload replaces a file of the same name. If the contents differ, that needs Datastore.Allocate.
    """
    p.check_checksum_pair()
    if p.tmpfilename is not None:
        raise ParameterError({"tmpfilename": "can't be set; send the file in the body"})
    if ctx.upload is None:
        raise ParameterError({"filename": "the body contains no file"})
    kind = ctx.service(Storages).get(p.storage)
    volume, path = destination_of(kind, p.content, p.filename)
    await kind.activate()
    incoming = IncomingFile(path, ctx.service(IncompleteVolumes), p.checksum_algorithm, kind.access)
    length = await incoming.receive(ctx.upload.chunks())

    async def run(log: TaskLog) -> None:
        log.line(f"received {length} bytes for '{volume}'")
        outcome = await incoming.commit(p.checksum or "", lambda: _check_replacing(ctx, volume))
        if outcome is Outcome.UNCHANGED:
            log.line(f"'{volume}' already exists with the same content")
        elif outcome is Outcome.REPLACED:
            log.line(f"replaced '{volume}'; a running VM keeps the old image until it restarts or migrates")
        log.line(task_lines.result("finished file import successfully"))

    return Work("imgcopy", p.storage, run)


async def _check_replacing(ctx: Context, volume: VolumeId) -> None:
    """Raise ``KvorumError`` unless the caller may remove a file, and no reader would lose it.

    A QEMU on this node keeps the file that it has open. On a file server, other nodes' QEMUs would not.
    """
    if not ctx.allowed(path := f"/storage/{volume.storage}", "Datastore.Allocate"):
        raise PermissionDenied(
            f"Permission check failed ({path}, Datastore.Allocate): '{volume}' already exists with another "
            "content; choose another file name"
        )
    for claim in (await ctx.service(Storages).volumes.claims([volume]))[volume]:
        if claim.strength is Strength.USES and claim.elsewhere:
            raise KvorumError(
                f"can't replace '{volume}', which is in a drive while {claim.reason}; eject it there, or "
                "choose another file name"
            ).because(ErrorCode.FILE_EXISTS, name=str(volume))


@method(
    "POST",
    "/nodes/{node}/storage/{storage}/download-url",
    permission=AllOf((_ALLOCATE_TEMPLATE, _NETWORK)),
    where=Where.NODE,
    protected=True,
    task=True,
)
async def download(ctx: Context, p: DownloadParameters) -> Work:
    """Make a node download a file, such as an ISO image, from a URL to a storage.

    An existing file is not overwritten. If it has the given checksum, the task succeeds without a download.
    That can't be told for a file that was decompressed.
    """
    p.check_checksum_pair()
    if p.compression:
        from kvorum.storage.unpacking import FORMATS

        if p.compression not in FORMATS:
            raise ParameterError({"compression": f"'{p.compression}' is not one of {', '.join(FORMATS)}"})
    kind = ctx.service(Storages).get(p.storage)
    volume, path = destination_of(kind, p.content, p.filename)
    await kind.activate()
    exists = await kind.access(os.path.lexists, path)
    if exists and (p.checksum is None or p.compression):
        raise _taken(volume, "")
    proxy, is_allowed = _proxy(ctx), address_filter(ctx)

    async def run(log: TaskLog) -> None:
        if exists and p.checksum_algorithm:
            if not await has_checksum(path, p.checksum_algorithm, p.checksum or "", kind.access):
                raise _taken(volume, " with another checksum")
            log.line(
                task_lines.result(f"'{volume}' already exists with this checksum, so nothing is downloaded")
            )
            return
        log.line(f"downloading {redact_url(p.url)} to {path}")
        incoming = IncomingFile(path, ctx.service(IncompleteVolumes), p.checksum_algorithm, kind.access)
        async with (
            fetching(p.url, p.verify_certificates, proxy, log.progress, is_allowed) as (info, chunks),
            ctx.service(Storages).space.reserve([Need(kind.id, info.size)]) as room,
        ):
            length = await room.guard(incoming.receive(chunks, p.compression or ""))
        await incoming.commit(p.checksum or "")
        log.line(task_lines.result(f"download of '{redact_url(p.url)}' to '{path}' finished: {length} bytes"))

    return Work("download", p.storage, run)


def _taken(volume: VolumeId, detail: str) -> KvorumError:
    message = f"'{volume}' already exists{detail}; remove it first, or choose another file name"
    return KvorumError(message).because(ErrorCode.FILE_EXISTS, name=str(volume))


@method("GET", "/nodes/{node}/query-url-metadata", permission=_NETWORK, where=Where.NODE)
async def metadata(ctx: Context, p: UrlMetadataParameters) -> UrlMetadata:
    """Get the name, MIME type and size in bytes of the file at a URL, without downloading it."""
    info = await query_file_info(p.url, p.verify_certificates, _proxy(ctx), address_filter(ctx))
    result = UrlMetadata(mimetype=info.type)
    if info.name:
        result["filename"] = info.name
    if info.size >= 0:
        result["size"] = info.size
    return result


def _proxy(ctx: Context) -> str:
    """Returns the cluster's HTTP proxy from datacenter.cfg, or "" if there is none."""
    return cluster_option(ctx.store, "http_proxy")

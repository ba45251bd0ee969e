"""Pulls OCI images from a registry with skopeo, which runs without privileges."""

from __future__ import annotations

import asyncio
import contextlib
import os
import re
import shutil
import tempfile
import time
from collections.abc import AsyncIterator, Sequence
from pathlib import Path
from typing import Any

from kvorum.api.declaration import TaskLog
from kvorum.core import durable
from kvorum.core.connection_errors import excerpt, url_secrets
from kvorum.core.error_codes import ErrorCode
from kvorum.core.limited import decode_json, read_start
from kvorum.core.programs import PIPE, Process
from kvorum.core.sandbox_launcher import NOBODY
from kvorum.storage.errors import NoSpace, StorageError
from kvorum.storage.host import programs

_LABEL = r"[a-zA-Z0-9](?:[a-zA-Z0-9-]*[a-zA-Z0-9])?"
_PART = r"[a-z0-9]+(?:(?:[._]|__|-+)[a-z0-9]+)*"
REPOSITORY = rf"(?:{_LABEL}(?:\.{_LABEL})*(?::[0-9]+)?/)?{_PART}(?:/{_PART})*"
TAG = r"[A-Za-z0-9_][A-Za-z0-9_.-]{0,127}"
DIGEST = "sha256:[0-9a-f]{64}"
MAX_IMAGE_BYTES = 32 << 30
MAX_ANSWER_BYTES = 4 << 20
TAGS_DEADLINE_S = 25.0
PULL_DEADLINE_S = 6 * 3600.0
SCRATCH = Path("/var/tmp")  # noqa: S108
"""Where an image waits until it is complete. skopeo's user can't reach every storage."""
SKOPEO: tuple[str, ...] = ("skopeo",)
_PREFIX = "kvorum-pull-"
_KEEP_FREE_BYTES = 512 << 20


def host_of(reference: str) -> str:
    """Returns the name of a reference's registry. As for Docker, a first part without a dot is a user."""
    first, slash, _ = reference.partition("/")
    is_host = slash and ("." in first or ":" in first or first == "localhost" or first != first.lower())
    return first.partition(":")[0] if is_host else "docker.io"


def file_name_of(reference: str) -> str:
    """Returns the default name of an image's archive, such as ``nginx_latest.tar``."""
    return re.sub("[:@]", "_", reference.rpartition("/")[2]) + ".tar"


async def tags(repository: str, proxy: str) -> list[str]:
    """Returns the tags of a repository. Raises ``StorageError``."""
    async with _scratch() as folder:
        arguments = ["list-tags", f"docker://{repository}"]
        output = await _skopeo(arguments, folder, proxy, TAGS_DEADLINE_S, repository)
    with contextlib.suppress(ValueError):
        if isinstance(answer := decode_json(output), dict):
            return [tag for tag in answer.get("Tags") or () if re.fullmatch(TAG, str(tag))]
    raise StorageError(
        f"the list of the tags of '{repository}' is too long or damaged; enter the tag yourself"
    )


@contextlib.asynccontextmanager
async def pulled(reference: str, proxy: str, log: TaskLog) -> AsyncIterator[tuple[int, AsyncIterator[bytes]]]:
    """Pull an image, and yield its size in bytes and the content of its archive. Raises ``StorageError``.

    The archive is an OCI image layout in a tar file. skopeo checks the digest of each layer.
    """
    reference = re.sub(f":{TAG}@", "@", reference)  # skopeo refuses a tag beside a digest
    async with _scratch() as folder:
        layout = folder / "image"
        arguments = [
            "copy",
            "--quiet",
            "--remove-signatures",
            f"docker://{reference}",
            f"oci:{layout}:latest",
        ]
        copy = asyncio.ensure_future(_skopeo(arguments, folder, proxy, PULL_DEADLINE_S, reference))
        try:
            while not copy.done():
                await asyncio.wait([copy], timeout=0.5)
                size = await asyncio.to_thread(_checked_size, folder, reference)
                log.progress(0.0, f"{size >> 20} MiB pulled")
            await copy
        finally:
            copy.cancel()
            await asyncio.wait([copy])
        async with _running(
            ["tar", "--create", "--sort=name", "--directory", str(layout), "."], folder
        ) as tar:
            yield size, _output(tar)


def _checked_size(folder: Path, reference: str) -> int:
    size = 0
    for parent, _, names in os.walk(folder):
        for name in names:
            with contextlib.suppress(FileNotFoundError):
                size += Path(parent, name).lstat().st_size
    if size > MAX_IMAGE_BYTES:
        raise StorageError(f"'{reference}' has more than the {MAX_IMAGE_BYTES} bytes that an image may have")
    if shutil.disk_usage(folder).free < _KEEP_FREE_BYTES:
        raise NoSpace(f"there is not enough space for '{reference}' in {SCRATCH}; free some space there")
    return size


async def _output(process: Process) -> AsyncIterator[bytes]:
    while chunk := await process.stdout.read(1 << 20):
        yield chunk
    if await process.wait():
        raise StorageError(f"the image can't be read from {SCRATCH}; check that disk, and pull it again")


async def _skopeo(arguments: Sequence[str], folder: Path, proxy: str, deadline_s: float, about: str) -> bytes:
    """Returns the start of skopeo's output."""
    programs.require("skopeo")
    try:
        async with asyncio.timeout(deadline_s), _running([*SKOPEO, *arguments], folder, proxy) as process:
            errors = asyncio.ensure_future(read_start(process.stderr, MAX_ANSWER_BYTES))
            try:
                output = await read_start(process.stdout, MAX_ANSWER_BYTES)
                if len(output) == MAX_ANSWER_BYTES or await process.wait() == 0:
                    return output
                last_line = (await errors).decode(errors="replace").strip().rpartition("\n")[2]
            finally:
                errors.cancel()
    except TimeoutError:
        remedy = "enter the tag yourself" if arguments[0] == "list-tags" else "try again later"
        message = f"the registry of '{about}' did not finish within {deadline_s:g} s; {remedy}"
        raise StorageError(message) from None
    reason = last_line.partition(" msg=")[2].strip('"').replace('\\"', '"') or last_line
    reason = reason.replace(f" docker://{about}", "").removeprefix("initializing source: ")
    reason = excerpt(reason, url_secrets(proxy), limit=400)
    raise _refusal(about, reason, last_line.replace(about, ""))


def _refusal(image: str, reason: str, line: str) -> StorageError:
    """Knows skopeo's words for the errors of the OCI Distribution Specification."""

    def says(words: str) -> bool:
        return bool(re.search(words, line, re.IGNORECASE))

    def error(remedy: str) -> StorageError:
        return StorageError(f"'{image}' can't be fetched: {reason}; {remedy}")

    if says("toomanyrequests|too many requests"):
        return error("try again later").because(ErrorCode.REGISTRY_LIMITS_REQUESTS, image=image)
    if says("unauthorized|authentication required|access to the resource is denied|: denied|403 .?Forbidden"):
        remedy = "check the name, because Kvorum pulls only public images"
        return error(remedy).because(ErrorCode.REGISTRY_WANTS_LOGIN, image=image)
    if says("manifest unknown|name unknown|404 .?Not Found"):
        return error("check the name and the tag").because(ErrorCode.IMAGE_UNKNOWN, image=image)
    if says("no image found in .* for architecture"):
        return error("choose another tag").because(ErrorCode.IMAGE_OTHER_ARCHITECTURE, image=image)
    if says("pinging container registry"):
        return error("check the registry's name, and the node's network")
    return StorageError(f"'{image}' can't be fetched: {reason}")


def _running(command: Sequence[str], folder: Path, proxy: str = "") -> Process:
    """Run a program as ``nobody`` with ``folder`` as its home, and kill it at the end of the block."""
    environment = dict.fromkeys(("HOME", "TMPDIR", "XDG_RUNTIME_DIR"), str(folder))
    environment |= {"PATH": "/usr/bin:/bin", "LC_ALL": "C", "http_proxy": proxy, "https_proxy": proxy}
    user: dict[str, Any] = {"user": NOBODY, "group": NOBODY, "extra_groups": []} if os.geteuid() == 0 else {}
    return Process(command, stderr=PIPE, env=environment, cwd="/", **user)


@contextlib.asynccontextmanager
async def _scratch() -> AsyncIterator[Path]:
    try:
        folder = await durable.in_thread(_new_folder)
    except OSError as error:
        raise StorageError(f"can't write to {SCRATCH}: {error.strerror}") from error
    try:
        yield folder
    finally:
        await durable.in_thread(shutil.rmtree, folder, ignore_errors=True)


def _new_folder() -> Path:
    """Create a folder for skopeo, and remove those that a crash has left."""
    for old in SCRATCH.glob(f"{_PREFIX}*"):
        with contextlib.suppress(OSError):
            if time.time() - old.lstat().st_mtime > 2 * PULL_DEADLINE_S:
                shutil.rmtree(old)
    folder = Path(tempfile.mkdtemp(prefix=_PREFIX, dir=SCRATCH))
    if os.geteuid() == 0:
        os.chown(folder, NOBODY, NOBODY)
    return folder

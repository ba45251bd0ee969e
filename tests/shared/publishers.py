"""One server on loopback that imitates the layouts of the publishers in the catalogue of VM images.

``https://HOST/PATH`` becomes ``http://127.0.0.1:PORT/HOST/PATH``. The server also acts as an HTTP proxy for
its own files, whatever the host.
"""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import json
import lzma
import subprocess
from collections.abc import AsyncIterator
from dataclasses import dataclass, field
from pathlib import Path

from aiohttp import web
from aiohttp.test_utils import TestServer
from image_servers import Signer

from kvorum.guests.operations.vm.images import catalogue

DEBIAN = "cloud.debian.org/images/cloud/trixie/latest/debian-13-genericcloud-amd64.qcow2"
UBUNTU = "cloud-images.ubuntu.com/releases/noble/release/ubuntu-24.04-server-cloudimg-amd64.img"
ALPINE = "dl-cdn.alpinelinux.org/alpine/latest-stable/releases/cloud/"
FEDORA = "download.fedoraproject.org/pub/fedora/linux/releases"
ROCKY = "dl.rockylinux.org/pub/rocky/10/images/x86_64/Rocky-10-GenericCloud-Base.latest.x86_64.qcow2"
HAOS = "github.com/home-assistant/operating-system/releases/download/16.3"
NEWEST = {
    "debian": DEBIAN,
    "ubuntu": UBUNTU,
    "ubuntu-26": UBUNTU.replace("noble", "resolute").replace("24.04", "26.04"),
    "alpine": f"{ALPINE}generic_alpine-3.22.10-x86_64-bios-cloudinit-r0.qcow2",
    "fedora": f"{FEDORA}/44/Cloud/x86_64/images/Fedora-Cloud-Base-Generic-44-1.7.x86_64.qcow2",
    "rocky": ROCKY,
    "haos": f"{HAOS}/haos_ova-16.3.qcow2.xz",
}
"""The file that each image of the catalogue must lead to."""


def qcow2_of(data: bytes, folder: Path) -> bytes:
    """Returns an image of 8 MiB that begins with ``data``."""
    (folder / "plain.raw").write_bytes(data.ljust(8 << 20, b"\0"))
    command = ["qemu-img", "convert", "-f", "raw", "-O", "qcow2", "plain.raw", "made.qcow2"]
    subprocess.run(command, cwd=folder, check=True)
    return (folder / "made.qcow2").read_bytes()


@dataclass
class Publishers:
    """The server's files, and the faults of its answers."""

    signer: Signer
    url: str = ""
    files: dict[str, bytes] = field(default_factory=dict)
    requests: list[tuple[str, str]] = field(default_factory=list)
    """The path and the header Range of each request."""
    has_ranges: bool = True
    cut_at: int = 0
    """The next answer that is longer ends after this many bytes."""
    release: asyncio.Event | None = None
    """If set, an answer that is cut waits for this event first."""

    @property
    def catalogue(self) -> str:
        """A vm-images.cfg that leads each shipped image to this server."""
        text = catalogue.SHIPPED.read_text().replace("https://", f"{self.url}/")
        return text.replace("key ubuntu.asc", f"key {self.signer.public}")

    def publish(self, image: bytes) -> None:
        """Offer ``image`` as the newest version of every system, among files that must not be chosen."""
        packed, files = lzma.compress(image, preset=0), self.files
        files |= dict.fromkeys(NEWEST.values(), image) | {NEWEST["haos"]: packed}
        sha256, sha512 = hashlib.sha256(image).hexdigest(), hashlib.sha512(image).hexdigest()
        folder, name = DEBIAN.rsplit("/", 1)
        sums = f"{'1' * 128}  {name.replace('cloud-', '-')}\n{sha512}  {name}\n{'2' * 128}  {name}.json\n"
        files[f"{folder}/SHA512SUMS"] = sums.encode()
        for path in (UBUNTU, NEWEST["ubuntu-26"]):
            folder, name = path.rsplit("/", 1)
            sums = f"{'1' * 64} *{name.replace('.img', '.vmdk')}\n{sha256} *{name}\n"
            files[f"{folder}/SHA256SUMS"] = sums.encode()
            files[f"{folder}/SHA256SUMS.gpg"] = self.signer.sign(sums.encode())
        name = ROCKY.rpartition("/")[2]
        files[f"{ROCKY}.CHECKSUM"] = f"# {name}: {len(image)} bytes\nSHA256 ({name}) = {sha256}\n".encode()
        files[f"{NEWEST['alpine']}.sha512"] = f"{sha512}\n".encode()
        files[ALPINE] = _alpine_listing()
        files["fedoraproject.org/releases.json"] = json.dumps(self._fedora(sha256)).encode()
        release = {"tag_name": "16.3", "assets": self._assets(hashlib.sha256(packed).hexdigest())}
        files["api.github.com/repos/home-assistant/operating-system/releases/latest"] = json.dumps(
            release
        ).encode()

    def _fedora(self, sha256: str) -> list[dict[str, str]]:
        builds = (
            ("45 Beta", "test/45_Beta", "Generic-45_Beta-1.3", "x86_64"),
            ("44", "44", "Generic-44-1.7", "aarch64"),
            ("44", "44", "UEFI-UKI-44-1.7", "x86_64"),
            ("44", "44", "Generic-44-1.7", "x86_64"),
            ("43", "43", "Generic-43-1.6", "x86_64"),
        )
        return [
            {
                "version": version, "arch": arch, "variant": "Cloud", "subvariant": "Cloud_Base",
                "link": f"{self.url}/{FEDORA}/{folder}/Cloud/{arch}/images/Fedora-Cloud-Base-{name}.{arch}"
                ".qcow2",
                "sha256": sha256, "size": "1",
            }
            for version, folder, name, arch in builds
        ]  # fmt: skip

    def _assets(self, sha256: str) -> list[dict[str, str | None]]:
        names = ("haos_generic-aarch64-16.3.qcow2.xz", "haos_ova-16.3.qcow2.xz", "haos_ova-16.3.vmdk.zip")
        return [
            {"name": name, "browser_download_url": f"{self.url}/{HAOS}/{name}", "digest": f"sha256:{sha256}"}
            for name in names
        ]

    async def answer(self, request: web.Request) -> web.StreamResponse:
        path, wanted = request.path.removeprefix("/"), request.headers.get("Range", "")
        self.requests.append((path, wanted))
        if path.startswith(HAOS):  # GitHub keeps the files on another server
            raise web.HTTPFound(f"/objects/{path}")
        if (data := self.files.get(path.removeprefix("objects/"))) is None:
            raise web.HTTPNotFound
        start = request.http_range.start if wanted and self.has_ranges else 0
        if start >= len(data):
            return web.Response(status=416)
        response = web.StreamResponse(status=206 if start else 200)
        response.content_length = len(data) - start
        if start:
            response.headers["Content-Range"] = f"bytes {start}-{len(data) - 1}/{len(data)}"
        await response.prepare(request)
        if not 0 < self.cut_at < len(data):
            await response.write(data[start:])
            return response
        end, self.cut_at = self.cut_at, 0
        await response.write(data[start:end])
        if self.release is not None:
            await self.release.wait()
        assert request.transport is not None
        request.transport.close()
        return response


def _alpine_listing() -> bytes:
    names = [
        f"{cloud}_alpine-{version}-{arch}-{firmware}-{kind}-r0.qcow2{ending}"
        for cloud in ("gcp", "generic", "nocloud")
        for version in ("3.22.10", "3.22.9")
        for arch, firmware in (("aarch64", "uefi"), ("x86_64", "bios"), ("x86_64", "uefi"))
        for kind in ("cloudinit", "cloudinit-metal", "tiny")
        for ending in ("", ".asc", ".sha512")
    ]
    rows = "".join(f'<a href="{name}">{name[:47]}..&gt;</a> 08-Oct-2026 21:30 171M\n' for name in names)
    return f'<html><body><h1>Index</h1><hr><pre><a href="../">../</a>\n{rows}</pre></body></html>'.encode()


@contextlib.asynccontextmanager
async def serving(signer: Signer) -> AsyncIterator[Publishers]:
    publishers, app = Publishers(signer), web.Application()
    app.router.add_get("/{path:.*}", publishers.answer)
    async with TestServer(app, host="127.0.0.1") as server:
        publishers.url = f"http://127.0.0.1:{server.port}"
        yield publishers

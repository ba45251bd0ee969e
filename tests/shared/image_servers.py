"""An image server with a signed index, and OCI images with a registry for them. Both listen on loopback."""

from __future__ import annotations

import contextlib
import gzip
import hashlib
import io
import json
import re
import subprocess
import tarfile
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

from container_files import Member, member

Json = dict[str, Any]


class Signer:
    """A new OpenPGP key. ``public`` is the file with its public part.

    Like the keys of Ubuntu and linuxcontainers.org, it is an RSA key that certifies its own name with SHA-1.
    """

    def __init__(self, home: str, public: Path) -> None:
        self._home, self.public = home, public
        old = ("--cert-digest-algo", "SHA1", "--allow-weak-key-signatures")
        self._gpg(*old, "--passphrase", "", "--quick-generate-key", "Test images", "rsa2048", "sign", "never")
        public.write_bytes(self._gpg("--armor", "--export"))

    def sign(self, data: bytes, digest: str = "SHA512") -> bytes:
        notation = ("--sig-notation", "salt@example.invalid=1")  # newer programs add one
        return self._gpg("--digest-algo", digest, *notation, "--armor", "--detach-sign", stdin=data)

    def _gpg(self, *arguments: str, stdin: bytes = b"") -> bytes:
        command = ["gpg", "--batch", "--homedir", self._home, *arguments]
        return subprocess.run(command, input=stdin, capture_output=True, check=True).stdout


@contextlib.contextmanager
def new_signer(public: Path) -> Iterator[Signer]:
    with tempfile.TemporaryDirectory() as home:  # short, because it holds the agent's socket
        try:
            yield Signer(home, public)
        finally:
            subprocess.run(["gpgconf", "--homedir", home, "--kill", "gpg-agent"], check=False)


def product(key: str, builds: Mapping[str, bytes], aliases: str = "") -> tuple[Json, dict[str, bytes]]:
    """Returns the entry of the index for a key such as ``debian:trixie:amd64:default``, and its files."""
    versions, files = {}, {}
    for build, content in builds.items():
        path = f"images/{key.replace(':', '/')}/{build}/rootfs.tar.xz"
        root = {"ftype": "root.tar.xz", "path": path, "size": len(content), "sha256": _sha256(content)}
        versions[build] = {"items": {"disk.qcow2": {"ftype": "disk-kvm.img"}, "root.tar.xz": root}}
        files[path] = content
    return {key: {"os": key.partition(":")[0].capitalize(), "aliases": aliases, "versions": versions}}, files


def entry(name: str, content: bytes = b"", **attributes: Any) -> Member:
    """Returns a member of a tar archive. A name that ends with a slash is a folder."""
    type = tarfile.DIRTYPE if name.endswith("/") else tarfile.REGTYPE
    return member(name, content, **{"mode": 0o755, "type": type} | attributes)


def tar_of(*entries: Member) -> bytes:
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as archive:
        for info, content in entries:
            archive.addfile(info, io.BytesIO(content))
    return buffer.getvalue()


def oci_archive(layers: Sequence[bytes], config: Json, *, compress: bool = True) -> bytes:
    """Returns an image as a tar file. ``layers`` are tar files, and ``config`` has keys such as ``Cmd``."""
    blobs: list[bytes] = []

    def blob(kind: str, content: bytes | Json) -> Json:
        blobs.append(data := content if isinstance(content, bytes) else json.dumps(content).encode())
        digest = f"sha256:{_sha256(data)}"
        return {"mediaType": f"application/vnd.oci.image.{kind}", "digest": digest, "size": len(data)}

    root = {"type": "layers", "diff_ids": [f"sha256:{_sha256(layer)}" for layer in layers]}
    manifest = {
        "schemaVersion": 2,
        "config": blob(
            "config.v1+json", {"architecture": "amd64", "os": "linux", "config": config, "rootfs": root}
        ),
        "layers": [
            blob("layer.v1.tar+gzip", gzip.compress(layer, 1) if compress else layer) for layer in layers
        ],
    }
    index = {"schemaVersion": 2, "manifests": [blob("manifest.v1+json", manifest)]}
    return tar_of(
        *(entry(f"blobs/sha256/{_sha256(data)}", data) for data in blobs),
        entry("index.json", json.dumps(index).encode()),
        entry("oci-layout", b'{"imageLayoutVersion": "1.0.0"}'),
    )


@contextlib.contextmanager
def registry(folder: Path, images: Mapping[str, bytes]) -> Iterator[str]:
    """Runs Debian's docker-registry with archives by NAME:TAG, without TLS. Yields its host and port."""
    settings = {"version": "0.1", "storage": {"filesystem": {"rootdirectory": str(folder / "registry")}}}
    (folder / "registry.yml").write_text(json.dumps(settings | {"http": {"addr": "127.0.0.1:0"}}))
    command = ["docker-registry", "serve", str(folder / "registry.yml")]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True) as server:
        try:
            assert server.stderr is not None
            lines = (re.search(r"listening on ([\d.:]+)", line) for line in server.stderr)
            address = next(match[1] for match in lines if match)
            for name, archive in images.items():
                (folder / "pushed.tar").write_bytes(archive)
                places = [f"oci-archive:{folder}/pushed.tar", f"docker://{address}/{name}"]
                subprocess.run(["skopeo", "copy", "--quiet", "--dest-tls-verify=false", *places], check=True)
            yield address
        finally:
            server.kill()


def _sha256(data: bytes) -> str:
    return hashlib.sha256(data).hexdigest()

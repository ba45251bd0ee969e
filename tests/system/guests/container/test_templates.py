"""Tests ``pveam``: the signed index of an image server, its templates, and images from an OCI registry."""

from __future__ import annotations

import json
import re
import subprocess
import tempfile
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any

import image_servers
import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer
from image_servers import Signer, entry, new_signer, oci_archive, product, tar_of
from storage_world import File, World

from kvorum.api.declaration import Identity, plain
from kvorum.cli.arguments import Presentation
from kvorum.cli.output import storages as output
from kvorum.core.errors import KvorumError, ParameterError, PermissionDenied
from kvorum.guests.container.templates import catalogue, index, oci, registry
from kvorum.storage import Storages

APLINFO = "/nodes/n1/aplinfo"
UPDATE = "/kvorum/nodes/n1/aplinfo/update"
PULL = "/nodes/n1/storage/local/oci-registry-pull"
DEBIAN = "debian-13-standard_20261028-0524_amd64.tar.xz"
DEBIAN_PATH = "images/debian/trixie/amd64/default/20261028_05:24/rootfs.tar.xz"
PRODUCTS = (
    product(
        "debian:trixie:amd64:default",
        {"20261027_05:24": b"older", "20261028_05:24": b"newest"},
        "debian/trixie/default,debian/trixie,debian/13/default,debian/13",
    ),
    product("debian:trixie:amd64:cloud", {"20261028_05:24": b"x"}, "debian/13/cloud"),
    product("debian:trixie:s390x:default", {"20261028_05:24": b"x"}, "debian/13"),
    product("ubuntu:noble:amd64:default", {"20261028_07:42": b"x"}, "ubuntu/noble,ubuntu/24.04"),
    product("alpine:3.24:amd64:default", {"20261028_13:00": b"x"}),
    product("gentoo:current:amd64:openrc", {"20261028_16:07": b"x"}),
)
INDEX = json.dumps({"products": {k: v for entries, _ in PRODUCTS for k, v in entries.items()}}).encode()


@pytest.fixture(scope="module")
def signer(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Signer]:
    with new_signer(tmp_path_factory.mktemp("key") / "images.asc") as made:
        yield made


@pytest.fixture
def world(tmp_path: Path) -> World:
    world = World(tmp_path)
    made = catalogue.Catalogue(world.store, world.services.get(Storages), world.half_made)
    world.services.add(catalogue.Catalogue, made)
    return world


@pytest.fixture
async def served(world: World, signer: Signer) -> AsyncIterator[dict[str, bytes]]:
    """The files of the image server that the node uses, by their paths."""
    files = {path: content for _, each in PRODUCTS for path, content in each.items()}
    files |= {catalogue.INDEX: INDEX, f"{catalogue.INDEX}.gpg": signer.sign(INDEX)}

    async def answer(request: web.Request) -> web.Response:
        content = files.get(request.path.removeprefix("/"))
        return web.Response(body=content, status=404 if content is None else 200)

    app = web.Application()
    app.router.add_get("/{path:.*}", answer)
    async with TestServer(app, host="127.0.0.1") as server:
        option = f"url=http://127.0.0.1:{server.port}/,key={signer.public}"
        await world.call("PUT", "/cluster/options", {"templates": option})
        yield files


def stored(world: World) -> dict[str, bytes]:
    return {path.name: path.read_bytes() for path in world.storage_dir.glob("template/cache/*")}


async def download(world: World, name: str) -> list[str]:
    await world.call("POST", APLINFO, {"storage": "local", "template": name})
    return await world.run_task()


def test_the_shipped_key_is_that_of_linuxcontainers_org(tmp_path: Path) -> None:
    command = ["gpg", "--homedir", str(tmp_path), "--with-colons", "--show-keys", str(catalogue.SHIPPED_KEY)]
    keys = subprocess.run(command, capture_output=True, text=True, check=True).stdout
    assert re.findall(r"^fpr:+(\w+)", keys, re.M) == ["E7FB0CAEC8173D669066514CBAEFF88C22F6E216"]


@pytest.mark.usefixtures("served")
async def test_templates_are_listed_downloaded_and_removed_as_scripts_expect(world: World) -> None:
    assert await world.call("POST", UPDATE) == "update successful"
    rows = plain(await world.call("GET", APLINFO, {"section": "system"}))
    assert [line.split() for line in output.available_templates(rows, Presentation()).splitlines()] == [
        ["system", "alpine-3.24-default_20261028-1300_amd64.tar.xz"],
        ["system", DEBIAN],
        ["system", "gentoo-current-openrc_20261028-1607_amd64.tar.xz"],
        ["system", "ubuntu-24.04-standard_20261028-0742_amd64.tar.xz"],
    ]
    await download(world, DEBIAN)
    assert stored(world) == {DEBIAN: b"newest"}
    assert "nothing is downloaded" in (await download(world, "debian-13-standard"))[0]
    content = plain(await world.call("GET", "/nodes/n1/storage/local/content", {"content": "vztmpl"}))
    assert output.templates(content, Presentation()).split() == [
        "NAME",
        "SIZE",
        f"local:vztmpl/{DEBIAN}",
        "0.00MB",
    ]
    path, volume = "/kvorum/nodes/n1/templates", {"template_path": f"local:vztmpl/{DEBIAN}"}
    with pytest.raises(ParameterError):
        await world.call("DELETE", path, {"template_path": "local:100/vm-100-disk-0.raw"})
    with pytest.raises(PermissionDenied):
        await world.call("DELETE", path, volume, Identity("packer@pve"))
    await world.call("DELETE", path, volume)
    assert stored(world) == {}
    with pytest.raises(KvorumError, match="does not exist"):
        await world.call("DELETE", path, volume)


async def test_a_download_uses_the_newest_index_and_a_list_the_last_one(
    world: World, served: dict[str, bytes], signer: Signer
) -> None:
    before = await world.call("GET", APLINFO)
    served[catalogue.INDEX] = later = INDEX.replace(b'"20261028_05:24"', b'"20261101_05:24"')
    served[f"{catalogue.INDEX}.gpg"] = signer.sign(later)
    assert await world.call("GET", APLINFO) == before
    with pytest.raises(KvorumError, match="its newest build is 'debian-13-standard_20261101-0524_amd64"):
        await download(world, DEBIAN)
    with pytest.raises(KvorumError, match="no such template 'plan9'"):
        await download(world, "plan9")
    await download(world, "debian-13-standard_20261027-0524_amd64.tar.xz")
    assert list(stored(world).values()) == [b"older"]


@pytest.mark.parametrize(
    ("path", "content", "message"),
    [
        (catalogue.INDEX, INDEX + b" ", "is not signed by the key"),
        (catalogue.INDEX, b" " * (catalogue.MAX_INDEX_BYTES + 1), "has more than"),
        (f"{catalogue.INDEX}.gpg", b"", "is not signed by the key"),
        (f"{catalogue.INDEX}.gpg", None, "404"),
        (DEBIAN_PATH, b"newes!", "checksum mismatch"),
        (DEBIAN_PATH, b"new", "checksum mismatch"),
        (DEBIAN_PATH, b"newest and more", "has more than the 6 bytes"),
        (DEBIAN_PATH, None, "404"),
    ],
    ids=["changed", "huge", "unsigned", "no signature", "other", "short", "long", "missing"],
)
async def test_what_the_signature_does_not_cover_leaves_nothing(
    world: World, served: dict[str, bytes], path: str, content: bytes | None, message: str
) -> None:
    del served[path]
    served |= {} if content is None else {path: content}
    with pytest.raises(KvorumError, match=message):
        await download(world, DEBIAN)
    assert stored(world) == {}


@pytest.mark.parametrize(("key", "message"), [("", "is not signed by"), (",key=/dev/zero", "is not a file")])
@pytest.mark.usefixtures("served")
async def test_only_the_chosen_key_counts(world: World, key: str, message: str) -> None:
    url = world.services.get(catalogue.Catalogue).server().url
    await world.call("PUT", "/cluster/options", {"templates": f"url={url}{key}"})
    with pytest.raises(KvorumError, match=message):
        await world.call("GET", APLINFO)


async def test_the_proxy_of_the_cluster_is_used(
    world: World, served: dict[str, bytes], signer: Signer
) -> None:
    proxy = world.services.get(catalogue.Catalogue).server().url
    option = f"url=http://127.0.0.1:0,key={signer.public}"
    await world.call("PUT", "/cluster/options", {"templates": option, "http_proxy": proxy})
    await download(world, DEBIAN)
    assert stored(world) == {DEBIAN: served[DEBIAN_PATH]}


@pytest.mark.parametrize(
    ("good", "bad"),
    [
        (b'"images/alpine', b'"../alpine'),
        (b'"images/alpine', b'"//other.example/alpine'),
        (b'"20261028_13:00"', b'"../x"'),
        (b'"alpine:3.24:', b'"alpine:3 24:'),
        (b'"Alpine", "aliases": "", "versions"', b'null, "aliases": 1, "versions": [], "x"'),
    ],
)
def test_an_odd_entry_hides_only_itself(good: bytes, bad: bytes) -> None:
    systems = {each.system for each in index.parse(INDEX.replace(good, bad), "amd64")}
    assert systems == {"debian", "gentoo", "ubuntu"}


@pytest.mark.parametrize("name", ["own.tar", "own.tar.zst", "own.tar.xz", "own.tar.gz"])
async def test_an_uploaded_archive_is_a_template(world: World, name: str) -> None:
    parameters = {"content": "vztmpl", "filename": name}
    await world.call("POST", "/nodes/n1/storage/local/upload", parameters, upload=File(b"data"))
    await world.run_task()
    assert stored(world) == {name: b"data"}


@pytest.fixture(scope="module")
def address(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """The host and port of a registry with the image ``web``."""
    image = oci_archive([tar_of(entry("index.html", b"hello"))], {"Cmd": ["/httpd"]})
    with image_servers.registry(tmp_path_factory.mktemp("oci"), {"web:1": image, "web:latest": image}) as at:
        yield at


@pytest.fixture
def scratch(address: str, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """Lets skopeo use the registry without TLS, and yields the folder for its downloads."""
    with tempfile.TemporaryDirectory() as name:
        Path(name).chmod(0o755)
        (settings := Path(name, "registries.conf")).write_text(
            f'[[registry]]\nlocation="{address}"\ninsecure=true'
        )
        (folder := Path(name, "scratch")).mkdir()
        monkeypatch.setattr(registry, "SKOPEO", ("skopeo", "--registries-conf", str(settings)))
        monkeypatch.setattr(registry, "SCRATCH", folder)
        yield folder
        assert list(folder.iterdir()) == []


@pytest.mark.usefixtures("scratch")
async def test_an_oci_image_is_pulled_as_a_template(world: World, address: str) -> None:
    tags: Any = await world.call("GET", "/nodes/n1/query-oci-repo-tags", {"reference": f"{address}/web"})
    assert sorted(tags) == ["1", "latest"]
    await world.call("POST", PULL, {"reference": f"{address}/web:1"})
    await world.run_task()
    image = oci.read_image(world.storage_dir / "template/cache/web_1.tar")
    assert image is not None and image.process.cmd == ["/httpd"] and len(image.layers) == 1
    with pytest.raises(KvorumError, match="already exists"):
        await world.call("POST", PULL, {"reference": f"{address}/web:latest", "filename": "web_1"})
    (file := world.storage_dir / "template/cache/web_1.tar").write_bytes(b"an earlier pull")
    await world.call("POST", PULL, {"reference": f"{address}/web:1", "replace": "1"})
    await world.run_task()
    assert oci.read_image(file).digest == image.digest


@pytest.mark.usefixtures("scratch")
async def test_a_slow_list_of_tags_advises_to_type_the_tag(
    world: World, address: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(registry, "TAGS_DEADLINE_S", 0.0)
    with pytest.raises(KvorumError, match=r"did not finish .*; enter the tag yourself"):
        await world.call("GET", "/nodes/n1/query-oci-repo-tags", {"reference": f"{address}/web"})


@pytest.mark.usefixtures("scratch")
async def test_a_failed_pull_says_why_and_leaves_nothing(
    world: World, address: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def fails(tag: str, message: str, user: str = "root@pam") -> None:
        with pytest.raises(KvorumError, match=message):
            await world.call("POST", PULL, {"reference": f"{address}/web:{tag}"}, Identity(user))
            await world.run_task()
        assert stored(world) == {}

    await fails("2", "manifest unknown")
    await fails("1", "only root may download from there", "packer@pve")
    monkeypatch.setattr(registry, "MAX_IMAGE_BYTES", 100)
    await fails("1", "has more than the 100 bytes")
    monkeypatch.setattr(registry, "SKOPEO", ("skopeo",))
    await fails("1", "HTTP response to HTTPS client")
    monkeypatch.setenv("PATH", "")
    await fails("1", "run 'apt install skopeo'")

"""An OCI image's layers become a container's files, and its configuration the container's settings."""

from __future__ import annotations

import os
import struct
import subprocess
import tarfile
from collections.abc import Sequence
from pathlib import Path

import pytest
from container_files import Member, everything, make_archive, make_tree, needs_root
from image_servers import Json, entry, oci_archive, tar_of
from stand_ins import Lines

from kvorum.core.guest_errors import GuestError
from kvorum.guests.container import inside
from kvorum.guests.container.from_template import FromTemplate
from kvorum.guests.container.templates import oci
from kvorum.guests.model.container_config import ContainerConfig

PASSWD = "root:x:0:0::/root:/bin/sh\nwww:x:33:34::/srv:/bin/sh\n"
NET = "net0: name=eth0,bridge=vmbr0,ip=dhcp\n"
PING = struct.pack("<5I", 0x2000001, 1 << 13, 0, 0, 0)


def link(name: str, target: str, type: bytes = tarfile.SYMTYPE) -> Member:
    return entry(name, type=type, linkname=target)


def config_of(text: str = "") -> ContainerConfig:
    return ContainerConfig.parse(100, text, "nodes/n1/lxc/100.conf")


def image_in(folder: Path, layers: Sequence[Sequence[Member]], process: Json | None = None) -> Path:
    archive = folder / "image.tar"
    archive.write_bytes(oci_archive([tar_of(*layer) for layer in layers], process or {"Cmd": ["/app"]}))
    return archive


async def create(archive: Path, text: str = "") -> tuple[Path, ContainerConfig]:
    root, config = make_tree(archive.with_name("root"), {}), config_of(text)
    settings = await FromTemplate(archive).fill(inside.Tree(inside.Volume(root)), config, Lines())
    return root, config_of(config.edit(settings).document.render())


@needs_root
async def test_a_layer_adds_replaces_and_deletes(tmp_path: Path) -> None:
    capability = {"SCHILY.xattr.security.capability": PING.decode("utf-8", "surrogateescape")}
    lower = [
        *(entry(name, b"old") for name in ("gone", "tree/a/b", "opaque/old", "opaque/sub/old", "merged/old")),
        *(entry(name, b"old") for name in ("was-file", "was-folder/x", "linked")),
        link("twin", "linked", tarfile.LNKTYPE), entry("run/"), link("var/run", "/run"),
    ]  # fmt: skip
    upper = [
        entry(".wh.gone"), entry(".wh.tree"), entry(".wh.never"), entry("opaque/sub/new", b"new"),
        entry("opaque/.wh..wh..opq"), entry("merged/", uid=33, mode=0o750), entry("merged/new", b"new"),
        entry("was-file/"), entry("was-folder", b"new"), entry("linked", b"new"), entry("var/run/pid", b"1"),
        entry("ping", b"p", pax_headers=capability), entry("su ä", b"s", mode=0o4755, gid=7),
        entry("null", type=tarfile.CHRTYPE, devmajor=1, devminor=3),
    ]  # fmt: skip
    root, _ = await create(image_in(tmp_path, [lower, upper]))
    (root / ".kvorum-image").unlink()
    (root / ".kvorum-files").unlink()
    found = everything(root)
    assert {name: facts[-1] for name, facts in found.items() if facts[-1] is not None} == {
        "opaque/sub/new": b"new", "merged/old": b"old", "merged/new": b"new", "was-folder": b"new",
        "linked": b"new", "twin": b"old", "var/run": "/run", "run/pid": b"1", "ping": b"p", "su ä": b"s",
    }  # fmt: skip
    assert not {"tree", "null"} & found.keys() and (root / "was-file").is_dir() and (root / "proc").is_dir()
    assert (found["merged"][:2], found["su ä"][:2]) == ((0o40750, (33, 0)), (0o104755, (0, 7)))
    assert os.getxattr(root / "ping", "security.capability") == PING


@needs_root
async def test_a_layer_reaches_nothing_outside_the_container(tmp_path: Path) -> None:
    outside = make_tree(tmp_path / "outside", {"secret": "mine"})
    before = everything(outside)
    lower = [link("up", "../outside"), link("absolute", str(outside))]
    ways = ("up", "absolute", "../outside", str(outside))
    upper = [entry(f"{way}/{name}", b"x") for way in ways for name in ("new", ".wh.secret", ".wh..wh..opq")]
    await create(image_in(tmp_path, [lower, upper, [entry(".wh.."), entry(".wh...")]]))
    with pytest.raises(GuestError, match="No such file"):
        await create(image_in(tmp_path, [[link("taken", f"{outside}/secret", tarfile.LNKTYPE)]]))
    assert everything(outside) == before


@needs_root
async def test_the_image_says_how_its_program_runs(tmp_path: Path) -> None:
    process = {
        "Entrypoint": ["/start"], "Cmd": ["nginx", "-g", "daemon off;"], "Env": ["PATH=/bin", "A=1", "B=2 3"],
        "User": "www", "WorkingDir": "/srv/app", "StopSignal": "SIGQUIT",
    }  # fmt: skip
    archive = image_in(tmp_path, [[entry("etc/passwd", PASSWD.encode())]], process)
    root, config = await create(archive, f"{NET}env: A=mine\n")
    assert config.entrypoint == "/start nginx -g 'daemon off;'" and (root / "srv/app").is_dir()
    assert config.env == {"PATH": "/bin", "HOME": "/srv", "A": "mine", "B": "2 3"}
    assert {line.key: line.value for line in config.raw} == {
        "lxc.init.uid": "33", "lxc.init.gid": "34", "lxc.init.cwd": "/srv/app", "lxc.signal.halt": "SIGQUIT",
    }  # fmt: skip
    assert config.cards["net0"].host_managed and config.cmode == "console" and not config.faults


@needs_root
@pytest.mark.parametrize("program", ["zstd", "cat"])
async def test_layers_may_be_compressed_otherwise(tmp_path: Path, program: str) -> None:
    layer = subprocess.run([program], input=tar_of(entry("a", b"1")), capture_output=True, check=True).stdout
    (archive := tmp_path / "image.tar").write_bytes(oci_archive([layer], {"Cmd": ["/a"]}, compress=False))
    assert ((await create(archive))[0] / "a").read_bytes() == b"1"


@needs_root
@pytest.mark.parametrize(
    "change", [(b"A" * 9, b"B" * 9), (b"file\0\0", b"fil\0\0\0"), (b'"layers"', b'"layer_"')]
)
async def test_a_damaged_image_is_refused(tmp_path: Path, change: tuple[bytes, bytes]) -> None:
    data = oci_archive([tar_of(entry("file", b"A" * (3 << 20)))], {"Cmd": ["/a"]}, compress=False)
    (archive := tmp_path / "image.tar").write_bytes(data.replace(*change))
    with pytest.raises(GuestError, match=r"it is damaged|1 to 256 layers"):
        await create(archive)


def settings(text: str = "", **process: object) -> tuple[dict[str, str], list[str]]:
    image = oci.Image((), "amd64", oci.Process(**{"cmd": ["/app"], **process}))  # type: ignore[arg-type]
    return oci.settings_of(image, config_of(text), PASSWD, "audio:x:29:a,www\nweb:x:34:www\nb:x:5:ww\n")


@pytest.mark.parametrize(
    ("user", "ids"),
    [
        ("", (None, None)),
        ("33", ("33", "34")),
        ("1000", ("1000", None)),
        ("www:audio", ("33", "29")),
        ("5:6", ("5", "6")),
    ],
)
def test_a_user_is_a_name_or_a_number(user: str, ids: tuple[str | None, str | None]) -> None:
    found, _ = settings(user=user)
    assert (found.get("lxc.init.uid"), found.get("lxc.init.gid")) == ids


@pytest.mark.parametrize(
    "process",
    [
        {"user": "nobody"},
        {"user": "0\nlxc.hook.start: x"},
        {"working_dir": "/\nlxc.hook.start: x"},
        {"cmd": []},
        {"cmd": ["a\nb"]},
    ],
)
def test_what_no_line_can_hold_is_refused(process: Json) -> None:
    with pytest.raises(GuestError, match="the image's"):
        settings(**process)


def test_odd_variables_and_signals_are_left_out_and_the_user_s_program_stays() -> None:
    odd = ["a b=1", "KEY=line\nline", "=x", r"D=\0E=1"]
    found, warnings = settings("entrypoint: /own\n", env=odd, stop_signal="TERM\nlxc.x: 1", cmd=[])
    assert len(warnings) == len(odd) + 1 and found.keys() == {"arch", "cmode", "env"}


def test_other_archives_are_no_images(tmp_path: Path) -> None:
    for name in ("root.tar", "root.tar.gz"):
        assert oci.read_image(make_archive(tmp_path / name, entry("bin/"), entry("oci-layout"))) is None


@pytest.mark.parametrize("layer", [".tar", "/layer.tar"])
def test_docker_s_older_layout_is_refused_with_its_conversion(tmp_path: Path, layer: str) -> None:
    folder = [entry("a" * 64 + "/"), entry("a" * 64 + "/VERSION")] * layer.startswith("/")
    files = *folder, entry("a" * 64 + layer), entry("b" * 64 + ".json"), entry("manifest.json")
    (archive := tmp_path / "old.tar").write_bytes(tar_of(*files))
    with pytest.raises(GuestError, match="skopeo copy docker-archive:"):
        oci.read_image(archive)


def test_further_groups_need_a_user_without_a_group() -> None:
    found = [settings(user=user)[0].get("lxc.init.groups") for user in ("www", "33", "www:34", "root")]
    assert found == ["29", "29", None, None] and settings(user="www")[1] == []
    assert settings("unprivileged: 1", user="www")[0]["lxc.init.groups"] == "29"
    with pytest.raises(GuestError, match="user 70000:0 is not among the ids"):
        settings("unprivileged: 1", user="70000")

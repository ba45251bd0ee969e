"""Tests reading and safely changing resolv.conf, hosts and the time zone."""

from __future__ import annotations

import asyncio
import errno
from pathlib import Path

import pytest
from node_world import context

from kvorum.api.declaration import Context
from kvorum.core import durable
from kvorum.core.errors import Conflict, KvorumError, ParameterError
from kvorum.core.host_files import HostFiles
from kvorum.node.methods import files
from kvorum.node.methods.files import Dns, Hosts, TimeZone
from kvorum.node.methods.models import NodePath

NODE = NodePath(node="n1")


@pytest.fixture
def ctx(tmp_path: Path) -> Context:
    return context(tmp_path)


async def test_name_servers_are_set_and_other_lines_stay(ctx: Context, tmp_path: Path) -> None:
    (tmp_path / "resolv.conf").write_text("domain old.example\nnameserver 192.0.2.1\noptions edns0\n# mine\n")
    assert await files.read_dns(ctx, NODE) == {"search": "old.example", "dns1": "192.0.2.1"}
    await files.set_dns(ctx, Dns(node="n1", search="new.example", dns1="192.0.2.2", dns2="2001:db8::1"))
    assert (tmp_path / "resolv.conf").read_text() == (
        "search new.example\nnameserver 192.0.2.2\nnameserver 2001:db8::1\noptions edns0\n# mine\n"
    )
    assert (await files.read_dns(ctx, NODE))["dns2"] == "2001:db8::1"


@pytest.mark.parametrize("blank", [" ", "\t", "  \t"])
@pytest.mark.parametrize("after", ["", " # office", ";x", "\t ", "\r"])
async def test_name_servers_are_read_as_the_resolver_does(
    ctx: Context, tmp_path: Path, blank: str, after: str
) -> None:
    text = f"search{blank}a.example{blank}b.example\nnameserver{blank}192.0.2.1{after}\n"
    (tmp_path / "resolv.conf").write_text(text)
    dns = await files.read_dns(ctx, NODE)
    assert dns == {"search": "a.example b.example", "dns1": "192.0.2.1"}
    await files.set_dns(ctx, Dns(node="n1", **dns))
    assert (tmp_path / "resolv.conf").read_bytes() == text.encode()


async def test_a_file_that_others_manage_is_not_written(ctx: Context, tmp_path: Path) -> None:
    (tmp_path / "managed").write_text("nameserver 127.0.0.53\n")
    (tmp_path / "resolv.conf").symlink_to(tmp_path / "managed")
    with pytest.raises(KvorumError, match=r"is a link to .*managed"):
        await files.set_dns(ctx, Dns(node="n1", search="x", dns1="192.0.2.2"))
    assert (tmp_path / "managed").read_text() == "nameserver 127.0.0.53\n"


async def test_only_one_of_two_simultaneous_changes_with_the_same_digest_is_made(
    ctx: Context, tmp_path: Path
) -> None:
    digest = str((await files.read_hosts(ctx, NODE))["digest"])
    first, second = await asyncio.gather(
        *(files.set_hosts(ctx, Hosts(node="n1", data=f"127.0.0.1 {name}", digest=digest)) for name in "ab"),
        return_exceptions=True,
    )
    assert first is None and isinstance(second, Conflict)
    assert (tmp_path / "hosts").read_text() == "127.0.0.1 a\n"


async def test_hosts_are_replaced_only_if_nobody_else_did(ctx: Context, tmp_path: Path) -> None:
    (tmp_path / "hosts").write_text("127.0.0.1 localhost\n")
    (tmp_path / "hosts").chmod(0o640)
    hosts = await files.read_hosts(ctx, NODE)
    assert hosts["data"] == "127.0.0.1 localhost\n"
    await files.set_hosts(ctx, Hosts(node="n1", data="127.0.0.1 a", digest=str(hosts["digest"])))
    assert (tmp_path / "hosts").read_text() == "127.0.0.1 a\n"
    assert (tmp_path / "hosts").stat().st_mode & 0o777 == 0o640
    with pytest.raises(Conflict, match="changed by other user"):
        await files.set_hosts(ctx, Hosts(node="n1", data="b", digest=str(hosts["digest"])))


async def test_the_time_zone_is_shown_and_set(ctx: Context, tmp_path: Path) -> None:
    assert (await files.read_time(ctx, NODE))["timezone"] == "UTC"
    (tmp_path / "timezone").write_text("UTC\n")
    await files.set_time(ctx, TimeZone(node="n1", timezone="Asia/Kolkata"))
    time_info = await files.read_time(ctx, NODE)
    assert time_info["timezone"] == "Asia/Kolkata"
    assert int(str(time_info["localtime"])) - int(str(time_info["time"])) == 19800
    assert (tmp_path / "timezone").read_text() == "Asia/Kolkata\n"


@pytest.mark.parametrize("name", ["Europe/Nowhere", "../../etc/passwd", "/etc/passwd", "", "zone.tab"])
async def test_an_unknown_time_zone_is_refused(ctx: Context, tmp_path: Path, name: str) -> None:
    with pytest.raises(ParameterError, match="is not a time zone"):
        await files.set_time(ctx, TimeZone(node="n1", timezone=name))
    assert not (tmp_path / "localtime").exists()


def test_a_failed_write_is_reported_and_leaves_nothing(tmp_path: Path) -> None:
    (tmp_path / "hosts").mkdir()
    with pytest.raises(KvorumError, match="can't write /etc/hosts"):
        HostFiles(tmp_path).set_hosts("x")
    assert [path.name for path in tmp_path.iterdir()] == ["hosts"]


def test_an_error_says_whether_the_file_was_changed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(*args: object) -> None:
        raise OSError(errno.EIO, "Input/output error")

    host = HostFiles(tmp_path)
    monkeypatch.setattr(durable, "sync_folder", fail)
    with pytest.raises(KvorumError, match="may have been changed"):
        host.write("hosts", "new\n")
    monkeypatch.setattr(Path, "replace", fail)
    with pytest.raises(KvorumError, match="the file was not changed"):
        host.write("hosts", "newer\n")
    assert host.read("hosts") == "new\n"
    with pytest.raises(KvorumError, match="was removed, but"):
        host.remove("hosts")

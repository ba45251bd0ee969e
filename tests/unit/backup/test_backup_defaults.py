"""Tests the default options of backups."""

from __future__ import annotations

from pathlib import Path

import pytest
from guests_world import MemoryStore
from stand_ins import Everything
from tenants import Rights

from kvorum.api.declaration import Context, Identity, Services
from kvorum.backup.methods.vzdump import DefaultsParameters, VzdumpParameters, defaults, vzdump
from kvorum.backup.vzdump.defaults import DefaultsFile, ignored_lines, read_defaults
from kvorum.core.errors import KvorumError, PermissionDenied
from kvorum.core.paths import Paths
from kvorum.storage import StorageError, Storages

CONF = """# comment
tmpdir: /var/tmp
mode: stop
ionice: 5
remove: no
storage: nas
exclude-path: /a /b*
something-else: 1
"""


async def world(tmp_path: Path, text: str, *granted: tuple[str, str]) -> Context:
    authority = Rights({*granted}) if granted else Everything()
    ctx = Context(MemoryStore("n1"), Services(), Identity("root@pam"), authority)
    (tmp_path / "etc").mkdir()
    (tmp_path / "etc/vzdump.conf").write_text(text)
    nas = "\tpath /srv/nas\n\tcontent backup\n\tprune-backups keep-last=3\n"
    await ctx.store.write("storage.cfg", f"dir: local\n\tpath /srv/local\n\ndir: nas\n{nas}")
    ctx.services.add(DefaultsFile, DefaultsFile(tmp_path / "etc"))
    ctx.services.add(Storages, Storages(ctx.store, Paths.under(tmp_path), ()))
    return ctx


async def test_storage_rules_override_the_nodes_file_which_overrides_the_defaults(
    tmp_path: Path,
) -> None:
    ctx = await world(tmp_path, CONF)
    result = await defaults(ctx, DefaultsParameters(node="n1"))
    assert result["mode"] == "stop" and result["ionice"] == 5 and result["remove"] is False
    assert result["lockwait"] == 180 and result["exclude-path"] == ["/a", "/b*"]
    assert result["prune-backups"] == "keep-last=3", "of the storage that the file names"
    assert "something-else" not in result
    other = await defaults(ctx, DefaultsParameters(node="n1", storage="local"))
    assert other["prune-backups"] == "keep-all=1"


async def test_without_a_file_the_built_in_defaults_apply(tmp_path: Path) -> None:
    ctx = await world(tmp_path, "")
    result = await defaults(ctx, DefaultsParameters(node="n1"))
    assert (result["mode"], result["compress"], result["prune-backups"]) == ("snapshot", "zstd", "keep-all=1")


async def test_a_user_without_rights_on_the_node_sees_none_of_its_paths(tmp_path: Path) -> None:
    ctx = await world(tmp_path, CONF, ("/storage/nas", "Datastore.Audit"))
    result = await defaults(ctx, DefaultsParameters(node="n1"))
    assert "tmpdir" not in result and "exclude-path" not in result and result["mode"] == "stop"
    with pytest.raises(PermissionDenied, match="/storage/local"):
        await defaults(ctx, DefaultsParameters(node="n1", storage="local"))


async def test_an_unknown_storage_is_named(tmp_path: Path) -> None:
    with pytest.raises(StorageError, match="gone"):
        await defaults(await world(tmp_path, ""), DefaultsParameters(node="n1", storage="gone"))


async def test_the_default_storage_may_be_missing(tmp_path: Path) -> None:
    ctx = await world(tmp_path, "")
    await ctx.store.write("storage.cfg", "dir: other\n\tpath /srv/other\n")
    result = await defaults(ctx, DefaultsParameters(node="n1"))
    assert (result["storage"], result["prune-backups"]) == ("local", "keep-all=1")


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("ionice: low\n", "ionice: 'low' is not a whole number"),
        ("quiet: maybe\n", "quiet: 'maybe' is neither"),
    ],
)
def test_a_value_of_the_wrong_type_is_named(text: str, message: str) -> None:
    with pytest.raises(KvorumError, match=message):
        read_defaults(text)


def test_a_line_without_effect_is_named() -> None:
    assert ignored_lines("# defaults\n\n#tmpdir: DIR\nstorage: nas\n") == []
    assert ignored_lines("storag: nas\nmaxfiles: 3\nmode stop\n") == [
        "/etc/vzdump.conf line 3: 'mode stop' is not an option; write 'KEY: VALUE'",
        "/etc/vzdump.conf line 1: 'storag' is unknown and ignored; did you mean 'storage'?",
        "/etc/vzdump.conf line 2: 'maxfiles' is unknown and ignored; use 'prune-backups: keep-last=N'",
    ]


@pytest.mark.parametrize("storage", [{}, {"storage": "nas"}])
async def test_own_prune_rules_need_the_right_also_on_the_default_storage(tmp_path: Path, storage) -> None:
    ctx = await world(tmp_path, CONF, ("/storage/nas", "Datastore.AllocateSpace"), ("/vms/100", "VM.Backup"))
    params = {"node": "n1", "vmid": "100", "prune-backups": "keep-last=1", **storage}
    with pytest.raises(PermissionDenied, match=r"/storage/nas, Datastore.Allocate\)"):
        await vzdump(ctx, VzdumpParameters.model_validate(params))


@pytest.mark.parametrize("line", ["compress: zst", "ionice: 9", "mode: stopp"])
async def test_a_value_that_no_backup_can_use_is_named(tmp_path: Path, line: str) -> None:
    ctx = await world(tmp_path, f"storage: nas\n{line}\n")
    name, value = line.split(": ")
    with pytest.raises(KvorumError, match=f"/etc/vzdump.conf: {name}: '{value}' is "):
        await vzdump(ctx, VzdumpParameters.model_validate({"node": "n1", "all": "1"}))


@pytest.mark.parametrize("line", ["all: 1", "exclude: 101", "pool: web", "stop: 1"])
def test_an_option_that_cannot_be_a_default_is_named(line: str) -> None:
    name = line.partition(":")[0]
    assert ignored_lines(line) == [
        f"/etc/vzdump.conf line 1: '{name}' is ignored here; pass it to vzdump instead"
    ]


@pytest.mark.parametrize("line", ["all: 1", "exclude: 101", "pool: web", "stop: 1", "all: maybe", "stop: x"])
async def test_an_ignored_option_does_not_change_the_defaults(tmp_path: Path, line: str) -> None:
    ctx = await world(tmp_path, "")
    built_in = await defaults(ctx, DefaultsParameters(node="n1"))
    (tmp_path / "etc/vzdump.conf").write_text(line)
    assert await defaults(ctx, DefaultsParameters(node="n1")) == built_in

"""Tests the API and the scheduling of backup jobs."""

from __future__ import annotations

from pathlib import Path

import pytest
from built import substitute
from guests_world import MemoryStore
from stand_ins import Everything

from kvorum.api.declaration import Context, Identity, NoParameters, Services
from kvorum.backup.jobs import backup_jobs
from kvorum.backup.methods import jobs
from kvorum.backup.methods.jobs import CreateParameters, JobId, UpdateParameters
from kvorum.backup.vzdump.defaults import DefaultsFile
from kvorum.core.errors import Conflict, KvorumError, ParameterError, PermissionDenied
from kvorum.core.features import Advertised, render_version_file, version_file_path
from kvorum.core.paths import Paths
from kvorum.guests.model.registry import config_path
from kvorum.server.cluster_files import add_file_checks
from kvorum.storage import Storages
from kvorum.store import Member, Membership


def context(user: str = "root@pam") -> Context:
    services = Services()
    services.add(DefaultsFile, DefaultsFile())
    store = MemoryStore("n1")
    services.add(Storages, Storages(store, Paths.under(Path("/nonexistent")), ()))
    add_file_checks(services, store)
    return Context(store, services, Identity(user), Everything())


async def test_guests_that_no_job_backs_up_are_named() -> None:
    ctx = context()
    for node, vmid in (("n1", 100), ("n1", 101), ("n2", 102), ("n2", 103)):
        await ctx.store.write(config_path(node, vmid), "")

    async def uncovered(text: str) -> list[object]:
        await ctx.store.write("jobs.cfg", text.replace(": a\n", ": a\n\tschedule daily\n"))
        return [row["vmid"] for row in await jobs.not_backed_up(ctx, NoParameters())]

    assert await uncovered("") == [100, 101, 102, 103]
    assert await uncovered("vzdump: a\n\tvmid 100,103\n\nvzdump: b\n\tvmid 101\n\tenabled 0\n") == [101, 102]
    assert await uncovered("vzdump: a\n\tall 1\n\texclude 101\n") == [101]
    assert await uncovered("vzdump: a\n\tall 1\n\tnode n1\n") == [102, 103]
    assert await uncovered("vzdump: unscheduled\n\tall 1\n") == [100, 101, 102, 103]
    await ctx.store.write("user.cfg", "pool:web:comment:100,102::\n")
    assert await uncovered("vzdump: a\n\tpool web\n") == [101, 103]


@pytest.mark.parametrize("selection", ["vmid 100,102", "pool web"])
async def test_a_job_of_one_node_does_not_cover_guests_of_another(selection: str) -> None:
    ctx = context()
    for node, vmid in (("n1", 100), ("n2", 102)):
        await ctx.store.write(config_path(node, vmid), "")
    await ctx.store.write("user.cfg", "pool:web:comment:100,102::\n")
    await ctx.store.write("jobs.cfg", f"vzdump: a\n\tschedule daily\n\t{selection}\n\tnode n1\n")
    assert [row["vmid"] for row in await jobs.not_backed_up(ctx, NoParameters())] == [102]


async def test_a_backup_job_shows_its_next_run() -> None:
    ctx = context()
    await ctx.store.write("jobs.cfg", "vzdump: a\n\tschedule sat 02:00\n\tall 1\n\nrealm-sync: x\n")
    (row,) = await jobs.backup_list(ctx, NoParameters())
    assert row["all"] is True and row["enabled"] is True and int(str(row["next-run"])) > 0
    assert (await jobs.backup_job(ctx, JobId(id="a")))["digest"]
    with pytest.raises(KvorumError, match="no such backup job 'x'"):
        await jobs.backup_job(ctx, JobId(id="x"))


@pytest.mark.parametrize(("defaults", "job_settings", "expected"), [
    ("", "", ("local", "snapshot", None)),
    ("storage: nas\nmode: stop\n", "", ("nas", "stop", None)),
    ("storage: nas\nmode: stop\n", "\tstorage usb\n\tmode suspend\n", ("usb", "suspend", None)),
    ("dumpdir: /dump\n", "", ("local", "snapshot", "/dump")),
    ("dumpdir: /dump\n", "\tstorage usb\n", ("usb", "snapshot", None)),
    ("bwlimit: much\n", "", ("local", "snapshot", None)),
])  # fmt: skip
async def test_a_job_is_listed_with_the_storage_and_the_mode_that_it_uses(
    tmp_path: Path, defaults: str, job_settings: str, expected: tuple[str, str, str | None]
) -> None:
    ctx = context()
    substitute(ctx.services, DefaultsFile, DefaultsFile(tmp_path))
    (tmp_path / "vzdump.conf").write_text(defaults)
    await ctx.store.write("jobs.cfg", f"vzdump: a\n\tschedule 21:00\n\tall 1\n{job_settings}")
    for row in (*await jobs.backup_list(ctx, NoParameters()), await jobs.backup_job(ctx, JobId(id="a"))):
        assert (row["storage"], row["mode"], row.get("dumpdir")) == expected


async def test_a_job_is_created_changed_and_deleted() -> None:
    ctx = context()
    params = {
        "schedule": "21:00",
        "storage": "local",
        "vmid": "100 101",
        "prune-backups": "keep-last=3",
        "zstd": "0",
    }
    await jobs.create(ctx, CreateParameters.model_validate(params))
    (row,) = await jobs.backup_list(ctx, NoParameters())
    assert {"id", "type", "schedule", "storage", "mode", "next-run", "enabled", "vmid"} <= row.keys()
    assert (row["vmid"], row["zstd"], row["type"]) == ("100,101", 0, "vzdump")
    id = str(row["id"])
    await jobs.update(ctx, UpdateParameters.model_validate({"id": id, "vmid": "102"}))
    await jobs.update(ctx, UpdateParameters.model_validate({"id": id, "exclude": "103", "delete": "zstd"}))
    stored = await jobs.backup_job(ctx, JobId(id=id))
    assert stored["exclude"] == "103" and "vmid" not in stored and "zstd" not in stored
    with pytest.raises(Conflict):
        await jobs.update(
            ctx, UpdateParameters.model_validate({"id": id, "comment": "x", "digest": "0" * 40})
        )
    await jobs.delete(ctx, JobId(id=id))
    assert await jobs.backup_list(ctx, NoParameters()) == []


async def test_a_job_with_maxfiles_keeps_that_many_backups() -> None:
    ctx = context()
    await jobs.create(ctx, CreateParameters.model_validate({"schedule": "21:00", "all": 1, "maxfiles": 2}))
    text = ctx.store.read("jobs.cfg").text
    assert "prune-backups keep-last=2" in text and "maxfiles" not in text and not ctx.warnings
    with pytest.raises(ParameterError, match="only one of the two"):
        CreateParameters.model_validate({"maxfiles": 2, "prune-backups": "keep-all=1"}).settings()


async def test_a_new_job_gets_defaults_that_no_client_reads_as_its_own() -> None:
    ctx = context()
    await ctx.store.write("jobs.cfg", "vzdump: old\n\tschedule 21:00\n\tall 1\n")
    await jobs.create(ctx, CreateParameters.model_validate({"id": "new", "schedule": "21:00", "all": 1}))
    old, new = backup_jobs(ctx.store).values()
    assert old.options == {"schedule": "21:00", "all": "1"}
    usual = {"repeat-missed": "1", "notes-template": "{{guestname}}"}
    assert new.options == {**old.options, **usual, "settings": "1"}
    row = await jobs.backup_job(ctx, JobId(id="new"))
    assert row["kvorum-defaults"] == usual and not usual.keys() & row.keys()
    await jobs.update(ctx, UpdateParameters.model_validate({"id": "new", "repeat-missed": 1}))
    row = await jobs.backup_job(ctx, JobId(id="new"))
    assert (row["repeat-missed"], row["kvorum-defaults"]) == (True, {"notes-template": "{{guestname}}"})


async def test_a_new_job_gets_checksums_on_a_node_with_the_previous_release_too() -> None:
    ctx = context()
    members = (Member("n1", 1, "192.0.2.1", True), Member("n2", 2, "192.0.2.2", False))
    ctx.store.set_membership(Membership("test", members, True, 1))
    await ctx.store.write(version_file_path("n2"), render_version_file(Advertised("0.6.0")))
    await jobs.create(ctx, CreateParameters.model_validate({"id": "a", "schedule": "21:00", "all": 1}))
    assert backup_jobs(ctx.store)["a"].options["compress"] == "zstd"
    assert "compress" not in await jobs.backup_job(ctx, JobId(id="a"))


@pytest.mark.parametrize("storage", ["typo", "disks"])
async def test_a_job_needs_a_storage_that_takes_backups(storage: str) -> None:
    ctx, job = context(), {"id": "a", "schedule": "21:00", "all": 1}
    await ctx.store.write("storage.cfg", "dir: disks\n\tpath /disks\n\tcontent images\n")
    with pytest.raises(ParameterError, match=storage):
        await jobs.create(ctx, CreateParameters.model_validate(job | {"storage": storage}))
    await jobs.create(ctx, CreateParameters.model_validate(job))
    with pytest.raises(ParameterError, match=storage):
        await jobs.update(ctx, UpdateParameters.model_validate(job | {"storage": storage}))
    await ctx.store.write("jobs.cfg", f"vzdump: a\n\tschedule 21:00\n\tall 1\n\tstorage {storage}\n")
    await jobs.update(ctx, UpdateParameters.model_validate(job | {"storage": storage, "enabled": 0}))


@pytest.mark.parametrize(("given", "expected"), [
    ({"repeat-missed": 0, "settings": 0, "notes-template": ""}, {"repeat-missed": "0", "settings": "0"}),
    ({"dumpdir": "/b", "notes-template": ""}, {"dumpdir": "/b", "repeat-missed": "1"}),
])  # fmt: skip
async def test_a_default_gives_way_to_a_choice(given: dict[str, object], expected: dict[str, str]) -> None:
    ctx, needed = context(), {"schedule": "21:00", "all": "1"}
    await jobs.create(ctx, CreateParameters.model_validate({"id": "a", **needed, **given}))
    assert backup_jobs(ctx.store)["a"].options == needed | expected


async def test_old_clients_give_days_and_a_start_time() -> None:
    ctx = context()
    params = {"id": "old", "starttime": "02:30", "dow": "sat,sun", "all": "1"}
    await jobs.create(ctx, CreateParameters.model_validate(params))
    assert backup_jobs(ctx.store)["old"].options["schedule"] == "sat,sun 02:30"


async def test_days_without_a_start_time_are_refused() -> None:
    ctx = context()
    await jobs.create(ctx, CreateParameters.model_validate({"id": "a", "schedule": "21:00", "all": "1"}))
    with pytest.raises(ParameterError, match="needs 'starttime'"):
        await jobs.update(ctx, UpdateParameters.model_validate({"id": "a", "dow": "sat"}))


@pytest.mark.parametrize(("params", "message"), [
    ({"schedule": "21:00"}, "choose the guests"),
    ({"schedule": "21:00", "vmid": "100", "pool": "x"}, "pool 'x' does not exist"),
    ({"schedule": "21:00", "vmid": "100", "all": "1"}, "choose the guests"),
    ({"vmid": "100"}, "set when the job runs"),
])  # fmt: skip
async def test_a_nonsensical_job_is_refused(params: dict[str, str], message: str) -> None:
    with pytest.raises(ParameterError, match=message):
        await jobs.create(context(), CreateParameters.model_validate(params))


async def test_only_root_may_set_a_script() -> None:
    params = {"schedule": "21:00", "vmid": "100", "script": "/x"}
    with pytest.raises(PermissionDenied, match="only root can set 'script'"):
        await jobs.create(context("max@pve"), CreateParameters.model_validate(params))


@pytest.mark.parametrize("name", ["dumpdir", "script", "tmpdir"])
async def test_only_root_deletes_what_only_root_can_set(name: str) -> None:
    root = context()
    user = Context(root.store, root.services, Identity("max@pve"), Everything())
    await root.store.write("jobs.cfg", f"vzdump: a\n\tschedule 21:00\n\tvmid 100\n\t{name} /x\n")
    deletion = UpdateParameters.model_validate({"id": "a", "delete": name})
    with pytest.raises(PermissionDenied, match=f"only root can delete '{name}'"):
        await jobs.update(user, deletion)
    assert name in backup_jobs(root.store)["a"].options
    await jobs.update(root, deletion)
    assert name not in backup_jobs(root.store)["a"].options
    await jobs.update(user, deletion)  # clients also delete settings that the job does not have


async def test_the_disks_of_a_job_are_shown() -> None:
    ctx = context()
    text = "name: web\nscsi0: local:100/a.raw,size=1G\nscsi1: local:100/b.raw,backup=0\nide2: none\n"
    await ctx.store.write(config_path("n1", 100), text)
    await ctx.store.write("jobs.cfg", "vzdump: a\n\tvmid 100,999\n\tenabled 0\n")
    volumes = await jobs.included_volumes(ctx, JobId(id="a"))
    ((guest),) = volumes["children"]  # type: ignore[misc, attr-defined]
    assert (guest["id"], guest["name"]) == (100, "web")
    assert [(disk["id"], disk["included"]) for disk in guest["children"]] == [
        ("scsi0", True),
        ("scsi1", False),
    ]


async def test_all_0_selects_no_guests() -> None:
    ctx, params = context(), {"id": "a", "schedule": "21:00", "all": "0"}
    with pytest.raises(ParameterError, match="choose the guests"):
        await jobs.create(ctx, CreateParameters.model_validate(params))
    await jobs.create(ctx, CreateParameters.model_validate({**params, "vmid": "100"}))
    await jobs.update(ctx, UpdateParameters.model_validate(params))
    assert backup_jobs(ctx.store)["a"].options["vmid"] == "100"


async def test_a_job_keeps_its_schedule() -> None:
    ctx = context()
    await jobs.create(ctx, CreateParameters.model_validate({"id": "a", "schedule": "21:00", "all": "1"}))
    with pytest.raises(ParameterError, match="set 'enabled' to 0"):
        await jobs.update(ctx, UpdateParameters.model_validate({"id": "a", "delete": "schedule"}))

"""A backup's configuration becomes that of a new container, and names nothing that it should not."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
from container_files import make_archive, member

from kvorum.backup.vzdump.containers import config_text
from kvorum.core.errors import KvorumError
from kvorum.guests.container.inside import backups
from kvorum.guests.model.container_config import ContainerConfig
from kvorum.guests.operations.container.restore_plan import Restored, plan_of
from kvorum.guests.operations.restoring import RestoreOptions

SAVED = """#Notes%3A dns
hostname: dns
lock: backup
mp0: gone:vm-7-disk-1,mp=/data,backup=1,size=512M
mp1: fast:subvol-7-disk-2,mp=/cache,size=2G
mp2: /srv/media,mp=/media
net0: name=eth0,bridge=vmbr0,hwaddr=BC:24:11:00:00:01,ip=dhcp,type=veth
parent: old
rootfs: fast:vm-7-disk-0,size=8G,mountoptions=noatime
unprivileged: 1
unused0: fast:vm-8-disk-0
lxc.cap.drop:
lxc.cap.drop: sys_time

[old]
rootfs: fast:vm-7-disk-0,size=8G
lxc.apparmor.profile: unconfined
"""


def planned(text: str = SAVED, present: str = "", **options: Any) -> Restored:
    old = ContainerConfig.parse(100, present) if present else None
    return plan_of(text, RestoreOptions(100, "a", **options), old, {"fast"}.__contains__)


def test_volumes_are_made_anew_and_snapshots_are_left_out() -> None:
    plan = planned()
    assert plan.config.document.render() == (
        "#Notes: dns\nhostname: dns\nmp0: local:0.5,mp=/data,backup=1\nmp1: fast:2,mp=/cache\n"
        "mp2: /srv/media,mp=/media\nnet0: name=eth0,bridge=vmbr0,hwaddr=BC:24:11:00:00:01,ip=dhcp,type=veth\n"
        "rootfs: fast:8,mountoptions=noatime\nunprivileged: 1\nlxc.cap.drop:\nlxc.cap.drop: sys_time\n"
    )
    assert plan.warnings == ("mp1: /cache is not in the backup, so its volume is empty",)


def test_options_replace_the_backups_settings() -> None:
    config = planned(storage="new", unique=True, changes={"unprivileged": "0", "mp1": "fast:1,mp=/c"}).config
    assert [mount.disk.file for mount in config.mounts.values()] == [
        "new:8",
        "new:0.5",
        "fast:1",
        "/srv/media",
    ]
    assert not config.unprivileged and not config.cards["net0"].mac


def test_a_given_root_volume_replaces_all_mount_points() -> None:
    plan = planned(changes={"rootfs": "new:4", "mp3": "/srv/data,mp=/data"})
    assert list(plan.config.mounts) == ["rootfs", "mp3"] and plan.untouched == {"mp3": "/data"}
    assert "the backup's files in /data are not restored" in plan.warnings[0]


def test_an_overwritten_container_keeps_the_volumes_that_the_backup_lacks() -> None:
    present = (
        "rootfs: old:vm-100-disk-0\nmp0: old:vm-100-disk-1,mp=/data,backup=1\n"
        "mp1: old:vm-100-disk-2,mp=/cache\n"
        "mp4: old:vm-100-disk-3,mp=/later,backup=1\nunused3: old:vm-100-disk-4\n"
    )
    config = planned(present=present).config
    assert config.mounts["mp1"].disk.file == "old:vm-100-disk-2"
    assert sorted(disk.file for disk in config.unused.values()) == ["old:vm-100-disk-3", "old:vm-100-disk-4"]
    bound = planned(present=present, changes={"mp0": "/srv/data,mp=/data"}).config
    assert "old:vm-100-disk-1" in [disk.file for disk in bound.unused.values()]


@pytest.mark.parametrize("flag", ["", ",backup=1", ",backup=0"])
def test_a_backup_says_what_it_has_and_its_restore_adds_no_option(flag: str) -> None:
    text = f"rootfs: fast:vm-100-disk-0,size=1G\nmp0: fast:vm-100-disk-1,mp=/data{flag},size=1G\n"
    saved = config_text(ContainerConfig.parse(100, text), ())
    is_included = flag != ",backup=0"
    assert saved.count("backup=1") == is_included
    plan = planned(saved)
    assert plan.config.settings["mp0"] == f"fast:1,mp=/data{flag}"
    assert plan.absent == (set() if is_included else {"mp0"})


@pytest.mark.parametrize(
    ("path", "flag"),
    [("/data", ",backup=0")]
    + [(path, flag) for path in ("/data/below", "/cache", "/later") for flag in ("", ",backup=0")],
)
def test_an_overwritten_container_keeps_a_volume_that_backups_leave_out(path: str, flag: str) -> None:
    config = planned(present=f"rootfs: old:vm-100-disk-0\nmp0: old:vm-100-disk-1,mp={path}{flag}\n").config
    files = [disk.file for disk in (config.disks | config.unused).values()]
    assert [file for file in files if file.startswith("old:")] == ["old:vm-100-disk-1"]


@pytest.mark.parametrize(
    ("text", "changes", "error"),
    [
        ("rootfs: old:subvol-7-disk-0,size=0T\n", {}, "add --rootfs STORAGE:GIB"),
        ("rootfs: /etc\n", {}, "add --rootfs STORAGE:GIB"),
        ("hostname: a\n", {}, "it has no rootfs"),
        ("rootfs: old:vm-7-disk-0,size=1G\nunprivileged: maybe\n", {}, "pct.conf line 2.*unprivileged"),
        (SAVED, {"rootfs": "old:vm-100-disk-0"}, "needs a new root volume"),
    ],
)
def test_what_cannot_be_restored_is_named(text: str, changes: dict[str, str], error: str) -> None:
    with pytest.raises(KvorumError, match=error):
        planned(text, changes=changes)


@pytest.mark.parametrize("name", ["a.tar", "a.tar.gz"])
async def test_the_texts_are_read_from_the_start_of_an_archive(tmp_path: Path, name: str) -> None:
    texts = (member("./etc/vzdump/pct.conf", b"a: b\n"), member("./etc/vzdump/pct.fw", b"[RULES]\n"))
    archive = make_archive(tmp_path / name, *texts, member("./large", bytes(4 << 20)))
    assert await backups.read_saved(archive) == backups.Saved("a: b\n", "[RULES]\n")
    with pytest.raises(KvorumError, match="use 'pct create' for a template"):
        await backups.read_saved(make_archive(archive, member("./bin/sh")))
    with pytest.raises(KvorumError, match="has more than 256 KiB"):
        await backups.read_saved(make_archive(archive, member("etc/vzdump/pct.conf", bytes(1 << 20))))


def test_a_volume_without_backup_gets_no_files_unless_they_have_no_other_place() -> None:
    assert planned().empty == planned(changes={"mp1": "fast:1,mp=/cache"}).empty == {"/cache"}
    assert not planned(changes={"rootfs": "fast:8"}).empty
    assert not planned(SAVED.replace("mp=/data,", "mp=/cache/data,")).empty


def test_a_templates_backup_gives_a_template_unless_the_container_must_run() -> None:
    text, ordinary = f"template: 1\n{SAVED}", "rootfs: old:vm-100-disk-0\n"
    assert planned(text).config.template and planned(text, f"template: 1\n{ordinary}").config.template
    for plan in (
        planned(text, start=True),
        planned(text, ordinary),
        planned(text, changes={"template": "0"}),
    ):
        assert not plan.config.template

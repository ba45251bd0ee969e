"""Tests that today's code opens whatever a release has stored. tests/shared/released has the archives.

Containers, restic and saved memory are in tests/system/together/test_released_data.py.
"""

from __future__ import annotations

import glob
import tarfile
import time
from functools import partial
from pathlib import Path

import pyotp
import pytest
from released import archive
from released.opened import RELEASES, Upgraded, stored, unpack, upgraded
from three_nodes import until

from kvorum.api.access import Authentication, Credentials
from kvorum.core.errors import AuthenticationError
from kvorum.workflows.config_backup import keys

pytestmark = pytest.mark.parametrize("release", RELEASES)


async def test_the_store_opens_with_all_files_and_their_history(
    release: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    manifest, _ = unpack(release, tmp_path, monkeypatch)
    async with stored(tmp_path) as store:
        assert {file.path: archive.checksum(file.data) for file in store._tree.files()} == manifest["files"]
        revisions = [
            await store.revision("user.cfg", each.number) for each in await store.history("user.cfg")
        ]
        history = [[each.number, each.who, archive.checksum(each.before)] for each in revisions]
        assert history == manifest["history"]
        await store.write("notes.txt", "writable")


async def test_the_cluster_goes_on_with_all_its_data(
    release: str, tmp_path_factory: pytest.TempPathFactory
) -> None:
    """It is one test, because each start of a cluster costs seconds."""
    async with upgraded(release, tmp_path_factory) as cluster:
        await pending_failovers_finish(cluster)
        await cluster["n3"].boot()
        await ha_starts_its_guests(cluster)
        await settings_are_read(cluster)
        await logins_work(cluster)
        await logs_are_kept(cluster)
        await waiting_mail_is_sent(cluster)
        await interrupted_operations_are_undone(cluster)
        await disks_and_snapshots_are_whole(cluster)
        await replication_goes_on(cluster)
        await copies_are_whole(cluster)
        await backups_restore(cluster)
        await archive_of_the_settings_opens(cluster)


async def pending_failovers_finish(cluster: Upgraded) -> None:
    for failover in cluster.noted("failovers"):
        await until(lambda: cluster.runs_on(failover["vmid"]) == failover["target"])  # noqa: B023
        assert cluster.disks(failover["vmid"]) == failover["disks"], failover


async def ha_starts_its_guests(cluster: Upgraded) -> None:
    for row in await cluster.call("GET", "/cluster/ha/resources"):
        await until(partial(cluster.runs_on, int(row["sid"].partition(":")[2])))


async def settings_are_read(cluster: Upgraded) -> None:
    for setting in cluster.noted("settings"):
        if "restic" not in setting["path"]:
            await cluster.check_setting(setting)


async def logins_work(cluster: Upgraded) -> None:
    login, authentication = cluster.manifest["login"], cluster["n2"].service(Authentication)
    for user, ticket in login["tickets"].items():
        assert authentication.ticket_user(ticket) == user
    token = authentication.identify(Credentials(token=login["token"]), modifies=False)
    rows = await cluster.answer(token, "GET", "/cluster/resources", {"type": "vm"})
    assert [row["vmid"] for row in rows] == login["sees"]
    with pytest.raises(AuthenticationError):
        authentication.identify(Credentials(token=login["token"][:-4]), modifies=False)
    for factor in (f"totp:{pyotp.TOTP(login['totp']).at(int(time.time()))}", f"recovery:{login['recovery']}"):
        form = {"username": login["user"], "password": login["password"]}
        challenge = await cluster.call("POST", "/access/ticket", form)
        assert challenge["NeedTFA"] and authentication.ticket_user(challenge["ticket"]) is None
        form |= {"password": factor, "tfa-challenge": challenge["ticket"]}
        answer = await cluster.call("POST", "/access/ticket", form)
        assert authentication.ticket_user(answer["ticket"]) == login["user"]


async def logs_are_kept(cluster: Upgraded) -> None:
    rows = await cluster.call("GET", "/cluster/log", {"max": 1000})
    assert not {(at, text) for at, text in cluster.manifest["log"]} - {
        (row["time"], row["msg"]) for row in rows
    }
    listed = {}
    for node in cluster.nodes:
        rows = await cluster.call("GET", f"/nodes/{node}/tasks", {"limit": 500})
        listed |= {row["upid"]: row.get("status") for row in rows}
    for task in cluster.manifest["tasks"]:
        path = f"/nodes/{task['upid'].split(':')[1]}/tasks/{task['upid']}/log"
        assert [line["t"] for line in await cluster.call("GET", path, {"limit": 500})] == task["log"]
        assert listed[task["upid"]] == task["status"]


async def waiting_mail_is_sent(cluster: Upgraded) -> None:
    for subject in cluster.noted("mails"):
        await cluster.call(
            "POST", "/cluster/notifications/targets/admins/test"
        )  # ends the pause after failures
        await until(lambda: subject in cluster.mails.read_text())  # noqa: B023


async def disks_and_snapshots_are_whole(cluster: Upgraded) -> None:
    for guest in cluster.noted("disks"):
        if not cluster.is_container(guest["vmid"]):
            assert cluster.disks(guest["vmid"]) == guest["disks"], guest
    for snapshot in cluster.noted("snapshots"):
        request = {"snapname": snapshot["name"], "full": 1}
        clone = await cluster.new_guest(f"{cluster.vm(snapshot['vmid'])}/clone", "newid", request)
        assert cluster.disks(clone) == snapshot["disks"], snapshot


async def interrupted_operations_are_undone(cluster: Upgraded) -> None:
    def is_undone(vmid: int) -> bool:
        images = glob.glob(f"{cluster.root}/**/images/{vmid}/*", recursive=True)  # noqa: PTH207
        return len(images) == 1 and "lock" not in cluster.config(vmid).settings

    for vmid in cluster.noted("interrupted"):
        await until(partial(is_undone, vmid))


async def replication_goes_on(cluster: Upgraded) -> None:
    for job in cluster.noted("jobs"):
        vmid, number = map(int, job.split("-"))
        if cluster.runs_on(vmid):
            await cluster.write(vmid, 254)
        await cluster.run_replication(vmid, number)
        (row,) = (
            row for row in await cluster.copies(vmid) if (row["kind"], row.get("job")) == ("replica", job)
        )
        assert cluster.disks(await cluster.cloned(vmid, row)) == cluster.disks(vmid), job


async def copies_are_whole(cluster: Upgraded) -> None:
    """Restore points, kept replicas and last states have outlived the further runs."""
    for wanted in cluster.noted("copies"):
        rows = [row for row in await cluster.copies(wanted["vmid"]) if row["node"] == wanted["node"]]
        for row in sorted(rows, key=lambda row: abs(row.get("time", 0) - wanted["time"])):
            if cluster.disks(await cluster.cloned(wanted["vmid"], row)) == wanted["disks"]:
                break
        else:
            pytest.fail(f"{wanted} is not among {rows}")


async def backups_restore(cluster: Upgraded) -> None:
    for backup in cluster.noted("backups"):
        if not cluster.is_container(backup["vmid"]) and "restic" not in backup["volid"]:
            assert cluster.disks(await cluster.restored(backup)) == backup["disks"], backup


async def archive_of_the_settings_opens(cluster: Upgraded) -> None:
    if "keyfile" not in cluster.manifest:
        return
    file = keys.parse(cluster.manifest["keyfile"])
    assert keys.Key(file.key) == keys.stored(cluster.store) and "storage.cfg" in file.files
    await cluster.call("POST", "/kvorum/cluster/settings/export", {"file": cluster.root / "settings.tar.gz"})
    with tarfile.open(cluster.root / "settings.tar.gz") as tar:
        (name,) = (name for name in tar.getnames() if name.endswith("/user.cfg"))
        assert archive.checksum(tar.extractfile(name).read()) == cluster.manifest["files"]["user.cfg"]

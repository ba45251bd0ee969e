"""Tests that a line which drops costs a backup time, and nothing else. restic and its servers are real."""

from __future__ import annotations

import contextlib
import random
import re
import time

import pytest
from backed_up_guests import MIB, KnownGuest, damage_a_pack
from restic_repository import needs_restic
from restic_servers import Server, needs_rest_and_sftp, serving, serving_sftp
from three_nodes import TaskFailed, ThreeNodes

from kvorum.backup.places.debts import Twins
from kvorum.storage.kinds.restic import reader

pytestmark = [needs_restic, needs_rest_and_sftp, pytest.mark.timeout(600)]
DATA_MIB = 48
STORED = DATA_MIB * MIB // 2


@pytest.fixture(params=["sftp", "rest"])
async def server(request, three_nodes: ThreeNodes, tmp_path, monkeypatch):
    async with (
        serving_sftp(tmp_path, monkeypatch) if request.param == "sftp" else serving("rest", tmp_path) as found
    ):
        await three_nodes.call("POST", "/storage", {"storage": "away", "type": "restic", **found.settings})
        yield found


async def back_up(nodes: ThreeNodes) -> str:
    return (await nodes.run("POST", "/nodes/n1/vzdump", {"vmid": 100, "storage": "away"})).log


async def restore(nodes: ThreeNodes, vmid: int, **options: object) -> str:
    (backup,) = await nodes.call("GET", "/nodes/n1/storage/away/content")
    request = {"archive": backup["volid"], **options}
    return (await nodes.run("POST", f"/kvorum/nodes/n1/qemu/{vmid}/restore", request)).log


@contextlib.contextmanager
def dropping(server: Server, *cuts: int):
    server.cuts, server.refusals = [*cuts], 1
    yield
    assert not server.cuts, "the line has not dropped as often as planned"


async def test_a_backup_and_its_restore_go_on(three_nodes: ThreeNodes, server: Server) -> None:
    nodes, rng = three_nodes, random.Random(1)
    guest = await KnownGuest(nodes, 100, DATA_MIB).create(DATA_MIB)
    during_upload, during_check = (
        rng.randrange(MIB, STORED // 2),
        STORED + rng.randrange(2 * MIB, STORED // 2),
    )
    with dropping(server, during_upload, during_check):
        assert "TASK OK" in await back_up(nodes)
    with dropping(server, *(rng.randrange(MIB, STORED // 4) for _ in range(3))):
        assert "TASK OK" in await restore(nodes, 101, **{"skip-damaged": 1})
    assert await guest.differing_in(101, guest.pieces) == []
    (backup,) = await nodes.call("GET", "/nodes/n1/storage/away/content")
    assert "verification" not in backup


async def test_damage_is_still_found_and_only_it_is_skipped(three_nodes: ThreeNodes, server: Server) -> None:
    nodes = three_nodes
    guest = await KnownGuest(nodes, 100, DATA_MIB).create(DATA_MIB)
    await back_up(nodes)
    damage_a_pack(server.folder)
    with dropping(server, 2 * MIB, STORED // 3):
        log = await restore(nodes, 101, **{"skip-damaged": 1})
    listed = [int(mib) // 4 for mib in re.search(r"these MiB: (.*)", log)[1].split(", ")]
    assert await guest.differing_in(101, guest.pieces) == listed and len(listed) == 1
    with pytest.raises(TaskFailed, match="pvesm repair away"):
        await restore(nodes, 102)


async def test_a_place_off_site_whose_server_is_down_costs_a_run_no_wait_and_gets_plain_words(
    three_nodes: ThreeNodes, tmp_path
) -> None:
    nodes = three_nodes
    await nodes.create(100, scsi0="local:0.001")
    await nodes.call("POST", "/cluster/backup", {"id": "night", "vmid": 100, "schedule": "2099-1-1"})
    async with serving("rest", tmp_path) as server:
        await nodes.call("POST", "/kvorum/cluster/offsite", {"storage": "away", **server.settings})
    began = time.monotonic()
    task = await nodes.run("POST", "/kvorum/backup-jobs/night/run")
    assert time.monotonic() - began < reader.DEADLINE_S, "restic has waited for the server"
    assert task.status == "WARNINGS: 1" and "can't connect to '127.0.0.1'" in task.log
    (problem,) = await nodes["n1"].service(Twins).problems()
    assert "place off site: storage 'away': can't connect" in problem.message
    await nodes.run("POST", "/kvorum/backup-jobs/night/run")
    attempts = [each.failures for each in nodes["n1"].service(Twins)._open.values() if each.debt.is_offsite]
    assert max(attempts) >= 2, "a debt that fails again must get its next pause, and not the longest"

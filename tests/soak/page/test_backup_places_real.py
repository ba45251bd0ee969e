"""Drives the places of backups on the page, against real daemons, restic and an S3 server."""

from __future__ import annotations

import contextlib
import re
import shutil
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import served_cluster
from backed_up_guests import STORAGE, KnownGuest, add_repositories, damage_a_pack, repository
from page_steps import go_to, press, task_log
from playwright.sync_api import Browser, Locator, Page, expect
from restic_repository import PASSWORD, needs_restic
from restic_servers import Server, needs_servers, serving
from served_cluster import ServedCluster
from skips import require_qemu
from three_nodes import DEADLINE_S, ThreeNodes

pytestmark = [pytest.mark.timeout(600), needs_restic]
LONG_MS = DEADLINE_S * 1000
RARELY = {"vmid": 100, "schedule": "02-29 03:00"}
NIGHTLY = {"id": "nightly", "storage": STORAGE, "prune-backups": "keep-last=1", **RARELY}


async def set_up(nodes: ThreeNodes) -> None:
    await KnownGuest(nodes, 100, 8).create(4)
    await add_repositories(nodes)
    await nodes.call("POST", "/cluster/backup", NIGHTLY | {"restore-test": 1, "restore-test-days": 30})


@pytest.fixture
def cluster() -> Iterator[ServedCluster]:
    require_qemu()
    with tempfile.TemporaryDirectory() as folder, served_cluster.running(Path(folder)) as served:
        served.run(set_up(served.nodes))
        yield served


@pytest.fixture
def s3(cluster: ServedCluster) -> Iterator[Server]:
    stack = contextlib.AsyncExitStack()
    yield cluster.run(stack.enter_async_context(serving("s3", cluster.nodes.root / "s3")))
    cluster.run(stack.aclose())


@pytest.fixture
def root(browser: Browser, cluster: ServedCluster, browser_errors: Any) -> Iterator[Page]:
    page = browser.new_page(locale="en-US", reduced_motion="reduce")
    page.set_default_timeout(LONG_MS)
    page.context.add_cookies([{"name": "PVEAuthCookie", "value": served_cluster.TICKET, "url": cluster.url}])
    browser_errors.listen(page)
    page.goto(cluster.url)
    yield page
    page.close()
    assert browser_errors.page_errors == []


def submit(page: Page, button: str) -> None:
    press(page, button)
    expect(page.get_by_role("dialog")).to_have_count(0, timeout=LONG_MS)


def back_up_now(page: Page, cluster: ServedCluster, copies: str) -> None:
    go_to(page, "#/guest/100/timeline")
    page.get_by_role("button", name="Back up now").click()
    expect(page.get_by_role("dialog")).to_contain_text(copies, timeout=LONG_MS)
    with page.expect_response("**/vzdump") as answer:
        submit(page, "Back up now")
    task = cluster.run(cluster.nodes.wait(answer.value.json()["data"]))
    assert task.status == "OK", task.log


def job_row(page: Page, text: str) -> Locator:
    return page.get_by_role("region", name="Backup jobs").locator("tbody tr", has_text=text)


def backups_on(cluster: ServedCluster, node: str, storage: str) -> list[dict[str, Any]]:
    return cluster.run(cluster.nodes.call("GET", f"/nodes/{node}/storage/{storage}/content"))


@needs_servers
def test_a_job_gets_two_more_places_and_a_backup_by_hand_reaches_them(
    s3: Server, root: Page, cluster: ServedCluster
) -> None:
    dialog = root.get_by_role("dialog")
    go_to(root, "#/datacenter/backups")
    expect(job_row(root, STORAGE)).to_contain_text("none yet", timeout=LONG_MS)
    root.get_by_role("button", name="Edit the job").click()
    dialog.get_by_label("Second place").select_option(label="node n2")
    submit(root, "Save")
    back_up_now(root, cluster, "node n2")

    go_to(root, "#/guest/100")
    go_to(root, "#/datacenter/coverage")
    root.get_by_role("link", name="add a place off site").click()
    for key, value in {**s3.settings, "again": PASSWORD}.items():
        dialog.locator(f"#{key}").fill(value.removeprefix("s3:"))
    submit(root, "Add")
    expect(job_row(root, STORAGE)).to_contain_text("no recent backup on offsite: 100", timeout=LONG_MS)
    job = cluster.run(cluster.nodes.call("GET", "/cluster/backup/nightly"))
    assert (job["second-node"], job["offsite-storage"], job["restore-test-days"]) == ("n2", "offsite", 30)

    back_up_now(root, cluster, "node n2; off site: offsite")
    places = (("n1", STORAGE), ("n2", STORAGE), ("n1", "offsite"))
    assert [len(backups_on(cluster, *place)) for place in places] == [2, 2, 1]
    go_to(root, "#/datacenter/backups")
    expect(job_row(root, STORAGE).locator(".kv-late, .kv-bad")).to_have_count(0, timeout=LONG_MS)
    cluster.run(cluster.nodes.call("PUT", "/storage/offsite", {"disable": 1}))
    expect(job_row(root, STORAGE)).to_contain_text("offsite is offline", timeout=LONG_MS)


def test_each_job_shows_its_own_result(root: Page, cluster: ServedCluster) -> None:
    nodes, dialog, folder = cluster.nodes, root.get_by_role("dialog"), cluster.nodes.root / "usb"
    usb = {"storage": "usb", "type": "dir", "path": str(folder), "content": "backup", "shared": 1}
    cluster.run(nodes.call("POST", "/storage", usb))
    cluster.run(
        nodes.call("POST", "/cluster/backup", {"id": "weekly", "storage": "usb", "second-copy": 0, **RARELY})
    )
    failing = {"vmid": 100, "storage": "usb", "job-id": "weekly", "script": shutil.which("false")}
    assert not cluster.run(nodes.wait(cluster.run(nodes.call("POST", "/nodes/n1/vzdump", failing)))).succeeded
    cluster.run(nodes.run("POST", "/nodes/n1/vzdump", {"vmid": 100, "storage": STORAGE, "job-id": "nightly"}))
    go_to(root, "#/datacenter/backups")
    results = [job_row(root, id).get_by_role("cell").nth(2) for id in ("weekly", "nightly")]
    expect(results[0]).to_have_text(re.compile(r"^failed: 100[^:]*$"), timeout=LONG_MS)
    expect(results[1]).to_contain_text(":", timeout=LONG_MS)
    expect(results[1]).not_to_contain_text("failed")

    job_row(root, "nightly").get_by_role("button", name="Edit").click()
    dialog.get_by_label("Second place").select_option(label="storage usb")
    dialog.get_by_text("More settings").click()
    dialog.get_by_label("Backups to keep on usb").select_option(label="by number")
    dialog.locator("#second-keep-daily").fill("3")
    submit(root, "Save")
    job = cluster.run(nodes.call("GET", "/cluster/backup/nightly"))
    assert job["second-prune-backups"] == "keep-daily=3,keep-weekly=4"
    job_row(root, "weekly").get_by_role("button", name="Edit").click()
    dialog.locator("#retention").select_option(label="by number")
    dialog.locator("#keep-daily").fill("1")
    submit(root, "Save")
    go_to(root, "#/guest/100")
    expect(root.get_by_role("main")).to_contain_text("on usb (job weekly)", timeout=LONG_MS)
    expect(root.get_by_role("main")).to_contain_text("Job weekly has failed to back up", timeout=LONG_MS)


def test_a_damaged_backup_is_called_so_and_its_repository_is_repaired(
    root: Page, cluster: ServedCluster
) -> None:
    nodes, main = cluster.nodes, root.get_by_role("main")
    cluster.run(nodes.run("POST", "/nodes/n1/vzdump", {"vmid": 100, "storage": STORAGE}))
    (backup,) = backups_on(cluster, "n1", STORAGE)
    damage_a_pack(repository(nodes, "n1"))
    restore = cluster.run(nodes.call("POST", "/nodes/n1/qemu", {"vmid": 101, "archive": backup["volid"]}))
    assert not cluster.run(nodes.wait(restore)).succeeded
    for view, text in (
        ("#/datacenter/backups", "damaged: 100"),
        ("#/guest/100", f"on {STORAGE}: damaged"),
        ("#/guest/100/timeline", "Damaged, found"),
        (f"#/storage/n1/{STORAGE}", "Damaged, found"),
    ):
        go_to(root, view)
        expect(main).to_contain_text(text, timeout=LONG_MS)
        expect(main).not_to_contain_text(re.compile("test:? failed", re.IGNORECASE))
    root.get_by_role("button", name="Repair").click()
    submit(root, "Repair")
    expect(task_log(root)).to_contain_text("damaged files are out of use", timeout=LONG_MS)


def test_a_repository_with_its_own_password_is_added_without_one(root: Page, cluster: ServedCluster) -> None:
    dialog, folder = root.get_by_role("dialog"), cluster.nodes.root / "rescued"
    shutil.copytree(repository(cluster.nodes, "n2"), folder)
    go_to(root, "#/datacenter/storage")
    root.get_by_role("region", name="Storage").get_by_role("button", name="Add").click()
    root.get_by_role("menuitem", name="restic").click()
    for key, value in {"storage": "found", "repository": str(folder), "password": "typed first"}.items():
        dialog.locator(f"#{key}").fill(value)
    dialog.get_by_text("More settings").click()
    dialog.get_by_label("Password in the folder").check()
    submit(root, "Add")
    root.get_by_role("button", name="Edit found").click()
    dialog.get_by_text("More settings").click()
    expect(dialog.locator("#password")).to_have_count(0)
    dialog.locator("#append-only").check()
    submit(root, "Save")
    entry = cluster.run(cluster.nodes.call("GET", "/storage/found"))
    assert all(entry[key] for key in ("own-password", "append-only"))


def test_a_guest_goes_back_to_a_backup_in_another_nodes_repository(
    root: Page, cluster: ServedCluster
) -> None:
    nodes = cluster.nodes
    cluster.run(nodes.run("POST", "/nodes/n1/vzdump", {"vmid": 100, "storage": STORAGE, "second-node": "n2"}))
    (backup,) = backups_on(cluster, "n1", STORAGE)
    cluster.run(nodes.run("DELETE", f"/nodes/n1/storage/{STORAGE}/content/{backup['volid']}"))
    go_to(root, "#/guest/100/timeline")
    root.get_by_role("row", name=f"{STORAGE} on n2").get_by_role("button", name="Go back").click()
    with root.expect_response(lambda r: r.request.method == "POST" and r.url.endswith("/go-back")) as answer:
        press(root, "Go back")
    task = cluster.run(nodes.wait(answer.value.json()["data"]))
    assert task.succeeded, task.log

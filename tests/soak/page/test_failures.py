"""Tests that the page tells the truth while something is broken, and offers the remedies."""

from __future__ import annotations

from typing import Any

import pytest
from fake_problems import problem
from guest_steps import last_request, visit
from page_steps import Interception, go_to, press, task_notice
from playwright.sync_api import Page, Route, expect

pytestmark = pytest.mark.timeout(90)


def test_problems_are_counted_on_every_view_and_mended_by_their_buttons(page: Page, server: Any) -> None:
    panel = page.get_by_role("region", name="Problems")
    expect(panel).to_contain_text("All is well")
    server.world.problems = [
        problem("storage-unavailable", "storage/local", "Storage 'local' can't be used."),
        problem("backup-overdue", "guest/101", "VM 101 has no recent backup.", "warning"),
        problem("no-bridge", "node/pve", "Node pve has no bridge.", "warning"),
        problem("host-name-unresolved", "node/pve", "The name does not resolve.", "notice"),
    ]
    panel.get_by_role("button", name="Check again").click()
    expect(panel).to_contain_text("3 problems need you")
    panel.get_by_role("button", name="Disable storage").click()
    press(page, "Disable storage")
    expect(page.get_by_role("dialog")).to_have_count(0)
    assert last_request(server) == ("PUT", "/storage/local", {"disable": "1"})
    panel.get_by_role("button", name="Create bridge").click()
    press(page, "Create bridge")
    expect(task_notice(page)).to_contain_text("OK")
    panel.get_by_role("listitem").filter(has_text="no recent backup").get_by_role("link").click()
    expect(page.get_by_role("button", name="Back up now")).to_be_visible()
    expect(page.get_by_role("link", name="3 problems need you")).to_have_text("3")


def test_without_the_list_the_overview_does_not_claim_that_all_is_well(page: Page) -> None:
    page.route("**/cluster/problems", lambda route: route.fulfill(status=500, json={"message": "broken"}))
    page.reload()
    expect(page.get_by_role("region", name="Problems")).to_contain_text("It is not known whether all is well")


def test_problems_are_german_if_their_code_is_known(open_page: Any, logged_in: Any, server: Any) -> None:
    server.world.problems = [
        problem("backup-failed", "guest/100", "The last backup failed.", vmid=100, reason="no space"),
        problem("backup-failed", "guest/101", "A value is missing."),
        problem("constructor", "cluster", "A later version reports this."),
    ]
    panel = logged_in(open_page(locale="de-DE")).get_by_role("region", name="Probleme")
    expect(panel.get_by_role("listitem")).to_contain_text(
        [
            "Die letzte Sicherung von VM 100 (web) ist fehlgeschlagen.",
            "A value is missing.",
            "A later version",
        ]
    )


def test_a_backup_job_shows_its_last_result(page: Page, server: Any) -> None:
    server.world.backup_jobs = {"a": {"vmid": "100,101"}, "b": {"all": True, "exclude": "100"}}
    server.world.notifications.last = [
        {"vmid": 100, "overdue": 0, "failed": 1_773_435_604},
        {"vmid": 101, "overdue": 1},
    ]
    go_to(page, "#/datacenter/backups")
    rows = page.get_by_role("region", name="Backup jobs").locator("tbody tr")
    expect(rows).to_contain_text(["failed: 100 web", "overdue: 101 database"])


def test_the_page_promises_running_vms_only_where_no_watchdog_is_armed(page: Page, server: Any) -> None:
    go_to(page, "#/datacenter/cluster")
    card = page.get_by_role("region", name="Quorum")
    server.world.online = {"pve", "pve2"}
    expect(card).to_contain_text("Running guests keep running")
    server.world.ha.resources = {"vm:100": {"state": "started"}}
    reset = "HA's watchdog restarts pve, and its VMs stop: 100 web, 101 database."
    expect(card).to_contain_text(reset)
    go_to(page, "#/datacenter/nodes")
    forecast = page.get_by_role("region", name="If a node fails")
    expect(forecast.get_by_role("row", name="pve2 ")).to_contain_text(reset)
    expect(forecast.get_by_role("row", name="pve3 is offline now")).to_contain_text("120 archive")
    server.world.online = {"pve"}
    expect(page.locator(".kv-banners")).to_contain_text(reset)
    expect(page.get_by_role("main")).not_to_contain_text("keep running")


def test_a_long_forecast_begins_with_its_worst_case(page: Page) -> None:
    common = {"quorate": 1, "shutdown": "recover", "reboot": "wait", "guests": []}
    rows = [{"node": f"n{number}", **common} for number in range(1, 9)]
    rows[-1]["guests"] = [{"vmid": 100, "cause": "unmanaged"}]
    page.route("**/ha/outlook", lambda route: route.fulfill(json={"data": rows}))
    page.reload()
    go_to(page, "#/datacenter/nodes")
    forecast = page.get_by_role("region", name="If a node fails")
    expect(forecast.get_by_role("rowheader")).to_have_text(["n8", "n1", "n2", "n3", "n4", "n5"])
    forecast.get_by_role("button", name="Show more (2 left)").click()
    expect(forecast.get_by_role("rowheader")).to_have_count(8)


def test_the_forecast_says_what_another_node_lacks(page: Page) -> None:
    fates = [
        {"vmid": 100, "cause": "fit", "reason": "pve2 has no bridge vmbr1."},
        {"vmid": 101, "target": "pve2", "remarks": ["Its CD is ejected."]},
        {"vmid": 102, "target": "pve2", "replica": {"behind": 12, "complete": 0}, "immovable": "Snapshots."},
    ]
    common = {"quorate": 1, "shutdown": "recover", "reboot": "wait"}
    rows = [{"node": "pve", "guests": fates, **common}, {"node": "pve2", "guests": [], **common}]
    page.route("**/ha/outlook", lambda route: route.fulfill(json={"data": rows}))
    page.reload()
    go_to(page, "#/datacenter/nodes")
    forecast = page.get_by_role("region", name="If a node fails")
    expect(forecast).to_contain_text("lack something that it needspve2 has no bridge vmbr1.")
    expect(forecast).to_contain_text("starts on pve2Its CD is ejected.")
    expect(forecast).to_contain_text("loses the last 12")
    expect(forecast).to_contain_text("can't migrate before a maintenance")


def test_a_vm_on_a_dead_node_is_not_shown_as_running(page: Page, server: Any) -> None:
    world = server.world
    visit(page, "110")
    state = page.locator(".kv-head .kv-state")
    expect(state).to_have_text("running")
    world.ha.resources = {"vm:110": {"state": "fence", "kvorum-fencing": {"silent": 4, "left": 8}}}
    world.online.discard("pve2")
    expect(state).to_have_text("unknown")
    expect(page.get_by_role("region", name="Status")).not_to_contain_text("running")
    for name in ("Shutdown", "Reboot", "Migrate"):
        expect(page.get_by_role("toolbar").get_by_role("button", name=name)).to_be_disabled()
    page.get_by_role("toolbar").get_by_role("button", name="More").click()
    expect(page.get_by_role("menuitem", name="Reset")).to_be_disabled()
    page.keyboard.press("Escape")
    banner = page.locator(".kv-outages")
    expect(banner).to_contain_text("102 mail: unavailable until pve2 is back")
    expect(banner).to_contain_text("starts elsewhere in")


def test_required_fencing_is_confirmed_from_any_view(page: Page, server: Any) -> None:
    waits = {"kvorum-fencing": {"silent": 60}, "kvorum-waits": {"cause": "fence-agent"}}
    server.world.ha.resources = {"vm:110": {"state": "fence", **waits}}
    server.world.online.discard("pve2")
    banner = page.locator(".kv-outages")
    expect(banner).to_contain_text("110 build: waits for a fence agent")
    banner.get_by_role("button", name="pve2 is off").click()
    press(page, "pve2 is off")
    expect(banner.get_by_role("button")).to_have_count(0)
    assert last_request(server) == ("POST", "/kvorum/cluster/ha/fence-confirm", {"node": "pve2"})


def test_a_failover_stays_in_the_history_of_the_cluster_and_the_vm(page: Page, server: Any) -> None:
    replica = {"code": "replica-used", "values": {"vmid": 100, "node": "pve", "from": "pve2", "lost": 145}}
    recovered = {"code": "recovery-target", "values": {"vmid": 1000, "from": "pve2", "to": "pve"}}
    server.world.ha.failures = [
        {"kind": "ha", "guests": [100], "message": "", "cause": replica},
        {"kind": "ha", "guests": [1000], "message": "", "cause": recovered},
        {"kind": "lost", "guests": [100, 110], "node": "pve2", "message": ""},
        *[{"kind": "back", "guests": [], "node": "pve3", "message": ""}] * 6,
    ]
    page.reload()
    history = page.get_by_role("region", name="Failures and failovers")
    entries = history.locator("dd")
    lost = "VM 100 was switched to its replica on pve. The last 2m 25s before the failure on pve2 are lost."
    expect(entries).to_have_count(8)
    history.locator("summary").click()
    history.get_by_role("button", name="Show older entries").click()
    node = "Node pve2 was lost. VM 100, VM 110 were running there."
    expect(entries).to_have_text(
        [lost, "HA took VM 1000 from pve2 to pve.", node, *["Node pve3 is back."] * 6]
    )
    visit(page, "100")
    expect(entries).to_have_text([lost, "Node pve2 was lost. VM 100 was running there."])
    server.world.ha.log = [{"msg": "HA: vm:100 continues from its replica", "cause": replica}]
    go_to(page, "#/datacenter/log")
    expect(page.get_by_role("row", name=lost)).to_be_visible()


def test_the_forecast_includes_the_stopped_vms_that_ha_manages(page: Page, server: Any) -> None:
    server.world.ha.resources = {f"vm:{vmid}": {"state": "stopped"} for vmid in (100, 101)}
    stopped = [
        {"vmid": 100, "target": "pve2"},
        {"vmid": 101, "cause": "replica"},
        {"vmid": 102, "cause": "unmanaged"},
    ]
    common = {"quorate": 1, "shutdown": "recover", "reboot": "wait", "guests": []}
    rows = [{"node": "pve", "stopped": stopped, **common}, {"node": "pve2", **common}]
    page.route("**/ha/outlook", lambda route: route.fulfill(json={"data": rows}))
    page.reload()
    texts = ("is off, and moves to pve2", "can't be started elsewhere: no other node has a complete replica")
    for route, name in (("datacenter/nodes", "If a node fails"), ("node/pve", "If pve fails")):
        go_to(page, f"#/{route}")
        panel = page.get_by_role("region", name=name)
        for text in texts:
            expect(panel).to_contain_text(text)
        expect(panel).not_to_contain_text("102")


def test_the_page_notices_that_its_node_has_died_without_closing_a_connection(page: Page) -> None:
    unanswered: list[Route] = []
    silence = Interception(page, "**/api2/json/version", unanswered.append)
    banner = page.locator(".kv-banners")
    expect(banner).to_contain_text("The server does not answer")
    expect(banner.get_by_role("link")).to_have_text(["pve2", "pve3"])
    expect(banner.get_by_role("link").first).to_have_attribute("href", "https://10.0.0.2:8006/")
    expect(page.locator(".kv-verdict")).to_have_css("filter", "grayscale(1)")
    expect(page.get_by_role("main")).not_to_contain_text("All is well")
    silence.end()
    expect(banner).to_be_empty()


def test_replicas_are_described_truly_while_either_node_is_offline(page: Page, server: Any) -> None:
    off = {"replica_state": "unusable", "replica_unusable": "target-off", "error": "node pve2 is offline"}
    server.world.replication += [{"id": "100-0", "target": "pve2", **off}, {"id": "110-0", "target": "pve"}]
    copy = {"kind": "replica", "node": "pve", "job": "110-0", "copy": "a", "time": 1_773_435_604}
    server.world.copies[110] = [copy]
    page.reload()
    visit(page, "110")
    protection = page.get_by_role("region", name="Protection")
    expect(protection).to_contain_text("no complete replica on pve")
    server.world.replication[-1]["last_sync"] = 1_773_435_604
    server.world.online.discard("pve2")
    expect(protection.locator("li")).to_contain_text(["on pve, ", "pve2 is offline now"])
    visit(page, "100")
    expect(protection).to_contain_text("on pve2, which is offline")
    visit(page, "100/replication")
    expect(page.get_by_role("region", name="Replication")).to_contain_text("waits for its target")
    expect(page.get_by_role("button", name="Run now")).to_have_count(0)


def test_a_problems_cause_and_a_switch_by_hand_are_german(
    open_page: Any, logged_in: Any, server: Any
) -> None:
    server.world.problems = [
        problem("no-kvm", "node/pve", "No KVM.", node="pve", reason="r", remedy="r", cause="firmware")
    ]
    cause = {"code": "switched-to-replica", "values": {"vmid": 100, "node": "pve", "from": "pve2", "lost": 9}}
    server.world.ha.failures = [{"kind": "ha", "guests": [100], "message": "", "cause": cause}]
    main = logged_in(open_page(locale="de-DE")).get_by_role("main")
    expect(main).to_contain_text("Aktivieren Sie VT-x")
    expect(main).to_contain_text(
        "VM 100 wurde von Hand auf das Replikat auf pve umgestellt. Es fehlen bis zu 9"
    )


def test_one_fault_of_several_nodes_is_one_row_with_a_button_for_each(page: Page, server: Any) -> None:
    bridgeless = [
        problem("no-bridge", f"node/{node}", f"Node {node} has no bridge.", "warning")
        | {"group": "no-bridge:1"}
        for node in ("pve", "pve2", "pve3")
    ]
    overdue = problem("backup-overdue", "guest/101", "", "warning", vmid=101) | {"risks_data": 1}
    server.world.problems = [*bridgeless, overdue]
    panel = page.get_by_role("region", name="Problems")
    panel.get_by_role("button", name="Check again").click()
    expect(panel.get_by_role("listitem")).to_contain_text(
        ["VM 101 (database) has no recent backup", "Node pve has no bridge. Likewise: pve2, pve3."]
    )
    expect(panel).to_contain_text("2 problems need you")
    expect(panel.get_by_role("button", name="Create bridge")).to_have_text(["Create bridge (pve)"])
    panel.get_by_text("All 3 entries").click()
    third = panel.get_by_role("listitem").filter(has_text="Node pve3 has no bridge.").last
    third.get_by_role("button", name="Create bridge").click()
    expect(page.get_by_role("dialog")).to_contain_text("Create a bridge on pve3?")


def test_a_failed_rescue_is_red_and_can_be_tried_again(page: Page, server: Any) -> None:
    server.world.ha.resources = {"vm:102": {"state": "error"}}
    cause = {"code": "recovery-policy-failed", "values": {"vmid": 200, "nodes": "pve, pve"}}
    server.world.ha.failures = [{"kind": "ha", "guests": [200], "message": "ct:200 did not", "cause": cause}]
    rescue = {"vmid": 102, "source": "pve3", "node": "pve2", "lost": 0}
    page.route("**/cluster/rescues", lambda route: route.fulfill(json={"data": [rescue]}))
    page.reload()
    banner = page.locator(".kv-outages.pf-m-danger")
    expect(banner).to_contain_text("102 mail could not start.")
    expect(page.locator("dd.kv-bad")).to_have_text("CT 200 could not start on pve. HA has given up.")
    with page.expect_request("**/102/status/start"):
        banner.get_by_role("button", name="Try again").click()


def test_the_banner_does_not_repeat_the_list_of_problems(page: Page, server: Any) -> None:
    server.world.ha.resources = {"vm:102": {"state": "error"}}
    server.world.online.discard("pve3")
    server.world.problems = [
        problem("ha-error", "guest/102", "", vmid=102, cause="start", reason="its hook failed"),
        problem("no-kvm", "node/pve", "", "warning", node="pve", cause="not-nested"),
    ]
    rescues = [{"vmid": vmid, "source": "pve3", "node": "pve2", "lost": 0} for vmid in (102, 110)]
    page.route("**/cluster/rescues", lambda route: route.fulfill(json={"data": rescues}))
    page.reload()
    main, banner = page.get_by_role("main"), page.locator(".kv-outages")
    expect(banner).to_contain_text("110 build runs on pve2 again")
    expect(banner).to_contain_text("Guests of pve3")
    for text in ("pve3 is offline", "could not start", "try again", "Without KVM, VMs on pve"):
        expect(main.get_by_text(text)).to_have_count(1)
    for route in ("102", "102/hardware"):
        visit(page, route)
        expect(banner).to_contain_text("pve3 is offline")
        expect(main.get_by_role("button", name="Try again")).to_have_count(1)

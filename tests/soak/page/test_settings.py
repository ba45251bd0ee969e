"""Tests the settings, the logs and the import of an OVA against a real daemon, which all tests share."""

from __future__ import annotations

import datetime
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import conformance
import pyotp
import pytest
import served_node
import slapd
from chromium import DEADLINE_MS
from guest_steps import choose
from page_steps import click_tab, go_to, open_section, press, task_notice
from playwright.sync_api import Browser, Locator, Page, expect
from sample_appliance import write_ova
from served_node import Served
from skips import needs_qemu

from kvorum.cluster.keys import certificates

pytestmark = pytest.mark.timeout(180)
Api = Callable[..., Any]
PASSWORD = "correct horse"


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Served]:
    with served_node.running(tmp_path_factory.mktemp("served")) as served:
        yield served


@pytest.fixture(scope="module")
def api(node: Served) -> Api:
    """Calls the API as root, and returns the answer's data."""
    headers = node.login()

    def call(verb: str, path: str, /, **form: object) -> Any:
        answer = node.call(verb, f"/api2/json{path}", headers=headers, data=form)
        assert "message" not in answer, answer
        return answer["data"]

    return call


def log_in(browser: Browser, node: Served, user: str, password: str, **options: Any) -> Page:
    page = browser.new_page(ignore_https_errors=True, reduced_motion="reduce", **options)
    page.set_default_timeout(DEADLINE_MS)
    conformance.watch(page)
    page.goto(node.url)
    page.locator("#username").fill(user)
    page.locator("#password").fill(password)
    page.keyboard.press("Enter")
    expect(page.locator("#main h1")).to_be_visible()
    return page


@pytest.fixture(scope="module")
def window(browser: Browser, node: Served) -> Iterator[Page]:
    page = log_in(browser, node, "root@pam", node.password, locale="en-US")
    yield page
    page.close()


@pytest.fixture
def root(window: Page, browser_errors: Any) -> Iterator[Page]:
    """The page of root@pam."""
    if window.get_by_role("dialog").count():  # left by a test that failed
        window.reload()
    browser_errors.listen(window)
    yield window
    browser_errors.stop_listening(window)
    assert browser_errors.page_errors == []


def add(page: Page, region: str) -> Locator:
    page.get_by_role("region", name=region, exact=True).get_by_role("button", name="Add", exact=True).click()
    return page.get_by_role("dialog")


def fill(page: Page, values: dict[str, str]) -> None:
    for label, value in values.items():
        page.get_by_role("dialog").get_by_label(label, exact=True).fill(value)


def finish(page: Page, button: str) -> None:
    press(page, button)
    expect(page.get_by_role("dialog")).to_have_count(0)


def row(page: Page, name: str) -> Locator:
    return page.get_by_role("row").filter(has=page.get_by_role("rowheader", name=name, exact=True))


def remove(page: Page, name: str) -> None:
    choose(page, name, "Remove")
    finish(page, "Remove")
    expect(page.get_by_role("button", name=f"Actions for {name}")).to_have_count(0)


def test_a_user_and_a_group_are_added_changed_and_removed(root: Page, api: Api, node: Served) -> None:
    open_section(root, "Users and rights", "Users")
    add(root, "Groups")
    expect(root.get_by_role("dialog").get_by_label("Name")).to_be_focused()
    fill(root, {"Name": "sales"})
    finish(root, "Add")
    dialog = add(root, "Users")
    fill(root, {"User name": "anna", "Password": PASSWORD, "E-mail": "no address"})
    dialog.get_by_label("sales").check()
    press(root, "Add")
    expect(dialog.get_by_label("E-mail")).to_have_attribute("aria-invalid", "true")
    fill(root, {"E-mail": "anna@example.com"})
    finish(root, "Add")
    expect(row(root, "sales")).to_contain_text("anna@pve")
    choose(root, "anna@pve", "Set password")
    fill(root, {"New password": "another one", "Repeat the new password": "another one"})
    finish(root, "Save")
    login = {"username": "anna@pve", "password": "another one"}
    assert node.call("POST", "/api2/json/access/ticket", data=login)["data"]["username"] == "anna@pve"
    choose(root, "anna@pve", "Edit")
    api("PUT", "/access/users/anna@pve", comment="somebody else's")
    fill(root, {"E-mail": "", "Expires": "2020-02-02"})
    dialog.get_by_label("sales").uncheck()
    finish(root, "Save")
    expect(row(root, "anna@pve")).to_contain_text("expired")
    user = api("GET", "/access/users/anna@pve")
    assert (user.get("email"), user["groups"], user["comment"]) == (None, [], "somebody else's")
    choose(root, "sales", "Edit")
    fill(root, {"Comment": "second floor"})
    finish(root, "Save")
    expect(row(root, "sales")).to_contain_text("second floor")
    remove(root, "anna@pve")
    remove(root, "sales")


def test_a_role_is_made_granted_changed_and_revoked(root: Page, api: Api) -> None:
    api("POST", "/access/groups", groupid="night")
    open_section(root, "Users and rights", "Permissions")
    dialog = root.get_by_role("dialog")
    choose(root, "PVETemplateUser", "Copy")
    fill(root, {"Name": "Operator"})
    finish(root, "Add")
    choose(root, "Operator", "Edit")
    dialog.get_by_label("VM.Clone").uncheck()
    dialog.get_by_label("VM.Console").check()
    finish(root, "Save")
    expect(row(root, "Operator")).to_contain_text("VM.Audit, VM.Console")
    add(root, "Permissions").get_by_label("Who").select_option("Group night")
    finish(root, "Add")
    choose(root, "@night PVEAuditor /", "Edit")
    dialog.get_by_label("Role").select_option("Operator")
    dialog.get_by_label("Applies to", exact=True).select_option("Another path…")
    fill(root, {"Path": "/vms/555/"})
    finish(root, "Save")
    choose(root, "@night Operator /vms/555", "Edit")
    dialog.get_by_label("everything below").uncheck()
    finish(root, "Save")
    granted = {"path": "/vms/555", "type": "group", "ugid": "night", "roleid": "Operator", "propagate": 0}
    assert [entry for entry in api("GET", "/access/acl") if entry["ugid"] == "night"] == [granted]
    remove(root, "@night Operator /vms/555")
    remove(root, "Operator")


def test_a_token_gets_its_role_and_its_secret_works(root: Page, node: Served) -> None:
    open_section(root, "Users and rights", "API tokens")
    dialog = add(root, "API tokens")
    fill(root, {"Name": "monitoring"})
    dialog.get_by_label("Applies to").select_option("All guests")
    press(root, "Add")
    secret = dialog.get_by_role("textbox", name="Secret").input_value()
    root.keyboard.press("Escape")
    headers = {"Authorization": f"PVEAPIToken=root@pam!monitoring={secret}"}
    granted = node.call("GET", "/api2/json/access/permissions", headers=headers)["data"]
    assert "VM.Audit" in granted["/vms"] and not granted.get("/")
    token = row(root, "root@pam!monitoring")
    expect(token).to_contain_text("PVEAuditor on /vms")
    choose(root, "root@pam!monitoring", "Effective rights")
    expect(dialog).to_contain_text("VM.Audit")
    root.keyboard.press("Escape")
    choose(root, "root@pam!monitoring", "Edit")
    dialog.get_by_label("Separate rights").uncheck()
    finish(root, "Save")
    expect(token).to_contain_text("same as the user")
    remove(root, "root@pam!monitoring")


def test_a_tokens_secret_is_shown_even_if_its_role_is_refused(root: Page) -> None:
    open_section(root, "Users and rights", "API tokens")
    dialog = add(root, "API tokens")
    dialog.get_by_label("Applies to").select_option("Another path…")
    fill(root, {"Name": "lost", "Path": "/nowhere"})
    press(root, "Add")
    expect(dialog.get_by_role("textbox", name="Secret")).not_to_have_value("")
    expect(dialog).to_contain_text("did not get its role")
    root.keyboard.press("Escape")
    expect(row(root, "root@pam!lost")).to_contain_text("none yet")


def test_a_directory_is_tested_added_changed_and_synced(root: Page, api: Api, tmp_path: Path) -> None:
    open_section(root, "Users and rights", "Realms")
    with slapd.running(tmp_path) as directory:
        dialog = add(root, "Realms")
        dialog.get_by_text("More settings").click()
        fill(root, {"Name": "corp", "Server": "127.0.0.1", "Base DN": slapd.BASE, "Bind DN": slapd.ADMIN})
        fill(root, {"Port": str(directory.tls_port), "CA file on the nodes": str(tmp_path / "ca.pem")})
        fill(root, {"Bind password": "wrong"})
        press(root, "Add")
        expect(dialog.get_by_role("alert")).to_be_visible()
        fill(root, {"Bind password": slapd.PASSWORD, "Label on the login page": "Staff"})
        finish(root, "Add")
        choose(root, "corp", "Edit")
        fill(root, {"Label on the login page": ""})
        finish(root, "Save")  # the test of the connection needs the stored password
    realm = api("GET", "/access/domains/corp")
    assert (realm.get("comment"), realm["mode"], realm["verify"]) == (None, "ldaps", 1)
    add(root, "Sync jobs").get_by_label("their rights").check()
    dialog.get_by_label("Schedule").select_option("Saturdays at 02:30")
    finish(root, "Add")
    choose(root, "sync-corp", "Edit")
    dialog.get_by_label("their rights").uncheck()
    finish(root, "Save")
    job = api("GET", "/cluster/jobs/realm-sync/sync-corp")
    assert (job["remove-vanished"], job["schedule"]) == ("none", "sat 02:30")
    choose(root, "sync-corp", "Remove")
    expect(row(root, "sync-corp")).to_have_count(0)
    remove(root, "corp")


@pytest.mark.parametrize(
    ("kind", "values"),
    [
        ("Active Directory", {"Server": "127.0.0.1", "Domain": "corp.example"}),
        ("OpenID Connect", {"Issuer URL": "https://127.0.0.1/x", "Client ID": "kvorum"}),
    ],
)
def test_the_other_realms_work_with_their_defaults(root: Page, kind: str, values: dict[str, str]) -> None:
    open_section(root, "Users and rights", "Realms")
    dialog = add(root, "Realms")
    dialog.get_by_label("Type").select_option(kind)
    fill(root, {"Name": "other", **values})
    dialog.get_by_label("Test the connection").uncheck()
    finish(root, "Add")
    expect(row(root, "other")).to_contain_text(kind)
    remove(root, "other")


def test_a_realm_demands_a_second_factor_and_its_user_sets_one_up(
    root: Page, browser: Browser, node: Served, api: Api
) -> None:
    def demand(option: str) -> None:
        choose(root, "pve", "Edit")
        root.get_by_role("dialog").get_by_label("Second factor").select_option(option)
        finish(root, "Save")

    api("POST", "/access/users", userid="new@pve", password=PASSWORD)
    open_section(root, "Users and rights", "Realms")
    demand("Required for all users")
    with browser.new_page(ignore_https_errors=True, locale="en-US") as page:
        page.set_default_timeout(DEADLINE_MS)
        page.goto(node.url)
        page.locator("#username").fill("new@pve")
        page.locator("#password").fill(PASSWORD)
        page.keyboard.press("Enter")
        expect(page.get_by_role("img", name="QR code")).to_be_visible()
        page.locator("#proof").fill(pyotp.TOTP(page.locator(".kv-mono").inner_text().replace(" ", "")).now())
        page.keyboard.press("Enter")
        expect(page.locator("#main h1")).to_be_visible()
    demand("Each user decides")
    assert "tfa" not in api("GET", "/access/domains/pve")
    assert [factor["type"] for factor in api("GET", "/access/tfa/new@pve")] == ["totp"]
    api("DELETE", "/access/users/new@pve")


def test_an_option_is_set_and_reset_and_keeps_other_properties(root: Page, api: Api) -> None:
    open_section(root, "Settings", "Options")
    expect(root.get_by_role("region", name="General")).to_be_visible()
    expect(root.get_by_role("region", name="High availability")).to_have_count(0)  # a single node
    api("PUT", "/cluster/options", crs="ha=basic", replication="type=secure")
    root.get_by_role("button", name="Edit High availability").click()
    dialog = root.get_by_role("dialog")
    dialog.get_by_label("Choice of nodes").select_option("static")
    api("PUT", "/cluster/options", crs="ha=basic,ha-auto-rebalance-margin=20")
    finish(root, "Save")
    assert api("GET", "/cluster/options")["crs"] == {"ha": "static", "ha-auto-rebalance-margin": "20"}
    transport = root.get_by_role("region", name="Migration and replication")
    transport.get_by_role("button").click()
    fill(root, {"Migration network": "ten"})
    press(root, "Save")
    expect(dialog).to_contain_text("'ten' is not a network")
    fill(root, {"Migration network": "127.0.0.0/8"})
    finish(root, "Save")
    expect(transport).to_contain_text("127.0.0.0/8")
    transport.get_by_role("button").click()
    fill(root, {"Migration network": ""})
    finish(root, "Save")
    assert "migration" not in api("GET", "/cluster/options")


def test_a_certificate_is_installed_removed_and_renewed(root: Page, tmp_path: Path) -> None:
    now = datetime.datetime.now(datetime.UTC)
    pair = certificates.make_node(certificates.make_authority(now), "shop", "shop.example", [], now)
    (tmp_path / "key.pem").write_bytes(pair.key)
    open_section(root, "Settings", "Certificates")
    own, generated = (root.get_by_role("region", name=name) for name in ("Your own", "Generated"))
    expect(generated).to_contain_text("used by the page")
    own.get_by_role("button", name="Install").click()
    fill(root, {"Certificate": pair.certificate.decode()})
    root.get_by_label("Load from a file: Private key").set_input_files(tmp_path / "key.pem")
    finish(root, "Install")
    expect(own).to_contain_text(certificates.fingerprint(pair.certificate))
    expect(generated).not_to_contain_text("used by the page")
    own.get_by_role("button", name="Remove").click()
    finish(root, "Remove")
    expect(generated).to_contain_text("used by the page")
    fingerprint = generated.locator(".kv-mono").inner_text()
    generated.get_by_role("button", name="Renew").click()
    finish(root, "Renew")
    expect(generated.locator(".kv-mono")).not_to_have_text(fingerprint)
    with root.expect_download() as download:
        root.get_by_role("link", name="Download").click()
    expect(root.get_by_role("main")).to_contain_text(
        certificates.fingerprint(download.value.path().read_bytes())
    )


@needs_qemu
def test_an_ova_becomes_a_guest_and_the_activity_shows_it(root: Page, api: Api, tmp_path: Path) -> None:
    write_ova(tmp_path / "shop.ova")
    open_section(root, "Storage")
    root.get_by_role("main").get_by_role("link", name="local").click()
    root.get_by_role("button", name="Upload").click()
    root.get_by_role("dialog").locator("input[type=file]").set_input_files(tmp_path / "shop.ova")
    finish(root, "Upload")
    root.get_by_role("button", name="Import shop.ova").click()
    expect(root.get_by_role("dialog")).to_contain_text("The CD is not imported.")
    finish(root, "Import")
    expect(root.locator("#main h1")).to_contain_text("web")
    expect(task_notice(root)).to_contain_text("OK")
    config = api("GET", f"/nodes/{api('GET', '/nodes')[0]['node']}/qemu/100/config")
    assert config["cores"] == 2 and ".qcow2" in config[config["boot"].removeprefix("order=")]
    assert config[config["boot"].removeprefix("order=")].startswith("local:100/")
    open_section(root, "Activity", "Cluster log")
    expect(root.get_by_role("region", name="Cluster log")).to_contain_text("Ended: Create VM 100 (OK)")
    open_section(root, "Activity", "Changes")
    expect(root.get_by_role("region", name="Changes")).to_contain_text("Created")


def test_the_system_log_is_filtered_and_goes_back_in_time(root: Page) -> None:
    """The test answers for the daemon, which would read the journal of the machine that runs the tests."""
    lines = [
        "first cursor",
        "Mar 13 21:00:04 n1 kernel: old",
        "Mar 13 21:00:05 n1 sshd[7]: new",
        "last cursor",
    ]
    root.route("**/journal?*", lambda route: route.fulfill(json={"data": lines}))
    open_section(root, "Activity", "System log")
    log = root.get_by_role("log", name="System log").locator("div")
    expect(log).to_have_text([lines[2], lines[1]])
    root.get_by_role("searchbox", name="Filter").fill("kernel")
    expect(log).to_have_text([lines[1]])
    with root.expect_request("**/journal?lastentries=500&until=*"):
        root.get_by_label("Until").fill("2026-03-13T21:00")
    open_section(root, "Overview")


def test_help_opens_the_views_page_of_the_manual_in_the_users_language_and_theme(
    browser: Browser, node: Served, browser_errors: Any
) -> None:
    phone = {"width": 390, "height": 800}
    page = log_in(browser, node, "root@pam", node.password, locale="de-DE", viewport=phone)
    page.evaluate("localStorage.setItem('kvorum.theme', 'dark')")
    for view, heading in (("cluster", "Cluster"), ("guests", "Tables")):
        go_to(page, f"#/datacenter/{view}")
        with page.context.expect_page() as opened:
            page.get_by_role("link", name="Hilfe").click()
        manual = opened.value
        browser_errors.listen(manual)
        manual.wait_for_load_state()
        expect(manual.get_by_role("heading", name=heading, exact=True)).to_be_in_viewport()
        expect(manual.get_by_role("link", name="Handbuch")).to_be_attached()
        expect(manual.locator("body")).to_have_css("background-color", "rgb(27, 29, 33)")
        assert manual.evaluate("document.documentElement.scrollWidth") <= phone["width"]
    assert manual.evaluate("document.images.length && [...document.images].every(it => it.naturalWidth > 0)")
    assert browser_errors.all == []
    page.close()


def test_the_manager_of_one_group_adds_a_member_in_german_on_a_phone(
    browser: Browser, node: Served, api: Api
) -> None:
    api("POST", "/access/groups", groupid="team")
    api("POST", "/access/users", userid="boss@pve", password=PASSWORD)
    for path in ("/access/groups/team", "/access/realm/pve"):
        api("PUT", "/access/acl", path=path, users="boss@pve", roles="PVEUserAdmin")
    page = log_in(browser, node, "boss@pve", PASSWORD, locale="de-DE", viewport={"width": 390, "height": 800})
    page.get_by_role("button", name="Navigation").click()
    open_section(page, "Benutzer und Rechte")
    expect(page.get_by_role("tab")).to_have_text(["Benutzer", "API-Tokens"])
    expect(
        page.get_by_role("region", name="Gruppen").get_by_role("button", name="Hinzufügen")
    ).to_be_disabled()
    page.get_by_role("region", name="Benutzer").get_by_role("button", name="Hinzufügen").click()
    expect(page.get_by_role("dialog").get_by_label("team")).to_be_checked()
    fill(page, {"Benutzername": "neu", "Passwort": PASSWORD})
    finish(page, "Hinzufügen")
    expect(row(page, "neu@pve")).to_contain_text("team")
    expect(row(page, "root@pam")).to_have_count(0)
    assert page.locator(".kv-scroll").evaluate_all(
        "all => all.every(e => e.scrollWidth <= e.clientWidth + 1)"
    )
    click_tab(page, "API-Tokens")
    page.get_by_role("button", name="Hinzufügen").click()
    fill(page, {"Name": "eigenes"})
    press(page, "Hinzufügen")
    expect(page.get_by_role("dialog")).to_contain_text("boss@pve!eigenes")
    expect(page.get_by_role("dialog").get_by_role("alert")).to_have_count(0)
    page.close()


def test_an_auditor_sees_every_setting_and_can_change_none(browser: Browser, node: Served, api: Api) -> None:
    api("POST", "/access/users", userid="audit@pve", password=PASSWORD)
    api("PUT", "/access/acl", path="/", users="audit@pve", roles="PVEAuditor")
    page = log_in(browser, node, "audit@pve", PASSWORD, locale="en-US")
    for tab, region in (
        ("Users", "Users"),
        ("Permissions", "Roles"),
        ("Realms", "Sync jobs"),
        ("Options", "General"),
        ("Certificates", "Generated"),
    ):
        open_section(page, "Settings" if tab in ("Options", "Certificates") else "Users and rights", tab)
        expect(page.get_by_role("region", name=region)).to_be_visible()
        expect(page.get_by_role("progressbar")).to_have_count(0)
        expect(page.locator("#main .pf-v6-c-alert")).to_have_count(0)
        for button in page.locator("#main .kv-panel > header button").all():
            expect(button).to_be_disabled()
    open_section(page, "Activity")
    expect(page.get_by_role("tab")).to_have_text(["Tasks", "Changes", "Cluster log"])
    page.close()

"""Tests ACME's settings and decisions, which need no CA."""

from __future__ import annotations

import base64
import io
from contextlib import nullcontext
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
from memory_store import MemoryStore

from kvorum.cli.acme_account import complete_registration
from kvorum.cli.ask import NotConfirmed
from kvorum.cli.failures import CommandFailure, UsageFailure
from kvorum.cli.file_parameters import resolve_files
from kvorum.core.errors import KvorumError, ParameterError
from kvorum.core.problems import Severity
from kvorum.node import acme_domains
from kvorum.node.acme import (
    accounts,
    http_challenge,
    plugins,
    providers,
    renewal,
    request,
    retry_after,
    transfer,
)
from kvorum.node.acme.certificates import Certificates
from kvorum.node.acme.renewal import DAY_S, HOUR_S, Attempt, Installed
from kvorum.node.acme_domains import Domain
from kvorum.server.cluster_files import CLUSTER_FILES
from kvorum.store import edit_files
from kvorum.store.file_checks import FileChecks

NINETY = Installed("AA", 0, 90 * DAY_S)


def b64(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def test_a_nodes_domains_are_read_as_people_write_them() -> None:
    options = {
        "acme": "domains=A.example.com.; b.example.com",
        "acmedomain4": "domain=*.example.com, plugin=cf",
    }
    settings = acme_domains.parse({**options, "acmedomain5": "b.example.com"})
    assert settings.account == "default"
    assert settings.domains == (
        Domain("a.example.com"),
        Domain("b.example.com"),
        Domain("*.example.com", "cf"),
    )
    assert settings.domains[2].record == "_acme-challenge.example.com"


@pytest.mark.parametrize(
    ("key", "value", "cause"),
    [
        ("acme", "domain=a.example.com", "'domain' is not one of account, domains"),
        ("acme", "domains=https://a.example.com", "is not a domain name"),
        ("acme", "domains=192.0.2.1", "is not a domain name"),
        ("acme", "domains=büro.example.com", "its ASCII form"),
        ("acme", "account=../authkey.key", "is not a name"),
        ("acmedomain0", "*.example.com", "needs a DNS plugin"),
        ("acmedomain0", "plugin=cf", "is not a domain name"),
        ("acmedomain0", "a.example.com,plugin=cf,alias=$(id)", "is not a domain name"),
    ],
)
def test_an_invalid_option_gets_a_sentence(key: str, value: str, cause: str) -> None:
    with pytest.raises(ParameterError) as refusal:
        acme_domains.parse({key: value})
    assert cause in refusal.value.errors[key]


def test_a_plugins_data_is_read_as_people_write_it_and_stays_text() -> None:
    text = '\ufeff# mine\r\nexport A_Key = \'x y\'\r\n\r\nA_Token="$(id)"\r\nA_Url=http://a/#b=c\nA_Odd="a\nA_No=\n'
    expected = {"A_Key": "x y", "A_Token": "$(id)", "A_Url": "http://a/#b=c", "A_Odd": '"a', "A_No": ""}
    assert plugins.settings_of(text) == plugins.settings_of(b64(text)) == expected
    assert plugins.settings_of(base64.encodebytes(text.encode()).decode()) == expected
    assert plugins.settings_of("A_Key='a #b'") == {"A_Key": "a #b"}
    with pytest.raises(ValueError, match="line 1 may end in a comment"):
        plugins.settings_of("A_Key=a #b")


@pytest.mark.parametrize("line", ["data hunter2!", f"data {b64('hunter2')}", "hunter2", "CF_Key=hunter2"])
@pytest.mark.parametrize("indent", ["", "\t"])
async def test_no_error_in_the_plugins_file_quotes_a_secret(line: str, indent: str) -> None:
    store = MemoryStore("n1")
    await store.write(plugins.FILE, f"dns: mine\n\tapi cf\n{indent}{line}\n")
    found = FileChecks(store, CLUSTER_FILES).problems(plugins.FILE)
    assert found and not [each for each in found if "hunter2" in each.cause or b64("hunter2") in each.cause]


@pytest.mark.parametrize(
    ("line", "cause"),
    [("disable 1", "is disabled"), ("nodes n2", "other nodes"), ("data x", "invalid entry")],
)
def test_a_plugin_that_is_off_elsewhere_or_invalid_is_not_used(line: str, cause: str) -> None:
    with pytest.raises(KvorumError, match=cause):
        plugins.usable(plugins.parse(f"dns: mine\n\tapi cf\n\t{line}\n"), "mine", "n1")


@pytest.mark.parametrize(("lifetime", "due"), [(365, 335), (90, 60), (46, 23), (6, 3)])
def test_a_renewal_begins_a_month_before_the_expiry_or_halfway(lifetime: int, due: int) -> None:
    assert renewal.next_try(Installed("AA", 0, lifetime * DAY_S), Attempt(), 0) == due * DAY_S


def test_failed_renewals_are_repeated_ever_more_rarely_and_a_due_new_certificate_is_no_flood() -> None:
    last, now, pauses = Attempt(), NINETY.due, []
    for _ in range(6):
        last = last.next(now, NINETY)
        pauses.append((renewal.next_try(NINETY, last, now) - now) // HOUR_S)
        now += pauses[-1] * HOUR_S
    assert pauses == [1, 2, 4, 6, 6, 6]
    assert renewal.next_try(Installed("BB", 0, NINETY.ends), last, last.time) == last.time + DAY_S
    brief = Installed("BB", last.time, last.time + DAY_S)
    assert renewal.next_try(brief, last, last.time) == last.time + 12 * HOUR_S, "it must not expire"
    assert renewal.next_try(NINETY, Attempt(900 * DAY_S, "AA", 1), now) == NINETY.due, "a wrong clock"


@pytest.mark.parametrize(
    ("day", "last", "has_domains", "obstacle", "expected"),
    [
        (60, Attempt(), True, "", None),
        (60, Attempt(0, "AA", 1, "down"), True, "", ("certificate-renewal-failed", Severity.WARNING)),
        (84, Attempt(0, "AA", 1, "down"), True, "", ("certificate-renewal-failed", Severity.ERROR)),
        (60, Attempt(0, "former", 1, "down"), True, "", None),
        (1, Attempt(), True, "no account", ("certificate-not-renewable", Severity.WARNING)),
        (74, Attempt(0, "AA", 1, "down"), False, "no domains", None),
        (76, Attempt(), False, "no domains", ("certificate-expires", Severity.WARNING)),
        (91, Attempt(), False, "no domains", ("certificate-expires", Severity.ERROR)),
    ],
)
def test_a_certificate_in_danger_is_a_problem(
    day: int, last: Attempt, has_domains: bool, obstacle: str, expected: object
) -> None:
    found = renewal.problem("n1", NINETY, last, day * DAY_S, has_domains=has_domains, obstacle=obstacle)
    assert (found and (found.code, found.severity)) == expected


async def test_an_order_that_a_crash_has_ended_counts_as_failed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def daemon() -> Certificates:
        return Certificates(store, tmp_path / "state", tmp_path / "run", lambda: None, nullcontext)

    async def crash(_: object) -> None:
        restarted.recover()
        assert running.last.error == "", "a running order is no failure"
        raise KvorumError("the end")

    store = MemoryStore("n1")
    running, restarted = daemon(), daemon()
    monkeypatch.setattr(request, "collect", crash)
    with pytest.raises(KvorumError, match="the end"):
        await running.order(Mock(), "test")
    assert (restarted.last.count, restarted.last.error) == (1, "pvedaemon ended during the order")


@pytest.mark.parametrize("line", [b"GET /other HTTP/1.1", b"POST /a HTTP/1.1", b"\xff", b""])
def test_port_80_answers_only_the_challenge(line: bytes) -> None:
    assert http_challenge.response(b"GET /a HTTP/1.1\r\n\r\n", {"/a": "proof"}).endswith(b"\r\n\r\nproof")
    assert http_challenge.response(line + b"\r\n\r\n", {"/a": "proof"}).startswith(b"HTTP/1.1 404")


async def test_a_joining_node_brings_its_account_and_plugins_without_touching_the_clusters() -> None:
    before, cluster = MemoryStore("n2"), MemoryStore("n2")
    assert transfer.pack(before) == ""
    data = b64("NSUPDATE_KEY=/etc/pve/priv/acme/keys/tsig\n")
    for store, owner in ((before, "own"), (cluster, "theirs")):
        await store.write("priv/acme/default", accounts.Account("https://ca.invalid", owner, "key").text())
        await store.write("priv/acme/keys/tsig", owner)
        await store.write(plugins.FILE, f"dns: mine\n\tapi nsupdate\n\tdata {data}\n")
    await before.write(
        "nodes/n2/config", "acme: domains=a.example.com\nacmedomain2: b.example.com,plugin=mine\n"
    )
    notes = CLUSTER_FILES.pack(before)
    await edit_files(cluster, lambda edit: CLUSTER_FILES.unpack(edit, notes), who="test")
    version = cluster.version
    await edit_files(cluster, lambda edit: CLUSTER_FILES.unpack(edit, notes), who="test")
    assert cluster.version == version, "a repetition after a crash changes nothing"

    domains = (Domain("a.example.com"), Domain("b.example.com", "mine-n2"))
    assert request.settings_of(cluster, "n2") == acme_domains.Settings("default-n2", domains)
    assert [accounts.read(cluster, name).location for name in accounts.names(cluster)] == ["theirs", "own"]
    file = plugins.parse(cluster.read(plugins.FILE).text)  # type: ignore[union-attr]
    paths = [
        request.key_files(plugins.usable(file, id, "n2").settings)["NSUPDATE_KEY"]
        for id in ("mine", "mine-n2")
    ]
    assert [cluster.read(path).text for path in paths] == ["theirs", "own"]  # type: ignore[union-attr]


class Api:
    def __init__(self) -> None:
        self.asked: list[str] = []

    def call(self, verb: str, path: str, parameters: dict[str, str]) -> object:
        if path.endswith("directories"):
            return [{"name": "One", "url": "https://one.invalid"}]
        self.asked.append(parameters["directory"])
        return {"termsOfService": "https://terms.invalid", "externalAccountRequired": 1}


def register(monkeypatch: pytest.MonkeyPatch, api: Any, typed: str) -> dict[str, str | list[str]]:
    monkeypatch.setattr("sys.stdin", io.StringIO(typed))
    complete_registration(api, parameters := dict[str, str | list[str]]())
    return parameters


def test_the_command_asks_for_the_ca_before_it_contacts_one(monkeypatch: pytest.MonkeyPatch) -> None:
    api = Api()
    for typed in ("", "\n", "7\n"):
        with pytest.raises(CommandFailure) as failure:
            register(monkeypatch, api, typed)
        assert not isinstance(failure.value, UsageFailure), "the usage would bury the sentence"
    assert api.asked == []
    with pytest.raises(NotConfirmed):
        register(monkeypatch, api, "0\n\n")
    assert register(monkeypatch, api, "1\nhttps://own.invalid\ny\nkid\nkey\n") == {
        "directory": "https://own.invalid", "tos_url": "https://terms.invalid", "eab-kid": "kid",
        "eab-hmac-key": "key",
    }  # fmt: skip


@pytest.mark.parametrize("value", ["CF_Token=hunter2", "hunter2"])
def test_a_secret_that_is_given_instead_of_its_file_is_not_repeated(value: str) -> None:
    with pytest.raises(UsageFailure, match="the name of a readable file") as failure:
        resolve_files("pvenode", {"data": value})
    assert "hunter2" not in str(failure.value)


def test_the_cas_window_moves_the_renewal_but_never_close_to_the_expiry() -> None:
    times = {Installed(f"{n}", 0, NINETY.ends).within(10 * DAY_S, 12 * DAY_S).due for n in range(20)}
    assert len(times) == 20 and all(10 * DAY_S <= each < 12 * DAY_S for each in times)
    assert NINETY.within(89 * DAY_S, 99 * DAY_S).due == 75 * DAY_S
    assert NINETY.within(5, 5) == NINETY.within(6, 5) == NINETY
    fresh = Installed("BB", DAY_S, NINETY.ends).within(-9, -1)
    assert renewal.next_try(fresh, Attempt(DAY_S, "AA", 1), DAY_S) == 2 * DAY_S, "no flood of orders"


def test_the_next_order_keeps_the_pause_that_the_ca_has_asked_for() -> None:
    last = Attempt(NINETY.due, "AA", 1, "busy", NINETY.due + DAY_S)
    assert renewal.next_try(NINETY, last, last.time) == last.not_before
    for header, seconds in {
        "120": 120, "0": 1, "9" * 30: DAY_S, "Thu, 01 Jan 1970 00:10:00 GMT": 500,
        "Thu Jan  1 00:10:00 1970": 500, "Thu, 01 Jan 1970 00:00:00 GMT": 1, "": None, "soon": None,
    }.items():  # fmt: skip
        assert retry_after.seconds_of(header, 100) == seconds, header


def test_roots_script_replaces_the_packages_unless_others_can_change_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(providers, "FOLDER", tmp_path)
    monkeypatch.setattr(providers, "OWN_FOLDER", tmp_path / "own")
    for folder, title in (("dnsapi", "Debian"), ("own", "Newer"), ("own", "Edited")):
        (script := tmp_path / folder / "dns_a.sh").parent.mkdir(0o755, exist_ok=True)
        script.touch(0o644)
        script.write_text(f"dns_a_info='{title}\nOptions:\n A_Key A key\n'\n")
        assert providers.installed()["a"].title == title
    for path in (script, script.parent):
        path.chmod(0o775)
        assert "a" not in providers.installed()
        path.chmod(0o755)

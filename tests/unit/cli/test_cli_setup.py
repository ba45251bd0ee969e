"""Tests ``pvenode setup`` against a fake daemon. Root always has a password here, so none is ever set."""

from __future__ import annotations

import io
import signal
from dataclasses import replace
from pathlib import Path

import pytest

from kvorum.cli import setup
from kvorum.cli.main import main
from kvorum.cli.setup_questions import Interview
from kvorum.node.setup.answers import parse
from kvorum.node.setup.facts import Disk, Facts, Network
from kvorum.node.setup.plan import plan
from kvorum.node.setup.proposal import GIB, propose
from kvorum.node.setup.storage import SetupError

FACTS = Facts(
    "n1", network=Network(["192.0.2.1"], ["127.0.1.1"], card="eno1"), disks=[Disk("sdb", 9 * GIB, "", "S1")]
)
STATE, BRIDGE = "GET /kvorum/nodes/localhost/setup", "/kvorum/nodes/n1/network/bridge"
FINGERPRINT = ":".join(["AB"] * 32)


class Terminal(io.StringIO):
    def isatty(self) -> bool:
        return True


@pytest.fixture
def server(api, tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setenv("KVORUM_ROOT", str(tmp_path))
    monkeypatch.setattr(setup, "_set_password", lambda step: pytest.fail("this is the test's own host"))
    api.default_answer = ("200 OK", b"{}")
    api.answer(STATE, {"daemon": 1, "proposal": propose(FACTS)})
    return api


def posts(api) -> list[str]:
    return [path for verb, path, _ in api.requests if verb == "POST" and path != "/cluster/problems"]


def typing(monkeypatch: pytest.MonkeyPatch, *lines: str) -> int:
    monkeypatch.setattr("sys.stdin", Terminal("".join(f"{line}\n" for line in lines)))
    return main("pvenode", ["setup"])


def from_file(tmp_path: Path, text: str, *options: str) -> int:
    (tmp_path / "answers.toml").write_text(text)
    return main("pvenode", ["setup", "--answers", str(tmp_path / "answers.toml"), *options])


def test_enter_and_yes_never_choose_a_disk(server, monkeypatch, capsys) -> None:
    assert typing(monkeypatch, "", "", "", "yes", "", "", "yes") == 0
    assert posts(server) == [BRIDGE]
    assert "'yes' is not an unused disk" in capsys.readouterr().out


def test_a_typed_disk_is_erased_only_after_a_yes(server, monkeypatch, capsys) -> None:
    assert typing(monkeypatch, "", "no", "", "sdb", "", "", "no") == 255
    assert "1. ERASE sdb (9 GiB, serial S1, empty)" in capsys.readouterr().out and posts(server) == []
    assert typing(monkeypatch, "", "no", "", "sdb", "", "", "yes") == 0
    assert posts(server) == ["/kvorum/nodes/n1/setup/storage"]


def test_a_new_cluster_needs_only_its_name(server, monkeypatch) -> None:
    assert typing(monkeypatch, "", "no", "create", "", "", "", "yes") == 0
    assert posts(server) == ["/cluster/config"]


def test_a_file_with_the_retired_option_is_refused_before_any_change(server, tmp_path, capsys) -> None:
    assert from_file(tmp_path, '[cluster]\ncreate = "home"\napi-quirks = true') == 255
    assert "remove the key 'api-quirks', because" in capsys.readouterr().err and posts(server) == []


def test_an_interrupted_interview_changes_nothing(server, monkeypatch, capsys) -> None:
    assert typing(monkeypatch, "n2", "yes") == 130
    assert "nothing was changed" in capsys.readouterr().err and posts(server) == []


def test_without_a_terminal_it_names_the_option(server, monkeypatch, capsys) -> None:
    monkeypatch.setattr("sys.stdin", io.StringIO("yes\n" * 9))
    assert main("pvenode", ["setup"]) == 255
    assert "--answers" in capsys.readouterr().err and server.requests == []


def test_a_node_without_the_package_is_not_set_up(server, tmp_path, capsys) -> None:
    server.answer(STATE, {"daemon": 1})
    assert from_file(tmp_path, "bridge = true") == 255
    assert "does not set up its server" in capsys.readouterr().err


def test_a_dry_run_and_a_wrong_file_change_nothing(server, tmp_path, capsys) -> None:
    assert from_file(tmp_path, 'name = "n2"', "--dry-run") == 0
    assert "1. Rename the server from n1 to n2." in capsys.readouterr().out
    assert from_file(tmp_path, 'name = "n2"\n[storage]\ndisks = ["S2"]') == 255
    assert posts(server) == []


def test_the_step_after_a_renaming_waits_for_the_new_daemon(server, tmp_path) -> None:
    server.answer(STATE, *({"daemon": pid, "proposal": propose(FACTS)} for pid in (1, 1, 1, 2)))
    assert from_file(tmp_path, 'name = "n2"') == 0
    last_words = [path.rpartition("/")[2] for _, path, _ in server.requests]
    assert last_words[:6] == ["setup", "setup", "rename", "setup", "setup", "bridge"]


def test_a_failed_step_ends_the_setup(server, tmp_path, capsys) -> None:
    server.refuse(f"POST {BRIDGE}", "409 Conflict", {"message": "other changes are pending"})
    assert from_file(tmp_path, '[cluster]\ncreate = "home"') == 255
    assert "pending\nThe setup has stopped in step 1 of 2" in capsys.readouterr().err
    assert posts(server) == [BRIDGE]


def test_ctrl_c_lets_the_bridge_finish_and_begins_nothing_more(server, tmp_path, monkeypatch, capsys) -> None:
    server.answer(f"POST {BRIDGE}", "UPID:")
    monkeypatch.setattr(setup, "follow", lambda *_, done: signal.raise_signal(signal.SIGINT) or 0)
    assert from_file(tmp_path, '[cluster]\ncreate = "home"') == 130
    assert "interrupted after step 1 of 2" in capsys.readouterr().err and posts(server) == [BRIDGE]


def test_a_bad_name_for_the_cluster_is_asked_again() -> None:
    answers = {"Cluster (": ["create"], "Name of the cluster": ["my home", "home"]}

    def read(question: str) -> str:
        return next((each.pop(0) for start, each in answers.items() if question.startswith(start)), "")

    given, *_ = Interview(propose(FACTS), read, lambda _: "", lambda _: FINGERPRINT).run()
    assert given.cluster.create == "home"


def test_secrets_are_typed_unseen_and_a_join_asks_for_no_notifications() -> None:
    proposal = propose(replace(FACTS, has_password=False))
    seen = iter(["", "no", "join", "192.0.2.9", "yes", ""])
    unseen = iter(["short", "long enough", "mistyped", "long enough", "long enough", "theirs"])
    interview = Interview(proposal, lambda _: next(seen), lambda _: next(unseen), lambda _: FINGERPRINT)
    password, join = plan(proposal, *interview.run())
    assert password.parameters == {"text": "long enough"}
    assert (join.parameters["password"], join.parameters["fingerprint"]) == ("theirs", FINGERPRINT)


def test_a_target_that_the_joined_cluster_has_is_not_added_again(server, tmp_path) -> None:
    member = replace(FACTS, cluster="home", members=["n0", "n1"], targets=["ntfy"])
    server.answer(STATE, *({"daemon": 1, "proposal": propose(facts)} for facts in (FACTS, member)))
    cluster = f'[cluster]\njoin = "192.0.2.9"\npassword = "theirs"\nfingerprint = "{FINGERPRINT}"'
    target = '[notifications]\nservice = "ntfy"\ntopic = "kvorum-x7"'
    assert from_file(tmp_path, f"bridge = false\n{cluster}\n{target}") == 0
    assert posts(server) == ["/cluster/config/join"]


@pytest.mark.parametrize("has_one", [False, True])
def test_a_heartbeat_is_set_up_unless_the_cluster_has_one(server, tmp_path, capsys, has_one: bool) -> None:
    path = "/kvorum/cluster/notifications/heartbeat"
    server.answer(STATE, {"daemon": 1, "proposal": propose(replace(FACTS, has_heartbeat=has_one))})
    server.answer(f"POST {path}", None)
    assert from_file(tmp_path, 'bridge = false\nheartbeat = "https://hc.example.com/5bf66975"') == 0
    assert posts(server) == [path] * (not has_one) and "5bf66975" not in capsys.readouterr().out


def test_a_card_that_is_not_used_gets_a_remark(server, tmp_path: Path, capsys) -> None:
    bridged = replace(FACTS, network=replace(FACTS.network, bridge="vmbr0"))
    server.answer(STATE, {"daemon": 1, "proposal": propose(bridged)})
    assert from_file(tmp_path, 'bridge = "eth9"', "--dry-run") == 0
    assert "already has the bridge vmbr0, so the card 'eth9'" in capsys.readouterr().err
    assert from_file(tmp_path, "bridge = true", "--dry-run") == 0 and capsys.readouterr().err == ""


def test_a_public_address_gets_a_bridge_only_by_a_yes_or_a_file(
    server, tmp_path, monkeypatch, capsys
) -> None:
    public = replace(FACTS, network=replace(FACTS.network, caution="public"))
    server.answer(STATE, {"daemon": 1, "proposal": propose(public)})
    assert typing(monkeypatch, "", "", "", "no", "", "") == main("pvenode", ["setup", "--dry-run"]) == 0
    screen = capsys.readouterr().out
    assert posts(server) == [] and "Create the bridge" not in screen and "--net0 virtio" in screen
    assert from_file(tmp_path, 'name = "n1"') == 0 and posts(server) == [BRIDGE]
    assert "WARN: the server has a public address" in capsys.readouterr().err


@pytest.mark.parametrize("lack", [{"caution": "public"}, {"caution": "wireless", "card": ""}, {"card": ""}])
def test_a_server_without_a_proposed_bridge_is_offered_a_network(server, monkeypatch, capsys, lack) -> None:
    network = replace(FACTS.network, **lack)
    server.answer(STATE, {"daemon": 1, "proposal": propose(replace(FACTS, network=network))})
    assert typing(monkeypatch, *[""] * (6 if network.card else 5), "yes") == 0
    assert posts(server) == ["/kvorum/cluster/networks"]
    done = replace(FACTS, network=replace(network, vnets=["guests"]))
    server.answer(STATE, {"daemon": 1, "proposal": propose(done)})
    assert typing(monkeypatch, "", "", "", "") == 0 and len(posts(server)) == 1
    assert "qm launch debian --bridge guests" in capsys.readouterr().out


def test_a_file_makes_a_network_once_and_not_before_a_join() -> None:
    def kinds(text: str, *vnets: str) -> list[str]:
        facts = replace(FACTS, network=replace(FACTS.network, caution="public", vnets=vnets))
        steps = plan(propose(facts), parse(text.encode()))
        return [step.kind for step in steps if step.kind != "address"]

    assert kinds("network = true") == kinds('network = "lab"', "other") == ["network"]
    assert (
        kinds("network = true", "other") == kinds('network = "lab"', "lab") == kinds("bridge = false") == []
    )
    assert kinds("network = true\nbridge = true") == ["bridge", "network"]
    join = f'network = true\n[cluster]\njoin = "n2"\npassword = "x"\nfingerprint = "{FINGERPRINT}"'
    assert kinds(join) == ["cluster"]
    with pytest.raises(SetupError, match="not a name of 2 to 8"):
        kinds('network = "far-too-long"')


def test_the_first_server_shows_the_fingerprint_that_the_second_will_see(
    server, monkeypatch, tmp_path
) -> None:
    server.answer(STATE, {"daemon": 1, "proposal": propose(replace(FACTS, cluster="home", members=["n1"]))})
    server.answer("GET /kvorum/cluster/nodes/n1/page-certificate", {"fingerprint": FINGERPRINT})
    monkeypatch.setattr("sys.stdout", screen := Terminal())
    assert from_file(tmp_path, "bridge = true") == 0
    assert f"join 192.0.2.1. It must show this fingerprint:\n  {FINGERPRINT}\n" in screen.getvalue()


@pytest.mark.parametrize("files", [["pve-ssl"], ["former-ssl", "pve-ssl"], ["pveproxy-ssl", "former-ssl"]])
def test_the_certificate_in_use_has_the_first_fingerprint(server, monkeypatch, files: list[str]) -> None:
    rows = [{"filename": f"{name}.pem", "fingerprint": name} for name in ("pve-root-ca", *reversed(files))]
    server.answer("GET /nodes/n1/certificates/info", rows)
    monkeypatch.setattr("sys.stdout", screen := Terminal())
    assert main("pvenode", ["cert", "info", "--node", "n1"]) == 0
    assert screen.getvalue().splitlines()[1].strip() == files[0]


@pytest.mark.parametrize(
    ("addresses", "is_guarded", "is_proposed"),
    [
        (["9.9.9.9", "172.17.0.1"], False, True),
        (["2620:fe::9"], False, True),
        (["9.9.9.9"], True, False),
        (["192.168.178.2", "2620:fe::9"], False, False),
    ],
)
def test_a_public_address_gets_the_firewall_and_a_second_factor_proposed(
    server, tmp_path, capsys, addresses: list[str], is_guarded: bool, is_proposed: bool
) -> None:
    network = Network(addresses, addresses, bridge="vmbr0")
    facts = Facts("n1", network=network, is_filtered=is_guarded, has_second_factor=is_guarded)
    server.answer(STATE, {"daemon": 1, "proposal": propose(facts)})
    assert from_file(tmp_path, "bridge = true") == 0
    output = capsys.readouterr().out
    words = ("off; proposed", "/cluster/firewall/options --enable 1", "give root a second factor")
    assert [each in output for each in words] == [is_proposed] * 3 and posts(server) == []

"""Tests the commands that start and follow the cluster's update."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from kvorum.cli import cluster_update
from kvorum.cli.ask import NotConfirmed
from kvorum.cli.client import Client
from kvorum.cli.failures import CommandFailure, DaemonSilent, UsageFailure

GUEST = {"vmid": 100, "ha": False, "fate": "shutdown", "reason": "usb0 is a device"}
NODE = {"node": "n1", "updates": 2, "reboot": "likely", "quorate": True, "guests": [GUEST]}
PLAN = {"nodes": [NODE], "obstacles": [], "warnings": [], "digest": "d1"}


class Scripted(Client):
    """Gives the answers in their order, and raises those that are errors."""

    def __init__(self, *answers: object) -> None:
        super().__init__(Path("unused"))
        self.answers, self.calls = list(answers), list[tuple[str, Any]]()

    def call(self, verb: str, path: str, parameters: Any = None) -> object:
        self.calls.append((verb, parameters))
        if isinstance(answer := self.answers.pop(0), BaseException):
            raise answer
        return answer


def progress(state: str, *texts: str) -> dict[str, object]:
    return {"state": state, "log": [{"n": n, "time": 0, "text": text} for n, text in enumerate(texts, 1)]}


def test_the_confirmed_plan_is_the_one_that_starts(capsys: pytest.CaptureFixture[str]) -> None:
    client, typed = Scripted({}, PLAN, {}, progress("done", "The end.")), iter(["y", "yes"])
    assert cluster_update.start(client, {"refresh": "0", "immovable": "shutdown"}, lambda _: next(typed)) == 0
    assert client.calls[2] == ("POST", {"digest": "d1", "immovable": "shutdown"})
    assert "\t100 is off during a reboot: usb0 is a device\n" in capsys.readouterr().out


def test_nothing_starts_without_a_yes_or_with_an_obstacle() -> None:
    with pytest.raises(NotConfirmed):
        cluster_update.start(Scripted({}, PLAN), {"refresh": "0"}, lambda _: "no")
    with pytest.raises(UsageFailure, match="--yes"):
        cluster_update.start(Scripted({}), {})
    blocked = {**PLAN, "obstacles": [{"code": "no-quorum", "message": "No quorum."}]}
    with pytest.raises(CommandFailure, match="nothing was changed"):
        cluster_update.start(Scripted({}, blocked), {"refresh": "0", "yes": "1"})


def test_following_outlasts_a_restart_and_fails_with_the_update(capsys: pytest.CaptureFixture[str]) -> None:
    client = Scripted(progress("running", "One."), DaemonSilent("gone"), progress("stopped", "One.", "Two."))
    assert cluster_update.follow_update(client, sleep=lambda _: None) == 255
    assert [line[9:] for line in capsys.readouterr().out.splitlines()] == ["One.", "Two."]


def test_ctrl_c_leaves_the_update_running() -> None:
    client = Scripted(KeyboardInterrupt())
    assert cluster_update.follow_update(client) == 130 and [verb for verb, _ in client.calls] == ["GET"]


@pytest.mark.parametrize("state", ["running", "paused", "stopped"])
def test_a_start_during_an_update_says_so_before_it_refreshes(state: str) -> None:
    client = Scripted(progress(state))
    with pytest.raises(CommandFailure, match=f"under way already, and is {state}"):
        cluster_update.start(client, {"yes": "1"})
    assert client.calls == [("GET", None)]


def test_doubtful_lists_do_not_count_as_nothing_to_update(capsys: pytest.CaptureFixture[str]) -> None:
    node = {**NODE, "skipped": {"code": "none-listed", "message": "n1 lists no updates."}}
    assert cluster_update.start(Scripted({}, {**PLAN, "nodes": [node]}), {"refresh": "0", "yes": "1"}) == 0
    assert "There is nothing to update" not in capsys.readouterr().out


@pytest.mark.parametrize("status", [0, 255])
def test_the_nodes_get_a_package_file_before_the_plan(monkeypatch: pytest.MonkeyPatch, status: int) -> None:
    monkeypatch.setattr(cluster_update, "follow", lambda client, upid: status)
    client = Scripted({}, "UPID", PLAN, {})
    options: cluster_update.Parameters = {"package": "/root/k.deb", "refresh": "0", "yes": "1", "detach": "1"}
    assert cluster_update.start(client, options) == status
    rest = [] if status else [("GET", {}), ("POST", {"digest": "d1"})]
    assert client.calls[1:] == [("POST", {"package": "/root/k.deb"}), *rest]

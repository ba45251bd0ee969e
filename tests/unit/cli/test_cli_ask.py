"""Tests interactive prompts on a pseudo terminal."""

from __future__ import annotations

import os
import pty
import select
import sys
import time
from collections.abc import Sequence
from pathlib import Path

import pytest

FINGERPRINT = ":".join(["AB"] * 32)
QUESTION = "Are you sure you want to continue connecting (yes/no)? "
PASSWORD = "Please enter superuser (root) password for '198.18.10.1': "
DEADLINE_S = 20.0


SCRIPT = ("/bin/sh", "-c", '"$@"; exit $?', "script")
PROMPT = ("/bin/sh", "-mc", '"$@"; exit $?', "prompt")
"""A shell with job control, as at a prompt."""


class Terminal:
    """Runs a command on its own terminal."""

    def __init__(self, root: Path, *argv: str, program: str = "pvecm", through: Sequence[str] = ()) -> None:
        self.seen = ""
        self._pid, self._fd = pty.fork()
        if self._pid == 0:
            code = "import sys; from kvorum.cli.main import main; sys.exit(main(sys.argv[1], sys.argv[2:]))"
            os.environ["KVORUM_ROOT"] = str(root)
            words = [*through, sys.executable, "-c", code, program, *argv]
            os.execv(words[0], words)

    def expect(self, text: str) -> None:
        """Reads until ``text`` appears. Discards the output up to and including ``text``."""
        end = time.monotonic() + DEADLINE_S
        while text not in self.seen:
            assert select.select([self._fd], [], [], max(0, end - time.monotonic()))[0], self.seen
            more = self._read()
            assert more, self.seen
            self.seen += more
        self.seen = self.seen.partition(text)[2]

    def type(self, line: str) -> None:
        os.write(self._fd, line.encode() + b"\n")

    def end(self) -> int:
        """Reads the remaining output and returns the exit status."""
        while select.select([self._fd], [], [], DEADLINE_S)[0] and (more := self._read()):
            self.seen += more
        os.close(self._fd)
        return os.waitstatus_to_exitcode(os.waitpid(self._pid, 0)[1])

    def _read(self) -> str:
        try:
            return os.read(self._fd, 65536).decode().replace("\r\n", "\n")
        except OSError:  # Linux returns EIO when the other end is closed
            return ""


@pytest.fixture(autouse=True)
def peer(api) -> None:
    api.answer("GET /kvorum/cluster/fingerprint", FINGERPRINT)
    api.answer("POST /cluster/config/join", None)


def joins(api) -> list[dict[str, str]]:
    return [dict(pairs) for verb, path, pairs in api.requests if verb == "POST"]


def test_at_a_terminal_the_fingerprint_is_shown_and_accepted(api, tmp_path: Path) -> None:
    terminal = Terminal(tmp_path, "add", "198.18.10.1")
    terminal.expect("The authenticity of host '198.18.10.1' can't be established.\n")
    terminal.expect(f"X509 SHA256 key fingerprint is {FINGERPRINT}.\n")
    terminal.expect(QUESTION)
    terminal.type("ja")
    terminal.expect("Please type 'yes' or 'no': ")
    terminal.type("yes")
    terminal.expect(PASSWORD)
    terminal.type("secret")
    assert terminal.end() == 0
    assert "secret" not in terminal.seen
    assert joins(api) == [{"hostname": "198.18.10.1", "fingerprint": FINGERPRINT, "password": "secret"}]
    assert ("GET", "/kvorum/cluster/fingerprint", [("hostname", "198.18.10.1")]) in api.requests


def test_rejecting_the_fingerprint_skips_the_password_prompt(api, tmp_path: Path) -> None:
    terminal = Terminal(tmp_path, "add", "198.18.10.1")
    terminal.expect(QUESTION)
    terminal.type("no")
    assert terminal.end() == 255
    assert "not confirmed: nothing was changed" in terminal.seen
    assert "password" not in terminal.seen
    assert joins(api) == []


def test_a_given_fingerprint_is_not_asked_for(api, tmp_path: Path) -> None:
    terminal = Terminal(tmp_path, "add", "198.18.10.1", "--fingerprint", FINGERPRINT)
    terminal.expect(PASSWORD)
    terminal.type("secret")
    assert terminal.end() == 0
    assert [path for _, path, _ in api.requests] == ["/cluster/config/join"]


def test_a_silent_peer_gives_one_error_message(api, tmp_path: Path) -> None:
    message = "198.18.10.1:8006 can't be reached"
    api.refuse("GET /kvorum/cluster/fingerprint", f"595 {message}", {"message": message})
    terminal = Terminal(tmp_path, "add", "198.18.10.1")
    assert terminal.end() == 255
    assert terminal.seen == f"{message}\n"


def test_without_a_terminal_there_is_no_prompt(api, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    import io

    from kvorum.cli.main import main

    monkeypatch.setenv("KVORUM_ROOT", str(tmp_path))
    monkeypatch.setattr(sys, "stdin", io.StringIO("secret\n"))
    assert main("pvecm", ["add", "198.18.10.1"]) == 0
    assert joins(api) == [{"hostname": "198.18.10.1", "password": "secret"}]
    assert not [path for verb, path, _ in api.requests if verb == "GET"]


HOST_KEY = "SHA256:" + "k" * 43


@pytest.mark.parametrize("port", [[], ["--ssh-port", "2222"]])
def test_the_host_key_is_shown_for_the_port_that_was_given_or_not(
    api, tmp_path: Path, port: list[str]
) -> None:
    api.answer("GET /kvorum/cluster/qdevice/hostkey", HOST_KEY)
    api.answer("POST /kvorum/cluster/qdevice", None)
    terminal = Terminal(tmp_path, "qdevice", "setup", "198.18.10.201", "--key", "/root/key", *port)
    terminal.expect(f"Its SSH host key's fingerprint is {HOST_KEY}.\n")
    terminal.expect(QUESTION)
    terminal.type("yes")
    assert terminal.end() == 0
    queried = {name for verb, _, pairs in api.requests if verb == "GET" for name, _ in pairs}
    assert queried == ({"address", "ssh-port"} if port else {"address"})


WAITING = "waiting for n1, last seen together at 2026-11-28 05:00:00 UTC"


def test_adopt_names_the_missing_nodes_and_asks_for_confirmation(api, tmp_path: Path) -> None:
    api.answer("GET /kvorum/cluster/adopt", WAITING)
    api.answer("POST /kvorum/cluster/adopt", None)
    terminal = Terminal(tmp_path, "adopt")
    terminal.expect(f"This node is {WAITING}.\n")
    terminal.expect("Continue without them (yes/no)? ")
    terminal.type("yes")
    assert terminal.end() == 0
    assert joins(api) == [{"yes": "1"}]


def test_adopt_does_nothing_without_confirmation(api, tmp_path: Path) -> None:
    api.answer("GET /kvorum/cluster/adopt", WAITING)
    terminal = Terminal(tmp_path, "adopt")
    terminal.expect("(yes/no)? ")
    terminal.type("no")
    assert terminal.end() == 255
    assert joins(api) == []


def test_adopt_does_not_ask_if_confirmed_beforehand(api, tmp_path: Path) -> None:
    api.answer("POST /kvorum/cluster/adopt", None)
    terminal = Terminal(tmp_path, "adopt", "--yes")
    assert terminal.end() == 0
    assert joins(api) == [{"yes": "1"}] and len(api.requests) == 1


def test_a_node_that_waits_for_nobody_asks_nothing(api, tmp_path: Path) -> None:
    message = "nothing to adopt: this node waits for no other node"
    api.refuse("GET /kvorum/cluster/adopt", f"500 {message}", {"message": message})
    terminal = Terminal(tmp_path, "adopt")
    assert terminal.end() == 255
    assert terminal.seen == f"{message}\n" and joins(api) == []


@pytest.mark.parametrize(
    ("parameters", "prompts"),
    [({}, True), ({"key": "/root/k"}, False), ({"manual": "1"}, False), ({"password": "x"}, False)],
)
def test_an_optional_value_is_asked_for_unless_another_way_was_given(
    parameters: dict[str, str], prompts: bool
) -> None:
    from kvorum.cli.ask import missing_answers
    from kvorum.cli.table import MethodEntry, Parameter

    password = Parameter("password", ask="Password of {address}: ", unless=("key", "manual"))
    method = MethodEntry("POST", "/x", parameters={"password": password})
    questions: list[str] = []

    def read(question: str) -> str:
        questions.append(question)
        return "secret"

    answers = missing_answers(method, {"address": "q1", **parameters}, read)
    assert (questions, answers) == ((["Password of q1: "], {"password": "secret"}) if prompts else ([], {}))


def dependents(api, *, breaks: bool) -> None:
    api.answer("GET /kvorum/dependents", [{"message": "These guests need it: VM 100.", "breaks": breaks}])
    api.answer("DELETE /storage/fast", None)


def sudo(folder: Path) -> tuple[str, ...]:
    """Returns a command that stays its argument's parent under the name sudo."""
    (folder / "sudo").symlink_to("/bin/sh")
    return (str(folder / "sudo"), *SCRIPT[1:])


@pytest.mark.parametrize(("answer", "with_sudo"), [("yes", False), ("no", False), ("", False), ("no", True)])
def test_a_typed_removal_shows_the_dependents_and_asks_if_one_breaks(
    api, tmp_path: Path, answer: str, with_sudo: bool
) -> None:
    dependents(api, breaks=bool(answer))
    through = (*PROMPT, *sudo(tmp_path)) if with_sudo else PROMPT
    terminal = Terminal(tmp_path, "remove", "fast", program="pvesm", through=through)
    terminal.expect("These guests need it: VM 100.\n")
    if answer:
        terminal.expect("Continue all the same (yes/no)? ")
        terminal.type(answer)
    assert terminal.end() == (255 if answer == "no" else 0)
    assert (api.requests[-1][0] == "DELETE") == (answer != "no")


@pytest.mark.parametrize("way", ["script", "sudo in a script", "ssh -t"])
def test_a_program_at_a_terminal_is_not_asked(api, tmp_path: Path, way: str) -> None:
    dependents(api, breaks=True)
    ways = {
        "script": (*PROMPT, *SCRIPT),
        "sudo in a script": (*PROMPT, *SCRIPT, *sudo(tmp_path)),
        "ssh -t": (),
    }
    terminal = Terminal(tmp_path, "remove", "fast", program="pvesm", through=ways[way])
    terminal.type("no")
    assert terminal.end() == 0
    assert [request[0] for request in api.requests] == ["DELETE"]

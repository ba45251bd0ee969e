"""Tests systemd's socket activation, in a child process that has the socket as descriptor 3."""

from __future__ import annotations

import os
import socket
import subprocess
import sys

import pytest

from kvorum.core.systemd.activation import inherited

CHILD = """
import os, sys
if int(sys.argv[2]) != 3:
    os.dup2(int(sys.argv[2]), 3)
if sys.argv[1] == "mine":
    os.environ["LISTEN_PID"] = str(os.getpid())
from kvorum.core.systemd.activation import inherited
print(*(f"{s.getsockname()[1]} {os.get_inheritable(s.fileno())}" for s in inherited()))
"""


@pytest.mark.parametrize(("listen_pid", "expected"), [("mine", "{port} False"), ("another's", "")])
def test_a_socket_is_taken_by_the_process_it_is_meant_for(listen_pid: str, expected: str) -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        run = subprocess.run(
            [sys.executable, "-c", CHILD, listen_pid, str(server.fileno())],
            pass_fds=[server.fileno()],
            env={**os.environ, "LISTEN_PID": "1", "LISTEN_FDS": "1"},
            capture_output=True,
            text=True,
            check=True,
        )
        assert run.stdout.strip() == expected.format(port=server.getsockname()[1])


def test_without_systemd_no_socket_is_passed() -> None:
    assert inherited({}) == []
    assert inherited({"LISTEN_PID": str(os.getpid()), "LISTEN_FDS": "many"}) == []

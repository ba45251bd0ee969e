"""Tests the Linux calls, also on a Python that lacks them."""

import os
import select
import signal
import subprocess

import pytest

from kvorum.core import linux


@pytest.fixture(autouse=True, params=["as built", "without the calls"])
def python(request, monkeypatch):
    if request.param == "without the calls":
        for module, name in ((os, "memfd_create"), (os, "pidfd_open"), (signal, "pidfd_send_signal")):
            monkeypatch.delattr(module, name, raising=False)


def test_a_file_in_memory_holds_data_and_no_program_inherits_it():
    with os.fdopen(linux.memfd_create("secret"), "r+b", buffering=0) as file:
        file.write(b"key")
        assert os.pread(file.fileno(), 9, 0) == b"key"
        assert os.readlink(f"/proc/self/fd/{file.fileno()}").startswith("/memfd:secret")  # noqa: PTH115
        assert not os.get_inheritable(file.fileno())


def test_a_pidfd_signals_and_follows_its_process_and_no_later_one():
    with (
        subprocess.Popen(["cat"], stdin=subprocess.PIPE) as process,
        os.fdopen(linux.pidfd_open(process.pid), "rb", buffering=0) as pidfd,
    ):
        assert not os.get_inheritable(pidfd.fileno())
        linux.pidfd_send_signal(pidfd.fileno(), signal.SIGTERM)
        assert select.select([pidfd], [], [], 60)[0]
        assert os.waitid(linux.P_PIDFD, pidfd.fileno(), os.WEXITED | os.WNOWAIT).si_status == signal.SIGTERM
        process.wait()
        with pytest.raises(ProcessLookupError):
            linux.pidfd_send_signal(pidfd.fileno(), signal.SIGTERM)
        with pytest.raises(ProcessLookupError):
            linux.pidfd_open(process.pid)

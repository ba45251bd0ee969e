"""Tests the lab's client without a real supervisor."""

from __future__ import annotations

import socket
import tempfile
import threading
from pathlib import Path
from unittest.mock import Mock, patch

import pytest

from kvorum.devtools.lab import Lab, LabError


def test_a_supervisor_that_is_killed_before_it_reads_has_ended() -> None:
    with tempfile.TemporaryDirectory(dir="/tmp") as folder, socket.socket(socket.AF_UNIX) as supervisor:
        lab = Lab(Path(folder))
        lab.places.socket.parent.mkdir(parents=True, exist_ok=True)
        supervisor.bind(str(lab.places.socket))
        supervisor.listen()

        def die() -> None:
            connection, _ = supervisor.accept()
            connection.recv(1, socket.MSG_PEEK)  # the request is there, unread
            connection.close()

        dying = threading.Thread(target=die)
        dying.start()
        with pytest.raises(LabError, match="supervisor ended during 'down'"):
            lab._request("down")
        dying.join(10)


def test_recover_waits_for_a_booting_machine_and_for_a_watchdog_that_was_faster(tmp_path: Path) -> None:
    states = [{"n1": "cut"}, {"n1": "booting"}, {"n1": "off"}, {"n1": "running"}]
    power = Mock(side_effect=[LabError("n1 is booting"), None])
    with patch.multiple(Lab, heal=Mock(), states=Mock(side_effect=states), power=power):
        Lab(tmp_path).recover()
    assert power.call_count == 2

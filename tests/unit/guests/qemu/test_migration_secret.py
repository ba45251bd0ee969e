"""Tests the credentials of connections between nodes."""

from __future__ import annotations

import stat
from pathlib import Path

from kvorum.guests.qemu import secret
from kvorum.guests.qemu.host_resources import PlainHostResources


def test_a_server_has_the_key_and_need_not_compute_a_group(tmp_path: Path) -> None:
    folder = tmp_path / "run" / "100.tls"
    secret.write(folder, PlainHostResources(), 100, "00ff")
    assert (folder / "keys.psk").read_text() == "qemu:00ff\n"
    assert stat.S_IMODE((folder / "keys.psk").stat().st_mode) == 0o600
    assert (folder / "dh-params.pem").read_text().startswith("-----BEGIN DH PARAMETERS-----\n")
    assert secret.option(folder, "server").endswith("priority=NORMAL:-CHACHA20-POLY1305")
    assert secret.option(folder, "client").endswith(",username=qemu")
    secret.remove(folder)
    assert not folder.exists()

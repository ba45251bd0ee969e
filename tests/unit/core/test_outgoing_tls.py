"""Tests the TLS context of outgoing connections. test_outgoing.py tries it on the nodes' Python."""

from __future__ import annotations

import datetime
import re
import ssl
from pathlib import Path

import pytest

import kvorum
from kvorum.cluster.keys import certificates
from kvorum.core import outgoing_tls

BETWEEN_NODES = ("cluster/", "server/", "devtools/lab/", "cli/")
"""These packages connect only to nodes, and trust only the cluster's certificates."""


def test_a_new_ca_of_the_system_counts_without_a_restart(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    bundle, now = tmp_path / "bundle.pem", datetime.datetime.now(datetime.UTC)
    monkeypatch.setenv("SSL_CERT_FILE", str(bundle))
    bundle.write_bytes(certificates.make_authority(now).certificate)
    first = outgoing_tls.context()
    assert first is outgoing_tls.context() and len(first.get_ca_certs()) == 1
    assert first.check_hostname and not first.verify_flags & ssl.VERIFY_X509_STRICT
    longer = tmp_path / "longer.pem"
    longer.write_bytes(bundle.read_bytes() + certificates.make_authority(now).certificate)
    longer.replace(bundle)
    assert len(outgoing_tls.context().get_ca_certs()) == 2
    assert outgoing_tls.context(verify=False).verify_mode == ssl.CERT_NONE


def test_every_client_of_an_outside_server_uses_the_one_context() -> None:
    root = Path(kvorum.__file__).parent
    connects = re.compile(r"ClientSession\(|SMTP\(|create_default_context|SSLContext\(|urlopen\(")
    clients = {
        name: text
        for path in root.rglob("*.py")
        if not (name := str(path.relative_to(root))).startswith((*BETWEEN_NODES, "core/outgoing_tls"))
        and connects.search(text := path.read_text())
    }
    assert len(clients) >= 3
    assert [name for name, text in clients.items() if "outgoing_tls." not in text] == []


def test_a_pinned_fingerprint_counts_in_either_case_and_without_colons() -> None:
    shown = outgoing_tls.fingerprint_of(b"certificate")
    for pinned in (shown, shown.lower(), shown.replace(":", "")):
        assert outgoing_tls.is_fingerprint(pinned) and outgoing_tls.has_fingerprint(b"certificate", pinned)
        assert not outgoing_tls.has_fingerprint(b"another", pinned)
    for pinned in ("", shown[:-3], f"{shown}\n", f"{shown}:00"):
        assert not outgoing_tls.is_fingerprint(pinned)
        assert not outgoing_tls.has_fingerprint(b"certificate", pinned)

"""Keeps backups off site on rclone's S3 server, behind TLS. restic checks the certificate, or Kvorum does."""

from __future__ import annotations

import datetime
import ssl
from pathlib import Path

import pytest
from backed_up_guests import KnownGuest
from restic_repository import needs_restic
from restic_servers import needs_servers, serving
from three_nodes import ThreeNodes

from kvorum.cluster.keys import certificates
from kvorum.core.errors import KvorumError
from kvorum.core.outgoing_tls import fingerprint_of

pytestmark = [needs_restic, needs_servers, pytest.mark.timeout(600)]
OFFSITE = "/kvorum/cluster/offsite"


@pytest.mark.parametrize("trust", ["fingerprint", "authority"])
async def test_a_guest_is_copied_off_site_and_restored_once_the_certificate_is_trusted(
    three_nodes: ThreeNodes, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, trust: str
) -> None:
    nodes, now = three_nodes, datetime.datetime.now(datetime.UTC)
    authority = certificates.make_authority(now)
    pair = certificates.make_node(authority, "localhost", "", ["127.0.0.1"], now)
    (tmp_path / "ca.pem").write_bytes(authority.certificate)
    (tmp_path / "s3.pem").write_bytes(pair.certificate + pair.key)
    fingerprint = fingerprint_of(ssl.PEM_cert_to_DER_cert(pair.certificate.decode()))
    guest = await KnownGuest(nodes, 100, 16).create(8)
    await nodes.call("POST", "/cluster/backup", {"id": "night", "vmid": 100, "schedule": "2099-1-1"})

    async with serving("s3", tmp_path / "s3", certificate=tmp_path / "s3.pem") as server:
        request = {"storage": "away", **server.settings}
        with pytest.raises(KvorumError, match=f"fingerprint {fingerprint}, enter that"):
            await nodes.call("POST", OFFSITE, request)
        if trust == "fingerprint":
            request["fingerprint"] = fingerprint
        else:  # as if the authority were among the system's
            monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "ca.pem"))
        with pytest.raises(KvorumError, match="refuses the login"):
            await nodes.call("POST", OFFSITE, request | {"server-password": "wrong"})
        assert await nodes.call("POST", OFFSITE, request) == ["night"]

        task = await nodes.run("POST", "/kvorum/backup-jobs/night/run")
        assert task.status == "OK", task.log
        (backup,) = await nodes.call("GET", "/nodes/n1/storage/away/content")
        await nodes.run("POST", "/nodes/n1/qemu", {"vmid": 101, "archive": backup["volid"]})
    assert await guest.differing_in(101, guest.pieces) == []

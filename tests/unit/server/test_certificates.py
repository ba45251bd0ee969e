"""Tests that a node trusts exactly the certificate files of the currently listed nodes."""

import datetime
import logging
import ssl
from pathlib import Path

import pytest
from memory_store import MemoryStore

from kvorum.cluster.keys.certificates import Pair, make_node
from kvorum.cluster.keys.node_files import ensure_node_files
from kvorum.core.paths import Paths
from kvorum.server.certificates import Certificates
from kvorum.store import Delete, Member, Membership
from kvorum.store.corosync import ConfiguredNode
from kvorum.store.corosync.configuration import new_cluster

N1, N2 = (Member(f"n{n}", n, f"10.0.0.{n}", True) for n in (1, 2))


def handshake_with_n2(client: ssl.SSLContext, server_pair: Pair, directory: Path) -> None:
    """Runs an in-memory handshake with node n2 as the server. Raises the errors of ``ssl``."""
    (directory / "pair.pem").write_bytes(server_pair.certificate + server_pair.key)
    server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    server.load_cert_chain(directory / "pair.pem")
    run_handshake(client, server, "n2.nodes.kvorum")


def run_handshake(client: ssl.SSLContext, server: ssl.SSLContext, name: str) -> None:
    """Runs a TLS handshake in memory.

    Raises ``ssl.SSLError``; if both sides fail, it is the client's error.
    """
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    ends = [
        client.wrap_bio(to_client, to_server, server_hostname=name),
        server.wrap_bio(to_server, to_client, server_side=True),
    ]
    failed: dict[int, ssl.SSLError] = {}
    for number in (0, 1) * 6:
        try:
            if number not in failed:
                ends[number].do_handshake()
        except ssl.SSLWantReadError:
            continue
        except ssl.SSLError as error:
            failed[number] = error
    if failed:
        raise failed[min(failed)]


@pytest.fixture
async def store(tmp_path: Path) -> MemoryStore:
    """Returns n1's store, which also lists n2."""
    store = MemoryStore("n1", Membership("home", (N1, N2), True, 1))
    await ensure_node_files(store, Paths.under(tmp_path), addresses=["10.0.0.1"])
    await store.write("nodes/n2/pve-ssl.pem", signed(store).certificate)
    return store


def signed(store: MemoryStore) -> Pair:
    """Returns a certificate for n2, signed by the cluster's CA."""
    files = store.read("pve-root-ca.pem"), store.read("priv/pve-root-ca.key")
    assert files[0] is not None and files[1] is not None
    now = datetime.datetime.now(datetime.UTC)
    return make_node(Pair(files[0].data, files[1].data), "n2", "n2", ["10.0.0.2"], now)


async def test_without_a_certificate_the_tls_handshake_is_refused(
    store: MemoryStore, caplog: pytest.LogCaptureFixture
) -> None:
    """A node briefly has no certificate during a join. A handshake at that time must not log a traceback."""
    server = Certificates(store).listener()
    await store.transact([Delete("nodes/n1/pve-ssl.pem")])
    client = ssl.create_default_context()
    with caplog.at_level(logging.INFO), pytest.raises(ssl.SSLError, match=r"(?i)unrecognized.name"):
        run_handshake(client, server, "n1.nodes.kvorum")
    assert "'nodes/n1/pve-ssl.pem' or .key is missing" in caplog.text


async def test_a_listed_node_is_trusted_until_it_is_removed(store: MemoryStore, tmp_path: Path) -> None:
    certificates, pair = Certificates(store), signed(store)
    await store.write("nodes/n2/pve-ssl.pem", pair.certificate)
    handshake_with_n2(certificates.client(), pair, tmp_path)
    store.set_membership(Membership("home", (N1,), True, 2))
    with pytest.raises(ssl.SSLCertVerificationError):
        handshake_with_n2(certificates.client(), pair, tmp_path)


async def test_a_signed_but_unlisted_certificate_is_not_trusted(store: MemoryStore, tmp_path: Path) -> None:
    """A copy of the CA's key is not enough to pose as a node."""
    with pytest.raises(ssl.SSLCertVerificationError):
        handshake_with_n2(Certificates(store).client(), signed(store), tmp_path)


async def test_a_node_without_members_trusts_the_nodes_in_corosync_conf(
    store: MemoryStore, tmp_path: Path
) -> None:
    """A node whose Corosync has exited has no list of members, but must fetch the new corosync.conf.

    For this, it trusts only the nodes in its current corosync.conf.
    """
    certificates, pair = Certificates(store), signed(store)
    await store.write("nodes/n2/pve-ssl.pem", pair.certificate)
    single_node = new_cluster("home", ConfiguredNode("n1", 1, 1, {0: "10.0.0.1"}))
    await store.write(
        "corosync.conf", single_node.with_node(ConfiguredNode("n2", 2, 1, {0: "10.0.0.2"})).text
    )
    store.set_membership(Membership("home", (), True, 2))
    handshake_with_n2(certificates.client(), pair, tmp_path)
    await store.write("corosync.conf", single_node.text)
    with pytest.raises(ssl.SSLCertVerificationError):
        handshake_with_n2(certificates.client(), pair, tmp_path)

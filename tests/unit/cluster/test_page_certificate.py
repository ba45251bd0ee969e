"""Tests that the web interface keeps its certificate after a join, until the administrator switches it."""

import datetime
from pathlib import Path

import pytest
from memory_store import MemoryStore

from kvorum.api.declaration import Context
from kvorum.cluster.keys.certificates import NODE_DAYS, RENEW_DAYS, Pair, make_authority, make_node
from kvorum.cluster.keys.node_files import ensure_node_files, node_fingerprint
from kvorum.cluster.keys.page_certificate import (
    active_certificate_name,
    delete_former,
    find_problems,
    keep_page_certificate,
    page_certificate,
)
from kvorum.cluster.methods import page_certificates
from kvorum.cluster.methods.models import OneNode
from kvorum.core.paths import Paths
from kvorum.server.certificates import Certificates
from kvorum.store import Delete


async def standalone_store(tmp_path: Path) -> MemoryStore:
    store = MemoryStore("n2")
    await ensure_node_files(store, Paths.under(tmp_path), addresses=["10.0.0.2"])
    return store


async def test_browsers_go_on_with_the_certificate_that_they_know_until_the_admin_switches(
    tmp_path: Path,
) -> None:
    before, cluster = await standalone_store(tmp_path), MemoryStore("n2")
    fingerprint = node_fingerprint(before, "n2")
    await keep_page_certificate(cluster, page_certificate(before))
    await ensure_node_files(cluster, Paths.under(tmp_path), addresses=["10.0.0.2"])
    assert (
        node_fingerprint(cluster, "n2") == fingerprint
        and active_certificate_name(cluster, "n2") == "former-ssl"
    )
    certificates = Certificates(cluster)
    assert certificates.page() is not certificates.node()
    assert [problem.code for problem in await find_problems(cluster)] == ["former-certificate"]
    assert await delete_former(cluster, "n2", "root@pam")
    assert not await find_problems(cluster)
    assert certificates.page() is certificates.node()
    assert (
        not await delete_former(cluster, "n2", "root@pam") and node_fingerprint(cluster, "n2") != fingerprint
    )


async def test_a_join_by_command_takes_the_clusters_certificate_at_once(tmp_path: Path) -> None:
    before, cluster = await standalone_store(tmp_path), MemoryStore("n2")
    await keep_page_certificate(cluster, page_certificate(before, with_default=False))
    await ensure_node_files(cluster, Paths.under(tmp_path), addresses=["10.0.0.2"])
    assert active_certificate_name(cluster, "n2") == "pve-ssl" and not await find_problems(cluster)


async def test_an_admins_own_certificate_stays_the_pages_own(tmp_path: Path) -> None:
    before, cluster = await standalone_store(tmp_path), MemoryStore("n2")
    for end in ("pem", "key"):
        file = before.read(f"nodes/n2/pve-ssl.{end}")
        assert file is not None
        await before.write(f"nodes/n2/pveproxy-ssl.{end}", file.data)
    await keep_page_certificate(cluster, page_certificate(before, with_default=False))
    assert active_certificate_name(cluster, "n2") == "pveproxy-ssl"
    assert not await delete_former(cluster, "n2", "root@pam"), "Kvorum must not delete this certificate"


async def test_the_page_keeps_its_last_certificate_while_the_new_store_has_none(
    tmp_path: Path,
) -> None:
    store = await standalone_store(tmp_path)
    certificates = Certificates(store)
    last = certificates.page()
    for end in ("pem", "key"):
        await store.transact([Delete(f"nodes/n2/pve-ssl.{end}")])
    assert certificates.page() is last


async def test_the_page_reports_both_fingerprints(ctx: Context) -> None:
    info = await page_certificates.page_certificate(ctx, OneNode(node="n1"))
    assert info["shows"] == "cluster" and info["fingerprint"] == info["cluster_fingerprint"] != ""
    own_pair = ctx.store.read("nodes/n1/pve-ssl.pem"), ctx.store.read("nodes/n1/pve-ssl.key")
    assert own_pair[0] is not None and own_pair[1] is not None
    former = {"page": "former-ssl", "page_pem": own_pair[0].text, "page_key": own_pair[1].text}
    await keep_page_certificate(ctx.store, former)
    assert (await page_certificates.page_certificate(ctx, OneNode(node="n1")))["shows"] == "former"
    assert await page_certificates.use_cluster_certificate(ctx, OneNode(node="n1")) is True


@pytest.mark.parametrize(("days_left", "renewed"), [(RENEW_DAYS - 1, True), (RENEW_DAYS + 2, False)])
async def test_a_certificate_about_to_expire_is_renewed(
    tmp_path: Path, days_left: int, renewed: bool
) -> None:
    store = await standalone_store(tmp_path)
    files = store.read("pve-root-ca.pem"), store.read("priv/pve-root-ca.key")
    assert files[0] is not None and files[1] is not None
    issued_at = datetime.datetime.now(datetime.UTC) - datetime.timedelta(days=NODE_DAYS - days_left)
    old = make_node(Pair(files[0].data, files[1].data), "n2", "n2", ["10.0.0.2"], issued_at)
    await store.write("nodes/n2/pve-ssl.key", old.key)
    await store.write("nodes/n2/pve-ssl.pem", old.certificate)
    await ensure_node_files(store, Paths.under(tmp_path), addresses=["10.0.0.2"])
    now = store.read("nodes/n2/pve-ssl.pem")
    assert now is not None and (now.data != old.certificate) is renewed


@pytest.mark.parametrize(
    ("days_left", "active"), [(-1, "pve-ssl"), (RENEW_DAYS - 1, "pve-ssl"), (RENEW_DAYS + 2, "former-ssl")]
)
async def test_the_page_switches_to_the_clusters_certificate_before_the_former_one_expires(
    tmp_path: Path, days_left: int, active: str
) -> None:
    store = await standalone_store(tmp_path)
    issued_at = datetime.datetime.now(datetime.UTC) - datetime.timedelta(days=NODE_DAYS - days_left)
    former = make_node(make_authority(issued_at), "n2", "n2", ["10.0.0.2"], issued_at)
    await store.write("nodes/n2/former-ssl.key", former.key)
    await store.write("nodes/n2/former-ssl.pem", former.certificate)
    await ensure_node_files(store, Paths.under(tmp_path), addresses=["10.0.0.2"])
    assert active_certificate_name(store, "n2") == active
    assert (store.read("nodes/n2/former-ssl.key") is None) is (active == "pve-ssl")

"""Tests that renewed keys invalidate the old signatures, and that node certificates keep their names."""

from __future__ import annotations

import datetime

import pytest
from driven_clock import hurry

from kvorum.api.declaration import Context, NoParameters
from kvorum.cli.arguments import Presentation
from kvorum.cli.output import render, result_warnings
from kvorum.cli.table import Table
from kvorum.cluster.keys import certificates
from kvorum.cluster.keys.certificates import Pair
from kvorum.cluster.keys.node_files import ensure_node_files, new_node_certificate
from kvorum.cluster.methods.keys import renew
from kvorum.core.paths import Paths
from kvorum.store import Write

ADDRESSES = ["10.0.0.1", "2001:db8::1"]


def pair(ctx: Context, node: str) -> Pair:
    files = [ctx.store.read(f"nodes/{node}/pve-ssl.{end}") for end in ("pem", "key")]
    assert files[0] is not None and files[1] is not None
    return Pair(files[0].data, files[1].data)


async def test_every_key_of_the_cluster_is_replaced(ctx: Context) -> None:
    store, paths = ctx.store, Paths.system()
    await ensure_node_files(store, paths, addresses=ADDRESSES, fqdn="n1.example.com")
    other = new_node_certificate(store, "n2", ["10.0.0.2"], "")
    assert other is not None
    await store.transact([
        Write("nodes/n2/pve-ssl.pem", other.certificate), Write("nodes/n2/pve-ssl.key", other.key),
        Write("authkey.pub.old", b"one before"),
    ])  # fmt: skip
    keys = ("priv/authkey.key", "authkey.pub", "pve-www.key", "pve-root-ca.pem", "priv/pve-root-ca.key",
            *(f"nodes/{node}/pve-ssl.{end}" for node in ("n1", "n2") for end in ("pem", "key")))  # fmt: skip
    before = {path: store.read(path) for path in keys}
    assert await renew(ctx, NoParameters()) == {"nodes": ["n1", "n2"]}
    assert store.read("authkey.pub.old") is None
    for path, old in before.items():
        new = store.read(path)
        assert old is not None and new is not None and new.data != old.data, path
    authority, now = store.read("pve-root-ca.pem"), datetime.datetime.now(datetime.UTC)
    assert authority is not None
    for node, addresses in (("n1", ADDRESSES), ("n2", ["10.0.0.2"])):
        assert certificates.is_still_valid(pair(ctx, node), authority.data, node, addresses, now)
    assert not await ensure_node_files(store, paths, addresses=ADDRESSES, fqdn="n1.example.com")


@pytest.mark.parametrize("old_pem", [b"no certificate"])
def test_a_broken_certificate_is_replaced_too(old_pem: bytes) -> None:
    now = datetime.datetime.now(datetime.UTC)
    authority = certificates.make_authority(now)
    renewed = certificates.renewed(authority, "n1", old_pem, now)
    assert certificates.is_still_valid(renewed, authority.certificate, "n1", [], now)


async def test_the_certificates_from_before_a_join_are_deleted(ctx: Context) -> None:
    paths = ["nodes/n1/former-ssl.pem", "nodes/n1/former-ssl.key", "nodes/n2/former-ssl.key"]
    await ctx.store.transact([Write(path, b"leaked") for path in paths])
    await renew(ctx, NoParameters())
    assert [path for path in paths if ctx.store.read(path) is not None] == []


async def test_a_custom_certificate_stays_and_causes_a_warning(ctx: Context) -> None:
    paths = [f"nodes/n1/pveproxy-ssl.{end}" for end in ("pem", "key")]
    await ctx.store.transact([Write(path, b"leaked") for path in paths])
    answer = await renew(ctx, NoParameters())
    assert all(ctx.store.read(path) is not None for path in paths)
    entry = Table.load().entry("pvecm", "keys renew")
    (warning,) = result_warnings(entry, answer)
    assert "'n1'" in warning and "pvenode cert set" in warning
    assert render(entry, answer, Presentation()) == render(entry, {"nodes": ["n1"]}, Presentation())


async def test_the_heartbeat_key_stays_if_a_node_does_not_confirm_the_next_key(ctx: Context) -> None:
    await ctx.store.write("priv/ha.key", bytes(32))
    await ctx.store.publish("ha-next-key", b"the digest from an earlier renewal")
    hurry()
    (warning,) = (await renew(ctx, NoParameters()))["warnings"]
    assert "pve-ha-lrm on n1" in warning
    key = ctx.store.read("priv/ha.key")
    assert key is not None and key.data == bytes(32)
    assert ctx.store.read("priv/ha.key.next") is None


async def test_an_acme_account_stays_and_causes_a_warning(ctx: Context) -> None:
    await ctx.store.write("priv/acme/default", b"leaked")
    (warning,) = (await renew(ctx, NoParameters()))["warnings"]
    assert "deactivate the accounts" in warning and ctx.store.read("priv/acme/default") is not None

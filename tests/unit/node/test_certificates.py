"""Tests listing certificates, and that a custom certificate for the web interface needs its key."""

from __future__ import annotations

import datetime
from pathlib import Path

import pytest
from node_world import context

from kvorum.api.declaration import Context
from kvorum.cluster.keys.certificates import Pair, make_authority, make_node
from kvorum.cluster.keys.node_files import ensure_node_files, node_fingerprint
from kvorum.core.errors import Conflict, ParameterError
from kvorum.core.paths import Paths
from kvorum.node.certificates import row
from kvorum.node.methods import certificates
from kvorum.node.methods.certificates import Removal, Upload
from kvorum.node.methods.models import NodePath

NOW = datetime.datetime.now(datetime.UTC)


@pytest.fixture
async def ctx(tmp_path: Path) -> Context:
    ctx = context()
    await ensure_node_files(ctx.store, Paths.under(tmp_path), addresses=["192.0.2.5"])
    return ctx


def pair() -> Pair:
    return make_node(make_authority(NOW), "n1", "www.example", ["192.0.2.5"], NOW)


async def test_the_clusters_and_the_nodes_certificates_are_listed(ctx: Context) -> None:
    authority, node = await certificates.info(ctx, NodePath(node="n1"))
    assert (authority["filename"], node["filename"]) == ("pve-root-ca.pem", "pve-ssl.pem")
    assert node["fingerprint"] == node_fingerprint(ctx.store, "n1")
    assert "192.0.2.5" in node["san"] and "n1" in node["san"]  # type: ignore[operator]
    assert int(str(node["notbefore"])) < NOW.timestamp() < int(str(node["notafter"]))
    assert node["issuer"] == authority["subject"] and node["public-key-bits"] == 256


@pytest.mark.parametrize("name", ["former-ssl", "pveproxy-ssl"])
async def test_the_certificate_of_the_web_page_is_listed_after_the_others(ctx: Context, name: str) -> None:
    page = pair()
    await ctx.store.write(f"nodes/n1/{name}.pem", page.certificate)
    await ctx.store.write(f"nodes/n1/{name}.key", page.key)
    rows = await certificates.info(ctx, NodePath(node="n1"))
    assert [entry["filename"] for entry in rows] == ["pve-root-ca.pem", "pve-ssl.pem", f"{name}.pem"]
    assert rows[-1]["fingerprint"] == node_fingerprint(ctx.store, "n1")


async def test_a_page_gets_its_own_certificate_and_loses_it_again(ctx: Context) -> None:
    custom = pair()
    upload = Upload(node="n1", certificates=custom.certificate.decode(), key=custom.key.decode())
    uploaded = await certificates.upload(ctx, upload)
    assert uploaded["filename"] == "pveproxy-ssl.pem" and "www.example" in uploaded["san"]
    assert [entry["filename"] for entry in await certificates.info(ctx, NodePath(node="n1"))][-1] == (
        "pveproxy-ssl.pem"
    )
    with pytest.raises(Conflict, match="force=1"):
        await certificates.upload(ctx, upload)
    await certificates.upload(ctx, upload.model_copy(update={"force": True}))
    await certificates.remove(ctx, Removal(node="n1"))
    assert ctx.store.read("nodes/n1/pveproxy-ssl.key") is None
    await certificates.remove(ctx, Removal(node="n1"))


@pytest.mark.parametrize(
    ("certificate", "key", "parameter"),
    [("nonsense", None, "certificates"), (None, "nonsense", "key"), (None, "other", "key")],
)
async def test_an_unsuitable_certificate_or_key_is_refused_by_name(
    ctx: Context, certificate: str | None, key: str | None, parameter: str
) -> None:
    custom = pair()
    wrong_key = pair().key.decode() if key == "other" else key
    upload = Upload(
        node="n1",
        certificates=certificate or custom.certificate.decode(),
        key=wrong_key or custom.key.decode(),
    )
    with pytest.raises(ParameterError) as caught:
        await certificates.upload(ctx, upload)
    assert caught.value.errors.keys() == {parameter}
    assert ctx.store.read("nodes/n1/pveproxy-ssl.pem") is None


def test_a_file_that_is_no_certificate_is_named_all_the_same() -> None:
    assert row("x.pem", b"nonsense") == {"filename": "x.pem", "pem": "nonsense"}

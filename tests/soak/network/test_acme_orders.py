"""Tests ACME on real daemons against a real CA (pebble) and real scripts of acme.sh."""

from __future__ import annotations

import asyncio
import base64
import json
import logging
import socket
import sys
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any
from urllib.parse import quote

import psutil
import pytest
from acme_world import (
    EAB,
    TERMS,
    Front,
    Pebble,
    Provider,
    dns_provider,
    front_of,
    has_ipv6,
    own_certificate,
    pebble,
    use_acme_sh,
)
from child_processes import children_with
from cryptography.hazmat.primitives import serialization
from three_nodes import TaskFailed, ThreeNodes, until

from kvorum.api.declaration import Identity
from kvorum.core import sandbox_launcher
from kvorum.core.errors import Conflict, KvorumError, ParameterError, PermissionDenied
from kvorum.network.firewall.loader import Loader
from kvorum.node.acme import accounts, authority, http_challenge, providers, renewal
from kvorum.node.acme.certificates import Certificates
from kvorum.node.acme.service import Renewals

ACCOUNTS, PLUGINS = "/cluster/acme/account", "/cluster/acme/plugins"
CERTIFICATE, CUSTOM = "/nodes/n2/certificates/acme/certificate", "/nodes/n2/certificates/custom"
PASSWORD = """Zq7mark $(touch made) `touch made` ';touch made;' "quoted" & $PATH ö"""


@pytest.fixture
def ca(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, request: pytest.FixtureRequest) -> Iterator[Pebble]:
    with pebble(tmp_path, **getattr(request, "param", {})) as running:
        running.trust(monkeypatch)
        yield running


@pytest.fixture
def provider(ca: Pebble, monkeypatch: pytest.MonkeyPatch) -> Iterator[Provider]:
    use_acme_sh(monkeypatch)
    with dns_provider(ca) as running:
        yield running


@pytest.fixture
def front(ca: Pebble) -> Iterator[Front]:
    with front_of(ca) as running:
        yield running


async def advised(cluster: ThreeNodes) -> None:
    """Wait for pebble's advice: two thirds of the lifetime, give or take a day."""
    row = await installed(cluster)
    middle = (row["notbefore"] + 2 * row["notafter"]) // 3
    await until(lambda: abs((cluster["n2"].service(Renewals).next_try() or 0) - middle) < 86_410)


async def set_up(cluster: ThreeNodes, ca: Pebble, **options: str) -> None:
    await cluster.run("POST", ACCOUNTS, ca.account)
    await cluster.call("PUT", "/nodes/n2/config", options or {"acme": "domains=n2.example.com"})


async def add_plugin(cluster: ThreeNodes, data: str, api: str = "acmeproxy", delay_s: int = 0) -> None:
    encoded = base64.b64encode(data.encode()).decode()
    settings = {"id": "mine", "type": "dns", "api": api, "data": encoded, "validation-delay": delay_s}
    await cluster.call("POST", PLUGINS, settings)


async def installed(cluster: ThreeNodes) -> dict[str, Any]:
    rows = await cluster.call("GET", "/nodes/n2/certificates/info")
    return next((row for row in rows if row["filename"] == "pveproxy-ssl.pem"), {})


async def problems(cluster: ThreeNodes) -> dict[str, str]:
    return {each.code: each.message for each in await cluster["n2"].service(Renewals).problems()}


def helpers() -> list[psutil.Process]:
    """Returns the processes that orders have left."""
    return children_with("kvorum.node.acme.worker") + children_with("acme.sh")


@pytest.mark.parametrize("ca", [{"refused_nonces": 50}], indirect=True)
async def test_a_certificates_whole_life_with_a_ca_that_refuses_half_of_the_nonces(
    three_nodes: ThreeNodes, ca: Pebble
) -> None:
    cluster = three_nodes
    if has_ipv6():
        ca.dns("add-aaaa", host="six.example.com.", addresses=["::1"])
        ca.dns("add-a", host="six.example.com.", addresses=["127.0.0.9"])  # the node does not listen there
    await set_up(cluster, ca, acme="domains=N2.example.com", acmedomain3="six.example.com")
    assert await cluster.call("GET", ACCOUNTS) == [{"name": "default"}]
    assert "renews_at" not in await cluster.call("GET", "/kvorum/nodes/n2/acme")
    await cluster.run("POST", CERTIFICATE)
    first = await installed(cluster)
    assert sorted(first["san"]) == ["n2.example.com", "six.example.com"] and "Pebble" in first["issuer"]
    assert first["pem"].count("BEGIN CERTIFICATE") == 2, "the chain is complete"
    await advised(cluster)
    status = await cluster.call("GET", "/kvorum/nodes/n2/acme")
    assert status["renews_at"] == cluster["n2"].service(Renewals).next_try() and await problems(cluster) == {}
    with pytest.raises(Conflict, match="already has a custom certificate; use --force"):
        await cluster.call("POST", CERTIFICATE)
    with pytest.raises(Conflict, match="days left; use --force"):
        await cluster.call("PUT", CERTIFICATE)

    await cluster.run("PUT", f"{ACCOUNTS}/default", {"contact": "a@example.com,b@example.com"})
    account = await cluster.call("GET", f"{ACCOUNTS}/default")
    assert account["account"]["contact"] == ["mailto:a@example.com", "mailto:b@example.com"]
    assert (account["directory"], account["tos"]) == (ca.directory, TERMS) and "PRIVATE" not in str(account)
    await cluster.run("DELETE", CERTIFICATE)
    assert await installed(cluster) == {} and cluster.store.read("nodes/n2/pveproxy-ssl.key") is None
    assert "n2 can't renew" in (await cluster.run("DELETE", f"{ACCOUNTS}/default")).log
    assert await cluster.call("GET", ACCOUNTS) == []
    assert helpers() == [] and "acme.client" not in sys.modules, "only the worker loads the library"


async def test_a_node_renews_by_itself_and_reports_a_failure_a_month_before_the_expiry(
    three_nodes: ThreeNodes, ca: Pebble, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster = three_nodes
    await set_up(cluster, ca)
    with socket.create_server(("127.0.0.1", ca.http_port)):
        old = await cluster.call("POST", CUSTOM, own_certificate(61, 29))
        await until(lambda: cluster["n2"].service(Certificates).last.error)
    message = (await problems(cluster))["certificate-renewal-failed"]
    assert f"can't listen on port {ca.http_port}" in message and await installed(cluster) == old

    await cluster["n2"].restart_daemon()
    assert await problems(cluster) == {"certificate-renewal-failed": message}
    last, status = (
        cluster["n2"].service(Certificates).last,
        await cluster.call("GET", "/kvorum/nodes/n2/acme"),
    )
    assert (last.count, status["renews_at"]) == (1, last.time + 3600), "a restart causes no new order"

    await cluster.call("PUT", "/cluster/firewall/options", {"enable": 1})
    is_open, respond = list[bool](), http_challenge.response

    def response(*arguments: Any) -> bytes:
        is_open.append(cluster["n2"].service(Loader).needs.is_challenged)
        return respond(*arguments)

    monkeypatch.setattr(http_challenge, "response", response)
    monkeypatch.setattr(renewal, "FIRST_RETRY_S", 1)
    await cluster["n2"].restart_daemon()
    await until(lambda: cluster["n2"].service(Certificates).installed.fingerprint != old["fingerprint"])  # type: ignore[union-attr]
    assert [task.succeeded for task in await cluster.tasks("n2", "acmerenew")] == [False, True]
    assert (await installed(cluster))["san"] == ["n2.example.com"] and await problems(cluster) == {}
    assert set(is_open) == {True}, "the firewall lets the CA in"
    await until(lambda: not cluster["n2"].service(Loader).needs.is_challenged)


@pytest.mark.parametrize("ca", [{"reused_authorizations": 100}], indirect=True)
async def test_an_order_skips_the_domains_whose_last_validation_still_counts(
    three_nodes: ThreeNodes, ca: Pebble
) -> None:
    await set_up(three_nodes, ca)
    await three_nodes.run("POST", CERTIFICATE)
    await three_nodes.call("PUT", "/nodes/n2/config", {"acmedomain0": "b.example.com"})
    log = (await three_nodes.run("POST", CERTIFICATE, {"force": 1})).log
    assert "still accepts the last validation of n2.example.com" in log and "validated b.example.com" in log
    assert sorted((await installed(three_nodes))["san"]) == ["b.example.com", "n2.example.com"]


async def test_a_ca_that_is_down_silent_or_unknown_costs_nothing_but_a_sentence(
    three_nodes: ThreeNodes, ca: Pebble, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster = three_nodes
    await set_up(cluster, ca)
    old = await cluster.call("POST", CUSTOM, own_certificate(1, 89))
    ca.dns("add-a", host="n2.example.com.", addresses=["127.0.0.9"])
    with pytest.raises(TaskFailed, match=r"can't validate n2.example.com at .*\(connection\)"):
        await cluster.run("PUT", CERTIFICATE, {"force": 1})
    with pytest.raises(KvorumError, match="this is no ACME directory"):
        await cluster.call("GET", "/cluster/acme/meta", {"directory": f"{ca.directory}x"})
    with monkeypatch.context() as patch, pytest.raises(KvorumError, match="certificate is not accepted"):
        patch.delenv("SSL_CERT_FILE")
        await cluster.call("GET", "/cluster/acme/tos", {"directory": ca.directory})
    ca.stop()
    with pytest.raises(TaskFailed, match=f"can't reach the CA at {ca.directory}: Connection refused"):
        await cluster.run("PUT", CERTIFICATE, {"force": 1})
    assert await installed(cluster) == old and list(await problems(cluster)) == ["certificate-renewal-failed"]
    with pytest.raises(TaskFailed, match="The account stays"):
        await cluster.run("DELETE", f"{ACCOUNTS}/default")
    await cluster.run("DELETE", f"{ACCOUNTS}/default", {"force": 1})
    assert "account 'default' does not exist" in (await problems(cluster))["certificate-not-renewable"]

    monkeypatch.setattr(authority, "DIRECTORY_S", 0.5)
    with (
        socket.create_server(("127.0.0.1", 0)) as silent,
        pytest.raises(KvorumError, match="no result within"),
    ):
        url = f"http://127.0.0.1:{silent.getsockname()[1]}/dir"
        await cluster.call("GET", "/cluster/acme/tos", {"directory": url})
    assert helpers() == []


@pytest.mark.parametrize("ca", [{"needs_binding": True}], indirect=True)
async def test_an_account_needs_the_terms_and_the_external_account_that_its_ca_asks_for(
    three_nodes: ThreeNodes, ca: Pebble
) -> None:
    cluster = three_nodes
    meta = await cluster.call("GET", "/cluster/acme/meta", {"directory": ca.directory})
    assert meta == {"termsOfService": TERMS, "externalAccountRequired": 1}
    with pytest.raises(TaskFailed, match="has terms of service; read data:"):
        await cluster.run("POST", ACCOUNTS, {**ca.account, **EAB, "tos_url": ""})
    with pytest.raises(TaskFailed, match="needs external account binding"):
        await cluster.run("POST", ACCOUNTS, ca.account)
    with pytest.raises(ParameterError, match="needs both"):
        await cluster.call("POST", ACCOUNTS, {**ca.account, "eab-kid": "kid-1"})
    await cluster.run("POST", ACCOUNTS, {**ca.account, **EAB, "name": "work"})
    assert (await cluster.call("GET", f"{ACCOUNTS}/work"))["account"]["status"] == "valid"
    with pytest.raises(Conflict, match="already exists"):
        await cluster.call("POST", ACCOUNTS, {**ca.account, **EAB, "name": "work"})

    await cluster.call("POST", "/access/users", {"userid": "anna@pve"})
    await cluster.call("PUT", "/access/acl", {"path": "/", "users": "anna@pve", "roles": "PVEAuditor"})
    for path in ("/cluster/acme/tos", "/cluster/acme/meta"):
        with pytest.raises(PermissionDenied, match=r"Sys\.Modify"):
            await cluster.call("GET", path, {"directory": ca.directory}, user="anna@pve")


async def test_an_account_with_an_rsa_key_orders_too(
    three_nodes: ThreeNodes, ca: Pebble, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Accounts from Proxmox VE have such keys."""
    from cryptography.hazmat.primitives.asymmetric import rsa

    form = (serialization.PrivateFormat.TraditionalOpenSSL, serialization.NoEncryption())
    key = rsa.generate_private_key(65537, 2048).private_bytes(serialization.Encoding.PEM, *form).decode()
    monkeypatch.setattr("kvorum.node.acme.methods.accounts.new_key", lambda: (None, key))
    await set_up(three_nodes, ca)
    await three_nodes.run("POST", CERTIFICATE)
    assert json.loads(three_nodes.store.read("priv/acme/default").text)["key"] == key  # type: ignore[union-attr]
    assert (await installed(three_nodes))["san"] == ["n2.example.com"]


async def test_a_dns_plugin_validates_wildcards_and_aliases_and_its_password_stays_secret_text(
    three_nodes: ThreeNodes, ca: Pebble, provider: Provider, caplog: pytest.LogCaptureFixture
) -> None:
    cluster, record, alias = three_nodes, "_acme-challenge.example.com.", "_acme-challenge.example.net."
    caplog.set_level(logging.DEBUG)
    ca.dns("set-cname", host="_acme-challenge.n2.example.org.", target=alias)
    await add_plugin(cluster, provider.data(PASSWORD))
    domains = (
        "example.com,plugin=mine",
        "*.example.com,plugin=mine",
        "n2.example.org,plugin=mine,alias=example.net",
    )
    await set_up(cluster, ca, **{f"acmedomain{n}": each for n, each in enumerate(domains)})
    seen = [(await cluster.run("POST", CERTIFICATE)).log]
    assert sorted((await installed(cluster))["san"]) == ["*.example.com", "example.com", "n2.example.org"]
    assert provider.calls == [
        (act, name) for name in (record, record, alias) for act in ("present", "cleanup")
    ]
    assert set(provider.logins) == {f"anna:{PASSWORD}"}
    login = base64.b64encode(f"anna:{PASSWORD}".encode())
    assert any(line.startswith(b"curl\0") for line in provider.command_lines)
    assert not [line for line in provider.command_lines if b"Zq7mark" in line or login[:16] in line]

    await cluster.call(
        "PUT",
        "/nodes/n2/config",
        {"acmedomain0": "b.example.com,plugin=mine", "delete": "acmedomain1,acmedomain2"},
    )
    provider.refuses = "cleanup"
    seen.append((await cluster.run("PUT", CERTIFICATE, {"force": 1})).log)
    assert "remove it at the provider" in seen[-1]

    await cluster.call("POST", "/access/users", {"userid": "anna@pve"})
    await cluster.call("PUT", "/access/acl", {"path": "/", "users": "anna@pve", "roles": "Administrator"})
    for path in (PLUGINS, f"{PLUGINS}/mine", "/nodes/n2/report", "/kvorum/nodes/n2/acme"):
        seen.append(str(await cluster.call("GET", path, user="anna@pve")))
    assert "ACMEPROXY_PASSWORD" in seen[-3] and not [
        text for text in (*seen, caplog.text) if "Zq7mark" in text
    ]
    assert (await cluster.call("GET", f"{PLUGINS}/mine"))["data"] == provider.data(PASSWORD), (
        "root may see it"
    )
    with pytest.raises(ParameterError, match="enter it again"):
        await cluster.call("PUT", f"{PLUGINS}/mine", {"api": "cf"}, user="anna@pve")
    assert list(cluster.root.glob("*/**/acme/*")) == []


async def test_a_stopped_order_removes_its_record_and_keeps_the_certificate(
    three_nodes: ThreeNodes, ca: Pebble, provider: Provider
) -> None:
    cluster = three_nodes
    await add_plugin(cluster, provider.data("secret"), delay_s=3600)
    await set_up(cluster, ca, acmedomain0="n2.example.com,plugin=mine")
    old = await cluster.call("POST", CUSTOM, own_certificate(1, 89))
    upid = await cluster.call("PUT", CERTIFICATE, {"force": 1})
    await until(lambda: provider.calls)
    with pytest.raises(Conflict, match="another task"):
        await cluster.call("DELETE", CERTIFICATE)
    await cluster.call("DELETE", f"/nodes/n2/tasks/{quote(upid, '')}")
    assert not (await cluster.wait(upid)).succeeded
    assert [action for action, _ in provider.calls] == ["present", "cleanup"]
    assert await installed(cluster) == old and helpers() == []

    await cluster.call("PUT", f"{PLUGINS}/mine", {"validation-delay": 0})
    await cluster.run("PUT", CERTIFICATE, {"force": 1})
    assert await installed(cluster) != old and await problems(cluster) == {}


SCRIPT = """dns_own_info='Own
Options:
 OWN_Token A token
 OWN_Key A file
 PATH A careless author has listed this
'
dns_own_add() {
  _saveaccountconf_mutable OWN_Token "$OWN_Token"
  [ "$(_readaccountconf_mutable OWN_Token)" = "$OWN_Token" ] || _err "the token has changed"
  _err "uid=$(id -u) key=$(wc -c <"$OWN_Key") path=$PATH made=$(ls | grep -c made) env=$(env | grep -c OWN_)"
  _err "etc=$(ls /etc | grep -c shadow) the server refuses $OWN_Token"
}
"""


async def test_a_script_runs_without_roots_powers_and_gets_only_its_own_settings(
    three_nodes: ThreeNodes, ca: Pebble, provider: Provider, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster, folder = three_nodes, tmp_path / "acme.sh"
    folder.mkdir(0o755)
    (folder / "dns_own.sh").touch(0o644)
    (folder / "dns_own.sh").write_text(SCRIPT)
    monkeypatch.setattr(providers, "OWN_FOLDER", folder)
    for name in ("PATH", "BASH_ENV", "LD_PRELOAD", "ENV", "https_proxy", "kvorum_folder"):
        with pytest.raises(ParameterError, match=f"has no setting {name}; it has OWN_Token, OWN_Key"):
            await add_plugin(cluster, f"{name}=/nowhere", "own")
    with pytest.raises(ParameterError, match="runs its settings as commands"):
        await add_plugin(cluster, "Nsd_Command=true", "nsd")

    data = f"OWN_Token={PASSWORD}\nOWN_Key=/etc/pve/priv/acme/keys/tsig\nPATH=/nowhere\n"
    await cluster.store.write("priv/acme/keys/tsig", "12345")
    entry = f"dns: mine\n\tapi own\n\tdata {base64.b64encode(data.encode()).decode()}\n"
    await cluster.store.write("priv/acme/plugins.cfg", entry)
    await set_up(cluster, ca, acmedomain0="n2.example.com,plugin=mine")
    log = (await cluster.wait(await cluster.call("POST", CERTIFICATE))).log
    assert "settings without effect: 'own' has no setting PATH" in log and "has changed" not in log
    assert "key=5 path=/usr/bin:/bin made=0 env=0" in log and "refuses ***" in log and "Zq7mark" not in log
    if sandbox_launcher.may_confine():
        assert "uid=65534" in log and "etc=0" in log


async def test_the_schema_lists_debians_providers_with_their_settings(
    three_nodes: ThreeNodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    use_acme_sh(monkeypatch)
    rows = {row["id"]: row for row in await three_nodes.call("GET", "/cluster/acme/challenge-schema")}
    assert len(rows) > 140 and not rows.keys() & providers.EVALUATING
    assert [id for id, row in rows.items() if not row["schema"].get("fields")] == ["standalone", "mydevil"]
    assert rows["cf"]["schema"]["fields"]["CF_Token"] == {"description": "API Token", "type": "string"}
    for id, name in (("desec", "DEDYN_TOKEN"), ("beget", "Beget_Username"), ("selectel", "SL_Pswd")):
        assert name in rows[id]["schema"]["fields"], "this script's description is wrong or missing"
    await add_plugin(three_nodes, "DEDYN_TOKEN=secret", "desec")
    scripts = await asyncio.to_thread(
        lambda: {p.stem: p.read_text() for p in providers.FOLDER.glob("dnsapi/*")}
    )
    evaluating = {name.removeprefix("dns_") for name, text in scripts.items() if "eval " in text}
    assert evaluating - providers.EVALUATING == {"aws", "dynv6"}, "these two evaluate no setting"


async def test_a_damaged_certificate_is_reported_and_replaced(three_nodes: ThreeNodes, ca: Pebble) -> None:
    cluster, warnings = three_nodes, list[str]()
    await cluster.store.write("nodes/n2/pveproxy-ssl.pem", "-----BEGIN CERTIFICATE-----\nxx\n")
    assert list(await problems(cluster)) == ["certificate-damaged"]
    options = {"acme": "account=nope,domains=n2.example.com"}
    await cluster.answer(Identity("root@pam"), "PUT", "/nodes/n2/config", options, warnings=warnings)
    assert "account 'nope' does not exist" in warnings[0]
    assert "account 'nope' does not exist" in (await problems(cluster))["certificate-damaged"]
    await set_up(cluster, ca)
    await until(lambda: cluster["n2"].service(Certificates).installed)
    assert await problems(cluster) == {}


async def test_a_node_replaces_a_certificate_that_its_ca_has_revoked(
    three_nodes: ThreeNodes, ca: Pebble, front: Front
) -> None:
    cluster, certificates = three_nodes, three_nodes["n2"].service(Certificates)
    await set_up(cluster, replace(ca, directory=front.directory))
    await cluster.run("POST", CERTIFICATE)
    await advised(cluster)
    first, renewals = certificates.installed, cluster["n2"].service(Renewals)
    async with authority.connected(cluster.store, front.directory) as connection:
        await connection.log_in(accounts.read(cluster.store, "default"))
        await connection.call("revoke", "revoke", (await installed(cluster))["pem"])
    await renewals._ask()
    assert first is not None and front.asked == 1, "the node keeps the CA's pause"

    certificates.last, renewals._ask_at = renewal.Attempt(), 0  # as after a day
    await cluster.call("PUT", "/nodes/n2/config", {"description": "wakes the renewal"})
    await until(lambda: certificates.installed != first)
    assert [replaces for replaces, _ in front.orders[:2]] == ["", first.id]
    await advised(cluster)

    second, front.orders = certificates.installed, []
    await cluster.run("PUT", CERTIFICATE, {"force": 1})
    assert second is not None and front.orders == [(second.id, 201)]
    await cluster.call("PUT", "/nodes/n2/config", {"acme": "domains=other.example.com"})
    await cluster.run("PUT", CERTIFICATE, {"force": 1})
    assert front.orders[1][1] >= 400 and front.orders[2:] == [("", 201)], "other names replace nothing"


async def test_an_order_waits_for_a_busy_ca_at_every_step_and_remembers_a_long_pause(
    three_nodes: ThreeNodes, ca: Pebble, front: Front
) -> None:
    cluster, steps = (
        three_nodes,
        ("/dir", "nonce", "order-plz", "authZ", "chalZ", "finalize", "my-order", "certZ"),
    )
    front.busy = {"sign-me-up": "1"}
    await set_up(cluster, replace(ca, directory=front.directory))
    await cluster.call("POST", CUSTOM, own_certificate(1, 89))
    front.busy = {"order-plz": "50000"}
    with pytest.raises(TaskFailed, match=r"503.*the CA asks for a pause of 50000 s"):
        await cluster.run("PUT", CERTIFICATE, {"force": 1})
    await cluster["n2"].restart_daemon()
    last = cluster["n2"].service(Certificates).last
    assert last.not_before >= last.time + 50_000

    front.busy = dict.fromkeys(steps, "1")
    log = (await cluster.run("PUT", CERTIFICATE, {"force": 1})).log
    assert log.count("The CA is busy; waiting 1 s") == len(steps) and await problems(cluster) == {}

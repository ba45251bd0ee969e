"""Tests certificates from a CA on real nodes: the commands, a join, and a renewal under an open console.

The CA is pebble, which runs in the node n1. tests/soak/network/test_acme_orders.py has the
details.
"""

from __future__ import annotations

import asyncio
import re
import subprocess
from collections.abc import Callable
from pathlib import Path

import acme_world
import aiohttp
import pytest
from lab_cluster import Cluster, address
from lab_http import session

from kvorum.devtools.lab import Lab
from kvorum.devtools.lab.plan import Plan

pytestmark = pytest.mark.timeout(600)
_SHOWN = "openssl s_client -connect {}:8006 </dev/null 2>/dev/null | openssl x509 -noout -issuer -fingerprint"


def put(lab: Lab, node: str, path: str, data: bytes) -> None:
    with lab.popen(node, ["install", "/dev/stdin", path], stdin=subprocess.PIPE) as process:
        process.communicate(data, 60)
    assert process.returncode == 0


def start_ca(cluster: Cluster, folder: Path, first: str = "n1", second: str = "n2") -> str:
    """Run a CA in ``first`` that finds every domain but n1.example.com at ``second``. Returns its URL."""
    lab, host = cluster.lab, address(cluster.lab, first, 0)
    acme_world.write_server_files(folder, host, 14000, 80, needs_binding=False)
    for file in folder.iterdir():
        put(lab, first, f"/root/{file.name}", file.read_bytes())
    for program, *words in acme_world.commands(address(lab, second, 0), 8053, 8055):
        put(lab, first, f"/root/{Path(program).name}", Path(program).read_bytes())
        options = ("--working-directory=/root", "-EPEBBLE_VA_NOSLEEP=1", "-EPEBBLE_AUTHZREUSE=0")
        cluster.run_ok(first, "systemd-run", *options, f"/root/{Path(program).name}", *words)
    for node in {first, second}:
        put(lab, node, "/usr/local/share/ca-certificates/test.crt", (folder / "ca.pem").read_bytes())
        cluster.run_ok(node, "update-ca-certificates")
    cluster.until(first, "ss -ltn | grep -q :14000 && ss -ltn | grep -q :8055")
    record = f'{{"host":"n1.example.com.","addresses":["{host}"]}}'
    script = "import sys, urllib.request as r; r.urlopen('http://127.0.0.1:8055/add-a', sys.argv[1].encode())"
    cluster.run_ok(first, "python3", "-c", script, record)
    return f"https://{host}:14000/dir"


def shown(cluster: Cluster, node: str) -> str:
    """Returns the issuer and the fingerprint of the certificate that a node's page presents."""
    return cluster.run_ok(node, "sh", "-c", _SHOWN.format(address(cluster.lab, node, 0)))


def test_nodes_with_certificates_from_a_ca_join_and_renew_them_under_an_open_console(
    make_lab: Callable[[Plan], Lab], tmp_path: Path
) -> None:
    cluster = Cluster(make_lab(Plan(2)))
    (folder := tmp_path / "ca").mkdir()
    directory, first, second = start_ca(cluster, folder), *(address(cluster.lab, n, 0) for n in ("n1", "n2"))
    for node in ("n1", "n2"):
        register = ("pvenode", "acme", "account", "register", "default", "a@example.com")
        assert acme_world.TERMS in cluster.run_ok(node, *register, "--directory", directory, input="y\n")
        cluster.run_ok(node, "pvenode", "config", "set", "--acme", f"domains={node}.example.com")
        print(cluster.run_ok(node, "pvenode", "acme", "cert", "order"))
        assert "Pebble" in shown(cluster, node) and ":80 " not in cluster.run_ok(node, "ss", "-ltn")
    assert directory in cluster.run_ok("n1", "pvenode", "acme", "account", "info")

    before = shown(cluster, "n2")
    cluster.run_ok("n1", "pvecm", "create", "walk", "--link0", first)
    token = re.findall(r"--token (\S+)", cluster.run_ok("n1", "pvecm", "token"))[0]
    cluster.run_ok("n2", "pvecm", "add", first, "--token", token, "--link0", second, timeout_s=180)
    cluster.settled(("n1", "n2"))
    assert shown(cluster, "n2") == before
    assert "account: default-n2" in cluster.run_ok("n2", "pvenode", "acme", "cert", "status")
    for node in ("n1", "n2"):  # a node orders nothing by itself within an hour of its last order
        cluster.run_ok(node, "sh", "-c", "rm /var/lib/kvorum/acme-order.json && systemctl restart pvedaemon")
    asyncio.run(_renew_under_a_console(cluster))
    assert "certificate" not in cluster.run("n1", "pvenode", "problems").stdout


async def _renew_under_a_console(cluster: Cluster) -> None:
    base = f"https://{address(cluster.lab, 'n1', 0)}:8006/api2/json"
    async with asyncio.timeout(200), session(cluster.lab) as client:
        form = {"username": "root@pam", "password": cluster.lab.password}
        async with client.post(f"{base}/access/ticket", data=form) as response:
            login = (await response.json())["data"]
        client.headers["Cookie"] = f"PVEAuthCookie={login['ticket']}"
        client.headers["CSRFPreventionToken"] = login["CSRFPreventionToken"]
        async with client.post(f"{base}/nodes/n2/termproxy") as response:
            offer = (await response.json())["data"]
        params = {"port": str(offer["port"]), "vncticket": offer["ticket"]}
        async with client.ws_connect(
            f"{base}/nodes/n2/vncwebsocket", params=params, protocols=("binary",)
        ) as shell:
            await shell.send_str(f"root@pam:{offer['ticket']}\n")
            await _read_until(shell, b"root@n2")
            for node in ("n1", "n2"):
                await asyncio.to_thread(_let_renew, cluster, node)
            typed = "echo $(uname -n)+$((6 * 7))\n"
            await shell.send_str(f"0:{len(typed)}:{typed}")
            await _read_until(shell, b"n2+42")
        async with client.get(f"{base}/nodes/n2/status") as response:
            assert response.status == 200, "the session and the trust between the nodes go on"


def _let_renew(cluster: Cluster, node: str) -> None:
    """Give a node a certificate that is due, and wait for the next one."""
    before, due = shown(cluster, node), acme_world.own_certificate(61, 29)
    for name in ("certificates", "key"):
        put(cluster.lab, node, f"/root/{name}", due[name].encode())
    cluster.run_ok(node, "pvenode", "cert", "set", "/root/certificates", "/root/key", "--force")
    cluster.until(node, f"{_SHOWN.format(address(cluster.lab, node, 0))} | grep -q Pebble", timeout_s=90)
    assert shown(cluster, node) != before


async def _read_until(shell: aiohttp.ClientWebSocketResponse, text: bytes) -> None:
    received = b""
    while text not in received:
        received += await shell.receive_bytes()

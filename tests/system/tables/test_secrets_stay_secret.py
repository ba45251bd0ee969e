"""Plants a marked secret in every setting that holds one, and looks for the mark after failed connections.

The servers and programs here repeat everything that they get, as careless ones do in their errors.
"""

from __future__ import annotations

import asyncio
import base64
import binascii
import contextlib
import json
import logging
import os
import re
import shutil
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any
from urllib.parse import parse_qs, quote, urlsplit

import pytest
from backup_server import TOKEN, USER, Failure, backup_server, key_file
from generators.declarations import all_methods
from stream_server import tcp_server
from three_nodes import ThreeNodes, until

from kvorum.core.errors import KvorumError, ParameterError
from kvorum.core.journal import SafeFormatter
from kvorum.ha.daemons import fence_agents
from kvorum.notifications import Event, presets, states
from kvorum.notifications.heartbeat import Heartbeat
from kvorum.notifications.notifier import Notifier
from kvorum.notifications.senders import Senders

MARK = "Zq7mark"
SECRET = f'{MARK}/+"@ö'
TARGETS = "/cluster/notifications/endpoints"
PRESETS = "/kvorum/cluster/notifications/targets"
METRICS = "/cluster/metrics/server"
HEARTBEAT = "/kvorum/cluster/notifications/heartbeat"
DEVICES = "/kvorum/cluster/ha/fence-devices"

PLANTED = {
    "/access/domains": {"password", "client-key"},
    "/access/ticket": {"password"},
    "/access/users": {"password"},
    f"{TARGETS}/gotify": {"token"},
    f"{TARGETS}/smtp": {"password"},
    f"{TARGETS}/webhook": {"secret"},
    PRESETS: {"token", "password"},
    HEARTBEAT: {"url"},
    METRICS: {"token", "otel-headers"},
    "/cluster/options": {"http_proxy"},
    DEVICES: {"password", "secret"},
    "/nodes/{node}/qemu": {"cipassword"},
    "/nodes/{node}/scan/cifs": {"password"},
    "/nodes/{node}/scan/pbs": {"password"},
    "/storage": {"password", "server-password", "encryption-key"},
}
"""The parameters that get the mark in this file, by the start of their methods' paths."""
EXEMPT = {
    # These are public keys, names of keys, paths or flags.
    "/access/domains": {"certkey"},
    "/kvorum/nodes/{node}/replica": {"key", "keys"},
    "/nodes/{node}/qemu": {"sshkeys", "key", "proxy", "generate-password"},
    "/nodes/{node}/spiceshell": {"proxy"},
    "/storage": {"master-pubkey"},
    # These are secrets that Kvorum sends to no outside server.
    "/access/password": {"password", "confirmation-password"},
    "/access/tfa": {"password"},
    "/access/users": {"keys"},
    "/cluster/sdn": {"lock-token"},
    "/kvorum/cluster/join": {"secret"},
    "/kvorum/nodes/{node}/incoming": {"token"},
    "/kvorum/nodes/{node}/launch": {"cipassword", "sshkeys"},
    "/kvorum/nodes/{node}/qemu/{vmid}/import": {"cipassword", "sshkeys"},
    "/nodes/{node}/certificates": {"key"},
    "/nodes/{node}/lxc": {"password", "ssh-public-keys"},
    "/nodes/{node}/qemu/{vmid}/agent": {"password"},
    # These go to POST /storage as they are.
    "/kvorum/cluster/offsite": {"password", "server-password"},
    # test_acme.py has a CA and a DNS provider for these.
    "/cluster/acme/account": {"eab-hmac-key"},
    # These are used once and not stored. Their methods need Corosync.
    "/cluster/config/join": {"password", "token"},
    "/kvorum/cluster/qdevice": {"password", "key", "hostkey"},
}


def test_every_parameter_that_looks_like_a_secret_is_planted_or_exempt() -> None:
    unknown = [
        f"{method.path}: {name}"
        for method in all_methods()
        for name in (field.alias or key for key, field in method.parameters.model_fields.items())
        if re.search(r"pass(w|phrase)|token$|secret|keys?$|proxy|credential", name)
        and not any(
            method.path.startswith(path) and name in names
            for path, names in (*PLANTED.items(), *EXEMPT.items())
        )
    ]
    assert unknown == []


def decodings(text: str) -> Iterator[str]:
    """Yields a text, and the content of each word in it that could be base64."""
    yield text
    for word in re.findall(r"[A-Za-z0-9+/]{12,}", text):
        with contextlib.suppress(binascii.Error):
            yield base64.b64decode(word[: len(word) // 4 * 4]).decode(errors="replace")


def has_mark(text: str) -> bool:
    return any(MARK in each for each in decodings(text))


def b64(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


class Servers:
    """An HTTP server that is also a proxy, a mail server and a directory. ``fault`` says how they fail."""

    FAULTS = ("refuses", "fails", "babbles", "hangs up")

    def __init__(self) -> None:
        self.fault = "refuses"
        self.marked: set[str] = set()
        """The clients that have sent the mark."""
        self.ports: dict[str, int] = {}

    def _note(self, client: str, data: bytes) -> None:
        if has_mark(data.decode(errors="replace")):
            self.marked.add(client)

    async def http(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        request = await reader.read(1 << 16)
        length = re.search(rb"Content-Length: (\d+)", request)
        if length and (missing := int(length[1]) - len(request.partition(b"\r\n\r\n")[2])):
            request += await reader.readexactly(missing)
        client = re.search(rb"CONNECT|gotify|webhook|openid|restic|influx|otel|push|$", request)
        self._note(client[0].decode() if client else "", request)
        # An excerpt is short, so the answer begins with the lines that have secrets.
        lines = [line for line in request.split(b"\r\n") if has_mark(line.decode(errors="replace"))]
        status, body = b"401" if self.fault == "refuses" else b"500", b" ".join(lines)
        if b"/.well-known/" in request:
            url = f"http://127.0.0.1:{self.ports['http']}/openid"
            names = ("issuer", "authorization_endpoint", "token_endpoint", "jwks_uri")
            status, body = b"200", json.dumps(dict.fromkeys(names, url)).encode()
        elif self.fault in ("babbles", "hangs up"):
            writer.write(body + b"\r\n\r\n" if self.fault == "babbles" else b"")
            return
        head = b"HTTP/1.1 %s %s\r\nConnection: close\r\nContent-Length: %d\r\n\r\n"
        writer.write(head % (status, b" ".join(lines[:1]), len(body)) + body)

    async def smtp(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(b"220 ready\r\n")
        await reader.readline()
        writer.write(b"250-hello\r\n250 AUTH PLAIN\r\n")
        self._note("smtp", login := await reader.readline())
        echo = b"%s %s\r\n" % (base64.b64decode(login.split()[-1]).split(b"\0")[-1], login.strip())
        answers = {"refuses": b"535 " + echo, "fails": b"454 " + echo, "babbles": echo, "hangs up": b""}
        writer.write(answers[self.fault])

    async def ldap(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._note("ldap", request := await reader.read(1 << 16))

        def element(tag: int, content: bytes) -> bytes:
            return bytes([tag, len(content)]) + content

        code = b"\x35" if self.fault == "refuses" else b"\x33"  # unwillingToPerform or busy (RFC 4511)
        result = element(10, code) + element(4, b"") + element(4, SECRET.encode())
        answer = element(0x30, element(2, b"\x01") + element(0x61, result))
        writer.write({"babbles": request, "hangs up": b""}.get(self.fault, answer))


@contextlib.asynccontextmanager
async def serving(servers: Servers) -> AsyncIterator[None]:
    async with contextlib.AsyncExitStack() as stack:
        for name in ("http", "smtp", "ldap"):
            servers.ports[name] = await stack.enter_async_context(tcp_server(getattr(servers, name)))
        yield


@pytest.fixture
def programs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Installs programs that fail, and print their input. Returns their folder, with a copy of each input."""
    for name in ("mount.cifs", "smbclient", "fence_echo"):
        (tmp_path / name).write_text(
            '#!/bin/sh\ninput=$(cat)\n[ "$input" = action=metadata ] && exec echo \'<resource-agent><actions>'
            '<action name="on"/><action name="off"/><action name="status"/></actions></resource-agent>\'\n'
            'echo "$input" > "$0.input"\necho error: $input >&2\nexit 1\n'
        )
        (tmp_path / name).chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    monkeypatch.setattr(fence_agents, "FOLDER", tmp_path)
    return tmp_path


async def plant(cluster: ThreeNodes, ports: dict[str, int]) -> None:
    url, host = f"http://127.0.0.1:{ports['http']}", "127.0.0.1"
    mail = {"from-address": "pve@example.com", "mailto": "max@example.com", "username": "pve"}
    directory = {"type": "ldap", "mode": "ldap", "base_dn": "dc=a", "user_attr": "uid", "bind_dn": "cn=a"}
    hook = {
        "method": "post",
        "url": f"{url}/webhook/{{{{url-encode secrets.a}}}}",
        "header": f"name=X-Login,value={b64('{{secrets.a}}')}",
        "body": b64("{{json secrets.a}}"),
    }
    receiver = {"server": host, "port": ports["http"], "disable": 1}
    share = {"type": "cifs", "share": "a", "username": "a", "path": f"{cluster.root}/nas", "nodes": "n1"}
    for path, settings in (
        (f"{TARGETS}/gotify", {"name": "gotify", "server": f"{url}/gotify", "token": SECRET}),
        (f"{TARGETS}/smtp", {"name": "smtp", "server": host, "port": ports["smtp"], "mode": "insecure",
                             "password": SECRET, **mail}),
        (f"{TARGETS}/webhook", {"name": "webhook", "secret": f"name=a,value={b64(SECRET)}", **hook}),
        *((PRESETS, {"name": f"my-{name}", "preset": name, "problems": 0, **values}) for name, values in {
            "ntfy": {"server": url, "topic": f"{MARK}-topic", "token": f"tk_{MARK}"},
            "telegram": {"server": url, "token": f"1:{MARK}", "chat": "7"},
            "discord": {"url": f"{url}/api/webhooks/1/{MARK}"},
            "slack": {"url": f"{url}/services/T0/B0/{MARK}"},
            "mail": {"server": host, "port": ports["smtp"], "mode": "insecure", "password": SECRET,
                     "mailto": "max@example.com"},
        }.items()),
        ("/cluster/notifications/matchers", {"name": "all", "target": ["gotify", "smtp", "webhook"]}),
        ("/access/domains", {"realm": "ldap", "server1": host, "port": ports["ldap"], "password": SECRET,
                             **directory}),
        ("/access/domains", {"realm": "sso", "type": "openid", "issuer-url": f"{url}/openid",
                             "client-id": "pve", "client-key": SECRET}),
        (f"{METRICS}/influx", {"type": "influxdb", "influxdbproto": "http", "bucket": "influx",
                               "token": SECRET, **receiver}),
        (f"{METRICS}/otel", {"type": "opentelemetry", "otel-protocol": "http", "otel-path": "/otel",
                             "otel-headers": b64(json.dumps({"X-Login": f"Bearer {SECRET}"})), **receiver}),
        ("/storage", {"storage": "nas", "server": host, "password": SECRET, "disable": 1, **share}),
    ):  # fmt: skip
        await cluster.call("POST", path, settings)
    await cluster.call("PUT", "/storage/nas", {"disable": 0})
    device = {"node": "n2", "agent": "fence_echo", "options": f"ip={host},api_token={SECRET}1"}
    await cluster.call("PUT", f"{DEVICES}/bmc", {"password": SECRET, "secret": f"other={SECRET}2", **device})


class Witness:
    """Makes calls that may fail, and keeps their answers."""

    def __init__(self, cluster: ThreeNodes) -> None:
        self.cluster = cluster
        self.seen: list[tuple[str, str]] = []

    async def call(self, verb: str, path: str, parameters: dict[str, Any] | None = None, **user: str) -> Any:
        try:
            answer = await self.cluster.call(verb, path, parameters, **user)
            if isinstance(answer, str) and answer.startswith("UPID:"):
                answer = await self.cluster.wait(answer)
        except KvorumError as error:
            answer = error
        self.seen.append((f"{verb} {path}", f"{answer} {answer!r}"))
        return answer

    async def fail(self, verb: str, path: str, parameters: dict[str, Any] | None = None) -> None:
        answer = await self.call(verb, path, parameters)
        assert not isinstance(answer, ParameterError), answer
        assert isinstance(answer, KvorumError) or not answer.succeeded, answer

    async def use_the_servers(self, port: int) -> None:
        for target in ("gotify", "smtp", "webhook", *(f"my-{name}" for name in presets.PRESETS)):
            await self.fail("POST", f"/cluster/notifications/targets/{target}/test")
        for server in ("influx", "otel"):
            await self.fail("PUT", f"{METRICS}/{server}", {"disable": 0})
        for url in (f"127.0.0.1:{port}/api/push/{MARK}0?up", f"u:{MARK}@127.0.0.1:{port}/push?id={MARK}"):
            assert isinstance(await self.call("POST", HEARTBEAT, {"url": f"http://{url}"}), ParameterError)
        await self.fail("POST", "/access/domains/ldap/sync", {"scope": "users"})
        redirect = {"redirect-url": "https://127.0.0.1:8006"}
        page = await self.call("POST", "/access/openid/auth-url", {"realm": "sso", **redirect})
        [state] = parse_qs(urlsplit(page).query)["state"]
        await self.fail("POST", "/access/openid/login", {"state": state, "code": "1", **redirect})
        await self.call(
            "PUT", "/cluster/options", {"http_proxy": f"http://u:{quote(SECRET, '')}@127.0.0.1:{port}"}
        )
        await self.fail("POST", "/cluster/notifications/targets/gotify/test")
        for scheme in ("http", "https"):
            download = {"url": f"{scheme}://127.0.0.1:{port}/a.iso", "content": "iso", "filename": "a.iso"}
            await self.fail("POST", "/nodes/n1/storage/local/download-url", download)
        for path in ("/cluster/options", "/kvorum/cluster/notifications/status"):
            await self.call("GET", path, user="auditor@pve")
        await self.call("GET", "/nodes/n1/report")
        await self.call("PUT", "/cluster/options", {"delete": "http_proxy"})


async def test_no_failure_shows_a_secret(
    three_nodes: ThreeNodes, programs: Path, caplog: pytest.LogCaptureFixture
) -> None:
    cluster, servers, witness = three_nodes, Servers(), Witness(three_nodes)
    caplog.set_level(logging.INFO)
    caplog.handler.setFormatter(SafeFormatter())
    await cluster.store.write("priv/authkey.key", "encrypts the state of OpenID Connect logins")
    await cluster.call("POST", "/access/users", {"userid": "auditor@pve", "password": SECRET})
    await cluster.call("PUT", "/access/acl", {"path": "/", "users": "auditor@pve", "roles": "PVEAuditor"})
    await witness.fail("POST", "/access/ticket", {"username": "auditor@pve", "password": f"{SECRET}!"})
    await cluster.create(100, cipassword=SECRET)
    async with serving(servers):
        await plant(cluster, servers.ports)
        await cluster.store.write("priv/heartbeat", f"http://127.0.0.1:{servers.ports['http']}/push/{MARK}0")
        # The daemon withholds its own calls, because the planted storage is an error.
        await (beat := Heartbeat(cluster["n1"].store, cluster["n1"].service(Senders), tuple))._step()
        assert beat._state.error
        witness.seen.append(("heartbeat", repr(beat._state)))
        await cluster["n2"].service(Notifier).notify(Event("test", "error"))
        await until(
            lambda: (
                sum(each.is_failing for each in states.published(cluster["n1"].store).get("n2", {}).values())
                >= 3
            )
        )
        if shutil.which("restic"):
            address = f"rest:http://127.0.0.1:{servers.ports['http']}/restic"
            vault = {"storage": "vault", "type": "restic", "repository": address, "username": "a"}
            await witness.fail("POST", "/storage", {"password": SECRET, "server-password": SECRET, **vault})
            assert "restic" in servers.marked
        for servers.fault in Servers.FAULTS:
            await witness.use_the_servers(servers.ports["http"])
        assert servers.marked >= {"CONNECT", "gotify", "webhook", "openid", "smtp", "ldap", "influx", "otel"}
        assert "push" in servers.marked
    await witness.use_the_servers(servers.ports["http"])  # the servers are off
    await witness.call("POST", "/kvorum/cluster/ha/fence-test", {"node": "n2"})
    await witness.fail("GET", "/nodes/n1/storage/nas/content")
    await witness.fail(
        "GET", "/nodes/n1/scan/cifs", {"server": "127.0.0.1", "username": "a", "password": SECRET}
    )
    with backup_server(cluster.root / "pbs") as server:

        def quote_the_secret(request: str) -> None:
            raise Failure(f"'{SECRET}' is odd")

        server.before = quote_the_secret
        for username in (USER, TOKEN):
            settings = server.settings(username=username, password=SECRET)
            await witness.fail("POST", "/storage", settings)
            login = {key: settings[key] for key in ("server", "port", "username", "password", "fingerprint")}
            await witness.fail("GET", "/nodes/n1/scan/pbs", login)
        assert len(server.requests) == 4
        marked = MARK.encode().ljust(32)
        await witness.call("POST", "/storage", server.settings(**{"encryption-key": key_file(marked[:31])}))
        settings = server.settings(disable=1, **{"encryption-key": key_file(marked)})
        assert not isinstance(await witness.call("POST", "/storage", settings), KvorumError)
    assert [has_mark(file.read_text()) for file in programs.glob("*.input")] == [True] * 3

    for path in (
        *(f"{TARGETS}/{type}{name}" for type in ("gotify", "smtp", "webhook") for name in ("", f"/{type}")),
        "/access/domains/ldap", "/access/domains/sso", "/access/users", "/cluster/log", "/cluster/problems",
        "/cluster/resources", "/cluster/tasks", DEVICES, "/nodes/n1/qemu/100/config", "/nodes/n1/storage",
        "/storage", "/storage/nas", "/kvorum/cluster/notifications/status",
        METRICS, f"{METRICS}/influx", f"{METRICS}/otel", HEARTBEAT, "/kvorum/cluster/changes",
    ):  # fmt: skip
        assert not isinstance(await witness.call("GET", path), KvorumError), path
    # The stream of events is made of the published values and of the files outside priv.
    published = vars(cluster.store)["published_by_nodes"]
    files = [path for path in cluster.root.rglob("*") if path.is_file() and path.stat().st_size < 1 << 20]
    assert cluster["n1"].paths.audit_log in files
    texts = [
        *witness.seen,
        *(("journal", line) for line in caplog.text.splitlines()),
        *((f"published {key}", repr(values)) for key, values in published.items()),
        *((str(path), path.read_text(errors="replace")) for path in files),
        *((name, file.text) for name in public_files(cluster, "") if (file := cluster.store.read(name))),
    ]
    leaks = {place: line for place, text in texts for line in text.splitlines() if has_mark(line)}
    assert not leaks, "\n".join(f"{place}: {line[:600]}" for place, line in leaks.items())


def public_files(cluster: ThreeNodes, folder: str) -> Iterator[str]:
    for name in cluster.store.names(folder.rstrip("/")):
        if cluster.store.read(folder + name) is not None:
            yield folder + name
        elif name != "priv":
            yield from public_files(cluster, f"{folder}{name}/")


async def test_a_new_address_needs_the_stored_secret_again(three_nodes: ThreeNodes, programs: Path) -> None:
    cluster, other = three_nodes, "127.0.0.2"
    await plant(cluster, {"http": 1, "smtp": 1, "ldap": 1})
    password, stored, renewed = {"password": "new"}, {"secret": "name=a"}, {"secret": "name=a,value=YQ=="}
    changes: list[tuple[str, dict[str, Any], dict[str, Any]]] = [
        (f"{TARGETS}/gotify/gotify", {"server": f"http://{other}"}, {"token": "new"}),
        (f"{TARGETS}/smtp/smtp", {"server": other}, password),
        (f"{TARGETS}/smtp/smtp", {"delete": "port"}, password),
        (f"{TARGETS}/webhook/webhook", {"url": "http://127.0.0.1:1/a", **stored}, renewed),
        (f"{METRICS}/influx", {"server": other}, {"token": "new"}),
        (f"{METRICS}/otel", {"otel-path": "/other"}, {"delete": "otel-headers"}),
        ("/access/domains/ldap", {"port": 2}, password),
        ("/access/domains/ldap", {"server2": other}, {"delete": "password"}),
        ("/access/domains/sso", {"issuer-url": "http://127.0.0.1:2"}, {"client-key": "new"}),
        ("/storage/nas", {"server": other}, password),
        ("/storage/nas", {"options": "ip=127.0.0.3"}, password),
    ]  # fmt: skip
    admin = "admin@pve"
    await cluster.call("POST", "/access/users", {"userid": admin})
    await cluster.call("PUT", "/access/acl", {"path": "/", "users": admin, "roles": "Administrator"})
    await cluster.call("PUT", f"{TARGETS}/gotify/gotify", {"server": "http://127.0.0.3"})  # root may
    for path, address, secret in changes:
        with pytest.raises(ParameterError, match="enter it again"):
            await cluster.call("PUT", path, address, user=admin)
        await cluster.call("PUT", path, address | secret, user=admin)
        await cluster.call("PUT", path, address, user=admin)  # the same address again, as Terraform sends it

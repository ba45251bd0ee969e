"""Tests on a node what depends on its versions of Python, OpenSSL and systemd: private CAs and schedules."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator

import pytest
from lab_cluster import SCRIPTS, Cluster

WEB, MAIL = 9443, 9465
URL = f"https://localhost:{WEB}"
TRUSTED = "/usr/local/share/ca-certificates/private.crt"
_CERTIFICATES = """
mkdir /run/outside; cd /run/outside
key='-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes'
openssl req -x509 $key -subj /CN=Private -keyout ca.key -out ca.pem
openssl req $key -subj /CN=localhost -addext subjectAltName=DNS:localhost -keyout server.key |
  openssl x509 -req -CA ca.pem -CAkey ca.key -copy_extensions copy -out server.pem
"""
"""The commands of many guides. Their CA has no key usage, which Python 3.13 refuses by default."""
_ENDPOINTS = "/cluster/notifications/endpoints"
_TARGETS = {
    "webhook": ("--method", "post", "--url", f"{URL}/hook"),
    "gotify": ("--server", URL, "--token", "t"),
    "smtp": ("--server", "localhost", "--port", str(MAIL), "--from-address", "a@example.com",
             "--mailto", "b@example.com"),
}  # fmt: skip
_NEXT_RUNS = """
import datetime, json, sys
from kvorum.core.calendar_event import CalendarEvent
from kvorum.api.tasks.schedule import next_run
moment, runs = float(sys.argv[1]), {}
for schedule in sys.argv[2:]:
    at, runs[schedule] = moment, []
    for _ in range(6):
        at = next_run(CalendarEvent.parse(schedule), at)
        runs[schedule].append(f"{datetime.datetime.fromtimestamp(at, datetime.UTC):%F %T}")
print(json.dumps(runs))
"""


@pytest.fixture
def servers(cluster: Cluster) -> Iterator[None]:
    run_ok = cluster.run_ok
    run_ok("n1", "sh", "-ec", _CERTIFICATES)
    program = (SCRIPTS / "outside_servers.py").read_text()
    run_ok("n1", "tee", "/run/outside/servers.py", input=program)
    run_ok("n1", "systemd-run", "--unit=outside", "python3", "/run/outside/servers.py", str(WEB), str(MAIL))
    run_ok("n1", "timeout", "60", "sh", "-c", "until test -e /run/outside/seen; do sleep 0.1; done")
    for kind, options in _TARGETS.items():
        run_ok("n1", "pvesh", "create", f"{_ENDPOINTS}/{kind}", "--name", kind, *options)
    yield
    for kind in _TARGETS:
        run_ok("n1", "pvesh", "delete", f"{_ENDPOINTS}/{kind}/{kind}")
    run_ok("n1", "systemctl", "stop", "outside")
    run_ok("n1", "rm", "-rf", "/run/outside", TRUSTED, "/var/lib/vz/template/iso/private.iso")
    run_ok("n1", "update-ca-certificates")


@pytest.mark.usefixtures("servers")
def test_every_client_accepts_a_private_ca_once_the_system_trusts_it(cluster: Cluster) -> None:
    commands = [
        *(("pvecm", "notifications", "test", kind) for kind in _TARGETS),
        ("pveum", "realm", "add", "sso", "--type", "openid", "--issuer-url", URL, "--client-id", "c",
         "--check-connection", "1"),
        ("pvesh", "create", "/nodes/n1/storage/local/download-url", "--content", "iso",
         "--url", f"{URL}/file", "--filename", "private.iso"),
    ]  # fmt: skip
    for command in commands:
        assert "certificate is not accepted" in cluster.fails("n1", *command)
    cluster.run_ok("n1", "cp", "/run/outside/ca.pem", TRUSTED)
    cluster.run_ok("n1", "update-ca-certificates")
    for command in commands:
        cluster.run_ok("n1", *command)
    cluster.run_ok("n1", "pveum", "realm", "delete", "sso")
    seen = set(cluster.run_ok("n1", "cat", "/run/outside/seen").split())
    assert {"/hook", "/message", "mail", "/.well-known/openid-configuration", "/file"} <= seen


@pytest.mark.parametrize("moment", [1_774_656_000, 1_792_800_000], ids=["spring", "autumn"])
def test_schedules_run_when_systemd_would_run_them(cluster: Cluster, moment: int) -> None:
    """Both moments are a day before the clock changes. Around 02:00, Kvorum differs on purpose."""
    schedules = (
        "daily", "weekly", "quarterly", "21:00", "sat 03:30", "mon..fri 8..17:0/30", "0/6:15", "*-*-31 12:00",
        "sun *-*-1..7 04:00", "*-02-29 00:00:30", "sat,sun 1,13:0/45",
    )  # fmt: skip
    zone = ("env", "TZ=CET-1CEST,M3.5.0,M10.5.0/3")
    program = (*zone, "/usr/lib/kvorum/bin/python", "-I", "-c", _NEXT_RUNS, str(moment), *schedules)
    analyze = (*zone, "systemd-analyze", "calendar", "--iterations=6", f"--base-time=@{moment}", *schedules)
    expected = re.findall(r"\(in UTC\): \w+ (\S+ \S+) UTC", cluster.run_ok("n1", *analyze))
    runs = json.loads(cluster.run_ok("n1", *program))
    assert runs == {name: expected[6 * index : 6 * index + 6] for index, name in enumerate(schedules)}

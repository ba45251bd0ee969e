"""Tests that our methods match the Proxmox VE API in parameters, permissions, executing node and answers.

known_methods.json holds the names, types and permissions from that API's schema, but none of its prose.
"""

from __future__ import annotations

import json
import re
from collections.abc import AsyncIterator
from importlib.util import find_spec
from pathlib import Path
from typing import Any

import msgspec
import pytest
import pytest_asyncio
from built import daemon_in, substitute
from generators.declarations import all_methods
from known_api import shape_faults
from memory_store import MemoryStore
from stand_ins import Everything

from kvorum.api.declaration import (
    AllOf,
    AnyOf,
    Caller,
    Identity,
    LoggedIn,
    Method,
    NoAudit,
    NoTasks,
    Privilege,
    Requirement,
    Route,
    Router,
    Where,
    success,
    to_json,
)
from kvorum.cluster.keys.node_files import ensure_node_files
from kvorum.core.errors import KvorumError
from kvorum.core.host_files import HostFiles
from kvorum.core.paths import Paths
from kvorum.guests.model.status.statistics import KEY as GUESTS
from kvorum.guests.model.status.statistics import GuestRecord
from kvorum.node.facts import Sampler

KNOWN = {
    (entry["method"], entry["path"]): entry
    for entry in json.loads((Path(__file__).parent / "known_methods.json").read_text())
}
ROOMS = ("kvorum.node", "kvorum.ha", "kvorum.storage", "kvorum.cluster", "kvorum.api.tasks")
OURS = [m for m in all_methods() if m.handler.__module__.startswith(ROOMS) and (m.verb, m.path) in KNOWN]
ELSEWHERE = {
    # Only the node in the path has this data, so it answers. In Proxmox VE, every node has the data.
    ("GET", "/nodes/{node}/rrddata"),
    ("GET", "/nodes/{node}/qemu/{vmid}/rrddata"),
    ("GET", "/nodes/{node}/storage/{storage}/rrddata"),
    ("GET", "/nodes/{node}/rrd"),
    ("GET", "/nodes/{node}/qemu/{vmid}/rrd"),
    ("GET", "/nodes/{node}/storage/{storage}/rrd"),
}
NEED_NOT = {("POST", "/cluster/config/join", name) for name in ("fingerprint", "password")}
"""Parameters that the schema requires, but that are optional in Kvorum.

A join token replaces both the fingerprint and the password. A join without a fingerprint is refused, and the
error shows the fingerprint for the administrator to compare.
"""
BEYOND = {
    ("GET", "/nodes/{node}/ceph/status"): {"kvorum-storage"},
    ("PUT", "/cluster/options"): {"templates"},
    ("DELETE", "/nodes/{node}/storage/{storage}/content/{volume}"): {"force"},
    ("POST", "/cluster/config/join"): {"token", "keep-guests", "renumber"},
    ("POST", "/cluster/config/nodes/{node}"): {"brought", "withdrawal"},
    ("POST", "/nodes/{node}/status"): {"force"},
    ("PUT", "/nodes/{node}/network"): {"revert-after"},
    ("GET", "/cluster/ha/status/current"): {"verbose"},
    ("POST", "/cluster/ha/resources"): {"max_replica_age"},
    ("PUT", "/cluster/ha/resources/{sid}"): {"max_replica_age"},
    ("POST", "/storage"): {"repository", "server-password"},
    ("PUT", "/storage/{storage}"): {"server-password"},
}
"""Kvorum's own parameters, which clients of the Proxmox VE API don't send.

They cover a join with a token or with guests, the deadline for confirming a network change, HA's full status,
the age of replicas, a reboot into an incomplete kernel, and restic's settings.
"""
ROOT_ALONE = re.compile(r"/cluster/config.*")
"""Matches the paths on which only root may make changes. The schema states this only in prose."""


def name(method: Method) -> str:
    return f"{method.verb} {method.path}"


def required(check: Any) -> Requirement:
    """Converts the schema's permission to a ``Requirement``."""
    kind, *rest = check
    if kind == "perm":
        path, names, *options = rest
        any_of = dict(zip(options[::2], options[1::2], strict=True)).get("any") == 1
        return Privilege(path, *names, any_of=any_of)
    parts = tuple(required(part) for part in rest)
    return AllOf(parts) if kind == "and" else AnyOf(parts)


@pytest.mark.parametrize("method", OURS, ids=name)
def test_parameters_are_the_known_ones(method: Method) -> None:
    schema = KNOWN[method.verb, method.path]["parameters"]
    fields = {f.alias or n: f for n, f in method.parameters.model_fields.items()}
    open_ended = method.parameters.model_config.get("extra") == "allow"
    families = {n for n in schema if n.endswith("[n]")}
    expected = set(schema) - families
    ours = BEYOND.get((method.verb, method.path), set())
    assert fields.keys() - ours <= expected | {f"{n[:-3]}{i}" for n in families for i in range(8)}
    if not open_ended:
        assert expected <= fields.keys()
    for parameter, field in fields.items():
        facts = schema.get(parameter)
        if facts is not None:
            may_be_optional = (method.verb, method.path, parameter) in NEED_NOT
            assert field.is_required() == (not facts.get("optional") and not may_be_optional), parameter


@pytest.mark.parametrize("method", OURS, ids=name)
def test_the_permission_is_the_known_one(method: Method) -> None:
    schema = KNOWN[method.verb, method.path]["permissions"]
    if ROOT_ALONE.fullmatch(method.path) and method.verb != "GET":
        return
    if schema is None or "check" not in schema or schema.get("user") == "all":
        assert isinstance(method.permission, LoggedIn)
        return
    expected = required(schema["check"])
    if isinstance(expected, AnyOf):
        assert isinstance(method.permission, AnyOf)
        assert set(expected.parts) == set(method.permission.parts)
    else:
        assert method.permission == expected


@pytest.mark.parametrize("method", OURS, ids=name)
def test_a_method_runs_on_the_same_node_as_in_the_known_api(method: Method) -> None:
    if KNOWN[method.verb, method.path]["node"]:
        assert method.where is Where.NODE
    elif (method.verb, method.path) in ELSEWHERE:
        assert method.where is Where.NODE and method.protected


GET = [m for m in OURS if m.verb == "GET" and "{upid}" not in m.path]
VALUES = {
    "node": "n1",
    "storage": "local",
    "vmid": "100",
    "service": "cron",
    "id": "100-0",
    "sid": "vm:100",
    "group": "g",
    "rule": "r",
    "iface": "lo",
    "volume": "local:iso/x.iso",
}
QUERY = {
    "timeframe": "hour",
    "schedule": "*/15",
    "ds": "cpu",
    "volume": "local:import/x.ova",
}
ABSENT = re.compile(
    r".*(\{(id|sid|group|rule|iface|volume)\}|/included_volumes|/config/join|/import-metadata)"
)
"""Matches the methods that may fail in this test, because the requested object does not exist."""
NEEDS = re.compile(r".*/services.*|.*/(journal|syslog)|.*/rrd" + ("" if find_spec("rrdtool") else "(data)?"))
"""Matches the methods that may fail because the test host lacks systemd, a journal or recorded statistics."""


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def calls(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[tuple[Caller, Router]]:
    """Runs all packages' services on an in-memory store, and yields a caller and a router."""
    root, store = tmp_path_factory.mktemp("node"), MemoryStore("n1")
    paths, daemon = Paths.under(root), daemon_in(root, store)
    services = daemon.services
    substitute(services, HostFiles, HostFiles())
    await ensure_node_files(store, paths, addresses=["127.0.0.1"])
    await store.write("nodes/n1/qemu-server/100.conf", "name: web\nmemory: 64\n")
    await store.write("jobs.cfg", "vzdump: backup-1\n\tall 1\n\tnode n9\n\tschedule sat 02:00\n")
    await store.write("replication.cfg", "local: 100-0\n\ttarget n2\n")
    async with daemon.running():
        guest = GuestRecord(vmid=100, name="web", status="running", cpus=2, cpu=0.5, mem=7, maxmem=8)
        await store.publish(GUESTS, msgspec.msgpack.encode([guest]))
        services.get(Sampler).sample()
        yield Caller(store, services, Everything(), NoTasks(), NoAudit()), Router.generated()


@pytest.mark.parametrize("method", GET, ids=name)
@pytest.mark.asyncio(loop_scope="module")
async def test_the_answer_has_the_known_shape(method: Method, calls: tuple[Caller, Router]) -> None:
    caller, router = calls
    path = re.sub(r"\{(\w+)\}", lambda match: VALUES[match[1]], method.path)
    match = router.match("GET", path)
    assert isinstance(match.target, Route) and match.target.method is method
    fields = {f.alias or n: f for n, f in method.parameters.model_fields.items()}
    pairs = [(n, QUERY[n]) for n, f in fields.items() if f.is_required() and n not in match.values]
    try:
        body = to_json(success(await caller.call(match, Identity("root@pam"), pairs)))
    except KvorumError as error:
        assert error.code != 501 and str(error)
        assert ABSENT.fullmatch(method.path) or NEEDS.fullmatch(method.path), error
        return
    answer, schema = msgspec.json.decode(body).get("data"), KNOWN[method.verb, method.path]["returns"]
    assert not list(shape_faults(answer, schema, name(method)))

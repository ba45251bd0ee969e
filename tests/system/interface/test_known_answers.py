"""Tests that every GET answers with the types in the Proxmox VE API's schema. A boolean may be 1 or 0."""

from __future__ import annotations

import contextlib
import re
from collections.abc import AsyncIterator, Iterator
from typing import Any

import msgspec
import pytest
import pytest_asyncio
from built import daemon_in, substitute
from generators.declarations import all_methods
from known_api import Facts, allowed_values, is_text_for_clients, known_methods, needs_schema
from memory_store import MemoryStore

from kvorum.api.access import AccessAuthority
from kvorum.api.declaration import Caller, Identity, Method, NoAudit, NoTasks, Route, Router, success, to_json
from kvorum.cluster.keys.node_files import ensure_node_files
from kvorum.core.errors import KvorumError
from kvorum.core.host_files import HostFiles
from kvorum.core.paths import Paths
from kvorum.guests.model.vm_config import options
from kvorum.node.facts import Sampler
from kvorum.store import MakeDirectory

pytestmark = needs_schema
VALUES = {
    "node": "n1", "vmid": "100", "storage": "local", "snapname": "s1", "realm": "pam", "userid": "a@pve",
    "groupid": "g", "roleid": "PVEAdmin", "poolid": "p", "tokenid": "t", "id": "job", "service": "cron",
    "iface": "lo", "sid": "vm:100", "rule": "r", "group": "g", "volume": "local:iso/x.iso",
    "pos": "0", "cidr": "10.0.0.1", "ipam": "pve", "zone": "lab", "vnet": "lab",
    "subnet": "lab-10.7.0.0-24",
}  # fmt: skip
SAMPLE_VALUES = {
    "timeframe": "hour", "schedule": "*/15", "ds": "cpu", "feature": "snapshot", "type": "user", "port": "1",
    "snapname": "s1", "vncticket": "x", "volume": "local:iso/x.iso", "pid": "1", "path": "/",
    "server": "127.0.0.1",
}  # fmt: skip
LEFT_OUT = {
    "/nodes/{node}/aplinfo": "it asks an image server; test_templates.py has it",
    "/nodes/{node}/query-oci-repo-tags": "it asks a registry; test_templates.py has it",
    "/cluster/nextid": "clients know it as a string",
    "/nodes/{node}/qemu/{vmid}/pending": "clients know numbers, as in config",
    "/nodes/{node}/apt/update": "it takes as long as apt; test_updates.py has it",
    "/nodes/{node}/apt/changelog": "it needs a package; test_updates.py has it",
}
GET = [
    method
    for method in all_methods()
    if method.verb == "GET" and (method.verb, method.path) in known_methods() and method.path not in LEFT_OUT
]
DISK = "local:100/vm-100-disk-0.raw"
OF_THE_METHOD = {"delete", "digest", "force", "lock", "node", "revert", "skiplock", "template", "vmid"}
FILES = {
    "user.cfg": "user:a@pve:1:0:A:B:a@example.org:c::\ntoken:a@pve!t:0:1:c:\ngroup:g:a@pve:c:\n"
    "pool:p:c:100:local:\nacl:1:/:a@pve:PVEAdmin:\n",
    "sdn/zones.cfg": "vxlan: lab\n\tmtu 1400\n\tvxlan-port 4790\n\tpeers 192.0.2.1\n",
    "sdn/vnets.cfg": "vnet: lab\n\tzone lab\n\ttag 7\n\tvlanaware yes\n",
    "sdn/subnets.cfg": "subnet: lab-10.7.0.0-24\n\tvnet lab\n\tsnat yes\n",
    "jobs.cfg": "vzdump: job\n\tall 1\n\tenabled yes\n\tschedule sat 02:00\n",
    "notifications.cfg": "sendmail: sendmail\n\tmailto a@example.org\n\tdisable yes\n\n"
    "smtp: smtp\n\tserver x\n\tport 25\n\tfrom-address a@example.org\n\tmailto-user a@pve\n\n"
    "gotify: gotify\n\tserver https://x\n\nwebhook: webhook\n\tmethod post\n\turl https://x\n"
    "\theader name=a,value=YQ==\n\nmatcher: matchers\n\ttarget sendmail\n\tinvert-match yes\n",
    "priv/notifications.cfg": "webhook: webhook\n\tsecret name=a,value=YQ==\n",
    "replication.cfg": "local: 100-0\n\ttarget n2\n",
    "ha/resources.cfg": "vm: 100\n\tstate started\n\tmax_restart 2\n",
    "ha/groups.cfg": "group: g\n\tnodes n1:2\n\trestricted yes\n",
    "ha/rules.cfg": "node-affinity: r\n\tresources vm:100\n\tnodes n1\n\tstrict 1\n",
}


def configuration() -> str:
    """Returns a guest's configuration with every simple setting, and booleans as people type them."""
    parameters = known_methods()["PUT", "/nodes/{node}/qemu/{vmid}/config"]["parameters"]
    lines = [f"scsi0: {DISK},size=1M", "net0: virtio=BC:24:11:00:00:01,bridge=vmbr0", "tags: b,a"]
    for name in sorted(parameters.keys() & set(options.SCHEMA.names()) - OF_THE_METHOD):
        for value in allowed_values(parameters[name])[:1]:
            boolean = parameters[name].get("type") == "boolean"
            lines.append(f"{name}: {'yes' if boolean else value}")
    return "\n".join(lines) + "\n"


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def calls(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[tuple[Caller, Router]]:
    """Runs all packages' services on an in-memory store that has one object of each kind."""
    paths, store = Paths.under(tmp_path_factory.mktemp("node")), MemoryStore("n1")
    await ensure_node_files(store, paths, addresses=["127.0.0.1"])
    text = configuration()
    pending, snapshot = "[PENDING]\ncores: 4\nonboot: true\n", f"[s1]\n{text}snaptime: 1700000000\n"
    await store.write("nodes/n1/qemu-server/100.conf", f"{text}parent: s1\n\n{pending}\n{snapshot}")
    await store.transact([MakeDirectory("ha")])
    for name, content in FILES.items():
        await store.write(name, content)
    daemon = daemon_in(paths.run.parent, store)
    services, authority = daemon.services, daemon.services.get(AccessAuthority)
    substitute(services, HostFiles, HostFiles())
    async with daemon.running():
        services.get(Sampler).sample()
        yield Caller(store, services, authority, NoTasks(), NoAudit()), Router.generated()


def faults(value: Any, facts: Facts, where: str) -> Iterator[str]:
    """Yields the parts of a value that don't have the schema's type."""
    kind = facts.get("type")
    if value is None or kind in (None, "null", "any") or is_text_for_clients(value, where):
        return
    right = {
        "array": list, "object": dict, "integer": int, "number": int | float, "boolean": int, "string": str,
    }[kind]  # fmt: skip
    if not isinstance(value, right) or (kind == "boolean" and value not in (0, 1)):
        yield f"{where} is {value!r}, no {kind}"
    elif kind == "array":
        for number, item in enumerate(value):
            yield from faults(item, facts.get("items") or {}, f"{where}[{number}]")
    elif kind == "object":
        for key, field_schema in (facts.get("properties") or {}).items():
            for name in value if key.endswith("[n]") else [key]:
                if name == key or re.fullmatch(rf"{re.escape(key[:-3])}\d+", name):
                    yield from faults(value.get(name), field_schema, f"{where}.{name}")
    elif facts.get("enum") and str(value) not in map(str, facts["enum"]):
        yield f"{where} is {value!r}, none of {facts['enum']}"


@pytest.mark.asyncio(loop_scope="module")
async def test_the_answers_have_the_types_of_the_schema(calls: tuple[Caller, Router]) -> None:
    """Methods that need a task, a running guest or a program refuse here. test_clients_read.py has those."""
    found = {}
    for method in GET:
        if "{upid}" not in method.path:
            with contextlib.suppress(KvorumError):
                found[method.path] = await faults_of(method, *calls)
    assert {path: wrong for path, wrong in found.items() if wrong} == {}
    assert len(found) >= 0.6 * len(GET)


async def faults_of(method: Method, caller: Caller, router: Router) -> list[str]:
    values = VALUES | {"name": method.path.split("/")[-2]}  # in FILES, notifications are named by their types
    match = router.match("GET", re.sub(r"\{(\w+)\}", lambda match: values[match[1]], method.path))
    assert isinstance(match.target, Route)
    fields = {field.alias or name: field for name, field in method.parameters.model_fields.items()}
    needed = {name for name, field in fields.items() if field.is_required()} - match.values.keys()
    pairs = [(name, SAMPLE_VALUES.get(name, "x")) for name in needed]
    body = to_json(success(await caller.call(match, Identity("root@pam"), pairs)))
    schema = known_methods()["GET", method.path]["returns"] or {}
    return list(faults(msgspec.json.decode(body).get("data"), schema, method.path))

"""Compares the table of the clients' types with the API's reference, and with answers that need a guest.

test_clients_read.py checks the answers of a whole cluster.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from api_schema import Schema, answer_faults, result_schema
from client_table import TABLE, Type
from fake_agent import fake_agent
from go_types import FIELDS, type_faults
from known_api import shape_faults
from unit.guests.operations.test_agent import context

from kvorum.api.declaration import Route, Router, success, to_json
from kvorum.guests.container.lxc.cards import _interface
from kvorum.node.history import GUEST

VM, CT = "/nodes/{node}/qemu/{vmid}", "/nodes/{node}/lxc/{vmid}"
JSON_TYPES = {
    Type.TEXT: {"string"},
    Type.NOTES: {"string"},
    Type.TEXTS: {"array"},
    Type.INTEGER: {"integer"},
    Type.COUNT: {"integer"},
    Type.NUMERAL: {"integer", "string"},
    Type.NUMBER: {"integer", "number"},
    Type.BOOLEAN: {"boolean"},
    Type.FLAG: {"integer"},
}
UNUSUAL = {
    "/cluster/firewall/rules/{pos}": "pos",
    "/nodes/{node}/network": "mtu netmask6 vlan-id ovs_tag",
    "/nodes/{node}/network/{iface}": "mtu netmask6 vlan-id ovs_tag",
    f"{VM}/config": "description",
    f"{CT}/config": "cpulimit",
    f"{CT}/interfaces": "ip-addresses.[].prefix",
    f"{VM}/rrddata": "maxcpu maxmem disk maxdisk",
    f"{CT}/rrddata": "maxcpu maxmem disk maxdisk",
    f"{VM}/migrate": "running has-dbus-vmstate local_disks.[].cdrom local_disks.[].is_unused",
    f"{VM}/agent/info": "result.supported_commands.[].enabled result.supported_commands.[].success-response",
    f"{VM}/agent/get-vcpus": "result.[].online result.[].can-offline",
    f"{VM}/agent/get-memory-blocks": "result.[].online result.[].can-offline",
    f"{VM}/agent/exec-status": "exited out-truncated err-truncated",
    f"{VM}/agent/file-read": "truncated",
}
"""The fields that have another type than one would expect."""
AGENT = {
    "guest-get-vcpus": [{"logical-id": 0, "online": True, "can-offline": False}],
    "guest-get-memory-blocks": [{"phys-index": 0, "online": True, "can-offline": False}],
    "guest-info": {
        "version": "7.2",
        "supported_commands": [{"name": "a", "enabled": True, "success-response": False}],
    },
    "guest-exec-status": {"exited": True, "exitcode": 0, "out-truncated": True, "err-truncated": True},
    "guest-file-read": {"buf-b64": "YWJj", "eof": False},
}


def declared(schema: Schema, steps: tuple[str, ...]) -> Iterator[str]:
    """Yields the JSON types that a schema allows in a field."""
    for choice in schema.get("anyOf", ()):
        yield from declared(choice, steps)
    if not steps:
        yield from [schema["type"]] if "type" in schema else ()
    elif steps[0] == "[]":
        yield from declared(schema["items"], steps[1:]) if "items" in schema else ()
    elif isinstance(
        part := schema.get("properties", {}).get(steps[0], schema.get("additionalProperties")), dict
    ):
        yield from declared(part, steps[1:])


def declared_types(path: str, steps: tuple[str, ...]) -> set[str]:
    schema = result_schema("GET", path)
    return set(declared(schema.get("items", schema), steps))


async def answer_of(ctx: Any, template: str, **parameters: str) -> Any:
    """Calls a GET method, and returns its answer as a client decodes it."""
    match = Router.generated().match("GET", template.format(node="n1", vmid=100))
    await match.load()
    route = match.target
    assert isinstance(route, Route)
    return sent(await route.method.handler(ctx, route.decoder.decode(match.values, [*parameters.items()])))


def sent(result: object) -> Any:
    return json.loads(to_json(success(result)))["data"]


def faults(template: str, answer: object) -> list[str]:
    """Returns what a client would refuse, and what differs from the reference."""
    path = template.format(node="n1", vmid=100)
    return [*type_faults("GET", template, answer), *answer_faults("GET", path, {"data": answer})]


def test_the_table_names_each_method_once_and_only_methods_that_exist() -> None:
    assert len(FIELDS) == sum(len(answers.paths.split()) for answers in TABLE)
    assert FIELDS.keys() <= {(route.verb, route.path) for route in Router.generated().routes}


@pytest.mark.parametrize("path", UNUSUAL)
def test_the_reference_declares_only_the_clients_type_for_an_unusual_field(path: str) -> None:
    wanted = {field.steps: JSON_TYPES[field.type] for field in FIELDS["GET", path]}
    for name in UNUSUAL[path].split():
        steps = tuple(name.split("."))
        assert declared_types(path, steps) == wanted[steps], name


def test_the_reference_contradicts_no_client() -> None:
    contradictions = [
        (path, field, types)
        for (_, path), fields in FIELDS.items()
        for field in fields
        # A guest's settings are declared together, as texts or numbers.
        if (types := declared_types(path, field.steps)) not in (set(), {"string", "number"})
        and not types & JSON_TYPES[field.type]
    ]
    assert not contradictions


@pytest.mark.parametrize(
    ("command", "parameters", "part"),
    [
        ("get-vcpus", {}, '"online": true, "can-offline": false'),
        ("get-memory-blocks", {}, '"online": true, "can-offline": false'),
        ("info", {}, '"enabled": true, "success-response": false'),
        ("exec-status", {"pid": "7"}, '"out-truncated": 1, "err-truncated": true'),
        ("file-read", {"file": "/a", "count": "3"}, '"truncated": true'),
    ],
)
async def test_the_agents_answers_fit_the_clients_and_the_reference(
    tmp_path: Path, command: str, parameters: dict[str, str], part: str
) -> None:
    async with fake_agent(tmp_path / "qga", lambda name, _: AGENT.get(name, {})) as channel:
        answer = await answer_of(context(channel), f"{VM}/agent/{command}", **parameters)
    assert part in json.dumps(answer)
    assert not faults(f"{VM}/agent/{command}", answer)


@pytest.mark.parametrize("result", [1, "a", [1, None, []], [{"online": "x"}, {"online": 7}], {"a": []}])
async def test_a_strange_answer_of_a_guest_agent_passes_unchanged(tmp_path: Path, result: object) -> None:
    async with fake_agent(tmp_path / "qga", lambda name, _: result) as channel:
        assert await answer_of(context(channel), f"{VM}/agent/get-vcpus") == {"result": result}


@pytest.mark.parametrize("guest", [VM, CT])
async def test_a_guests_history_fits_the_clients_and_the_reference(guest: str) -> None:
    async def rows(*_: object) -> list[dict[str, object]]:
        return [{"time": 60, **dict.fromkeys(GUEST.columns, 1.75)}, {"time": 120}]

    ctx = SimpleNamespace(service=lambda kind: SimpleNamespace(rows=rows))
    answer = await answer_of(ctx, f"{guest}/rrddata", timeframe="hour")
    assert (answer[0]["maxcpu"], answer[0]["cpu"], answer[1]) == (2, 1.75, {"time": 120})
    assert not faults(f"{guest}/rrddata", answer)


def test_a_containers_addresses_fit_the_clients_and_the_reference() -> None:
    link = {"ifname": "eth0", "addr_info": [{"family": "inet", "local": "192.0.2.5", "prefixlen": 24}]}
    assert not faults(f"{CT}/interfaces", sent([_interface(link)]))


@pytest.mark.parametrize(
    ("path", "answer"),
    [
        (f"{CT}/interfaces", [{"ip-addresses": [{"prefix": 24}]}]),
        (f"{CT}/rrddata", [{"maxcpu": 2.0}]),
        (f"{CT}/pending", [{"key": "cpulimit", "value": "0", "pending": 1.5}]),
        (f"{VM}/config", {"description": "a\n"}),
        (f"{VM}/config", {"scsi12": 1}),
        (f"{VM}/agent/get-vcpus", {"result": [{"online": 1}]}),
        (f"{VM}/agent/exec-status", {"out-truncated": True}),
    ],
)
def test_a_wrong_type_is_found(path: str, answer: object) -> None:
    assert len(list(type_faults("GET", path, answer))) == 1


@pytest.mark.parametrize(
    ("path", "key", "value", "is_fault"),
    [
        ("/nodes/{node}/network", "mtu", "1400", False),
        ("/nodes/{node}/network", "mtu", "large", True),
        ("/nodes/{node}/network", "priority", "1", True),
        ("/cluster/firewall/rules", "pos", "1", True),
        ("/cluster/firewall/groups/{group}", "pos", "1", True),
    ],
)
def test_the_clients_overrule_the_known_schema_only_in_their_fields(
    path: str, key: str, value: str, is_fault: bool
) -> None:
    schema = {"type": "array", "items": {"type": "object", "properties": {key: {"type": "integer"}}}}
    assert bool(list(shape_faults([{key: value}], schema, path))) == is_fault

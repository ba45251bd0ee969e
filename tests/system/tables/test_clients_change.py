"""Tests the API as Terraform and Ansible use it: they change single settings, and many objects at once."""

from __future__ import annotations

import asyncio
import json
from typing import Any

import pytest
from api_objects import KINDS, SINGLE, Client, Kind, Values
from api_schema import template_of
from depth import SOAK
from generators.declarations import all_methods
from three_nodes import NAMES, ThreeNodes

from kvorum.api.declaration.decode import read_json
from kvorum.core.errors import KvorumError

pytestmark = pytest.mark.timeout(600)

NO_SETTINGS = {
    "/nodes/{node}/disks/wipedisk",
    # These methods do something, or set one value.
    "/access/acl", "/access/password", "/access/users/{userid}/unlock-tfa", "/kvorum/cluster/links",
    "/nodes/{node}/network", "/nodes/{node}/time", "/nodes/{node}/qemu/{vmid}/cloudinit",
    "/nodes/{node}/qemu/{vmid}/resize", "/nodes/{node}/qemu/{vmid}/sendkey",
    "/nodes/{node}/qemu/{vmid}/unlink", "/kvorum/cluster/protection",
    "/nodes/{node}/lxc/{vmid}/resize", "/kvorum/cluster/problems/acknowledgement",
    "/kvorum/nodes/{node}/qemu/{vmid}/check", "/kvorum/nodes/{node}/lxc/{vmid}/check",
    # This sets only the notes, by the same code as for a VM.
    "/nodes/{node}/lxc/{vmid}/snapshot/{snapname}/config",
    # This method has no 'delete', so clients remove a name server by leaving it out.
    "/nodes/{node}/dns",
    # These are tasks that need a CA. test_acme.py has one.
    "/cluster/acme/account/{name}", "/nodes/{node}/certificates/acme/certificate",
    # test_networks.py has these. One applies, one moves an address, and one has no GET.
    "/cluster/sdn", "/cluster/sdn/vnets/{vnet}/ips", "/kvorum/cluster/networks/{name}",
    # This is PUT /pools/{poolid} under another path.
    "/pools",
}  # fmt: skip
READ_ONLY = {
    "/access/domains/{realm}": {"type", "username-claim"},
    "/access/tfa/{userid}/{id}": {"type", "created"},
    "/cluster/acme/plugins/{id}": {"type", "plugin", "kvorum-settings"},
    "/cluster/backup/{id}": {"type", "next-run", "kvorum-defaults"},
    "/cluster/ha/groups/{group}": {"type"},
    "/cluster/ha/resources/{sid}": {"type"},
    "/cluster/metrics/server/{id}": {"type", "kvorum-has-secret"},
    "/cluster/replication/{id}": {"type", "guest", "jobnum", "target"},
    "/cluster/sdn/zones/{zone}": {"type"},
    "/cluster/sdn/vnets/{vnet}": {"type"},
    "/cluster/sdn/vnets/{vnet}/subnets/{subnet}": {"type", "zone", "cidr", "network", "mask", "id"},
    "/nodes/{node}/network/{iface}": {
        "options",
        "families",
        "method",
        "method6",
        "priority",
        "active",
        "exists",
        "address",
        "netmask",
    },
    "/nodes/{node}/lxc/{vmid}/config": {"lxc"},
    "/nodes/{node}/qemu/{vmid}/config": {"meta", "parent"},
    "/nodes/{node}/qemu/{vmid}/snapshot/{snapname}/config": {
        "meta",
        "name",
        "smbios1",
        "snaptime",
        "vmgenid",
    },
    "/nodes/{node}/storage/{storage}/content/{volume}": {"path", "format", "size", "used"},
    "/access/groups/{groupid}": {"members"},
    "/access/users/{userid}": {"tokens"},
    "/pools/{poolid}": {"members"},
}
"""The fields of an answer that are no settings. As in Proxmox VE, a PUT refuses them."""
SECRETS = {"password", "token", "secret"}
ADDRESS = {"server", "port", "mode", "url", "influxdbproto", "verify-certificate"}
"""The settings whose change needs the ``SECRETS`` again."""
DERIVED = {"schedule": {"next-run"}, "exclude": {"kvorum-trouble"}, "cidr": {"address"}}
"""The fields that follow from a setting."""


def template(kind: Kind) -> str:
    return str(template_of("PUT", kind.path))


def differences(before: Values, after: Values) -> set[str]:
    return {key for key in before.keys() | after.keys() if before.get(key) != after.get(key)} - {"digest"}


def secrets(cluster: ThreeNodes) -> list[str]:
    """Returns the secrets that a GET hides."""
    files = [cluster.store.read(path) for path in ("priv/notifications.cfg", "priv/token.cfg")]
    return [*(file.text for file in files if file), cluster.config(100).settings["cipassword"]]


def as_json(values: Values) -> Values:
    """Returns the parameters that the server makes of a JSON body."""
    parameters: dict[str, list[str]] = {}
    for name, text in read_json(json.dumps(values).encode()):
        parameters.setdefault(name, []).append(text)
    return parameters


async def check_changes(client: Client, kind: Kind) -> None:
    before, hidden = await client.read(kind), secrets(client.cluster)
    await client.change(kind, {})
    assert differences(before, await client.read(kind)) == set(), "after an empty PUT"
    before = await client.read(kind)
    settings = {key: value for key, value in before.items() if key not in READ_ONLY.get(template(kind), ())}
    settings = {"privs": ",".join(before)} if "privs" in kind.settings else settings
    await client.change(kind, as_json(settings))
    assert differences(before, await client.read(kind)) == set(), "after sending back the answer"
    for name, (first, second) in kind.settings.items():
        if second is not None:
            assert secrets(client.cluster) == hidden, f"before the change of {name}"
            again = {key: kind.identity[key] for key in SECRETS & kind.identity.keys() if name in ADDRESS}
            await client.change(kind, {name: second, **again})
            after = await client.read(kind)
            changed = differences(before, after) - DERIVED.get(name, set())
            assert changed == ({name} if first != second else set()), f"after a change of {name}"
            before = after
    assert secrets(client.cluster) == hidden


def test_every_put_has_an_example() -> None:
    puts = {method.path for method in all_methods() if method.verb == "PUT"}
    by_hand = {"/access/tfa/{userid}/{id}", "/nodes/{node}/storage/{storage}/content/{volume}"}
    by_hand |= {path for path in puts if "/firewall/" in path}  # in test_firewall_api.py
    by_hand.add("/kvorum/nodes/{node}/update-package")  # it takes a file, and has no settings
    assert puts == {template(kind) for kind in (*KINDS, *SINGLE)} | by_hand | NO_SETTINGS


async def test_an_update_changes_only_what_it_names_and_accepts_what_a_get_returned(
    three_nodes: ThreeNodes,
) -> None:
    client, faults = Client(three_nodes), []
    for kind in (*KINDS, *SINGLE):
        await client.create(kind)
    factor = await client.add_second_factor()
    backup = await client.back_up()
    others = (
        Kind(factor, "", {}, {"description": ("", "phone"), "enable": (1, 0)}),
        Kind(
            f"/nodes/n1/storage/shared/content/{backup}", "", {}, {"notes": ("", "new"), "protected": (0, 1)}
        ),
    )
    for kind in (*KINDS, *SINGLE, *others):
        try:
            await check_changes(client, kind)
        except (AssertionError, KvorumError) as error:
            faults.append(f"{kind.path}: {error}")
    assert not faults, "\n".join(faults)

    job = next(kind for kind in KINDS if "exclude" in kind.settings)
    for change, selection in (
        ({"vmid": "100", "all": 0}, {"vmid": "100", "all": 0}),
        ({"pool": "p100"}, {"pool": "p100"}),
        ({"all": 1, "exclude": "100"}, {"all": 1, "exclude": "100"}),
        ({"all": 1, "delete": "exclude"}, {"all": 1}),
    ):
        await client.change(job, change)
        row = await client.read(job)
        assert {key: row[key] for key in ("vmid", "pool", "all", "exclude") if key in row} == selection
    await client.call("PUT", "/access/roles/r100", {"privs": ""})
    assert await client.call("GET", "/access/roles/r100") == {}


async def test_parallel_requests_for_different_objects_all_succeed(three_nodes: ThreeNodes) -> None:
    clients = [Client(three_nodes, 100 + number, NAMES[number % 3]) for number in range(10 if SOAK else 3)]
    grant = {"path": "/vms/#", "users": "u#@pve", "roles": "r#"}

    async def by_all(step: Any, *arguments: Any) -> list[Any]:
        results = await asyncio.gather(
            *(step(client, *arguments) for client in clients), return_exceptions=True
        )
        assert not [result for result in results if isinstance(result, BaseException)], arguments
        return results

    for kind in KINDS:
        await by_all(Client.create, kind)
    await by_all(Client.call, "PUT", "/access/acl", grant)
    await by_all(Client.call, "PUT", "/pools/p#", {"vms": "#"})
    assert len(await three_nodes.call("GET", "/access/acl")) == len(clients)
    for kind in KINDS:
        name, (_, second) = next(iter(kind.settings.items()))
        before = await by_all(Client.read, kind)
        await by_all(Client.change, kind, {name: second or "VM.Audit"})
        assert all(map(differences, before, await by_all(Client.read, kind))), (
            f"a change of {kind.path} is lost"
        )
    await by_all(Client.call, "PUT", "/access/acl", {**grant, "delete": 1})
    assert await three_nodes.call("GET", "/access/acl") == []
    await by_all(Client.call, "PUT", "/pools/p#", {"vms": "#", "delete": 1})
    for kind in reversed(KINDS):
        await by_all(Client.delete, kind)
        for client in clients:
            with pytest.raises(KvorumError, match="does not exist"):
                await client.delete(kind)

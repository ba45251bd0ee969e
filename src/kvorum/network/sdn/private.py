"""Makes and changes a private network in one step: a zone, a vnet of the same name, and one subnet.

Each function changes the files, and returns what is then in force. Other pending changes stay pending.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from ipaddress import IPv4Network

from kvorum.core.error_codes import ErrorCode
from kvorum.core.errors import KvorumError, ParameterError
from kvorum.host_network.vnets import config, model, values
from kvorum.host_network.vnets.config import Entries, Kind, Options
from kvorum.host_network.vnets.model import Vnet
from kvorum.network.sdn import changes, checks
from kvorum.network.sdn.host import Host
from kvorum.store import Edit

FIRST_TAG = 77001
PREFIXES = range(16, 30)
_PLACES = {"mtu": Kind.ZONE, "peers": Kind.ZONE, "snat": Kind.SUBNET}
"""The settings that are not the vnet's."""

Settings = Mapping[str, str]
"""Options of the three entries. An empty value removes its option."""


def create(
    edit: Edit, hosts: Mapping[str, Host], name: str, addresses: IPv4Network | None, settings: Settings
) -> Entries:
    changes.check_lock(edit, None)
    running, pending = changes.in_force(edit), config.read(edit.text)
    if name.startswith("vmbr"):
        refusal = f"names like '{name}' are for the nodes' own bridges; choose another"
        raise ParameterError({"name": refusal}).because(ErrorCode.NAME_RESERVED, prefix="vmbr")
    for kind in (Kind.VNET, Kind.ZONE):
        if name.lower() in (id.lower() for id in (*running[kind], *pending[kind])):
            noun = "network" if kind is Kind.VNET else "zone"
            refusal = f"a {noun} named '{name}' exists already; choose another name"
            raise ParameterError({"name": refusal}).because(ErrorCode.NAME_TAKEN, name=name)
    networks = [model.build(each) for each in (running, pending)]
    if (addresses := addresses or checks.free_range(networks, hosts.values())) is None:
        raise ParameterError({"range": "the nodes use all the usual ranges; name one, such as 10.7.0.0/24"})
    if addresses.prefixlen not in PREFIXES:
        raise ParameterError(
            {"range": f"{addresses} must have a prefix from /{PREFIXES[0]} to /{PREFIXES[-1]}"}
        )
    tags = {each.get("tag") for entries in (running, pending) for each in entries[Kind.VNET].values()}
    tag = next(text for text in map(str, range(FIRST_TAG, 1 << 24)) if text not in tags)
    mtu = str(checks.fitting_mtu(hosts.values(), values.peers(settings.get("peers", ""))))
    new: dict[tuple[Kind, str], Options] = {
        (Kind.ZONE, name): {"type": "vxlan", config.PRIVATE: "1", "ipam": "pve", "mtu": mtu},
        (Kind.VNET, name): {"type": "vnet", "zone": name, "tag": tag},
        (Kind.SUBNET, values.subnet_id(name, addresses)): {
            "type": "subnet",
            "vnet": name,
            "gateway": str(addresses[1]),
            config.RANGES: f"start-address={addresses[2]},end-address={addresses[-2]}",
        },
    }
    entries = {kind: dict(running[kind]) for kind in Kind}
    for (kind, id), options in new.items():
        entries[kind][id] = _changed(kind, options, settings)
        changes.write_entry(edit, kind, id, entries[kind][id])
    for error in set(model.build(config.read(edit.text)).errors) - set(networks[1].errors):
        raise KvorumError(error.partition("': ")[2])
    return entries


def change(edit: Edit, hosts: Mapping[str, Host], name: str, settings: Settings) -> Entries:
    changes.check_lock(edit, None)
    running, pending = changes.in_force(edit), config.read(edit.text)
    entries = {kind: dict(running[kind]) for kind in Kind}
    vnet, peers = find(running, name), values.peers(settings.get("peers", ""))
    if peers and (mtu := checks.fitting_mtu(hosts.values(), peers)) < min(vnet.mtu, model.VXLAN_MTU):
        settings = {"mtu": str(mtu), **settings}  # an encrypted link needs room for its own headers
    for kind, id in _parts(vnet):
        entries[kind][id] = _changed(kind, running[kind][id], settings)
        if id in pending[kind]:
            changes.write_entry(edit, kind, id, _changed(kind, pending[kind][id], settings))
    return entries


def remove(edit: Edit, name: str) -> Entries:
    changes.check_lock(edit, None)
    running, pending = changes.in_force(edit), config.read(edit.text)
    vnet, entries = find(running, name), {kind: dict(running[kind]) for kind in Kind}
    others = (each for found in (running, pending) for id, each in found[Kind.VNET].items() if id != name)
    shares_zone = any(each.get("zone") == vnet.zone for each in others)
    subnets = [(Kind.SUBNET, id) for id, each in pending[Kind.SUBNET].items() if each.get("vnet") == name]
    for kind, id in (*_parts(vnet), *subnets):
        if not (kind is Kind.ZONE and shares_zone):
            entries[kind].pop(id, None)
            changes.write_entry(edit, kind, id, None)
    return entries


def find(running: Entries, name: str) -> Vnet:
    """Returns a private network that is in force. Raises ``KvorumError``."""
    if (vnet := model.build(running).vnets.get(name)) is None:
        raise KvorumError(f"network '{name}' does not exist; 'pvecm network list' shows the networks")
    if not vnet.is_private:
        raise KvorumError(
            f"'{name}' is not a private network; change it with 'pvesh' below /cluster/sdn/vnets"
        )
    return vnet


def _parts(vnet: Vnet) -> Iterator[tuple[Kind, str]]:
    yield from ((Kind.ZONE, vnet.zone), (Kind.VNET, vnet.name))
    yield from ((Kind.SUBNET, each.id) for each in vnet.subnets)


def _changed(kind: Kind, options: Options, settings: Settings) -> Options:
    own = {key: value for key, value in settings.items() if _PLACES.get(key, Kind.VNET) is kind}
    return {key: value for key, value in {**options, **own}.items() if value}

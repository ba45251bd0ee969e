"""Turns a proposal and the user's answers into the steps that are still to do. Does no I/O.

The answers are checked before the first step. The join comes before the storage and the notifications,
because it replaces the node's settings with the cluster's.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Literal

from kvorum.cluster.join.join_token import JoinToken, parse_token
from kvorum.cluster.rename.refusals import reserved_name
from kvorum.core import ids
from kvorum.core.errors import KvorumError, ParameterError
from kvorum.core.plain_text import visible
from kvorum.host_network.bridge import CAUTIONS, DEFAULT_BRIDGE
from kvorum.host_network.vnets import values as vnet_values
from kvorum.node.setup.answers import Answers, ClusterAnswers, StorageAnswers
from kvorum.node.setup.facts import StorageType
from kvorum.node.setup.proposal import GIB, Proposal, SetupSource, is_own_name
from kvorum.node.setup.storage import Choice, SetupError, choose
from kvorum.notifications.presets import PRESETS
from kvorum.notifications.webhook import check_url

MIN_PASSWORD = 8
MAX_CLUSTER_NAME = 15
DEFAULT_NETWORK = "guests"
Kind = Literal[
    "password", "name", "address", "bridge", "cluster", "network", "storage", "notifications", "heartbeat"
]
_TITLES: Mapping[StorageType, str] = {"lvmthin": "LVM-thin", "zfspool": "ZFS"}
_INSTALLS: Mapping[StorageType, str] = {
    "lvmthin": "Install lvm2 and thin-provisioning-tools for it.",
    "zfspool": "Add Debian's component contrib to apt, and build ZFS, which takes some minutes.",
}


@dataclass(frozen=True, slots=True)
class Step:
    """A request to the API. The step for root's password has no ``path``, because no method may set that."""

    kind: Kind
    text: str
    path: str = ""
    parameters: Mapping[str, str] = field(default_factory=dict, repr=False)


def plan(proposal: Proposal, answers: Answers, typed: Choice | None = None) -> list[Step]:
    """Returns the steps in their order. Raises ``SetupError``.

    ``typed`` has the places for a storage that the user has named at the terminal.
    """
    node = answers.name or proposal["node"]
    own = f"/kvorum/nodes/{node}"
    joins = _joins(answers) and not proposal["cluster"]
    kept = [row["storage"] for row in proposal["storages"] if joins and is_own_name(row["storage"])]
    choice = typed or (_from_file(proposal, answers.storage) if answers.storage else None)
    name = answers.storage.name if answers.storage else ""
    return [
        *_password(proposal, answers),
        *_name(proposal, node),
        *_address(proposal, node, answers.address),
        *_bridge(proposal, own, _wanted_bridge(proposal, answers)),
        *(_cluster(proposal, answers.cluster) if answers.cluster else ()),
        *(() if _joins(answers) else _network(proposal, answers.network)),
        *(Step("storage", f"Keep the storage {old}.", f"{own}/setup/storage", {"on": old}) for old in kept),
        *([_storage(proposal, own, choice, name)] if choice else ()),
        *(_notifications(proposal, answers.notifications) if answers.notifications is not None else ()),
        *(_heartbeat(proposal, answers.heartbeat) if answers.heartbeat else ()),
    ]


def remarks(proposal: Proposal, answers: Answers) -> Iterator[str]:
    """Yields a sentence for each answer that is risky, or neither checked nor used."""
    if (
        proposal.get("caution") == "public"
        and proposal["card"]
        and _wanted_bridge(proposal, answers) in (None, True, "", proposal["card"])
    ):
        yield f"{CAUTIONS['public']}; unless yours allows them, write bridge = false and network = true"
    if proposal["bridge"] and isinstance(card := answers.bridge, str) and card:
        yield (
            f"this server already has the bridge {proposal['bridge']}, so the card '{visible(card)}' is "
            "neither checked nor changed"
        )
    if answers.network and _joins(answers):
        yield "a server that joins gets the cluster's networks, so 'network' is not used"


def _joins(answers: Answers) -> bool:
    return answers.cluster is not None and not answers.cluster.create


def _wanted_bridge(proposal: Proposal, answers: Answers) -> bool | str | None:
    """A private network takes the place of a risky bridge that nobody has asked for."""
    has_network = answers.network or proposal.get("networks")
    return False if answers.bridge is None and has_network and proposal.get("caution") else answers.bridge


def describe(source: SetupSource) -> str:
    """Returns a place's size and what else a user recognizes it by."""
    size = f"{source['size'] / GIB:.0f} GiB"
    if source["kind"] != "disk":
        return f"{size}, free in a volume group" if source["kind"] == "group" else "a pool without a storage"
    serial = source["serial"] or source["wwn"]
    content = f"HOLDS DATA: {', '.join(source['holds'])}" if source["holds"] else "empty"
    return visible(", ".join(filter(None, (size, source["model"], serial and f"serial {serial}", content))))


def check_password(password: str) -> None:
    """Raises ``SetupError`` if root can't have this password."""
    if len(password) < MIN_PASSWORD or not password.isprintable():
        raise SetupError(f"root's password needs {MIN_PASSWORD} or more characters, all of them printable")


def _password(proposal: Proposal, answers: Answers) -> Iterator[Step]:
    password, hashed = answers.root_password, answers.root_password_hash
    if password and hashed:
        raise SetupError("give either 'root-password' or 'root-password-hash'")
    if password:
        check_password(password)
    if hashed and not re.fullmatch(r"\$\w+\$[\w./=,$]{20,}", hashed, re.ASCII):
        raise SetupError("'root-password-hash' is not a hash; make one with 'openssl passwd -6'")
    if (password or hashed) and not proposal["has_password"]:
        yield Step("password", "Set root's password.", "", {"hash" if hashed else "text": password or hashed})


def _check_name(name: str, what: str, limit: int) -> None:
    try:
        ids.node_name(name)
    except ValueError:
        is_valid = False
    else:
        is_valid = len(name) <= limit
    if not is_valid:
        raise SetupError(
            f"'{visible(name)}' can't be the name of {what}; use up to {limit} letters, digits and inner "
            "hyphens, without a domain"
        )


def _name(proposal: Proposal, name: str) -> Iterator[Step]:
    old = proposal["node"]
    if name == old:
        return
    if proposal["cluster"]:
        raise SetupError(
            f"'{old}' is a member of the cluster '{proposal['cluster']}', so the setup does not rename it; "
            "use 'pvecm rename' for that"
        )
    _check_name(name, "a server", 63)
    if refusal := reserved_name(name):
        raise SetupError(refusal)
    yield Step(
        "name", f"Rename the server from {old} to {name}.", f"/kvorum/nodes/{old}/rename", {"name": name}
    )


def _address(proposal: Proposal, node: str, wanted: str) -> Iterator[Step]:
    address = wanted or proposal["address"]
    if wanted and wanted not in proposal["addresses"]:
        choices = ", ".join(proposal["addresses"]) or "none"
        raise SetupError(f"'{visible(wanted)}' is not an address of this server, which has {choices}")
    if not proposal["cluster"] and (proposal["needs_address"] or address != proposal["address"]):
        path = f"/kvorum/nodes/{node}/setup/address"
        yield Step("address", f"Map {node} to {address} in /etc/hosts.", path, {"address": address})


def _bridge(proposal: Proposal, own: str, wanted: bool | str | None) -> Iterator[Step]:
    if proposal["bridge"] or wanted is False:
        return
    card = wanted if isinstance(wanted, str) and wanted else proposal["card"]
    if card:
        text = f"Create the bridge {DEFAULT_BRIDGE} on {visible(card)}. The server keeps its addresses."
        yield Step("bridge", text, f"{own}/network/bridge", {"card": card})
    elif wanted:
        raise SetupError(f"no bridge can be proposed; 'pvenode network bridge' says: {proposal['obstacle']}")


def _network(proposal: Proposal, wanted: bool | str) -> Iterator[Step]:
    present = proposal.get("networks", [])
    if not wanted or wanted in present or (wanted is True and present):
        return
    try:
        name = DEFAULT_NETWORK if wanted is True else vnet_values.name(wanted)
    except ValueError as error:
        raise SetupError(visible(f"'network': {error}")) from None
    text = f"Create the private network {name}, whose guests reach the internet through NAT."
    yield Step("network", text, "/kvorum/cluster/networks", {"name": name})


def _token(wanted: ClusterAnswers) -> JoinToken:
    try:
        return parse_token(wanted.token)
    except ParameterError as error:
        raise SetupError(f"the token {error.errors['token']}") from None


def _has_joined(proposal: Proposal, wanted: ClusterAnswers) -> bool:
    """Returns whether the answers name a member of this server's cluster.

    A fingerprint decides alone, because other clusters have the same names and private addresses.
    """
    fingerprint = _token(wanted).fingerprint if wanted.token else wanted.fingerprint
    marks = [fingerprint] if fingerprint else [wanted.join, wanted.join.partition(".")[0]]
    known = {text.lower() for text in (*proposal["members"], *proposal["identifiers"])}
    return len(proposal["members"]) > 1 and any(mark.lower() in known for mark in marks)


def _cluster(proposal: Proposal, wanted: ClusterAnswers) -> Iterator[Step]:
    current, joins = proposal["cluster"], bool(wanted.token or wanted.join)
    if joins == bool(wanted.create):
        raise SetupError("[cluster] needs either 'create', or else 'token' or 'join'")
    if current and (wanted.create == current or (joins and _has_joined(proposal, wanted))):
        return
    if current and wanted.join and wanted.fingerprint and not wanted.token and len(proposal["members"]) > 1:
        raise SetupError(
            f"this server already has the cluster '{current}', and the answers match none of its members: "
            f"compare the 'fingerprint' {visible(wanted.fingerprint)} with 'pvenode cert info' on "
            f"{visible(wanted.join)}"
        )
    if current:
        other = ", and the answers match none of its members" if joins else ""
        raise SetupError(f"this server already has the cluster '{current}'{other}; 'pvecm leave' ends that")
    if wanted.create:
        _check_name(wanted.create, "a cluster", MAX_CLUSTER_NAME)
        yield Step(
            "cluster",
            f"Create the cluster {wanted.create}.",
            "/cluster/config",
            {"clustername": wanted.create},
        )
        return
    if wanted.token:
        token = _token(wanted)
        login = {"hostname": wanted.join or token.address, "token": wanted.token}
    elif wanted.password and re.fullmatch(r"([0-9a-fA-F]{2}:){31}[0-9a-fA-F]{2}", wanted.fingerprint):
        login = {"hostname": wanted.join, "password": wanted.password, "fingerprint": wanted.fingerprint}
    else:
        raise SetupError(
            "'join' needs the other server's 'password', and its 'fingerprint' as 'pvenode cert info' prints "
            "it there; or give a 'token' from 'pvecm token'"
        )
    text = f"Join the cluster of {visible(login['hostname'])}. Its users and settings replace this server's."
    yield Step("cluster", text, "/cluster/config/join", {**login, "keep-guests": "1"})


def _from_file(proposal: Proposal, wanted: StorageAnswers) -> Choice | None:
    """Returns the places that a file names, or ``None`` if an earlier run has made the storage."""
    if bool(wanted.disks) == bool(wanted.volume_group):
        raise SetupError("[storage] needs either 'disks' or 'volume-group'")
    type: StorageType | None = "zfspool" if wanted.type == "zfs" else wanted.type
    sources = proposal["sources"]
    made = [row for row in proposal["storages"] if wanted.name in ("", row["storage"])]
    if group := wanted.volume_group:
        if any(row["group"] == group for row in made):
            return None
        was_begun = all(source["name"] != group for source in sources)
    else:
        was_begun = set(wanted.disks) <= set(proposal["pooled"])
        expected = type or ("zfspool" if len(wanted.disks) > 1 else "lvmthin")
        if was_begun and any(row["type"] == expected for row in made):
            return None
    if was_begun and sources and sources[0]["kind"] == "pool":
        return choose(sources, [sources[0]["name"]], None)
    if group:
        return choose([each for each in sources if each["kind"] == "group"], [group], type, wanted.raid)
    disks = [_by_serial(sources, serial, may_erase=wanted.erase) for serial in wanted.disks]
    return choose([each for each in sources if each["kind"] == "disk"], disks, type, wanted.raid)


def _by_serial(sources: Sequence[SetupSource], serial: str, *, may_erase: bool) -> str:
    found = [source for source in sources if serial and serial in (source["serial"], source["wwn"])]
    if len(found) != 1:
        raise SetupError(
            f"{'several unused disks have' if found else 'no unused disk has'} the serial number "
            f"'{visible(serial)}'; 'pvenode setup --dry-run' lists the disks"
        )
    if found[0]["holds"] and not may_erase:
        raise SetupError(
            f"the disk '{serial}' holds data ({', '.join(found[0]['holds'])}); if you don't need the data, "
            "add 'erase = true' to [storage]"
        )
    return found[0]["name"]


def _storage(proposal: Proposal, own: str, choice: Choice, name: str) -> Step:
    first, path = choice.sources[0], f"{own}/setup/storage"
    parameters = {"on": ",".join(source["name"] for source in choice.sources)}
    if name:
        try:
            parameters["name"] = ids.storage_name(name)
        except ValueError as error:
            raise SetupError(f"the storage's name is not valid: {error}") from None
    if first["kind"] == "pool":
        return Step("storage", f"Add a storage for the pool {first['name']}.", path, parameters)
    places = " and ".join(f"{source['name']} ({describe(source)})" for source in choice.sources)
    level = f" ({choice.level})" if len(choice.sources) > 1 else ""
    what = f"a storage with {_TITLES[choice.type]}{level}"
    text = f"ERASE {places} for {what}." if first["kind"] == "disk" else f"Use {places} for {what}."
    parameters |= {"type": choice.type, "raidlevel": choice.level}
    if first["kind"] == "disk":
        parameters["serials"] = ",".join(source["serial"] or source["wwn"] for source in choice.sources)
        parameters["erase"] = str(int(any(source["holds"] for source in choice.sources)))
    installs = "" if choice.type in proposal["installed"] else f" {_INSTALLS[choice.type]}"
    return Step("storage", text + installs, path, parameters)


def _heartbeat(proposal: Proposal, url: str) -> Iterator[Step]:
    try:
        check_url(url)
    except KvorumError as error:
        raise SetupError(f"'heartbeat' is wrong: {error}") from None
    if not proposal.get("has_heartbeat"):
        text = "Call the heartbeat's URL while all is well, and try it now."
        yield Step("heartbeat", text, "/kvorum/cluster/notifications/heartbeat", {"url": url})


def _notifications(proposal: Proposal, wanted: Mapping[str, str | int]) -> Iterator[Step]:
    values = {key: str(value) for key, value in wanted.items()}
    service = values.pop("service", "")
    if service not in PRESETS:
        raise SetupError(f"the 'service' for notifications must be one of {', '.join(PRESETS)}")
    try:
        PRESETS[service].target(values)
    except ParameterError as error:
        key, text = next(iter(error.errors.items()))
        separator = " " if text.startswith("is ") else " is unknown; "
        raise SetupError(f"'{visible(key)}' for notifications{separator}{text}") from None
    if service not in proposal["targets"]:
        parameters = {"name": service, "preset": service, **values}
        text = f"Send problems by {service}, and send a test now."
        yield Step("notifications", text, "/kvorum/cluster/notifications/targets", parameters)

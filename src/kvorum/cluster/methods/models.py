"""Defines what the cluster's API methods share: parameters, results, and access to corosync.conf."""

from __future__ import annotations

from typing import Literal, NotRequired, TypedDict

from pydantic import Field

from kvorum.api.declaration import (
    Boolean,
    NodeName,
    Parameters,
)
from kvorum.cluster.join.create_join import CONFIGURATION
from kvorum.cluster.join.guest_import import MAX_BYTES
from kvorum.cluster.join.join_token import SECRET_BYTES
from kvorum.cluster.link_options import LINK_NUMBERS, Link
from kvorum.core.errors import KvorumError, ParameterError, unknown_node
from kvorum.store import File, Store
from kvorum.store.corosync import Configuration, ConfiguredNode


class NoCluster(KvorumError):
    """The node is not in a cluster."""

    code = 424


class Links(Parameters):
    """The parameters ``link0`` to ``link7``."""

    link0: str | None = Field(
        None,
        description=(
            "The node's IP address on this link, as ADDRESS[,priority=N]. Corosync uses the connected link "
            "with the highest priority (0 to 255). A join ignores the priority."
        ),
    )
    link1: str | None = Field(None, description="The node's IP address on link 1, written like 'link0'.")
    link2: str | None = Field(None, description="The node's IP address on link 2, written like 'link0'.")
    link3: str | None = Field(None, description="The node's IP address on link 3, written like 'link0'.")
    link4: str | None = Field(None, description="The node's IP address on link 4, written like 'link0'.")
    link5: str | None = Field(None, description="The node's IP address on link 5, written like 'link0'.")
    link6: str | None = Field(None, description="The node's IP address on link 6, written like 'link0'.")
    link7: str | None = Field(None, description="The node's IP address on link 7, written like 'link0'.")

    def links(self) -> dict[int, Link]:
        """Parses the parameters ``link0``, ``link1``, … into a mapping from link number to link.

        Raises ``ParameterError`` with a message for each invalid link.
        """
        links: dict[int, Link] = {}
        errors: dict[str, str] = {}
        for number in LINK_NUMBERS:
            text = getattr(self, f"link{number}")
            if text is None:
                continue
            try:
                links[number] = Link.parse(text)
            except ValueError as error:
                errors[f"link{number}"] = str(error)
        if errors:
            raise ParameterError(errors)
        return links


class Create(Links):
    clustername: NodeName = Field(
        max_length=15, description="The name of the new cluster, with at most 15 characters."
    )
    nodeid: int = Field(1, ge=1, description="The number that identifies this node in Corosync.")
    votes: int = Field(1, ge=1, description="How many votes this node contributes to the quorum.")
    token_coefficient: int = Field(
        125,
        ge=0,
        alias="token-coefficient",
        description=(
            "Corosync's token_coefficient: the milliseconds that each node beyond the second adds to the "
            "token timeout."
        ),
    )


class Join(Links):
    hostname: str = Field(description="The name or IP address of the cluster's node to join through.")
    password: str | None = Field(
        None,
        max_length=128,
        description="The root password of the cluster member. Not needed with a token.",
        json_schema_extra={
            "ask": "Please enter superuser (root) password for '{hostname}': ",
            "unless": ["token"],
        },
    )
    token: str | None = Field(
        None,
        max_length=2048,
        description="A join token ('pvecm token' on a member), instead of the password and fingerprint.",
    )
    fingerprint: str | None = Field(
        None,
        pattern="^([A-Fa-f0-9]{2}:){31}[A-Fa-f0-9]{2}$",
        description="The SHA-256 fingerprint of the cluster member's certificate.",
        json_schema_extra={
            "confirm": {
                "method": "GET /kvorum/cluster/fingerprint",
                "given": ["hostname"],
                "show": "The authenticity of host '{hostname}' can't be established.\n"
                "X509 SHA256 key fingerprint is {value}.",
                "ask": "Are you sure you want to continue connecting (yes/no)? ",
            },
            "unless": ["token"],
        },
    )
    nodeid: int | None = Field(
        None,
        ge=1,
        description="The number that identifies this node in Corosync. Default: a free one.",
    )
    votes: int | None = Field(
        None, ge=0, description="How many votes this node contributes to the quorum. Default: 1."
    )
    force: Boolean = Field(
        False, description="Join even if checks of this node fail, or if the cluster already lists this node."
    )
    keep_guests: Boolean = Field(
        False,
        alias="keep-guests",
        description=(
            "Bring this node's guests and storages into the cluster. The guests must be stopped. Refused if "
            "the cluster already uses one of their VMIDs."
        ),
    )
    renumber: Boolean = Field(
        False,
        description="Like 'keep-guests', but a guest whose VMID the cluster already uses gets a free one.",
    )


class Peer(Parameters):
    hostname: str = Field(
        min_length=1,
        max_length=253,
        description="The name or IP address of the node whose certificate is fetched.",
    )


class AddNode(Links):
    node: NodeName = Field(description="The name of the joining node.")
    nodeid: int | None = Field(
        None,
        ge=1,
        description="The number that identifies the joining node in Corosync. Default: a free one.",
    )
    votes: int | None = Field(
        None, ge=0, description="How many votes the joining node contributes to the quorum. Default: 1."
    )
    force: Boolean = Field(
        False,
        description=(
            "Accept a node that corosync.conf already lists with the same id, votes and addresses, so that "
            "it can repeat an interrupted join."
        ),
    )
    new_node_ip: str | None = Field(
        None,
        description=(
            "The joining node's address on link 0 if no link is given. Default: the address that the "
            "request comes from."
        ),
    )
    apiversion: int | None = Field(
        None,
        description="The joining node's version of the join protocol. It must match the cluster's.",
    )
    brought: str | None = Field(
        None,
        max_length=MAX_BYTES,
        description="The configurations of the guests and storages that the node brings along, as JSON.",
    )
    withdrawal: str | None = Field(
        None,
        pattern=f"^[0-9a-f]{{{2 * SECRET_BYTES}}}$",
        description=(
            "A secret with which the joining node can withdraw a failed join. By default, the cluster "
            "generates one."
        ),
    )


class JoinInfoOf(Parameters):
    node: NodeName | None = Field(
        None,
        description="The node to return as 'preferred_node', the one to join through. Default: this node.",
    )


class OneNode(Parameters):
    node: NodeName


class Expected(Parameters):
    expected: int = Field(
        ge=1, description="The number of votes that Corosync expects, from which it calculates the quorum."
    )


class Child(TypedDict):
    """A subpath of the requested path."""

    name: str


class Added(TypedDict):
    """The answer to a join request: Corosync's key and configuration for the new node."""

    corosync_authkey: str
    corosync_conf: str
    warnings: list[str]
    withdrawal: NotRequired[str]
    """The secret with which the new node can withdraw a failed join, even after its login has expired."""


_OwnStatusFields = TypedDict("_OwnStatusFields", {"kvorum-awaits": NotRequired[list[str]]})


class StatusRow(_OwnStatusFields):
    """One row of the cluster's status. It describes either the cluster or a node, as ``type`` says.

    A cluster that lacks quorum only until some nodes have joined or rebooted names them in ``kvorum-awaits``.
    """

    type: Literal["cluster", "node"]
    id: str
    name: str
    version: NotRequired[int]
    nodes: NotRequired[int]
    quorate: NotRequired[bool]
    nodeid: NotRequired[int]
    ip: NotRequired[str]
    online: NotRequired[bool]
    local: NotRequired[bool]
    level: NotRequired[str]
    pveversion: NotRequired[str]


class ChoiceRow(TypedDict):
    """A selection of voters: any ``count`` of the names in ``of``, such as "any 2 of a, b, c"."""

    count: int
    of: list[str]


class CautionRow(TypedDict):
    """A warning about the cluster's votes or links.

    For example, a cluster with two nodes and two votes becomes read-only if either node fails.
    """

    kind: str
    sentence: str
    node: NotRequired[str]


class QuorumRow(TypedDict):
    """An explanation of the cluster's quorum.

    ``quorate`` says whether Corosync has quorum, and ``writable`` whether the store accepts changes. A change
    needs both.
    """

    quorate: bool
    writable: bool
    total: int
    present: int
    needed: int
    may_fail: int
    fatal: list[str]
    missing: list[str]
    losses: list[list[ChoiceRow]]
    returns: list[list[ChoiceRow]]
    cautions: list[CautionRow]
    sentence: str
    sentences: list[str]
    reason: NotRequired[str]
    """Why the store is read-only on this node."""
    awaits_vote: NotRequired[bool]
    """Whether the store only waits until the QDevice's new vote counts. That ends by itself."""
    refused: NotRequired[dict[str, str]]
    """The nodes that have refused an edit of corosync.conf, each with the reason."""


def configured(store: Store) -> tuple[File, Configuration]:
    """Returns corosync.conf as a store file and in parsed form. Raises ``NoCluster`` outside a cluster."""
    file = store.read(CONFIGURATION)
    if file is None:
        raise NoCluster("this node is not in a cluster; create one first (pvecm create)")
    return file, Configuration.read(file.text)


def listed_node(configuration: Configuration, name: str) -> ConfiguredNode:
    """Returns a node of the configuration. Raises ``ParameterError`` for an unknown node."""
    node = configuration.node(name)
    if node is None:
        raise ParameterError({"node": unknown_node(name, [node.name for node in configuration.nodes])})
    return node

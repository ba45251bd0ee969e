"""Plans the change of a node's address on link 0. Does no I/O.

Corosync identifies a node by this address. To change the address of node N, Kvorum writes two versions of
corosync.conf:

1. The first version removes N. As soon as N's store has this version, N stops its Corosync.
2. The second version adds N with the new address. Its id, votes and other addresses stay the same. N fetches
   this version and starts Corosync.

For the few seconds in between, /etc/pve on N is read-only, but N's guests keep running.

Two invariants hold:

- N and all nodes connected to N agree on N's link 0 address.
- While N is separated from the other nodes, at most one side has quorum. N alone has no majority, and the
  other nodes' votes don't change. The function ``judge`` checks each version.
"""

from __future__ import annotations

from collections.abc import Mapping, Set
from dataclasses import asdict, dataclass, field, replace

from kvorum.cluster.links.change import Change, addresses_of
from kvorum.store.corosync import Configuration, ConfiguredNode, judge

LINK = 0
_NO_NODE = ConfiguredNode("", 0, 0, {})


@dataclass(frozen=True, slots=True)
class Readdress(Change):
    """The change of one node's address on link 0."""

    listed: ConfiguredNode = field(default=_NO_NODE)
    """The node's entry in corosync.conf before the change."""

    @classmethod
    def of(cls, config: Configuration, node: ConfiguredNode, address: str) -> Readdress:
        """Returns the change that gives ``node`` the address."""
        before, options = addresses_of(config, LINK), config.link_options(LINK)
        return cls(LINK, before, {**before, node.name: address}, options, options, node)

    @property
    def inverse(self) -> Readdress:
        """The change that undoes this one."""
        return replace(self, before=self.after, after=self.before)

    @property
    def removed_node(self) -> str:
        """The node that leaves the configuration during the change."""
        return self.listed.name

    def is_applied(self, config: Configuration) -> bool:
        """Returns whether the node is listed with the new address."""
        node = config.node(self.removed_node)
        return node is not None and node.addresses.get(LINK) == self.after.get(self.removed_node)

    def next_version(self, config: Configuration) -> Configuration | None:
        """Returns the next version of corosync.conf, or ``None`` if the change is complete.

        The change has two steps: one version removes the node, and the next adds it again with the new
        address. Raises ``DocumentError`` if another node uses that address.
        """
        if self.is_applied(config):
            return None
        if config.node(self.removed_node) is not None:
            return config.without_node(self.removed_node).bumped()
        addresses = {**self.listed.addresses, LINK: self.after[self.removed_node]}
        return config.with_node(replace(self.listed, addresses=addresses)).bumped()

    def describe_version(self, new: Configuration) -> str:
        """Returns a log line that says what changes in ``new``, the next version of corosync.conf."""
        if new.node(self.removed_node) is None:
            return f"{self.removed_node} stops corosync while its address changes"
        return f"{self.removed_node} now has {self.after[self.removed_node]} and starts corosync again"

    def fields(self) -> dict[str, object]:
        """Returns the fields that are written to the store."""
        return asdict(self)


def refusals(config: Configuration, change: Readdress, local_node: str, online_ids: Set[int]) -> list[str]:
    """Returns the reasons why the node ``change.listed`` can't be taken out of corosync.conf temporarily.

    The caller must also run the general checks in ``links.change.refusals``.
    """
    node, other_ids = change.listed, online_ids - {change.listed.nodeid}
    others = [other.name for other in config.nodes if other.name != node.name and other.nodeid in online_ids]
    if not others:
        return [
            f"node '{node.name}' is the only node online; its address on link 0 can only change while "
            "another node keeps the cluster running. Start another node, or leave the cluster (pvecm "
            "leave)"
        ]
    if node.name == local_node:
        return [
            f"node '{node.name}' can't change its own address on link 0, because it has to stop corosync "
            f"for this; run 'pvecm link set {node.name} --link0 {change.after[node.name]}' on {others[0]}"
        ]
    if node.nodeid not in online_ids:
        old, new = node.addresses[LINK], change.after[node.name]
        return [
            f"node '{node.name}' answers neither at {old} nor at {new}; start it. If it runs and already "
            f"has another address, add {old} to it as well (ip addr add), then run this command again"
        ]
    reduced = config.without_node(node.name).bumped()
    return [
        f"node '{node.name}' can't stop corosync for the change: {error}"
        for error in judge(config, reduced.text, other_ids).errors
    ]


def is_temporarily_removed(change: Change, node: str, config: Configuration) -> bool:
    """Returns whether ``change`` has temporarily removed ``node`` from corosync.conf.

    Corosync must stay stopped on that node until corosync.conf lists the node again.
    """
    return bool(change.removed_node) and change.removed_node == node and config.node(node) is None


def counted_present(change: Change, new: Configuration, online: Mapping[str, int]) -> frozenset[int]:
    """Returns the ids of the nodes to count as online when checking ``new``, the next corosync.conf.

    These are the nodes in ``online``, with one exception. A node that ``change`` temporarily removes counts
    only if ``new`` lists it again. It then counts even if it is offline, because it is expected to return.
    """
    ids = {nodeid for name, nodeid in online.items() if name != change.removed_node}
    entry = new.node(change.removed_node) if change.removed_node else None
    return frozenset(ids | ({entry.nodeid} if entry is not None else set()))

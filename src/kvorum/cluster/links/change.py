"""Plans a change of one link as a sequence of corosync.conf versions that a running Corosync accepts.

Corosync can add and remove a link while it runs, but can't change the link's addresses ("To reconfigure an
interface it must be deleted and recreated"). So, to change an address, Kvorum removes the link and adds it
again.

Link 0 can't be removed, because Corosync identifies nodes and counts their votes by ring0_addr. If ring0_addr
is missing, Corosync 3.1.7 reports "configuration error: nodelist or quorum.expected_votes must be
configured". To change a node's address on link 0, Kvorum briefly removes the node from the configuration
instead (``readdress``).

A change therefore consists of one or two new versions of corosync.conf, and all nodes apply each one before
the next. Invariant: no version changes an address in place. A change can be continued or undone from any
intermediate version, because each step is computed from the current configuration and the wanted addresses.

Does no I/O.
"""

from __future__ import annotations

from collections.abc import Mapping, Set
from dataclasses import asdict, dataclass, field, replace

from kvorum.core.errors import unknown_node
from kvorum.store.corosync import MAX_LINKS, Configuration


@dataclass(frozen=True, slots=True)
class Change:
    """A change of one link: its addresses by node name, before and after.

    ``before`` is empty if the link is added, and ``after`` is empty if it is removed.
    """

    link: int
    before: Mapping[str, str]
    after: Mapping[str, str]
    before_options: Mapping[str, str] = field(default_factory=dict)
    """The link's options before the change, from its ``interface`` section in corosync.conf."""
    after_options: Mapping[str, str] = field(default_factory=dict)

    @property
    def inverse(self) -> Change:
        """The change that undoes this one."""
        return Change(self.link, self.after, self.before, self.after_options, self.before_options)

    @property
    def moved_nodes(self) -> Set[str]:
        """The nodes whose address on the link is new or changes."""
        return {node for node, address in self.after.items() if self.before.get(node) != address}

    @property
    def removed_node(self) -> str:
        """The node that this change temporarily removes from corosync.conf, or "" if there is none.

        A node's address on link 0 can't change in place, so the subclass ``Readdress`` removes the node and
        adds it again. No other change removes a node.
        """
        return ""

    def is_applied(self, config: Configuration) -> bool:
        """Returns whether the link in ``config`` already has the wanted addresses and options."""
        addresses_match = addresses_of(config, self.link) == dict(self.after)
        return addresses_match and config.link_options(self.link) == dict(self.after_options)

    def next_version(self, config: Configuration) -> Configuration | None:
        """Returns the next version of corosync.conf, or ``None`` if the change is complete.

        Raises ``ValueError`` if the link can't be added because a node has joined or left meanwhile.
        """
        if self.is_applied(config):
            return None
        if addresses_of(config, self.link):
            return config.without_link(self.link).bumped()
        names = {node.name for node in config.nodes}
        if names != set(self.after):
            raise ValueError(
                f"link {self.link} can't be restored: the cluster now has the nodes "
                f"{', '.join(sorted(names))}, but the link connected {', '.join(sorted(self.after))}; "
                f"add the link again with an address for each node (pvecm link add {self.link} "
                "NODE=ADDRESS,…)"
            )
        return config.with_link(self.link, self.after, self.after_options).bumped()

    def describe_version(self, new: Configuration) -> str:
        """Returns a log line that says what changes in ``new``, the next version of corosync.conf."""
        return f"link {self.link}: {'added' if self.link in new.links else 'removed'}"

    def without(self, node: str) -> Change:
        """Returns a copy of the change without the addresses of ``node``, which has left the cluster."""
        before = {name: address for name, address in self.before.items() if name != node}
        after = {name: address for name, address in self.after.items() if name != node}
        return replace(self, before=before, after=after)

    def fields(self) -> dict[str, object]:
        """Returns the fields that are written to the store."""
        return asdict(self)


def addresses_of(configuration: Configuration, link: int) -> dict[str, str]:
    """Returns each node's address on a link, by node name."""
    return {n.name: n.addresses[link] for n in configuration.nodes if link in n.addresses}


def recovery_change(config: Configuration, change: Change) -> Change:
    """Returns the link change to carry out after ``change`` was interrupted.

    If corosync.conf (``config``) already has the wanted addresses and options, the result is ``change``
    itself, which only has to be finished. If not, the result is ``change.inverse``, which restores the link's
    old state.
    """
    return change if change.is_applied(config) else change.inverse


def added(config: Configuration, link: int, addresses: Mapping[str, str], priority: int | None) -> Change:
    """Returns the change that adds a link."""
    options = {} if priority is None else {"knet_link_priority": str(priority)}
    return Change(link, {}, dict(addresses), {}, options)


def moved(config: Configuration, link: int, node: str, address: str, priority: int | None) -> Change:
    """Returns the change that gives a node a new address on a link.

    If ``priority`` is given, the change also sets the link's priority.
    """
    before, options = addresses_of(config, link), config.link_options(link)
    after = options if priority is None else {**options, "knet_link_priority": str(priority)}
    return Change(link, before, {**before, node: address}, options, after)


def removed(config: Configuration, link: int) -> Change:
    """Returns the change that removes a link."""
    return Change(link, addresses_of(config, link), {}, config.link_options(link), {})


def refusals(config: Configuration, change: Change, online: Set[str], *, force: bool = False) -> list[str]:
    """Returns why a change is refused, one sentence for each reason. ``force`` allows offline nodes."""
    link, reasons = change.link, []
    if link not in range(MAX_LINKS):
        return [f"there is no link {link}; links have the numbers 0 to {MAX_LINKS - 1}"]
    names = {node.name for node in config.nodes}
    if not change.before and link in config.links:
        return [
            f"link {link} already exists; use 'pvecm link set NODE --link{link} ADDRESS' to change an address"
        ]
    if change.before != addresses_of(config, link) or (not change.before and not change.after):
        links = ", ".join(map(str, config.links))
        return [f"the cluster has no link {link}, only {links}; use 'pvecm link add {link} …' to add it"]
    if change.before and link == 0 and not change.removed_node:
        reasons.append(
            "link 0 can't be removed while corosync runs, because corosync identifies nodes by their "
            "address there; use 'pvecm link set NODE --link0 ADDRESS' to change the address of a node"
        )
    if change.after:
        if unknown := sorted(set(change.after) - names):
            reasons.append(unknown_node(unknown[0], sorted(names)))
        if missing := sorted(names - set(change.after)):
            reasons.append(f"each node needs an address on link {link}; missing: {', '.join(missing)}")
    used = {
        address: (node.name, number)
        for node in config.nodes
        for number, address in node.addresses.items()
        if number != link
    }
    node_by_address: dict[str, str] = {}
    for node, address in sorted(change.after.items()):
        if address in used:
            owner, number = used[address]
            reasons.append(f"address '{address}' is already used by node '{owner}' on link {number}")
        elif address in node_by_address:
            reasons.append(f"address '{address}' is set for both '{node_by_address[address]}' and '{node}'")
        node_by_address[address] = node
    if (offline := sorted(names - online)) and not force:
        reasons.append(
            f"node {', '.join(offline)} is offline, so its address on link {link} can't be checked; start it "
            "first, or use --force to update it when it is back"
        )
    return reasons

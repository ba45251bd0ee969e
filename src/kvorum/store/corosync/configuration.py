"""Provides a typed view of corosync.conf (cluster name, nodes, links, votes), with methods to edit it.

A ``Configuration`` is immutable, so each edit returns a copy. It keeps the whole parsed file, so comments and
unknown settings are preserved when the file is written again.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass

from kvorum.store.corosync.document import DocumentError, Section, error_at, integer, parse, render

MAX_LINKS = 8
TOKEN_MS = 1000
TOKEN_COEFFICIENT_MS = 125
SEQNO_UNCHANGED_ROTATIONS = 1
"""The number of rounds that Corosync's token makes in an idle cluster before the token pauses.

This is ``seqno_unchanged_const`` in corosync.conf(5). Kvorum lowers it from the default of 30, because each
round wakes every node and delays the next message.
"""


@dataclass(frozen=True, slots=True)
class ConfiguredNode:
    """One node in the nodelist. ``addresses`` maps each link number to the node's address on that link."""

    name: str
    nodeid: int
    votes: int
    addresses: Mapping[int, str]


@dataclass(frozen=True, slots=True)
class ConfiguredDevice:
    """The quorum device: its model (``net``), votes and host."""

    model: str
    votes: int
    host: str


@dataclass(frozen=True, slots=True)
class Configuration:
    """The whole corosync.conf. Create it with ``read`` or ``new_cluster``."""

    document: Section
    cluster_name: str
    config_version: int
    nodes: tuple[ConfiguredNode, ...]
    device: ConfiguredDevice | None

    @classmethod
    def read(cls, text: str) -> Configuration:
        """Parse the text of a corosync.conf. Raises ``DocumentError`` with the number of the invalid line."""
        return cls.of(parse(text))

    @classmethod
    def of(cls, document: Section) -> Configuration:
        """Returns the configuration that a parsed corosync.conf describes. Raises ``DocumentError``."""
        totem = document.merged_section("totem")
        if totem is None:
            raise DocumentError("corosync.conf has no section 'totem'")
        if totem.get("version") != "2":
            raise error_at(totem.entry("version") or totem, "the version in section 'totem' must be 2")
        name = totem.get("cluster_name") or ""
        return cls(document, name, integer(totem, "config_version", 0), _nodes(document), _device(document))

    @property
    def text(self) -> str:
        """The text of the file."""
        return render(self.document)

    @property
    def totem(self) -> Section:
        """The content of the ``totem`` section, for reading only."""
        section = self.document.merged_section("totem")
        assert section is not None
        return section

    @property
    def two_node(self) -> bool:
        """Whether this is a two-node cluster in which one node is enough for quorum.

        This requires the option ``two_node`` (votequorum(5)), one vote for each node, and no quorum device.
        """
        quorum = self.document.merged_section("quorum")
        enabled = quorum is not None and (quorum.get("two_node") or "0") != "0"
        return enabled and self.device is None and [node.votes for node in self.nodes] == [1, 1]

    @property
    def links(self) -> tuple[int, ...]:
        """The link numbers in use, sorted. A link is in use if a node has an address on it."""
        return tuple(sorted({link for node in self.nodes for link in node.addresses}))

    @property
    def total_votes(self) -> int:
        """The sum of all votes, including those of the quorum device."""
        return sum(node.votes for node in self.nodes) + (self.device.votes if self.device else 0)

    @property
    def quorum(self) -> int:
        """The number of votes needed for quorum: more than half of all votes, or 1 with ``two_node``."""
        return 1 if self.two_node else self.total_votes // 2 + 1

    def node(self, name: str) -> ConfiguredNode | None:
        """Returns the node with this name, or ``None``."""
        return next((node for node in self.nodes if node.name == name), None)

    def free_nodeid(self) -> int:
        """Returns the lowest unused node id."""
        used = {node.nodeid for node in self.nodes}
        return next(number for number in range(1, len(used) + 2) if number not in used)

    def bumped(self) -> Configuration:
        """Returns a copy whose ``config_version`` is one higher. Corosync needs this to accept a change."""
        return self.with_version(self.config_version + 1)

    def with_node(self, node: ConfiguredNode) -> Configuration:
        """Add a node at the end. Raises ``DocumentError`` if its name, id or address is in use."""
        nodelist = self.document.section("nodelist")
        section = _node_section(node)
        if nodelist is None:
            return self._edit(self.document.with_section(Section("nodelist", (section,))))
        return self._edit(self.document.with_section(nodelist.with_section(section), instead_of=nodelist))

    def without_node(self, name: str) -> Configuration:
        """Remove a node. Raises ``DocumentError`` if it does not exist."""
        nodelist, section = _find_node_section(self.document, name)
        return self._edit(self.document.with_section(nodelist.without_section(section), instead_of=nodelist))

    def with_nodes(self, nodes: Iterable[ConfiguredNode]) -> Configuration:
        """Replace the list of nodes. The text of unchanged nodes is preserved."""
        new_nodes, nodelist = list(nodes), self.document.section("nodelist")
        unchanged_ids = {node.nodeid for node in self.nodes if node in new_nodes}
        new_list = nodelist if nodelist is not None else Section("nodelist")
        for section in new_list.sections("node"):
            if integer(section, "nodeid") not in unchanged_ids:
                new_list = new_list.without_section(section)
        for node in new_nodes:
            if node.nodeid not in unchanged_ids:
                new_list = new_list.with_section(_node_section(node))
        return self._edit(self.document.with_section(new_list, instead_of=nodelist))

    def with_votes(self, name: str, votes: int) -> Configuration:
        """Set the votes of a node. Raises ``DocumentError`` if it does not exist."""
        return self._edit(
            _with_node_changed(self.document, name, lambda node: node.set("quorum_votes", str(votes)))
        )

    def link_options(self, link: int) -> dict[str, str]:
        """Returns a link's options, such as ``knet_link_priority``, from its ``interface`` section."""
        _, section = self._interface(link)
        return {k: v for k, v in section.values().items() if k != "linknumber"} if section else {}

    def with_link(
        self, link: int, addresses: Mapping[str, str], options: Mapping[str, str] | None = None
    ) -> Configuration:
        """Add a link. ``addresses`` maps each node's name to its address on the new link.

        Raises ``DocumentError`` if an address is in use.
        """
        document = self.document
        for name, address in addresses.items():
            document = _with_node_changed(document, name, _set(f"ring{link}_addr", address))
        interface = Section.of("interface", {"linknumber": str(link), **(options or {})})
        totem, old = self._interface(link)
        return self._edit(
            document.with_section(totem.with_section(interface, instead_of=old), instead_of=totem)
        )

    def without_link(self, link: int) -> Configuration:
        """Remove a link's ``interface`` section, and every node's address on that link."""
        document = self.document
        for node in self.nodes:
            document = _with_node_changed(document, node.name, lambda s: s.unset(f"ring{link}_addr"))
        totem, interface = self._interface(link)
        if interface is not None:
            document = document.with_section(totem.without_section(interface), instead_of=totem)
        return self._edit(document)

    def renamed(self, old: str, new: str) -> Configuration:
        """Rename a node. Raises ``DocumentError`` if it does not exist, or if the new name is in use."""
        return self._edit(_with_node_changed(self.document, old, lambda node: node.set("name", new)))

    def with_keyfile(self, path: str | None) -> Configuration:
        """Set the path of the key file that encrypts the links. ``None`` selects Corosync's default path."""
        totem = self.document.section_for_key("totem", "keyfile")
        assert totem is not None
        new = totem.set("keyfile", path) if path is not None else totem.unset("keyfile")
        return self._edit(self.document.with_section(new, instead_of=totem))

    def _interface(self, link: int) -> tuple[Section, Section | None]:
        """Returns a pair: the ``totem`` section that configures a link, and the link's ``interface`` section.

        A file may have several ``totem`` sections. If the link has no ``interface`` section, the result is
        the last ``totem`` section and ``None``.
        """
        for totem in self.document.sections("totem"):
            for section in totem.sections("interface"):
                if (section.get("linknumber") or "0") == str(link):
                    return totem, section
        return self.document.sections("totem")[-1], None

    def with_version(self, version: int) -> Configuration:
        """Returns a copy with this ``config_version``."""
        totem = self.document.section_for_key("totem", "config_version")
        assert totem is not None
        new = totem.set("config_version", str(version))
        return self._edit(self.document.with_section(new, instead_of=totem))

    def _edit(self, document: Section) -> Configuration:
        return type(self).of(document)


def new_cluster(
    name: str,
    node: ConfiguredNode,
    priorities: Mapping[int, int] | None = None,
    *,
    token_coefficient: int = TOKEN_COEFFICIENT_MS,
) -> Configuration:
    """Returns the configuration of a new cluster with a single node and ``config_version`` 1.

    ``priorities`` maps link numbers to their ``knet_link_priority``.
    """
    interfaces = []
    for link in sorted(node.addresses):
        values = {"linknumber": str(link)}
        if priorities and link in priorities:
            values["knet_link_priority"] = str(priorities[link])
        interfaces.append(Section.of("interface", values))
    totem = {
        "cluster_name": name,
        "config_version": "1",
        "ip_version": "ipv4-6",
        "link_mode": "passive",
        "secauth": "on",
        "seqno_unchanged_const": str(SEQNO_UNCHANGED_ROTATIONS),
        "token": str(TOKEN_MS),
        "token_coefficient": str(token_coefficient),
        "version": "2",
    }
    root = Section(
        "",
        (
            Section.of("logging", {"debug": "off", "to_syslog": "yes"}),
            Section("nodelist", (_node_section(node),)),
            Section.of("quorum", {"provider": "corosync_votequorum"}),
            Section.of("totem", totem, *interfaces),
        ),
    )
    return Configuration.of(root)


def _set(key: str, value: str) -> Callable[[Section], Section]:
    return lambda section: section.set(key, value)


def _find_node_section(document: Section, name: str) -> tuple[Section, Section]:
    """Returns the ``nodelist`` section and, within it, the section of the node ``name``.

    Raises ``DocumentError`` if the node does not exist.
    """
    nodelist = document.section("nodelist")
    for section in nodelist.sections("node") if nodelist else ():
        if nodelist is not None and _node(section).name == name:
            return nodelist, section
    raise DocumentError(f"corosync.conf has no node '{name}'")


def _with_node_changed(document: Section, name: str, change: Callable[[Section], Section]) -> Section:
    nodelist, section = _find_node_section(document, name)
    changed = nodelist.with_section(change(section), instead_of=section)
    return document.with_section(changed, instead_of=nodelist)


def _nodes(document: Section) -> tuple[ConfiguredNode, ...]:
    nodelist = document.section("nodelist")
    if nodelist is None:
        return ()
    used_by: dict[str, str] = {}
    nodes = []
    for section in nodelist.sections("node"):
        node = _node(section)
        if not node.addresses or node.nodeid == 0:
            raise error_at(section, f"node '{node.name}' needs a nodeid of at least 1 and a ring0_addr")
        identifiers = [
            f"name {node.name}",
            f"nodeid {node.nodeid}",
            *(f"address {a}" for a in node.addresses.values()),
        ]
        for identifier in identifiers:
            if identifier in used_by:
                raise error_at(
                    section, f"{identifier} is used by node '{used_by[identifier]}' and '{node.name}'"
                )
        used_by.update(dict.fromkeys(identifiers, node.name))
        nodes.append(node)
    return tuple(nodes)


def _node(section: Section) -> ConfiguredNode:
    addresses = {}
    for link in range(MAX_LINKS):
        address = section.get(f"ring{link}_addr")
        if address:
            addresses[link] = address
    name = section.get("name") or next(iter(addresses.values()), "")
    return ConfiguredNode(name, integer(section, "nodeid"), integer(section, "quorum_votes", 1), addresses)


def _device(document: Section) -> ConfiguredDevice | None:
    quorum = document.merged_section("quorum")
    device = quorum.section("device") if quorum else None
    if device is None:
        return None
    model = device.get("model") or ""
    details = device.section(model)
    return ConfiguredDevice(
        model, integer(device, "votes", 1), (details.get("host") if details else None) or ""
    )


def _node_section(node: ConfiguredNode) -> Section:
    values = {"name": node.name, "nodeid": str(node.nodeid), "quorum_votes": str(node.votes)}
    values |= {f"ring{link}_addr": address for link, address in sorted(node.addresses.items())}
    return Section.of("node", values)

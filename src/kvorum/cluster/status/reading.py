"""Implements ``pvecm status`` and ``pvecm nodes`` by asking this node's Corosync directly.

Both commands work even if no daemon of Kvorum is running. The module imports little, because these commands
have to be fast. For the same reason, its imports use named tuples instead of dataclasses.
"""

from __future__ import annotations

import contextlib
import json
import re
import socket
import threading
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

import kvorum
from kvorum.cluster.quorum import Device, Explanation, Rules, Shape, StoreAccess, Voter, explain
from kvorum.cluster.quorum.explanation import no_quorum
from kvorum.cluster.status.counted import link_lines
from kvorum.cluster.status.exclusion import manual_edit_advice, missing_address, removal
from kvorum.core.errors import KvorumError
from kvorum.core.features import Advertised, NodeVersion, NodeVersions, parse_version_file, version_file_path
from kvorum.core.paths import Paths, node_paths
from kvorum.store.corosync import Cfg, Cmap, CorosyncGone, CorosyncNotFound, Flag, Quorum, RingId, Votequorum
from kvorum.store.corosync.cmap import Value
from kvorum.store.corosync.connection import connected
from kvorum.store.corosync.votequorum import QDEVICE_NODEID, NodeState, VoteInfo

STORE_S = 1.0
"""Seconds to wait for the store."""
_LINK = re.compile(r"\.ring(\d+)_addr$")

_FLAGS = (
    (Flag.TWONODE, "2Node"),
    (Flag.QUORATE, "Quorate"),
    (Flag.WAIT_FOR_ALL, "WaitForAll"),
    (Flag.LAST_MAN_STANDING, "LastManStanding"),
    (Flag.AUTO_TIE_BREAKER, "AutoTieBreaker"),
    (Flag.ALLOW_DOWNSCALE, "AllowDownscale"),
    (Flag.QDEVICE_REGISTERED, "Qdevice"),
)


class StatusNode(NamedTuple):
    """A member of the local partition. ``address`` belongs to the member's first link."""

    nodeid: int
    votes: int
    name: str
    address: str
    flags: Flag


class ClusterView(NamedTuple):
    """The state of Corosync that ``pvecm status`` and ``pvecm nodes`` print."""

    cluster_name: str
    config_version: str
    transport: str
    secure_auth: str
    ring: RingId
    local: VoteInfo
    members: tuple[StatusNode, ...]
    shape: Shape
    """The settings that determine quorum: the nodes and their votes, the QDevice, and quorum options."""
    other_nodes: tuple[tuple[int, str], ...] = ()
    """The ids and names of the other configured nodes."""
    links: tuple[int, ...] = ()
    """The link numbers (0, 1, …) for which any node has an address."""


def status_text() -> str:
    """Returns the output of ``pvecm status``.

    Raises ``KvorumError`` outside a cluster, and ``CorosyncGone`` if Corosync is not running.
    """
    _require_cluster()
    view = _read_view_or_explain()
    address_problem = "" if view.local.quorate else _missing_address()
    access, ha, refused, warnings = read_store_status(Paths.system().etc_pve)
    shape = view.shape._replace(ha=ha)
    if shape.device is not None and shape.device.host:
        from kvorum.cluster.status.qdevice_guests import node_of_guest_at

        node = node_of_guest_at(shape.device.host, Paths.system().etc_pve, STORE_S)
        shape = shape._replace(device=shape.device._replace(guest_node=node))
    explanation = explain_view(view._replace(shape=shape), access)
    extra = [*refused_edits(refused), *warnings]
    if access.writable and (advice := manual_edit_advice(Paths.system(), int(view.config_version))):
        extra.append(advice)
    blocks = [status_block(view, time.time()), quorum_block(explanation, extra, local_fault=address_problem)]
    if lines := link_lines(view.other_nodes, view.links):
        blocks.append("\n".join(lines) + "\n")
    return "\n".join(blocks)


def nodes_text() -> str:
    """Returns the output of ``pvecm nodes``.

    Raises ``KvorumError`` outside a cluster, and ``CorosyncGone`` if Corosync is not running.
    """
    _require_cluster()
    return nodes_block(_read_view_or_explain())


def _read_view_or_explain() -> ClusterView:
    """Returns the cluster's state, like ``read_cluster_view``.

    Raises ``CorosyncGone`` if Corosync is stopped. If this node no longer has an address that corosync.conf
    lists for it, the error's message names that address.
    """
    try:
        return read_cluster_view()
    except CorosyncGone as error:
        if address_problem := _missing_address():
            raise CorosyncGone(
                error.call, error.name, f"corosync does not run here. {address_problem}"
            ) from error
        raise


def _missing_address() -> str:
    return missing_address(Paths.system(), socket.gethostname().partition(".")[0])


def read_cluster_view() -> ClusterView:
    """Returns the cluster's state from the local Corosync. Raises ``CorosyncGone`` if Corosync is stopped."""
    memberships: list[tuple[RingId, tuple[int, ...]]] = []
    with (
        connected(Cmap) as cmap,
        connected(Votequorum) as votes,
        Cfg() as cfg,
        Quorum(on_quorum_change=lambda _q, ring, nodes: memberships.append((ring, nodes))) as quorum,
    ):
        quorum.track()
        quorum.dispatch()
        if not memberships:
            raise KvorumError("corosync did not report its members; try again")
        ring, nodeids = memberships[-1]
        local = votes.info()
        keys = cmap.items("nodelist.node.")
        names, _ = _names_and_votes(keys)
        members = []
        for nodeid in nodeids:
            info = votes.info(nodeid)
            addresses = cfg.addresses(nodeid)
            address = addresses[0] if addresses else ""
            members.append(StatusNode(nodeid, info.votes, names.get(nodeid, address), address, info.flags))
        return ClusterView(
            cluster_name=cmap.text("totem.cluster_name"),
            config_version=cmap.text("totem.config_version", "0"),
            transport=cmap.text("totem.transport", "knet"),
            secure_auth=cmap.text("totem.secauth", "off"),
            ring=ring,
            local=local,
            members=tuple(members),
            shape=_shape(cmap, votes, keys, local, {each.nodeid: each.votes for each in members}),
            other_nodes=tuple((n, names[n]) for n in sorted(names) if n != local.nodeid),
            links=_links(keys),
        )


def read_shape() -> tuple[Shape, bool]:
    """Returns the voters, and whether they have quorum. Unlike the whole view, this needs no new handle."""
    with connected(Cmap) as cmap, connected(Votequorum) as votes:
        keys, local, present = cmap.items("nodelist.node."), votes.info(), {}
        for nodeid in _names_and_votes(keys)[0]:
            with contextlib.suppress(CorosyncNotFound):  # this Corosync has never met the node
                if (info := votes.info(nodeid)).state is NodeState.MEMBER:
                    present[nodeid] = info.votes
        return _shape(cmap, votes, keys, local, present), local.quorate


def _shape(
    cmap: Cmap, votes: Votequorum, keys: dict[str, Value], local: VoteInfo, present: Mapping[int, int]
) -> Shape:
    """``present`` has the votes of each member, by its id."""
    (names, weights), options = _names_and_votes(keys), cmap.items("quorum.")
    voters = tuple(Voter(names[n], weights[n], n in present) for n in sorted(names))
    device = _device(options, votes, local)
    borrowed = sum(max(0, count - weights.get(nodeid, count)) for nodeid, count in present.items())
    # When all nodes are back, Corosync counts the borrowed votes until they are given back, a moment later.
    is_giving_back = borrowed and all(voter.present for voter in voters)
    expected = None if is_giving_back else _expected(local, voters, device)
    return Shape(voters, device, _rules(options), expected, len(_links(keys)), borrowed=borrowed)


def explain_view(view: ClusterView, store: StoreAccess | None = None) -> Explanation:
    """Explain the quorum as Corosync counts it now. ``store`` is the state of /etc/pve."""
    return explain(view.shape, quorate=view.local.quorate, store=store)


def read_store_status(
    etc_pve: Path, wait_s: float = STORE_S
) -> tuple[StoreAccess, bool, dict[str, str], list[str]]:
    """Returns the information from /etc/pve that ``pvecm status`` shows in addition to Corosync's state.

    The result is a tuple of four values:

    1. whether the store is writable, and the reason if it is not;
    2. whether HA has resources;
    3. for each node that refused an edit of corosync.conf, the reason;
    4. the warnings of all nodes, and another warning if nodes run different versions of Kvorum.

    If the store hangs, the call returns after ``wait_s`` seconds.
    """
    result: list[tuple[bytes, bool, NodeVersions]] = []
    thread = threading.Thread(target=lambda: result.extend(_ask_store(etc_pve)), daemon=True)
    thread.start()
    thread.join(wait_s)
    if not result:
        return (
            StoreAccess(False, "the store does not answer; see 'systemctl status pve-cluster'"),
            False,
            {},
            [],
        )
    members, ha, versions = result[0]
    try:
        cluster = json.loads(members)["cluster"]
        access = StoreAccess(bool(cluster["quorate"]), str(cluster.get("reason", "")))
        warnings = [str(warning) for warning in cluster.get("warnings", [])]
        # Without quorum, an upgraded node can't record its new version.
        own = NodeVersion(json.loads(members).get("nodename", ""), True, Advertised(kvorum.__version__))
        versions = NodeVersions([own if each.node == own.node else each for each in versions.nodes])
        if difference := versions.version_mismatch_message():
            warnings.append(difference)
        return access, ha, dict(cluster.get("refused", {})), warnings
    except (ValueError, KeyError, TypeError):
        return StoreAccess(False, "the store has not read the configuration of the cluster yet"), ha, {}, []


def _ask_store(etc_pve: Path) -> list[tuple[bytes, bool, NodeVersions]]:
    try:
        members = (etc_pve / ".members").read_bytes()
    except OSError:
        return []
    versions = _recorded_versions(etc_pve)
    try:
        return [(members, bool((etc_pve / "ha" / "resources.cfg").read_bytes().strip()), versions)]
    except OSError:
        return [(members, False, versions)]


def _recorded_versions(etc_pve: Path) -> NodeVersions:
    """Returns the Kvorum version of each node, online or offline, as last recorded in /etc/pve."""
    versions = []
    for node in sorted(path.name for path in etc_pve.glob("nodes/*")):
        try:
            versions.append(
                NodeVersion(node, True, parse_version_file((etc_pve / version_file_path(node)).read_text()))
            )
        except (OSError, UnicodeDecodeError):
            continue  # the node has not recorded a version yet
    return NodeVersions(tuple(versions))


def status_block(view: ClusterView, now: float) -> str:
    """Returns the text of ``pvecm status``. Scripts parse this text, so its format is fixed.

    ``now`` is in Unix seconds.
    """
    info = view.local
    lines = [
        *_title("Cluster information"),
        f"{'Name:':<17} {view.cluster_name}",
        f"{'Config Version:':<17} {view.config_version}",
        f"{'Transport:':<17} {view.transport}",
        f"{'Secure auth:':<17} {view.secure_auth}",
        "",
        *_title("Quorum information"),
        _row("Date:", time.strftime("%a %b %e %H:%M:%S %Y", time.localtime(now))),
        _row("Quorum provider:", "corosync_votequorum"),
        _row("Nodes:", str(len(view.members))),
        _row("Node ID:", f"0x{info.nodeid:08x}"),
        _row("Ring ID:", str(view.ring)),
        _row("Quorate:", "Yes" if info.quorate else "No"),
        "",
        *_title("Votequorum information"),
        _row("Expected votes:", str(info.expected)),
        _row("Highest expected:", str(info.highest_expected)),
        _row("Total votes:", str(info.total)),
        _row("Quorum:", f"{info.quorum} {' ' if info.quorate else 'Activity blocked'}"),
        _row("Flags:", "".join(f"{name} " for flag, name in _FLAGS if flag in info.flags)),
        "",
        *_membership(view, decimal=False),
    ]
    return "\n".join(lines) + "\n"


def nodes_block(view: ClusterView) -> str:
    """Returns the text of ``pvecm nodes``. Scripts parse this text, so its format is fixed."""
    return "\n" + "\n".join(_membership(view, decimal=True)) + "\n"


def quorum_block(explanation: Explanation, extra: Sequence[str] = (), local_fault: str = "") -> str:
    """Returns the explanation of the quorum, which ``pvecm status`` prints after ``status_block``.

    ``extra`` contains sentences to append. Pass a message in ``local_fault`` if this node lacks quorum
    because of a local fault, such as a lost address. The message replaces the usual advice to start other
    nodes, because starting them would not help.
    """
    sentences = [*explanation.sentences, *extra]
    if local_fault:
        sentences = [local_fault, no_quorum(explanation.present, explanation.needed), *sentences[1:]]
    return "\n".join([*_title("Quorum explained"), *sentences]) + "\n"


def refused_edits(refused: Mapping[str, str]) -> list[str]:
    """Returns a sentence for each refused edit of corosync.conf. ``refused`` maps nodes to reasons."""
    return [
        f"{node}: {reason}; the cluster keeps its present version."
        for node, reason in sorted(refused.items())
    ]


def _membership(view: ClusterView, *, decimal: bool) -> list[str]:
    device = Flag.QDEVICE_REGISTERED in view.local.flags
    lines = _title("Membership information")
    column = f"{'Qdevice':>10} " if device else ""
    lines.append(f"{'Nodeid':>10} {'Votes':>10} {column}Name")
    for node in view.members:
        number = f"{node.nodeid:>10}" if decimal else f"0x{node.nodeid:08x}"
        flags = f"{_device_flags(node.flags):>10} " if device else ""
        local = " (local)" if node.nodeid == view.local.nodeid else ""
        lines.append(f"{number} {node.votes:>10} {flags}{node.name if decimal else node.address}{local}")
    if device:
        number = f"{0:>10}" if decimal else "0x00000000"
        votes = view.shape.device.votes if view.shape.device else 0
        lines.append(f"{number} {votes:>10} {'':>10} {view.local.qdevice_name}")
    return lines


def _device_flags(flags: Flag) -> str:
    """Returns a node's QDevice flags (alive, voting, master wins) in Corosync's abbreviations."""
    if Flag.QDEVICE_REGISTERED not in flags:
        return "NR"
    return ",".join(
        (
            "A" if Flag.QDEVICE_ALIVE in flags else "NA",
            "V" if Flag.QDEVICE_CAST_VOTE in flags else "NV",
            "MW" if Flag.QDEVICE_MASTER_WINS in flags else "NMW",
        )
    )


def _names_and_votes(keys: dict[str, int | float | str | bytes]) -> tuple[dict[int, str], dict[int, int]]:
    names: dict[int, str] = {}
    weights: dict[int, int] = {}
    for key, value in keys.items():
        if key.endswith(".nodeid"):
            stem, nodeid = key.removesuffix(".nodeid"), int(value)
            names[nodeid] = str(keys.get(f"{stem}.name") or keys.get(f"{stem}.ring0_addr") or nodeid)
            weights[nodeid] = int(keys.get(f"{stem}.quorum_votes", 1))
    return names, weights


def _device(
    options: dict[str, int | float | str | bytes], votes: Votequorum, local: VoteInfo
) -> Device | None:
    """Returns the QDevice, or ``None`` if there is none.

    Its votes come from Corosync if corosync-qdevice has registered, and otherwise from the configuration.
    """
    registered = Flag.QDEVICE_REGISTERED in local.flags
    has_vote = registered and Flag.QDEVICE_CAST_VOTE in local.flags
    # A corosync-qdevice that has failed may stay registered after its setup is undone.
    if not has_vote and "quorum.device.model" not in options:
        return None
    model = str(options.get("quorum.device.model", "net"))
    configured_votes = int(options.get("quorum.device.votes", 1))
    return Device(
        _qdevice_votes(votes, configured_votes) if registered else configured_votes,
        has_vote,
        str(options.get(f"quorum.device.{model}.algorithm", "ffsplit")),
        str(options.get(f"quorum.device.{model}.host", "")),
    )


def _qdevice_votes(votes: Votequorum, configured_votes: int) -> int:
    try:
        return votes.info(QDEVICE_NODEID).qdevice_votes
    except CorosyncNotFound:
        return configured_votes


def _rules(options: dict[str, int | float | str | bytes]) -> Rules:
    return Rules.of({key.removeprefix("quorum."): value for key, value in options.items()})


def _expected(local: VoteInfo, voters: tuple[Voter, ...], device: Device | None) -> int | None:
    """Returns Corosync's expected votes, or ``None`` if they equal the sum of the configured votes.

    The two differ after ``pvecm expected``, for example.
    """
    configured = sum(voter.votes for voter in voters) + (device.votes if device else 0)
    return local.expected if local.expected != configured else None


def _links(keys: dict[str, int | float | str | bytes]) -> tuple[int, ...]:
    """Returns the link numbers (0, 1, …) for which any node has an address."""
    return tuple(sorted({int(match[1]) for key in keys if (match := _LINK.search(key))}))


def _title(text: str) -> list[str]:
    return [text, "-" * len(text)]


def _row(label: str, value: str) -> str:
    return f"{label:<18}{value}"


def _require_cluster() -> None:
    if not (node_paths().corosync / "corosync.conf").exists():
        raise KvorumError(
            "Error: Corosync config '/etc/pve/corosync.conf' does not exist - is this node part of a cluster?"
        )
    if reason := removal(Paths.system()):
        raise KvorumError(reason)

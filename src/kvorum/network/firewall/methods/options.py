"""API methods for the firewall's options."""

from __future__ import annotations

from collections.abc import Callable
from typing import Annotated, Literal

from pydantic import Field

from kvorum.api.declaration import Boolean, Fields, NoParameters, TextList
from kvorum.api.declaration.result_schema import TROUBLE
from kvorum.core.guest_types import DEFAULTS_FILE, OLD_DEFAULTS
from kvorum.core.plain_text import stripped
from kvorum.network.firewall import edits, options, rows, stored
from kvorum.network.firewall.changes import refuse_enabling_errors
from kvorum.network.firewall.methods.places import CLUSTER, GUESTS, HOST, Call, WithDigest, at
from kvorum.network.firewall.model import LogLevel
from kvorum.store.edits import Edit
from kvorum.store.file_checks import shown

_Policy = Literal["ACCEPT", "REJECT", "DROP"]


class _Changes(WithDigest):
    delete: TextList = Field((), description="The options to remove.")


class _Policies(_Changes):
    policy_in: _Policy | None = Field(None, description="For incoming packets without a rule; default DROP.")
    policy_out: _Policy | None = Field(
        None, description="For outgoing packets without a rule; default ACCEPT."
    )


class _Logging(_Changes):
    log_level_in: LogLevel | None = Field(None, description="Log the packets that 'policy_in' stops.")
    log_level_out: LogLevel | None = Field(None, description="Log the packets that 'policy_out' stops.")
    ndp: Boolean | None = Field(None, description="Allow IPv6 neighbor discovery; default 1.")


class ClusterChanges(_Policies):
    enable: int | None = Field(
        None,
        ge=0,
        description="1 filters the nodes, and confirms their rules. 0 switches all filters off, also those "
        "of guests. Without the option, only guests are filtered.",
    )
    policy_forward: Literal["ACCEPT", "DROP"] | None = Field(
        None, description="For routed packets without a rule; default ACCEPT."
    )
    log_ratelimit: str | None = Field(
        None, max_length=100, description="The limit for logs; default enable=1,rate=1/second,burst=5."
    )
    ebtables: Boolean | None = Field(None, description="Has no effect: Kvorum uses no ebtables.")


class HostChanges(_Logging):
    enable: Boolean | None = Field(
        None, description="Filter the node's own traffic, if the cluster enables that; default 1."
    )
    log_level_forward: LogLevel | None = Field(
        None, description="Log the packets that 'policy_forward' stops."
    )
    nosmurfs: Boolean | None = Field(None, description="Drop packets from broadcast addresses; default 1.")
    smurf_log_level: LogLevel | None = Field(None, description="Log the packets that 'nosmurfs' drops.")
    tcpflags: Boolean | None = Field(None, description="Drop packets with impossible TCP flags.")
    tcp_flags_log_level: LogLevel | None = Field(None, description="Log the packets that 'tcpflags' drops.")
    protection_synflood: Boolean | None = Field(None, description="Limit each address' new TCP connections.")
    protection_synflood_rate: int | None = Field(None, description="That limit per second; default 200.")
    protection_synflood_burst: int | None = Field(None, description="That limit's burst; default 1000.")
    nf_conntrack_allow_invalid: Boolean | None = Field(None, description="Don't drop invalid packets.")
    nf_conntrack_max: int | None = Field(None, ge=32768, description="The most connections to track.")
    nf_conntrack_tcp_timeout_established: int | None = Field(
        None, ge=7875, description="After how many seconds an idle connection is forgotten."
    )
    nf_conntrack_tcp_timeout_syn_recv: int | None = Field(
        None, ge=30, le=60, description="After how many seconds a half-open connection is forgotten."
    )
    nf_conntrack_helpers: str | None = Field(
        None, max_length=100, description="Has no effect: Kvorum loads no helpers."
    )
    log_nf_conntrack: Boolean | None = Field(None, description="Has no effect: Kvorum logs no connections.")
    nftables: Boolean | None = Field(None, description="Has no effect: Kvorum always uses nftables.")


class GuestChanges(_Policies, _Logging):
    enable: Boolean | None = Field(
        None, description="Filter the network cards, except those with firewall=0."
    )
    dhcp: Boolean | None = Field(None, description="Allow the guest to be a DHCP client; default 1.")
    radv: Boolean | None = Field(None, description="Allow the guest to send router advertisements.")
    macfilter: Boolean | None = Field(None, description="Allow only the card's MAC address; default 1.")
    ipfilter: Boolean | None = Field(None, description="Allow only the guest's known source addresses.")


_ROW, _HIDDEN = {"digest": str, "enable": bool, TROUBLE: str | None}, ("delete",)
ClusterRow = Annotated[
    dict[str, object], Fields({**_ROW, "kvorum-unconfirmed": bool | None}, ClusterChanges, hidden=_HIDDEN)
]
HostRow = Annotated[dict[str, object], Fields(_ROW, HostChanges, hidden=_HIDDEN)]
GuestRow = Annotated[dict[str, object], Fields(_ROW, GuestChanges, hidden=_HIDDEN)]


def _row(call: Call) -> dict[str, object]:
    row = rows.option_values(call.document)
    if problems := call.target.resolved(call.read).problems:
        row[TROUBLE] = "\n".join(f"{call.target.path} {problem}" for problem in shown(problems))
    return row


async def _set(call: Call, p: _Changes, then: Callable[[Edit], None] = lambda edit: None) -> None:
    given = p.model_dump(include={*options.KEYS[call.target.level]}, exclude_none=True)
    texts = {
        key: str(int(value)) if isinstance(value, int) else stripped(value) for key, value in given.items()
    }
    changes = {
        key: "".join(text.split()) if "=" in text else ",".join(text.split())
        for key, text in texts.items()
        if text
    }
    delete = {*p.delete, *(texts.keys() - changes.keys())}
    await call.change(lambda file, _: edits.set_options(file, changes, delete, p.digest), then)
    for key, text in changes.items():
        if sentence := options.without_effect(call.target.level, key, options.OPTIONS[key].parse(text)):
            call.ctx.warnings.append(sentence)


@at([CLUSTER], "GET", "/options")
def get_cluster_options(call: Call, p: NoParameters) -> ClusterRow:
    """Get the firewall's options of the cluster."""
    row = _row(call)
    return (
        {**row, "kvorum-unconfirmed": True} if row["enable"] and not stored.is_armed(call.ctx.store) else row
    )


@at([CLUSTER], "PUT", "/options")
async def set_cluster_options(call: Call, p: ClusterChanges) -> None:
    """Set the firewall's options of the cluster."""
    if not p.enable:
        await _set(call, p)
        return

    def arm(edit: Edit) -> None:
        refuse_enabling_errors(edit, call.target)
        edit.update(stored.CONSENT_FILE, stored.GIVEN)

    await _set(call, p, arm)


@at([HOST], "GET", "/options")
def get_host_options(call: Call, p: NoParameters) -> HostRow:
    """Get the firewall's options of a node."""
    return _row(call)


@at([HOST], "PUT", "/options")
async def set_host_options(call: Call, p: HostChanges) -> None:
    """Set the firewall's options of a node."""
    await _set(call, p, lambda edit: refuse_enabling_errors(edit, call.target))


@at(GUESTS, "GET", "/options")
def get_guest_options(call: Call, p: NoParameters) -> GuestRow:
    """Get the firewall's options of {owner}."""
    return _row(call)


@at(GUESTS, "PUT", "/options")
async def set_guest_options(call: Call, p: GuestChanges) -> None:
    """Set the firewall's options of {owner}."""
    await _set(call, p)
    if p.enable and call.read(DEFAULTS_FILE) == OLD_DEFAULTS:
        if "dhcp" not in options.read(call.document)[0]:  # the previous release would block DHCP
            await _set(call, GuestChanges.model_validate({"dhcp": "1"}))
        call.ctx.warnings.append(
            "until all nodes are upgraded, only cards with firewall=1 are filtered, and only if the "
            "cluster's firewall is enabled"
        )

"""The API methods for a node's status, version, configuration and system report."""

from __future__ import annotations

import re
from typing import Annotated, Literal

import psutil
from pydantic import Field

from kvorum.api.declaration import Command, Context, Fields, LoggedIn, TextList, Where, method
from kvorum.api.declaration.result_schema import Marked
from kvorum.core.error_codes import ErrorCode
from kvorum.core.errors import KvorumError, ParameterError
from kvorum.core.options_file import OptionsFile
from kvorum.guests.lifecycle.start_order import LONGEST_DELAY_S
from kvorum.node import acme_domains, facts, node_config, record, report, wake
from kvorum.node.methods.models import AUDIT, CLUSTER_AUDIT, CLUSTER_MODIFY, POWER, NodePath, Row
from kvorum.node.methods.option_edits import option_edit
from kvorum.node.version import VERSION, Version
from kvorum.store import absences, edit_file
from kvorum.store.cluster_files import ClusterFiles

_TAP = re.compile(r"tap(?P<vmid>\d+)i(?P<card>\d+)")
_ACME_DOMAIN = "A domain of the certificate, and its ACME plugin: DOMAIN[,plugin=NAME][,alias=DOMAIN]."


class ConfigQuery(NodePath):
    property: (
        Literal[
            "acme",
            "acmedomain0",
            "acmedomain1",
            "acmedomain2",
            "acmedomain3",
            "acmedomain4",
            "acmedomain5",
            "ballooning-target",
            "description",
            "startall-onboot-delay",
            "wakeonlan",
        ]
        | None
    ) = Field(
        None,
        description="Return only this option, without the digest. If it is not set, the answer is empty.",
    )


class Config(NodePath):
    acme: str | None = Field(
        None,
        description="The ACME account for the node's certificate, and the domains that the CA validates on "
        "port 80: [account=NAME][,domains=DOMAIN;DOMAIN].",
    )
    acmedomain0: str | None = Field(None, description=_ACME_DOMAIN)
    acmedomain1: str | None = Field(None, description=_ACME_DOMAIN)
    acmedomain2: str | None = Field(None, description=_ACME_DOMAIN)
    acmedomain3: str | None = Field(None, description=_ACME_DOMAIN)
    acmedomain4: str | None = Field(None, description=_ACME_DOMAIN)
    acmedomain5: str | None = Field(None, description=_ACME_DOMAIN)
    ballooning_target: int | None = Field(
        None,
        alias="ballooning-target",
        ge=0,
        le=100,
        description="VMs with a balloon shrink while the node uses more than this percentage of its memory. "
        "Default: 80.",
    )
    startall_onboot_delay: int | None = Field(
        None,
        alias="startall-onboot-delay",
        ge=0,
        le=LONGEST_DELAY_S,
        description="The seconds to wait at boot before the guests with 'onboot' are started.",
    )
    wakeonlan: str | None = Field(
        None,
        description=(
            "The MAC address that wakes this node, and how other nodes send the packet: "
            "MAC[,bind-interface=NAME][,broadcast-address=IP]."
        ),
    )
    description: str | None = Field(None, max_length=65536, description="Notes about the node.")
    delete: TextList = Field(
        (), description="The names of the node's options to remove, separated by commas."
    )
    digest: str | None = Field(
        None, max_length=40, description="Refuse the change if the file no longer has this digest."
    )


NodeStatus = Annotated[
    Row,
    Fields(
        {
            "cpu": float,
            "wait": float,
            "idle": int | None,
            "ksm": {"shared": int},
            "uptime": int,
            "loadavg": list[str],
            "kversion": str,
            "current-kernel": {"sysname": str, "release": str, "version": str, "machine": str},
            "boot-info": {"mode": str, "secureboot": bool | None},
            "cpuinfo": {
                "cpus": int,
                "cores": int,
                "sockets": int,
                "model": str,
                "vendor": str | None,
                "mhz": str,
                "flags": str,
                "hvm": str,
                "user_hz": int,
            },
            "memory": {"total": int, "used": int, "free": int, "available": int},
            "swap": {"total": int, "used": int, "free": int},
            "rootfs": {"total": int, "used": int, "free": int, "avail": int},
            "pveversion": str,
            "kvorum": {"accelerator": str},
        }
    ),
]
"""A node's status. Sizes are in bytes."""


@method("GET", "/nodes/{node}/status", permission=AUDIT, where=Where.NODE)
async def node_status(ctx: Context, p: NodePath) -> NodeStatus:
    """Get a node's uptime, kernel, CPU model, and usage of CPU, memory, swap and root disk."""
    published = record.decode(ctx.store.published(record.KEY).get(ctx.store.node, b""))
    return facts.status(published or facts.Sampler(lambda: "").record)


@method("GET", "/nodes/{node}/version", permission=LoggedIn(), where=Where.NODE)
async def node_version(ctx: Context, p: NodePath) -> Version:
    """Get the API version that a node is compatible with. This is not Kvorum's own version number."""
    return VERSION


@method(
    "GET",
    "/nodes/{node}/subscription",
    permission=LoggedIn(),
    where=Where.NODE,
    commands=(Command("pvesubscription get"),),
)
async def subscription(ctx: Context, p: NodePath) -> Row:
    """Get the fixed subscription status 'notfound'. Kvorum needs no subscription key."""
    return {"status": "notfound", "message": "No subscription key is needed."}


@method("GET", "/nodes/{node}/netstat", permission=AUDIT, where=Where.NODE)
async def netstat(ctx: Context, p: NodePath) -> list[Row]:
    """List the network cards of a node's running VMs, with the bytes received and sent."""
    rows: list[Row] = []
    for name, counters in sorted(psutil.net_io_counters(pernic=True).items()):
        if match := _TAP.fullmatch(name):
            # Bytes that the node sends to a tap device are bytes that the guest receives.
            rows.append(
                {
                    "vmid": match["vmid"],
                    "dev": f"net{match['card']}",
                    "in": str(counters.bytes_sent),
                    "out": str(counters.bytes_recv),
                }
            )
    return rows


@method("GET", "/nodes/{node}/report", permission=AUDIT, where=Where.NODE, protected=True)
async def node_report(ctx: Context, p: NodePath) -> str:
    """Get a text report on a node for support requests.

    It covers versions, cluster members, usage, network interfaces, the main configuration files of the
    cluster, and a list of the node's guests.
    """
    return await report.gather(ctx.store, ctx.service(ClusterFiles))


@method(
    "GET",
    "/nodes/{node}/config",
    permission=CLUSTER_AUDIT,
    where=Where.NODE,
    commands=(Command("pvenode config get"),),
)
async def read_config(ctx: Context, p: ConfigQuery) -> Marked[Row]:
    """Get the options of a node, such as its notes and its MAC address for wake on LAN."""
    file = ctx.store.read(node_config.path(p.node))
    values = node_config.api_options(OptionsFile.parse(file.text if file else ""))
    if p.property is not None:
        return {p.property: values[p.property]} if p.property in values else {}
    return {**values, "digest": file.digest} if file else values


@method(
    "PUT",
    "/nodes/{node}/config",
    permission=CLUSTER_MODIFY,
    where=Where.NODE,
    protected=True,
    commands=(Command("pvenode config set"),),
)
async def set_config(ctx: Context, p: Config) -> None:
    """Change or remove options of a node. Options that you don't name keep their values."""
    changes = p.model_dump(
        by_alias=True, exclude_none=True, exclude={"node", "delete", "digest", "description"}
    )
    change = option_edit(changes, p.delete, p.description)
    node_config.check(changes)
    await edit_file(ctx.store, node_config.path(p.node), change, digest=p.digest, who=ctx.identity.name)
    account = acme_domains.parse({"acme": p.acme}).account if p.acme else ""
    if account and ctx.store.read(f"{acme_domains.ACCOUNT_FOLDER}/{account}") is None:
        ctx.warnings.append(
            f"the ACME account '{account}' does not exist; register it with 'pvenode acme account register'"
        )


@method(
    "POST",
    "/nodes/{node}/wakeonlan",
    permission=POWER,
    protected=True,
    commands=(Command("pvenode wakeonlan", "node"),),
)
async def wakeonlan(ctx: Context, p: NodePath) -> str:
    """Send a wake-on-LAN packet to another node. Returns that node's MAC address.

    The address comes from the node's option 'wakeonlan'. Kvorum does not check whether the node starts.
    A node that sleeps on a schedule then stays on, also if it is awake at the moment.
    """
    absence = absences.read(ctx.store, p.node)
    if absence is not None and absence.back and absence.resumes and ctx.store.membership.is_online(p.node):
        await absences.change(ctx.store, p.node, absences.Absence.kept_on, ctx.identity.name)
        ctx.warnings.append(f"{p.node} is awake, and stays on until you run 'pvenode sleep {p.node}'.")
        return ""
    if p.node == ctx.store.node:
        raise ParameterError(
            {"node": f"'{p.node}' is the node that answered this request, so it is already on"}
        )
    text = node_config.option(ctx.store, p.node, "wakeonlan")
    if not text:
        raise KvorumError(
            f"node '{p.node}' has no MAC address for wake on LAN; while it is on, set the address with "
            f"'pvesh set /nodes/{p.node}/config --wakeonlan MAC'"
        ).because(ErrorCode.NO_WAKE_ADDRESS, node=p.node)
    request = node_config.wake_request(text)
    await wake.send(request, ctx.store.membership.address_of(ctx.store.node))
    return request.mac

"""Creates a node's system report for support requests.

The report is built from data in memory and from small files, without running any command.
"""

from __future__ import annotations

import asyncio
import json
import os
import platform
import time
from pathlib import Path

import kvorum
from kvorum.core.guest_types import GuestType
from kvorum.host_network import kernel as network
from kvorum.node import facts, installed, record
from kvorum.store import Store
from kvorum.store.cluster_files import ClusterFiles


async def gather(store: Store, files: ClusterFiles) -> str:
    """Returns the text of the report. A section that can't be read shows the error instead."""
    membership = store.membership
    members = "".join(
        f"{member.name} (id {member.nodeid}, {member.votes} votes, {member.address}): "
        f"{'online' if member.online else 'offline'}\n"
        for member in membership.members
    )
    published = record.decode(store.published(record.KEY).get(store.node, b""))
    status = facts.status(published or facts.Sampler(lambda: "").record)
    parts = [
        ("time", time.strftime("%Y-%m-%d %H:%M:%S %z\n")),
        ("versions", f"kvorum {kvorum.__version__}, Python {platform.python_version()}\n{_kernel()}\n"),
        ("packages", await asyncio.to_thread(packages)),
        ("cluster", f"{membership.cluster or 'none'}: {membership.reason or 'quorate'}\n{members}"),
        ("status", json.dumps(status, indent=1) + "\n"),
        ("network", await asyncio.to_thread(_network)),
    ]
    parts += [(f"/etc/pve/{path}", text) for path, text in files.report(store)]
    guests = [name for type in GuestType for name in store.names(type.config_folder(store.node))]
    parts.append(("guests", "".join(f"{name}\n" for name in guests)))
    return "\n".join(f"==== {title} ====\n{text}" for title, text in parts)


def packages(status: Path = installed.DPKG) -> str:
    """Returns the versions of the relevant Debian packages, from dpkg's status file."""
    try:
        return "".join(f"{row['Package']} {row['Version']}\n" for row in installed.rows(status))
    except OSError as error:
        return f"unknown: {error.strerror}\n"


def _kernel() -> str:
    uname = os.uname()
    return f"{uname.sysname} {uname.release} {uname.version} {uname.machine}"


def _network() -> str:
    try:
        return "".join(f"{json.dumps(row)}\n" for row in network.rows(network.read()))
    except OSError as error:
        return f"unknown: {error.strerror}\n"

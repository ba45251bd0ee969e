"""Finds out what pvedaemon needs to know about its host before ``build`` can create the services."""

from __future__ import annotations

import asyncio
import logging
import os
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass
from pathlib import Path

from kvorum.api.access import Realm
from kvorum.api.wiring import Host
from kvorum.core.errors import KvorumError
from kvorum.core.host_files import HostFiles
from kvorum.core.paths import Paths
from kvorum.core.systemd import Systemd
from kvorum.guests.qemu.host_resources import HostResources, PlainHostResources, SystemHostResources
from kvorum.guests.vm.machine.accelerator import Accelerator, KvmTest
from kvorum.guests.vm.machine.capabilities import BINARY, find_facts
from kvorum.guests.vm.machine.commandline import NodeFacts
from kvorum.notifications.senders import SENDMAIL
from kvorum.notifications.service import full_name

log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True, kw_only=True)
class Machine(Host):
    """The host, and what its guests run on."""

    resources: HostResources
    facts: NodeFacts
    find_accelerator: Callable[[bool], Awaitable[Accelerator]]


@asynccontextmanager
async def this_machine(node: str, paths: Paths, realms: Sequence[Realm]) -> AsyncIterator[Machine]:
    """Yields the host of this process.

    If the daemon runs as root on an installed node, each guest's QEMU gets its own uid and a systemd scope.
    Otherwise QEMU runs as the same user as the daemon.
    """
    async with AsyncExitStack() as stack:
        installed = paths == Paths.system()
        systemd = await stack.enter_async_context(Systemd()) if installed and os.geteuid() == 0 else None
        resources = SystemHostResources(systemd) if systemd else PlainHostResources()
        kvm_test = KvmTest(BINARY, paths.run / "accelerator.json")
        name = await asyncio.to_thread(full_name, node)
        facts = await _facts(kvm_test)
        yield Machine(
            installed=installed,
            full_name=name,
            realms=realms,
            sendmail=SENDMAIL,
            files=HostFiles(),
            resources=resources,
            facts=facts,
            find_accelerator=kvm_test.find,
            root=Path("/"),
            systemd=systemd,
            has_root=os.geteuid() == 0,
        )


async def _facts(kvm_test: KvmTest) -> NodeFacts:
    """Find out what QEMU supports. Without QEMU the daemon still runs, but starting a guest fails."""
    try:
        facts = await find_facts(kvm_test)
    except KvorumError as error:
        log.error("guests can't run on this node: %s", error)
        return NodeFacts(BINARY, "", "tcg", {}, str(error), remedy="install qemu-system-x86")
    reason = f": {facts.reason}" if facts.reason else ""
    log.info("guests run with %s under QEMU %s%s", facts.accelerator, facts.version, reason)
    return facts

"""Builds a node's services for a test, with the same function as pvedaemon."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import pytest
from command_lines import FACTS

from kvorum.api.access import GeneratedPassword
from kvorum.api.declaration import Peers, Services
from kvorum.core.errors import Unreachable
from kvorum.core.host_files import HostFiles
from kvorum.core.paths import Paths
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.gate import Participant, Participants, Turn
from kvorum.guests.qemu.host_resources import PlainHostResources
from kvorum.guests.vm.machine.accelerator import Accelerator
from kvorum.guests.vm.machine.commandline import NodeFacts
from kvorum.server import pvedaemon
from kvorum.server.build import Daemon, build
from kvorum.server.machine import Machine
from kvorum.store import Store

PASSWORD = "root's password"


class Nobody(Peers):
    """The other nodes, none of which answers."""

    async def call(
        self, node: str, verb: str, path: str, parameters: Mapping[str, object] | None = None,
        *, timeout: float = 10.0,
    ) -> object:  # fmt: skip
        raise Unreachable(f"node '{node}' can't be reached")


def daemon_in(
    root: Path, store: Store, facts: NodeFacts = FACTS, peers: Peers | None = None,
    *, resources: type[PlainHostResources] = PlainHostResources,
) -> Daemon:  # fmt: skip
    """Returns a daemon that keeps all its files below ``root``, and runs QEMU as the test's user."""

    async def find_accelerator(load_module: bool) -> Accelerator:
        now = daemon.services.get(GuestManager).starter.facts  # a test may have replaced the facts
        return Accelerator(now.accelerator, now.reason, now.remedy, now.processor)

    machine = Machine(
        installed=False,
        full_name=store.node,
        realms=[GeneratedPassword(PASSWORD)],
        sendmail=root / "sendmail",
        files=HostFiles(root / "etc"),
        resources=resources(),
        facts=facts,
        find_accelerator=find_accelerator,
        root=root / "host",
    )
    daemon = build(store, Paths.under(root), machine, lambda authentication: peers or Nobody())
    return daemon


def services_in(root: Path, store: Store) -> Services:
    """Returns the services of a daemon whose background work does not run."""
    return daemon_in(root, store).services


def only_tasks_in_pvedaemon(patch: pytest.MonkeyPatch) -> None:
    """Make ``pvedaemon.running`` skip QEMU's probe and all background work except that of the tasks."""

    def with_fewer_parts(*arguments: Any) -> Daemon:
        daemon = build(*arguments)
        return replace(daemon, parts={"tasks": daemon.parts["tasks"]})

    patch.setattr(pvedaemon, "build", with_fewer_parts)
    patch.setattr("kvorum.server.machine.find_facts", AsyncMock(return_value=FACTS))


def substitute[S](services: Services, kind: type[S], fake: S) -> S:
    """Make the API methods use ``fake`` as the service ``kind``. The other services keep the real one."""
    services._by_type[kind] = fake
    return fake


def add_participant(services: Services, participant: Participant) -> None:
    """Give ``participant`` the first say in the operations on guests."""
    participants = services.get(Participants)
    participants._ranks.insert(0, Turn.NODE)
    participants._items.insert(0, participant)

"""Sets up and removes the QDevice, step by step, and undoes a setup that failed.

A setup is complete if corosync.conf has the quorum device and the store has the certificates for QNetd. Each
node watches the store and configures itself to match (``follower.py``). So to undo a setup, this module only
has to change the store.
"""

from __future__ import annotations

import asyncio
import base64
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from typing import Protocol, TypeVar

from kvorum.cluster.qdevice.certificate import AUTHORITY_FILE, BUNDLE_FILE, Bundle, Request, Signed
from kvorum.cluster.qdevice.device import QNETD_PORT, Device, with_device, without_device
from kvorum.cluster.qdevice.follower import bundle_in
from kvorum.cluster.qdevice.store_changes import (
    CONFIGURATION,
    configuration,
    deletions,
    edit_configuration,
    transact,
    until_written,
    wait_quorate,
)
from kvorum.cluster.saga import Journal, Plan, State, Step, carry_out, interrupted
from kvorum.core.errors import Conflict, DeadlineExceeded, KvorumError, NoQuorum
from kvorum.corosync import Configuration, judge
from kvorum.interface import Peers
from kvorum.store import Operation, Store, Write

HOST_KEY_FILE = "priv/qdevice/hostkey"
VOTE_S = 30.0
QUORUM_S = 60.0
FOLLOW_S = 60.0
INSTALL_S = 330.0
Log = Callable[[str], None]
S = TypeVar("S", "_Setup", "_Removal")


class Vote(Protocol):
    """The state of Corosync and its QDevice on this node."""

    async def wait_for_version(self, version: int) -> list[str]:
        """Wait a limited time for all online nodes to run this version of corosync.conf.

        Returns the nodes that still don't run it.
        """
        ...

    async def has_device_vote(self) -> bool:
        """Returns whether this node has the QDevice's vote now."""
        ...

    async def state(self) -> str:
        """Returns the state of corosync-qdevice's connection, for an error message."""
        ...


class Host(Protocol):
    """The machine that runs QNetd."""

    async def prepare(self) -> None:
        """Make sure that corosync-qnetd is installed and running on the machine."""
        ...

    async def sign(self, request: Request) -> Signed:
        """Have QNetd's CA sign the cluster's certificate request."""
        ...


@dataclass(frozen=True, slots=True)
class Changer:
    """Holds what this node needs to set up or remove the QDevice, such as the store and the journal."""

    store: Store
    peers: Peers
    journal: Journal
    vote: Vote
    change_lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    """Held while a setup or removal is carried out, finished or undone."""
    change_ended: asyncio.Event = field(default_factory=asyncio.Event)
    """Set when a setup or removal has ended, successfully or not.

    The event triggers ``recover``, because a failure may have left steps to finish or undo.
    """

    @asynccontextmanager
    async def exclusive(self) -> AsyncIterator[None]:
        """Allow only one setup or removal on this node at a time."""
        async with self.change_lock:
            try:
                yield
            finally:
                self.change_ended.set()

    def online_nodes(self) -> list[str]:
        """Returns the nodes that are online."""
        return sorted(self.store.membership.online)

    def check_idle(self) -> None:
        """Raise ``Conflict`` while this node carries out another change of the QDevice."""
        if self.journal.load() is not None:
            raise Conflict(
                "the QDevice is already being set up or removed on this node; wait until that task has "
                "ended (or is undone, after a restart of pvedaemon)"
            )

    async def follow(self) -> None:
        """Make every online node apply the store's QDevice settings."""
        await self.call_on_all_nodes("follow", {}, FOLLOW_S)

    async def call_on_all_nodes(
        self, action: str, parameters: dict[str, object], timeout: float
    ) -> dict[str, object]:
        """Call a QDevice API method on every online node, and return the answers by node name.

        If a call fails, raises the first error, with the node's name in its message.
        """

        async def call_node(node: str) -> object:
            path = f"/kvorum/nodes/{node}/qdevice/{action}"
            try:
                return await self.peers.call(node, "POST", path, parameters, timeout=timeout)
            except KvorumError as error:
                raise KvorumError(f"{node}: {error}") from error

        nodes = self.online_nodes()
        answers = await asyncio.gather(*(call_node(node) for node in nodes), return_exceptions=True)
        for answer in answers:
            if isinstance(answer, BaseException):
                raise answer
        return dict(zip(nodes, answers, strict=True))


async def setup(
    changer: Changer,
    host: Host,
    device: Device,
    known_host: str,
    install: bool,
    log: Log,
    request: Request | None = None,
) -> None:
    """Set up the QDevice. If a step fails, undo the setup and raise ``SequenceFailed``.

    ``known_host`` identifies the SSH host key of the QDevice's server, in the form "SERVER FINGERPRINT". A
    non-empty value is saved for the next setup.

    In a manual setup, the server has already signed a certificate request, which is passed as ``request``.
    """
    changer.check_idle()
    old = bundle_in(changer.store)
    file = changer.store.read(CONFIGURATION)
    notes = {
        "old": _encode_bundle(old) if old else "",
        "configuration": file.text if file and Configuration.read(file.text).device else "",
    }
    steps = _Setup(changer, notes, host, log, device, known_host, install, request)
    async with changer.exclusive():
        await carry_out(SETUP, steps, changer.journal, notes, log)


async def remove(changer: Changer, log: Log, *, force: bool = False) -> None:
    """Remove the QDevice. If the removal fails, undo it and raise ``SequenceFailed``."""
    changer.check_idle()
    notes = {"force": "yes" if force else ""}
    async with changer.exclusive():
        await carry_out(REMOVE, _Removal(changer, notes, log), changer.journal, notes, log)


async def recover(changer: Changer, log: Log) -> None:
    """Finish or undo an interrupted setup or removal, if there is one.

    The cause of the interruption may be a failed step or a stop of pvedaemon.
    """
    async with changer.change_lock:
        unfinished = changer.journal.load()
        if unfinished is None:
            return
        kind, state, notes = unfinished
        await wait_quorate(changer.store)
        if kind == SETUP.kind:
            await _resume(SETUP, _Setup(changer, notes, _NoHost(), log), state)
        else:
            await _resume(REMOVE, _Removal(changer, notes, log), state)


async def _resume(plan: Plan[S], steps: S, state: State) -> None:
    state = interrupted(
        plan, state, f"the {plan.kind} of the QDevice was interrupted, because pvedaemon ended"
    )
    action = "undoing it" if state.failure else "continuing it"
    steps.log(f"found an unfinished {plan.kind} of the QDevice; {action}")
    await carry_out(plan, steps, steps.changer.journal, steps.notes, steps.log, state)


@dataclass
class _Setup:
    """Sets up the QDevice. The plan ``SETUP`` calls these methods step by step.

    ``device`` is ``None`` while ``recover`` finishes or undoes an interrupted setup.
    """

    changer: Changer
    notes: dict[str, str]
    host: Host
    log: Log
    device: Device | None = None
    known_host: str = ""
    install: bool = False
    request: Request | None = None

    @property
    def required_device(self) -> Device:
        if self.device is None:
            raise KvorumError("the settings of the interrupted setup are lost; start the setup again")
        return self.device

    async def prepare_host(self) -> None:
        await self.host.prepare()

    async def install_nodes(self) -> None:
        if self.install:
            await self.changer.call_on_all_nodes("install", {}, INSTALL_S)

    async def sign(self) -> None:
        request = self.request or Request.make(configuration(self.changer.store)[1].cluster_name)
        self.notes["new"] = _encode_bundle(request.bundle(await self.host.sign(request)))

    async def check_reachable(self) -> None:
        address = self.required_device.address
        answers = await self.changer.call_on_all_nodes("check", {"address": address}, FOLLOW_S)
        failed = [
            f"{node} ({answer['way']})"
            for node, answer in answers.items()
            if isinstance(answer, dict) and answer.get("way")
        ]
        if failed:
            raise KvorumError(
                f"{', '.join(failed)} can't reach QNetd at {address}, port {QNETD_PORT}; open TCP port "
                f"{QNETD_PORT} in the firewalls there and in between"
            )

    async def write_certificates(self) -> None:
        new = _decode_bundle(self.notes["new"])
        operations = [Write(AUTHORITY_FILE, new.authority), Write(BUNDLE_FILE, new.pair)]
        await transact(self.changer.store, operations)

    async def restore_certificates(self) -> None:
        await until_written(self.changer.store, self.log, self._restore_certificates)

    async def _restore_certificates(self) -> None:
        if not self._is_ours():
            return
        if self.notes["old"]:
            old = _decode_bundle(self.notes["old"])
            operations: list[Operation] = [
                Write(AUTHORITY_FILE, old.authority),
                Write(BUNDLE_FILE, old.pair),
            ]
        else:
            operations = deletions(self.changer.store, (AUTHORITY_FILE, BUNDLE_FILE))
        await transact(self.changer.store, operations)

    async def write_device(self) -> None:
        """Wait for quorum, then write the device to corosync.conf.

        The wait is needed when an existing QDevice is set up again. In that case, the previous step has
        restarted corosync-qdevice. A cluster that depends on the QDevice's vote has no quorum until that
        daemon is back.
        """

        async def write() -> None:
            version = await edit_configuration(
                self.changer.store, lambda old: with_device(old, self.required_device)
            )
            self.notes["version"] = str(version)

        try:
            async with asyncio.timeout(QUORUM_S):
                await until_written(self.changer.store, self.log, write)
        except TimeoutError:
            raise NoQuorum(
                f"no quorum within {QUORUM_S:g} s: {self.changer.store.membership.reason}"
            ) from None

    async def restore_device(self) -> None:
        await until_written(self.changer.store, self.log, self._restore_device)

    async def _restore_device(self) -> None:
        if not self._is_ours():
            return
        text = self.notes["configuration"]
        former = Configuration.read(text) if text else None
        version = await edit_configuration(
            self.changer.store, lambda current: _with_former_device(current, former)
        )
        await self.changer.vote.wait_for_version(version)

    def _is_ours(self) -> bool:
        """Returns whether the QDevice certificates in the store are the ones that this setup has made."""
        stored = bundle_in(self.changer.store)
        return stored is not None and self.notes.get("new") == _encode_bundle(stored)

    async def follow(self) -> None:
        await self.changer.follow()

    async def await_corosync(self) -> None:
        await _await_corosync(self.changer, int(self.notes["version"]))

    async def await_vote(self) -> None:
        loop = asyncio.get_running_loop()
        deadline = loop.time() + VOTE_S
        while not await self.changer.vote.has_device_vote():
            if loop.time() > deadline:
                state = await self.changer.vote.state()
                raise DeadlineExceeded(f"the QDevice did not vote within {VOTE_S:g} s: {state}")
            await asyncio.sleep(0.1)  # ends at the vote or at the deadline

    async def save_host_key(self) -> None:
        if self.device is None or not self.known_host:
            return
        line = f"{self.known_host}\n".encode()
        try:
            await transact(self.changer.store, [Write(HOST_KEY_FILE, line)])
        except KvorumError as error:
            self.log(f"the SSH host key could not be saved, so a later setup asks for it again: {error}")


SETUP = Plan(
    "setup",
    (
        Step("install corosync-qnetd on the QDevice's host", _Setup.prepare_host),
        Step("install corosync-qdevice on the nodes", _Setup.install_nodes),
        Step("have QNetd sign the cluster's certificate", _Setup.sign),
        Step("check that every node reaches QNetd", _Setup.check_reachable),
        Step("write the certificates to the store", _Setup.write_certificates, _Setup.restore_certificates),
        Step("import the certificates on every node", _Setup.follow),
        Step("write the quorum device to corosync.conf", _Setup.write_device, _Setup.restore_device),
        Step("wait for corosync on every node", _Setup.await_corosync),
        Step("start corosync-qdevice on every node", _Setup.follow),
        Step("wait for the QDevice's vote", _Setup.await_vote),
        Step("remember the QDevice's host", _Setup.save_host_key),
    ),
    commit="remember the QDevice's host",
)


@dataclass(frozen=True, slots=True)
class _Removal:
    """Removes the QDevice. The plan ``REMOVE`` calls these methods step by step.

    Once the QDevice is removed from corosync.conf, the removal can't fail any more. If a node does not
    answer, that node completes its part of the removal when it is back.
    """

    changer: Changer
    notes: dict[str, str]
    log: Log

    async def remove_from_config(self) -> None:
        def remove_device(old: Configuration) -> Configuration:
            new = without_device(old)
            online_ids = {node.nodeid for node in old.nodes if node.name in self.changer.online_nodes()}
            verdict = judge(old, new.text, online_ids) if new is not old else None
            if verdict and verdict.errors and not self.notes["force"]:
                raise Conflict("; ".join(verdict.errors))
            return new

        self.notes["version"] = str(await edit_configuration(self.changer.store, remove_device))

    async def await_corosync(self) -> None:
        lagging = await self.changer.vote.wait_for_version(int(self.notes["version"]))
        if lagging:
            self.log(
                f"corosync on {', '.join(lagging)} does not run the new configuration yet; "
                "it will do so later"
            )

    async def follow(self) -> None:
        try:
            await self.changer.follow()
        except KvorumError as error:
            self.log(f"{error}; the node completes this when it is back")

    async def remove_certificates(self) -> None:
        store = self.changer.store
        files = (AUTHORITY_FILE, BUNDLE_FILE)
        await until_written(store, self.log, lambda: transact(store, deletions(store, files)))


REMOVE = Plan(
    "remove",
    (
        Step("take the quorum device out of corosync.conf", _Removal.remove_from_config),
        Step("wait for corosync on every node", _Removal.await_corosync),
        Step("stop corosync-qdevice on every node", _Removal.follow),
        Step("remove the certificates from the store", _Removal.remove_certificates),
        Step("clean the nodes up", _Removal.follow),
    ),
    commit="wait for corosync on every node",
)


class _NoHost:
    """Stands in for QNetd's host during recovery, when the SSH connection is gone. Every call fails."""

    async def prepare(self) -> None:
        raise KvorumError("the setup was interrupted before QNetd was ready")

    async def sign(self, request: Request) -> Signed:
        raise KvorumError("the setup was interrupted before QNetd signed the certificate")


def _with_former_device(current: Configuration, former: Configuration | None) -> Configuration:
    """Returns the configuration ``current`` with its quorum device restored from ``former``.

    If ``former`` is ``None`` or has no device, the result has no device either.
    """
    quorum = former.document.section("quorum") if former else None
    section = quorum.section("device") if quorum else None
    if section is None:
        return without_device(current)
    current_quorum = current.document.section("quorum")
    old = current_quorum.section("device") if current_quorum else None
    if current_quorum is None or old is None or old == section:
        return current
    new = current_quorum.with_section(section, instead_of=old)
    return Configuration.of(current.document.with_section(new, instead_of=current_quorum)).bumped()


async def _await_corosync(changer: Changer, version: int) -> None:
    lagging = await changer.vote.wait_for_version(version)
    if lagging:
        raise DeadlineExceeded(
            f"corosync on {', '.join(lagging)} does not run the new configuration; "
            "see 'journalctl -u pvedaemon' there"
        )


def _encode_bundle(bundle: Bundle) -> str:
    return f"{base64.b64encode(bundle.authority).decode()}.{base64.b64encode(bundle.pair).decode()}"


def _decode_bundle(text: str) -> Bundle:
    authority, _, pair = text.partition(".")
    return Bundle(base64.b64decode(authority), base64.b64decode(pair))

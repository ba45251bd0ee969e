"""Sets up the QDevice, step by step, and undoes a setup that failed.

A setup is complete if corosync.conf has the quorum device and the store has the certificates for QNetd. Each
node watches the store and configures itself to match (``follower.py``). So to undo a setup, this module only
has to change the store.
"""

from __future__ import annotations

import asyncio
import base64
from dataclasses import dataclass
from typing import Protocol

from kvorum.cluster.qdevice.certificate import AUTHORITY_FILE, BUNDLE_FILE, Bundle, Request, Signed
from kvorum.cluster.qdevice.changer import FOLLOW_S, Changer, Log
from kvorum.cluster.qdevice.device import QNETD_PORT, Device, with_device, without_device
from kvorum.cluster.qdevice.follower import bundle_in
from kvorum.cluster.qdevice.store_changes import (
    CONFIGURATION,
    configuration,
    deletions,
    edit_configuration,
    transact,
    until_written,
)
from kvorum.cluster.saga import Plan, Step, carry_out
from kvorum.core.errors import DeadlineExceeded, KvorumError, NoQuorum
from kvorum.core.reconciler import until
from kvorum.store import Operation, Write
from kvorum.store.corosync import Configuration

HOST_KEY_FILE = "priv/qdevice/hostkey"
VOTE_S = 30.0
QUORUM_S = 60.0
INSTALL_S = 330.0


class Host(Protocol):
    """The machine that runs QNetd."""

    async def prepare(self) -> None:
        """Make sure that corosync-qnetd is installed and running on the machine."""
        ...

    async def sign(self, request: Request) -> Signed:
        """Have QNetd's CA sign the cluster's certificate request."""
        ...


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
    steps = SetupSteps(changer, notes, host, log, device, known_host, install, request)
    async with changer.exclusive():
        await carry_out(SETUP, steps, changer.journal, notes, log)


@dataclass
class SetupSteps:
    """Sets up the QDevice. The plan ``SETUP`` calls these methods step by step.

    ``device`` is ``None`` while ``recovery.recover`` finishes or undoes an interrupted setup.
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
        try:
            await until(self.changer.vote.has_device_vote, every_s=0.1, within_s=VOTE_S)
        except TimeoutError:
            state = await self.changer.vote.state()
            raise DeadlineExceeded(f"the QDevice did not vote within {VOTE_S:g} s: {state}") from None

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
        Step("install corosync-qnetd on the QDevice's host", SetupSteps.prepare_host),
        Step("install corosync-qdevice on the nodes", SetupSteps.install_nodes),
        Step("have QNetd sign the cluster's certificate", SetupSteps.sign),
        Step("check that every node reaches QNetd", SetupSteps.check_reachable),
        Step(
            "write the certificates to the store",
            SetupSteps.write_certificates,
            SetupSteps.restore_certificates,
        ),
        Step("import the certificates on every node", SetupSteps.follow),
        Step("write the quorum device to corosync.conf", SetupSteps.write_device, SetupSteps.restore_device),
        Step("wait for corosync on every node", SetupSteps.await_corosync),
        Step("start corosync-qdevice on every node", SetupSteps.follow),
        Step("wait for the QDevice's vote", SetupSteps.await_vote),
        Step("remember the QDevice's host", SetupSteps.save_host_key),
    ),
    commit="remember the QDevice's host",
)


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

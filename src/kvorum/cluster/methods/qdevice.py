"""API methods that set up, remove and show the QDevice. Some are internal calls between nodes."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator
from functools import partial
from typing import Literal, TypedDict

from pydantic import Field, JsonValue

from kvorum.api.declaration import (
    ROOT,
    Boolean,
    Command,
    Context,
    NodeName,
    NodeOnly,
    NoParameters,
    Parameters,
    Privilege,
    RootOnly,
    TaskLog,
    Where,
    Work,
    method,
)
from kvorum.cluster.join.create_join import Cluster
from kvorum.cluster.methods.models import configured
from kvorum.cluster.methods.votes import Votes, change_votes
from kvorum.cluster.qdevice import status
from kvorum.cluster.qdevice.by_hand import (
    REQUEST_FILE,
    HostByHand,
    instructions,
    keep_request,
    kept_request,
)
from kvorum.cluster.qdevice.certificate import Request, Signed, parse_signed
from kvorum.cluster.qdevice.changer import Changer
from kvorum.cluster.qdevice.device import (
    QNETD_PORT,
    Device,
    HeuristicsMode,
    advice,
    check_setup,
    choose_algorithm_and_votes,
    votes_to_reset,
)
from kvorum.cluster.qdevice.follower import DeviceFollower, DeviceState
from kvorum.cluster.qdevice.local import LocalDevice, cannot_run
from kvorum.cluster.qdevice.qnetd import QnetdHost
from kvorum.cluster.qdevice.removal import remove
from kvorum.cluster.qdevice.secure_shell import PORT, SecureShell, changed_key, host_key
from kvorum.cluster.qdevice.setup import HOST_KEY_FILE, Host, setup
from kvorum.cluster.status.qdevice_guests import guest_at
from kvorum.core.error_codes import CodedWarning, ErrorCode
from kvorum.core.errors import Conflict, KvorumError, NoQuorum, ParameterError
from kvorum.core.task_lines import result
from kvorum.store import Store

_NODE = "/kvorum/nodes/{node}/qdevice"
_BY_HAND: list[JsonValue] = ["manual", "answer"]


class HostAddress(Parameters):
    address: str = Field(
        pattern=r"^[A-Za-z0-9][A-Za-z0-9.:-]*$",
        max_length=253,
        description="The name or IP address of the machine outside the cluster that runs corosync-qnetd.",
    )


class SshHost(HostAddress):
    ssh_port: int = Field(
        PORT,
        alias="ssh-port",
        ge=1,
        le=65535,
        description="The port of the machine's SSH server.",
    )


class Setup(SshHost):
    password: str | None = Field(
        None,
        max_length=128,
        description="The root password of the QNetd machine.",
        json_schema_extra={
            "ask": "Please enter the password of root@{address}: ",
            "unless": ["key", *_BY_HAND],
        },
    )
    key: str | None = Field(
        None, pattern="^/", description="The path of a private SSH key on this node, instead of the password."
    )
    hostkey: str | None = Field(
        None,
        pattern="^SHA256:[A-Za-z0-9+/]{43}$",
        description=(
            "The fingerprint that the machine's SSH host key must have, as SHA256:…. Default: the one that "
            "the last setup saved for this machine."
        ),
        json_schema_extra={
            "confirm": {
                "method": "GET /kvorum/cluster/qdevice/hostkey",
                "given": ["address", "ssh-port"],
                "show": "The authenticity of host '{address}' can't be established.\n"
                "Its SSH host key's fingerprint is {value}.",
                "ask": "Are you sure you want to continue connecting (yes/no)? ",
            },
            "unless": _BY_HAND,
        },
    )
    algorithm: Literal["ffsplit", "lms"] | None = Field(
        None,
        description=(
            "How the QDevice votes: with one vote (ffsplit), or with enough votes for the last remaining "
            "node to keep quorum (lms). Default: ffsplit for an even number of nodes, lms for an odd one."
        ),
    )
    heuristics: str = Field(
        "",
        max_length=1024,
        pattern=r"^(/[^\n{}]+)?$",
        description=(
            "A command, with its absolute path. If the cluster splits, QNetd prefers the partition in which "
            "the command succeeds."
        ),
    )
    heuristics_mode: HeuristicsMode = Field(
        "on",
        alias="heuristics-mode",
        description=(
            "When to run the heuristics command: regularly and when the membership changes (on), or only "
            "when it changes (sync)."
        ),
    )
    install: Boolean = Field(
        False,
        description=(
            "Install corosync-qnetd on the machine and corosync-qdevice on the nodes if they are missing."
        ),
    )
    force: Boolean = Field(
        False, description="Continue even if there is already a QDevice, or if nodes are offline."
    )
    manual: Boolean = Field(False, description="Don't use SSH: print the commands to run on the machine.")
    answer: str | None = Field(
        None, description="The output of the last command that 'manual' printed. It completes a manual setup."
    )


class Removal(Parameters):
    force: Boolean = Field(
        False, description="Remove the QDevice even if the nodes that are online then lose quorum."
    )


class OnNode(Parameters):
    node: NodeName


class CheckNode(OnNode):
    address: str = Field(
        max_length=253,
        description="The name or IP address of the QNetd machine that the node must be able to reach.",
    )
    heuristics: str = Field(
        "", max_length=1024, description="The heuristics command that the node must be able to run."
    )


class Checked(TypedDict):
    """Whether a node is ready for the QDevice."""

    installed: bool
    way: str
    command: str
    """Why the node can't run the heuristics command, or "" if it can."""


@method(
    "GET",
    "/cluster/config/qdevice",
    permission=Privilege("/", "Sys.Audit"),
    protected=True,
    commands=(Command("pvecm qdevice status"),),
)
async def device_status(ctx: Context, p: NoParameters) -> dict[str, str]:
    """Get what corosync-qdevice on this node reports about its connection to the QDevice. The answer is empty
    if the cluster has no QDevice.
    """
    file = ctx.store.read("corosync.conf")
    if file is None or configured(ctx.store)[1].device is None:
        return {}
    try:
        return dict(await status.ask())
    except KvorumError as error:
        return {"State": str(error)}


@method("GET", "/kvorum/cluster/qdevice/hostkey", permission=RootOnly(), protected=True)
async def shown_host_key(ctx: Context, p: SshHost) -> str:
    """Get the fingerprint of a machine's SSH host key. Before you set up a QDevice on that machine, check
    that the machine itself shows the same fingerprint.
    """
    fingerprint = await host_key(p.address, p.ssh_port)
    _is_saved_host_key(ctx.store, _server(p), fingerprint)
    return fingerprint


@method(
    "POST",
    "/kvorum/cluster/qdevice",
    permission=RootOnly(),
    protected=True,
    task=True,
    commands=(Command("pvecm qdevice setup", "address"),),
)
async def set_up(ctx: Context, p: Setup) -> Work:
    """Set up a QDevice, which gives the cluster an extra vote from another machine.

    That machine runs corosync-qnetd, and is set up over SSH.
    """
    changer, cluster = ctx.service(Changer), ctx.service(Cluster)
    request_file = cluster.paths.state / REQUEST_FILE
    _, configuration = configured(ctx.store)
    if not ctx.store.membership.quorate:
        raise NoQuorum(f"no quorum, so no QDevice can be set up: {ctx.store.membership.reason}")
    warnings = check_setup(configuration, p.address, changer.online_nodes(), force=p.force)
    if p.manual:
        request = Request.make(configuration.cluster_name)
        keep_request(request_file, p.address, request)

        async def explain(log: TaskLog) -> None:
            for line in instructions(p.address, request, _options(p)):
                log.line(line)

        return Work("qdevicemanual", p.address, explain)
    algorithm, votes = choose_algorithm_and_votes(configuration, p.algorithm)
    warnings += advice(configuration, algorithm)
    if votes_to_reset(configuration, algorithm) and len(changer.online_nodes()) < len(configuration.nodes):
        raise Conflict(
            "the QDevice needs one vote for each node; start all nodes, so that the setup can change that"
        )
    await _check_nodes(changer, p)
    device = Device(p.address, algorithm, votes, p.heuristics, p.heuristics_mode)
    if p.answer is not None:
        by_hand = HostByHand(kept_request(request_file, p.address), parse_signed(p.answer))
        warnings += await _guest_warning(ctx.store, p.address)

        async def finish(log: TaskLog) -> None:
            await _run_setup(changer, by_hand, device, "", p.install, warnings, log)
            request_file.unlink(missing_ok=True)

        return Work("qdevicesetup", p.address, finish)
    expected_key = await _expected_host_key(ctx.store, p)
    login = partial(SecureShell, p.address, expected_key, password=p.password, key=p.key, port=p.ssh_port)
    async with login() as shell:
        await _check_host(QnetdHost(shell), configuration.cluster_name, p)
    warnings += await _guest_warning(
        ctx.store, p.address
    )  # after the SSH connection, the kernel's neighbour table has the host's MAC address

    async def run(log: TaskLog) -> None:
        async with login() as shell:
            host = _SshQnetdHost(QnetdHost(shell), p.install)
            await _run_setup(changer, host, device, f"{_server(p)} {expected_key}", p.install, warnings, log)

    return Work("qdevicesetup", p.address, run)


@method(
    "DELETE",
    "/kvorum/cluster/qdevice",
    permission=RootOnly(),
    protected=True,
    task=True,
    commands=(Command("pvecm qdevice remove"),),
)
async def remove_device(ctx: Context, p: Removal) -> Work:
    """Remove the QDevice. Votes and quorum change at once. Nothing is changed on the QNetd machine."""
    changer = ctx.service(Changer)
    _, configuration = configured(ctx.store)
    if configuration.device is None:
        raise Conflict("this cluster has no QDevice")
    if not ctx.store.membership.quorate:
        raise NoQuorum(f"no quorum, so the QDevice can't be removed: {ctx.store.membership.reason}")

    async def run(log: TaskLog) -> None:
        await remove(changer, log.line, force=p.force)
        _, new_config = configured(ctx.store)
        if len(new_config.nodes) == 2:
            text = "two nodes without a third vote remain: if one of them fails, nothing can be changed"
            log.warn(CodedWarning(text, ErrorCode.THIRD_VOTE_REMOVED.cause()))
        log.line(result(f"removed the QDevice: {new_config.total_votes} votes, quorum {new_config.quorum}"))

    return Work("qdeviceremove", "", run)


@method("POST", f"{_NODE}/check", permission=NodeOnly(), where=Where.NODE, protected=True)
async def check_node(ctx: Context, p: CheckNode) -> Checked:
    """Check that the node has corosync-qdevice, reaches QNetd, and can run the heuristics command."""
    device = ctx.service(LocalDevice)
    return Checked(
        installed=device.installed(),
        way=await device.connection_problem(p.address, QNETD_PORT),
        command=cannot_run(p.heuristics),
    )


@method("POST", f"{_NODE}/install", permission=NodeOnly(), where=Where.NODE, protected=True)
async def install_on_node(ctx: Context, p: OnNode) -> None:
    """Install corosync-qdevice on the node if it is missing."""
    device = ctx.service(LocalDevice)
    if not device.installed():
        await device.install()


@method("POST", f"{_NODE}/follow", permission=NodeOnly(), where=Where.NODE, protected=True)
async def follow_on_node(ctx: Context, p: OnNode) -> DeviceState:
    """Apply the store's QDevice settings on the node now."""
    return await ctx.service(DeviceFollower).apply_now()


class _SshQnetdHost:
    """The QNetd host, reached over SSH."""

    def __init__(self, host: QnetdHost, install: bool) -> None:
        self._host, self._install = host, install

    async def prepare(self) -> None:
        if self._install and not await self._host.installed():
            await self._host.install()
        await self._host.start()

    async def sign(self, request: Request) -> Signed:
        return await self._host.sign(request)


def _options(p: Setup) -> list[str]:
    """Returns the options of this request in command-line form.

    To finish a manual setup, the admin must pass the same options to ``pvecm qdevice setup --answer``.
    """
    options: list[str] = []
    if p.algorithm:
        options += ["--algorithm", p.algorithm]
    if p.heuristics:
        options += ["--heuristics", p.heuristics, "--heuristics-mode", p.heuristics_mode]
    if p.install:
        options.append("--install")
    if p.force:
        options.append("--force")
    return options


async def _run_setup(
    changer: Changer,
    host: Host,
    device: Device,
    known_host: str,
    install: bool,
    warnings: list[str],
    log: TaskLog,
) -> None:
    for warning in warnings:
        log.warn(warning)
    request = host.request if isinstance(host, HostByHand) else None
    changer.check_idle()
    async with _one_vote_each(changer.store, device, log):
        await setup(changer, host, device, known_host, install, log.line, request)
    _, config = configured(changer.store)
    log.line(
        result(f"the QDevice at {device.address} votes: {config.total_votes} votes, quorum {config.quorum}")
    )


@contextlib.asynccontextmanager
async def _one_vote_each(store: Store, device: Device, log: TaskLog) -> AsyncIterator[None]:
    """Give each node one vote if the algorithm needs that. If the block fails, they get their votes back."""
    former = votes_to_reset(configured(store)[1], device.algorithm)

    async def restore() -> None:
        for node, votes in former.items():
            try:
                await change_votes(store, Votes(node=node, votes=votes, force=False), ROOT, log)
            except KvorumError as error:
                log.warn(f"{node} has not got its {votes} votes back: {error}")

    try:
        for node, votes in former.items():
            log.line(f"{node} has {votes} votes, but the QDevice needs one vote for each node")
            await change_votes(store, Votes(node=node, votes=1, force=False), ROOT, log)
        yield
    except BaseException:
        await asyncio.shield(restore())
        raise


async def _check_nodes(changer: Changer, p: Setup) -> None:
    parameters: dict[str, object] = {"address": p.address, "heuristics": p.heuristics}
    answers = await changer.call_on_all_nodes("check", parameters, 30.0)
    missing = [n for n, a in answers.items() if isinstance(a, dict) and not a.get("installed")]
    if missing and not p.install:
        raise Conflict(
            f"corosync-qdevice is missing on {', '.join(missing)}; run 'apt install corosync-qdevice' "
            "there, or repeat with --install"
        )
    failing = [f"{n}: {a['command']}" for n, a in answers.items() if isinstance(a, dict) and a.get("command")]
    if failing:
        raise ParameterError({"heuristics": f"the command can't run on every node: {'; '.join(failing)}"})


async def _check_host(host: QnetdHost, cluster: str, p: Setup) -> None:
    if not await host.installed():
        if p.install:
            return
        raise Conflict(
            f"corosync-qnetd is missing on {p.address}; run 'apt install corosync-qnetd' there, or "
            "repeat with --install"
        )
    await host.check_startable()
    node_count = await host.count_connected_nodes(cluster)
    if node_count and not p.force:
        raise Conflict(
            f"QNetd at {p.address} already serves {node_count} nodes of a cluster named '{cluster}', and it "
            "distinguishes clusters by name; use another machine, or --force if these are the nodes of "
            "this cluster"
        )


async def _expected_host_key(store: Store, p: Setup) -> str:
    """Returns the fingerprint that the QNetd host's SSH key must have.

    This is the parameter ``hostkey``, or else the fingerprint that the last setup saved. If there is neither,
    raises ``ParameterError``, whose message shows the host's actual fingerprint.
    """
    if p.password is None and p.key is None:
        raise ParameterError({"password": "enter the root password of that machine, or use a key with --key"})
    if p.hostkey is not None:
        return p.hostkey
    fingerprint = await host_key(p.address, p.ssh_port)
    if _is_saved_host_key(store, _server(p), fingerprint):
        return fingerprint
    raise ParameterError(
        {
            "hostkey": f"the SSH host key of {p.address} has the fingerprint {fingerprint}; compare it "
            "with what 'ssh-keygen -lf /etc/ssh/ssh_host_ed25519_key.pub' shows there, then repeat with "
            f"--hostkey {fingerprint}"
        }
    )


def _server(p: SshHost) -> str:
    """Returns the SSH server's name as known_hosts(5) writes it: ``HOST`` or ``[HOST]:PORT``."""
    return p.address if p.ssh_port == PORT else f"[{p.address}]:{p.ssh_port}"


def _is_saved_host_key(store: Store, address: str, fingerprint: str) -> bool:
    """Returns whether ``fingerprint`` is the host key that the last setup saved for this address.

    Raises ``Conflict`` if the last setup saved a different key for the address.
    """
    file = store.read(HOST_KEY_FILE)
    saved_address, _, expected = file.text.strip().partition(" ") if file else ("", "", "")
    if saved_address != address:
        return False
    if expected != fingerprint:
        raise Conflict(changed_key(address, expected, fingerprint))
    return True


async def _guest_warning(store: Store, address: str) -> list[str]:
    guest = await guest_at(store, address)
    if guest is None:
        return []
    return [
        f"{address} is guest {guest.vmid} of this cluster: the QDevice would fail together with the node "
        "that runs it, just when its vote is needed, and could not start without quorum; use a machine "
        "outside the cluster"
    ]

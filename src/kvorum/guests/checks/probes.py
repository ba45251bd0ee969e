"""Tries a guest's check once, with a deadline and a limit on the output."""

from __future__ import annotations

import asyncio
import base64
import contextlib
import ipaddress
from collections.abc import Sequence

import msgspec

from kvorum.core import lxc_commands, programs
from kvorum.core.background import cancelled_on_exit
from kvorum.core.guest_errors import AgentAbsent, GuestError
from kvorum.core.plain_text import visible
from kvorum.core.reconciler import until
from kvorum.core.waiting import until_first
from kvorum.guests.checks.course import Result
from kvorum.guests.container.lxc.ports import is_listening
from kvorum.guests.container.running import RunningContainer
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model import addresses
from kvorum.guests.model.checks import Check
from kvorum.guests.model.container_config import ContainerConfig
from kvorum.guests.model.container_config.program_lines import CWD
from kvorum.guests.model.running import Running
from kvorum.guests.vm.machine.agent import AgentChannel

DEADLINE_S = 20.0
CONNECT_S = 5.0
MAX_OUTPUT_BYTES = 4 << 20
"""Many images' checks fetch a whole web page, and print it."""
KEPT_BYTES = 300
MAX_UNFINISHED = 3
"""How many commands may hang in one guest. No further one is started."""
MAX_ADDRESSES = 8
_POLL_S = 0.25
_FLOODS = f"the command wrote more than {MAX_OUTPUT_BYTES >> 20} MiB"


class _Started(msgspec.Struct):
    pid: int


class _Ended(msgspec.Struct, rename="kebab"):
    exited: bool
    exitcode: int | None = None
    out_data: str = ""
    err_data: str = ""


class _Address(msgspec.Struct, rename="kebab"):
    ip_address: str


class _Interface(msgspec.Struct, rename="kebab"):
    hardware_address: str = ""
    ip_addresses: list[_Address] = []


async def ask[T](agent: AgentChannel, command: str, type: type[T], **arguments: object) -> T:
    """Returns an agent's answer as ``type``. Raises ``GuestError``."""
    answer = await agent.execute(command, {key.replace("_", "-"): each for key, each in arguments.items()})
    try:
        return msgspec.convert(answer, type)
    except msgspec.ValidationError:
        raise GuestError(f"the guest agent's answer to '{command}' is invalid") from None


class Probe:
    """Tries checks in one guest of this node."""

    def __init__(self, manager: GuestManager, vmid: int) -> None:
        self._manager = manager
        self._vmid = vmid
        self._unfinished: list[int] = []
        """The commands that a VM's agent has started, and whose end it has not reported."""
        self._attached: list[programs.Process] = []
        """The commands in a container that have not ended. One may wait in the kernel, and survive a kill."""

    async def run(self, check: Check) -> Result:
        """Try a check. A guest's fault is the result, and no exception."""
        try:
            guest = self._manager.require_running(self._vmid)
            if isinstance(guest, RunningContainer):
                return await (self._in_container(guest, check) if check.command else _listens(guest, check))
            return await (self._in_vm(check.command) if check.command else self._connect(guest, check))
        except AgentAbsent:
            return Result("the guest agent does not answer")
        except (GuestError, OSError) as error:
            # An agent's refusal may quote the command.
            return Result("the command can't be started", _shown(str(error).encode(errors="replace")))

    async def _in_container(self, guest: RunningContainer, check: Check) -> Result:
        self._attached = [each for each in self._attached if not each.ended.done()]
        if len(self._attached) >= MAX_UNFINISHED:
            return Result("its earlier commands still hang")
        command = _attaching(guest.config, check)
        async with programs.Process(command, stderr=programs.STDOUT, cwd="/") as process:
            self._attached.append(process)
            try:
                return await _outcome(process)
            finally:
                process.kill()  # also its children, which would pile up

    async def _in_vm(self, command: Sequence[str]) -> Result:
        agent = self._manager.agent(self._vmid)
        await self._forget_ended(agent)
        if len(self._unfinished) >= MAX_UNFINISHED:
            return Result("its earlier commands still hang")
        started = await ask(
            agent, "guest-exec", _Started, path=command[0], arg=command[1:], capture_output=True
        )
        self._unfinished.append(started.pid)

        async def result() -> Result | None:
            if not (ended := await ask(agent, "guest-exec-status", _Ended, pid=started.pid)).exited:
                return None
            self._unfinished.remove(started.pid)
            return _reported(ended)

        with contextlib.suppress(TimeoutError):  # the agent does not report when a program ends
            return await until(result, every_s=_POLL_S, within_s=DEADLINE_S)
        # The agent has no command that ends a program. Windows lacks this shell, so its commands stay.
        with contextlib.suppress(GuestError):
            words = ["-c", 'kill -9 "$0"', str(started.pid)]
            self._unfinished.append((await ask(agent, "guest-exec", _Started, path="/bin/sh", arg=words)).pid)
        return _hangs()

    async def _forget_ended(self, agent: AgentChannel) -> None:
        """The agent keeps a command's output in the guest's memory until somebody has fetched it."""
        for pid in tuple(self._unfinished):
            try:
                has_ended = (await ask(agent, "guest-exec-status", _Ended, pid=pid)).exited
            except AgentAbsent:
                raise
            except GuestError:  # a restarted agent does not know the command
                has_ended = True
            if has_ended:
                self._unfinished.remove(pid)

    async def _connect(self, guest: Running, check: Check) -> Result:
        """The port counts as open if any of the VM's addresses accepts a connection."""
        hosts = [check.address] if check.address else await self._addresses(guest)
        if not hosts:
            return Result("the VM's address is unknown", is_silence=True)
        results = []
        for host in hosts:
            results.append(result := await _connection(host, check.port))
            if not result.failure:
                return result
        return min(results, key=lambda each: each.is_silence)

    async def _addresses(self, guest: Running) -> list[str]:
        cards = list(addresses.cards_of(guest.config))
        found = [str(lease.address) for _, _, lease in addresses.leases_of(self._manager.store, guest.config)]
        found += [str(card.static) for card in cards if card.static]
        with contextlib.suppress(GuestError):
            agent, macs = self._manager.agent(self._vmid), {card.mac.lower() for card in cards}
            for each in await ask(agent, "guest-network-get-interfaces", list[_Interface]):
                if each.hardware_address.lower() in macs:  # Docker's addresses mean something else outside
                    found += [address.ip_address for address in each.ip_addresses]
        return [host for host in dict.fromkeys(found) if is_guest_address(host)][:MAX_ADDRESSES]


def is_guest_address(text: str) -> bool:
    """Returns whether a text is an IP address that can be a VM's, as a node sees it."""
    try:
        address = ipaddress.ip_address(text)
    except ValueError:
        return False
    address = getattr(address, "ipv4_mapped", None) or address
    is_special = (
        address.is_loopback or address.is_link_local or address.is_multicast or address.is_unspecified
    )
    return not is_special and "%" not in text


async def _connection(host: str, port: int) -> Result:
    try:
        async with asyncio.timeout(CONNECT_S):
            _, writer = await asyncio.open_connection(host, port)
    except ConnectionRefusedError:
        return Result(f"nothing listens on port {port}")
    except OSError:
        return Result(f"port {port} does not answer", is_silence=True)
    writer.close()
    return Result()


async def _listens(guest: RunningContainer, check: Check) -> Result:
    """The container's kernel is the node's, so this needs no route, and the service logs no visitor."""
    listens = await asyncio.to_thread(is_listening, guest.pid, check.port)
    return Result() if listens else Result(f"nothing listens on port {check.port}")


def _attaching(config: ContainerConfig, check: Check) -> list[str]:
    """An image's own command gets the user and the folder of the image's program, as with Docker."""
    if not check.automatic:
        return lxc_commands.attach(config.vmid, check.command)
    raw, command = {line.key: line.unquoted for line in config.raw}, check.command
    if (folder := raw.get(CWD, "/")) != "/":  # lxc-attach has no option for the folder
        command = ("/bin/sh", "-c", 'cd "$0" && exec "$@"', folder, *command)
    user = raw.get("lxc.init.uid", "0"), raw.get("lxc.init.gid", "0")
    return lxc_commands.attach(config.vmid, command, user=user)


async def _outcome(process: programs.Process) -> Result:
    tail, size_bytes = b"", 0

    async def read() -> None:
        nonlocal tail, size_bytes
        while size_bytes <= MAX_OUTPUT_BYTES and (chunk := await process.stdout.read(1 << 16)):
            tail, size_bytes = (tail + chunk)[-KEPT_BYTES:], size_bytes + len(chunk)
        if size_bytes > MAX_OUTPUT_BYTES:
            process.kill()

    async with cancelled_on_exit(reading := asyncio.create_task(read())):
        if not await until_first(asyncio.create_task(process.wait()), timeout_s=DEADLINE_S):
            return _hangs(_shown(tail))
        await asyncio.wait([reading], timeout=1.0)  # a child may keep the pipe open
    if size_bytes > MAX_OUTPUT_BYTES:
        return Result(_FLOODS, _shown(tail))
    return _ended(process.ended.result(), tail)


def _reported(ended: _Ended) -> Result:
    try:
        output = base64.b64decode(ended.out_data) + base64.b64decode(ended.err_data)
    except ValueError:
        raise GuestError("the guest agent returned data that is not valid base64") from None
    if len(output) > MAX_OUTPUT_BYTES:
        return Result(_FLOODS, _shown(output))
    return _ended(-1 if ended.exitcode is None else ended.exitcode, output)


def _ended(status: int, output: bytes) -> Result:
    failure = f"the command ended with status {status}" if status > 0 else "the command was killed"
    return Result(failure if status else "", _shown(output))


def _hangs(output: str = "") -> Result:
    return Result(f"the command did not end within {DEADLINE_S:g} s", output)


def _shown(output: bytes) -> str:
    return visible(" ".join(output[-KEPT_BYTES:].decode(errors="replace").split()))[-KEPT_BYTES:]

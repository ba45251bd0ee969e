"""Looks at the node's network programs, and runs the steps that ``network_steps`` plans."""

from __future__ import annotations

import asyncio
import contextlib
import os
import re
import signal
import socket
import tempfile
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import NamedTuple

from kvorum.api.declaration import TaskLog
from kvorum.core import clock, durable, linux, netlink, programs, task_lines
from kvorum.core.errors import DeadlineExceeded, KvorumError
from kvorum.core.host_files import HostFiles
from kvorum.core.small_files import text_in
from kvorum.host_network import kernel as network
from kvorum.host_network import managers
from kvorum.host_network.bridge import WIRELESS, Facts
from kvorum.host_network.interfaces import Interfaces
from kvorum.host_network.kernel import Link
from kvorum.host_network.sources import sourced
from kvorum.host_network.steps import Attach, Ip, MoveLease, Running, Solicit, Start, Step, Stop, StopDhcp
from kvorum.host_network.tools import DHCLIENT, DHCPCD, IFUPDOWN, IFUPDOWN2, UDHCPC, Tools

DEADLINE_S = 120.0
CLIENT_END_S = 10.0
LOCKED_TRIES = 60
LOCKED_PAUSE_S = 1.0
SOLICIT_TRIES = 4
_LOCKED_STATUS = 89
"""The exit status of ifupdown2 while another instance holds its lock."""
_ERROR = re.compile(r"error: (?P<name>[^\s:]+(?::\d+)?): ?(?P<reason>.*)")
_FOLDERS = ("usr/local/sbin", "usr/sbin", "sbin", "usr/bin", "bin")
_PACKAGE_FILES = {
    "bridge-utils": "etc/network/if-pre-up.d/bridge",
    "ifenslave": "etc/network/if-pre-up.d/ifenslave",
    "vlan": "etc/network/if-pre-up.d/vlan",
    "openvswitch-switch": "usr/bin/ovs-vsctl",
}
_PID_FILES = {DHCPCD: "run/dhcpcd/{}.pid", DHCLIENT: "run/dhclient.{}.pid", UDHCPC: "run/udhcpc.{}.pid"}
_LEASE_FILES = ("var/lib/dhcpcd/{}.lease", "var/lib/dhcpcd/{}.lease6", "var/lib/dhcp/dhclient.{}.leases")
IPTABLES = {"iptables": (socket.AF_INET, "ip_tables"), "ip6tables": (socket.AF_INET6, "ip6_tables")}
_GET_CHAIN, _CHAIN_TABLE, _CHAIN_NAME, _CHAIN_POLICY, _DROP = 0xA04, 1, 3, 5, bytes(4)  # nf_tables.h


class Iptables(NamedTuple):
    """The rules of iptables or ip6tables."""

    version: int
    """The version of IP."""
    rules: str
    """The output of ``--list-rules``."""
    sees_bridges: bool
    """Whether the frames inside of bridges pass the rules too, as they do beside Docker."""


class NetworkHost:
    """The network programs of the system whose files are below ``root``."""

    def __init__(self, root: Path = Path("/")) -> None:
        self._root = root

    def tools(self) -> Tools:
        """Returns the installed programs. Blocks on the disk."""
        return Tools(
            IFUPDOWN2 if self._find("ifreload") else IFUPDOWN if self._find("ifup") else "",
            frozenset(client for client in _PID_FILES if self._find(client)),
            frozenset(package for package, file in _PACKAGE_FILES.items() if (self._root / file).exists()),
        )

    async def running(self) -> Running:
        """Returns the interfaces and their DHCP clients. Raises ``KvorumError`` if the kernel lists none."""
        try:
            async with asyncio.timeout(network.DEADLINE_S):
                return await asyncio.to_thread(self._read_running)
        except TimeoutError:
            raise DeadlineExceeded(
                f"the kernel did not list the interfaces within {network.DEADLINE_S:g} s"
            ) from None
        except OSError as error:
            raise KvorumError(f"can't list the interfaces: {error.strerror}") from error

    async def facts(self, files: HostFiles, text: str) -> Facts:
        """Returns what the plan of a bridge needs. ``text`` is the interfaces file."""
        file, running = Interfaces.parse(text), await self.running()
        included = await asyncio.to_thread(sourced, files, file)
        return Facts(file, included, running, await asyncio.to_thread(self.foreign, running.links.values()))

    async def managed_bridge(
        self, manager: str, bridge: str, card: str, running: Running
    ) -> managers.ManagedBridge:
        """Plans a bridge from what the manager knows about the card. Raises ``KvorumError``."""
        link = running.links[card]
        if manager != managers.NETWORK_MANAGER:
            text, state = await asyncio.to_thread(self._networkd_settings, link)
            return managers.with_networkd(bridge, link, running.links.values(), text, state)
        nmcli = ("nmcli", "--terse", "--escape", "no", "--fields")
        leases = await self.call((*nmcli, "DHCP4,DHCP6", "device", "show", card))
        text, state = "", dict(re.findall(r"^DHCP.*?:(\w+) = (.+)", leases, re.M))
        profiles = await self.call((*nmcli, "DEVICE,UUID,FILENAME", "connection", "show", "--active"))
        if active := re.search(rf"^{re.escape(card)}:(.*?):/?(.*)", profiles, re.M):
            state["uuid"], text = active[1], await asyncio.to_thread(self._read, active[2])
        return managers.with_network_manager(bridge, link, text, state)

    def _networkd_settings(self, link: Link) -> tuple[str, dict[str, str]]:
        records = "\n".join(
            self._read(f"run/systemd/netif/{each}/{link.index}") for each in ("links", "leases")
        )
        state = dict(re.findall(r'^(\w+)="?(.*?)"?$', records, re.M))
        paths = [state.get("NETWORK_FILE", ""), *state.get("NETWORK_FILE_DROPINS", "").split(":")]
        texts = [self._read(path.lstrip("/")) for path in paths]
        if not texts[0]:
            raise KvorumError(
                f"the file '{paths[0]}' of '{link.name}' is gone; run 'networkctl reload' first"
            )
        return "\n".join(texts), state

    async def dropping_rules(self) -> list[Iptables]:
        """Returns the rules of iptables and ip6tables, if their policy may drop packets."""
        found = []
        for program, (family, _) in IPTABLES.items():
            if await asyncio.to_thread(self._may_drop, program):
                bridged = await asyncio.to_thread(self._read, f"proc/sys/net/bridge/bridge-nf-call-{program}")
                with contextlib.suppress(KvorumError):  # the program may be missing
                    rules = await self.call((program, "--list-rules"))
                    found.append(
                        Iptables(4 if family == socket.AF_INET else 6, rules, bridged.strip() == "1")
                    )
        return found

    def _may_drop(self, program: str) -> bool:
        """Asks only the kernel, so that an idle node starts no process."""
        family, legacy = IPTABLES[program]
        if "filter" in self._read(f"proc/net/{legacy}_names"):
            return True
        return any(_has_dropping_policy(family, chain) for chain in ("FORWARD", "INPUT"))

    async def call(self, argv: Sequence[str]) -> str:
        """Returns the output of a command that leaves no process behind. Raises ``KvorumError``."""
        try:
            result = await programs.run(argv, DEADLINE_S, env=self._environment())
        except TimeoutError:
            raise KvorumError(f"{argv[0]} did not end within {DEADLINE_S:g} s") from None
        except OSError as error:
            raise KvorumError(f"can't run {argv[0]}: {error.strerror}") from error
        if result.status:
            raise KvorumError(f"'{' '.join(argv)}' failed: {' '.join(result.errors.split()).rstrip('.')}")
        return result.output

    def _environment(self) -> dict[str, str]:
        return {"PATH": ":".join(str(self._root / folder) for folder in _FOLDERS), "LC_ALL": "C.UTF-8"}

    def foreign(self, links: Iterable[Link]) -> dict[str, str]:
        """Maps each card to ``WIRELESS`` or to the other program that manages it. Blocks on the disk."""
        found = {}
        for link in links:
            networkd = re.search(
                r"^NETWORK_FILE=(.*)", self._read(f"run/systemd/netif/links/{link.index}"), re.M
            )
            if (self._root / "sys/class/net" / link.name / "phy80211").exists():
                found[link.name] = WIRELESS
            elif networkd:  # first, because NetworkManager also lists a card that it only watches
                found[link.name] = managers.NETPLAN if "netplan" in networkd[1] else managers.NETWORKD
            elif "managed=true" in self._read(f"run/NetworkManager/devices/{link.index}").split():
                found[link.name] = managers.NETWORK_MANAGER
            elif self._pid("run/dhcpcd/pid", DHCPCD):
                found[link.name] = "dhcpcd.service"
        return found

    async def run(self, steps: Sequence[Step], log: TaskLog, *, keep_going: bool = False) -> None:
        """Run the steps. Raises ``KvorumError`` if an interface can't be brought up.

        With ``keep_going``, the first error is raised only after the remaining steps.
        """
        errors = []
        for step in steps:
            try:
                await self._run_step(step, log)
            except KvorumError as error:
                errors.append(error)
            except OSError as error:
                errors.append(KvorumError(f"can't change the network: {error}"))
            if errors and not keep_going:
                break
        if errors:
            raise errors[0]

    async def _run_step(self, step: Step, log: TaskLog) -> None:
        match step:
            case StopDhcp(iface):
                for client, file in _PID_FILES.items():
                    if pid := await asyncio.to_thread(self._pid, file.format(iface), client):
                        await _end_process(pid)
            case MoveLease(source, target):
                await durable.in_thread(self._move_lease, source, target)
            case Stop(iface, stanzas):
                log.line(task_lines.detail(f"stopping {iface}"))
                with tempfile.NamedTemporaryFile("wb", buffering=0, dir=self._lock_folder()) as stop_file:
                    stop_file.write(stanzas.encode("utf-8", "surrogateescape"))
                    await self._command(
                        ("ifdown", "--force", "--ignore-errors", "-i", stop_file.name, iface), log
                    )
            case Ip(arguments):
                await self._command(("ip", *arguments), log)
            case Start():
                await self._start(step, log)
            case Attach(iface, commands):
                log.line(task_lines.detail(f"reconnecting {iface}"))
                for argv in commands:
                    if (await self._command(argv, log))[0]:
                        log.warn(f"{iface} could not be reconnected; stop and start its guest")
                        break
            case Solicit(iface):
                await _solicit_routers(iface)

    async def _start(self, step: Start, log: TaskLog) -> None:
        """Bring up interfaces. Waits up to about a minute if ifupdown2 is busy."""
        program = step.argv[0]
        is_ifupdown2 = program != DHCPCD and await asyncio.to_thread(self._find, "ifreload")
        log.line("reloading the interfaces" if program == "ifreload" else f"starting {step.ifaces[0]}")
        await asyncio.to_thread(self._lock_folder)
        for _ in range(LOCKED_TRIES):
            status, lines = await self._command(step.argv, log, own_scope=True)
            if status != _LOCKED_STATUS or not is_ifupdown2:
                break
            await clock.sleep(LOCKED_PAUSE_S)
        else:
            raise KvorumError("another run of ifupdown2 has not ended; check it on the node, then try again")
        if status == 0:
            return
        if not is_ifupdown2:
            reasons = [line for line in lines if line and "failed to bring up" not in line]
            reason = reasons[-1] if reasons else f"it ended with status {status}"
            raise KvorumError(f"{program} could not set up '{step.ifaces[0]}': {reason}")
        for line in lines:
            if (match := _ERROR.match(line)) and match["name"] in step.ifaces:
                raise KvorumError(f"{program} could not set up '{match['name']}': {match['reason']}")
        # ifupdown2 can fail even though all interfaces are fine. For example, it fails on Debian 13 because
        # /etc/iproute2/rt_tables.d is missing.
        log.warn(f"{program} ended with status {status}, but reported no error for a configured interface")

    async def _command(
        self, argv: Sequence[str], log: TaskLog, *, own_scope: bool = False
    ) -> tuple[int, list[str]]:
        """Run a command, and return its exit status and its output. Raises ``KvorumError`` on a timeout.

        With ``own_scope``, a DHCP client that the command leaves behind does not count as part of pvedaemon.
        """
        scope = [
            "systemd-run",
            "--scope",
            "--quiet",
            "--collect",
            "--description=Kvorum's network change",
            "--",
        ]
        in_scope = own_scope and await asyncio.to_thread((self._root / "run/systemd/system").is_dir)
        command = [*(scope if in_scope else ()), *argv]
        # A file, because a DHCP client would keep a pipe open.
        with os.fdopen(linux.memfd_create("output"), "w+b") as output:
            try:
                result = await programs.run(
                    command, DEADLINE_S, stdout=output, stderr=output, env=self._environment(), umask=0o022
                )
            except TimeoutError:
                raise KvorumError(f"{argv[0]} did not end within {DEADLINE_S:g} s") from None
            finally:
                output.seek(0)
                lines = output.read().decode(errors="replace").splitlines()
                for line in filter(None, lines):
                    log.line(task_lines.output(line))
        return result.status, lines

    def _lock_folder(self) -> Path:
        """Returns /run/network. Without this folder, ifupdown2 wrongly reports another running instance."""
        folder = self._root / "run/network"
        folder.mkdir(parents=True, exist_ok=True)
        return folder

    def _move_lease(self, source: str, target: str) -> None:
        for pattern in _LEASE_FILES:
            old, new = self._root / pattern.format(source), self._root / pattern.format(target)
            with contextlib.suppress(FileNotFoundError):
                old.replace(new)  # keeps the file's time, from which dhcpcd counts the lease's age
                if new.suffix == ".leases":
                    named = b'interface "%s";'
                    new.write_bytes(
                        new.read_bytes().replace(named % source.encode(), named % target.encode())
                    )

    def _read_running(self) -> Running:
        links = {link.name: link for link in network.read()}
        clients = {
            name: client
            for name in links
            if not network.is_guest_interface(name)
            for client, file in _PID_FILES.items()
            if self._pid(file.format(name), client)
        }
        return Running(links, clients)

    def _pid(self, pid_file: str, program: str) -> int | None:
        """Returns the process id in a file, if that process is still the given program."""
        pid = self._read(pid_file).strip()
        return int(pid) if pid.isdecimal() and self._read(f"proc/{pid}/comm").strip() == program else None

    def _read(self, path: str) -> str:
        return text_in(self._root / path)

    def _find(self, program: str) -> bool:
        return any(os.access(self._root / folder / program, os.X_OK) for folder in _FOLDERS)


async def _solicit_routers(iface: str) -> None:
    """Send a Router Solicitation (RFC 4861), if the interface has IPv6."""
    for _ in range(SOLICIT_TRIES):
        try:
            with socket.socket(socket.AF_INET6, socket.SOCK_RAW, socket.IPPROTO_ICMPV6) as sock:
                sock.setblocking(False)
                sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_MULTICAST_HOPS, 255)
                sock.sendto(bytes([133]) + bytes(7), ("ff02::2", 0, 0, socket.if_nametoindex(iface)))
            return
        except OSError:  # a new link-local address can be used only after a second or two
            await clock.sleep(1)


async def _end_process(pid: int) -> None:
    """End a DHCP client with SIGTERM, at which it keeps its lease. Kills it after ``CLIENT_END_S``."""
    try:
        descriptor = linux.pidfd_open(pid)
    except ProcessLookupError:
        return
    loop, ended = asyncio.get_running_loop(), asyncio.Event()
    loop.add_reader(descriptor, ended.set)
    try:
        for number in (signal.SIGTERM, signal.SIGKILL):
            with contextlib.suppress(ProcessLookupError, TimeoutError):
                linux.pidfd_send_signal(descriptor, number)
                async with asyncio.timeout(CLIENT_END_S):
                    await ended.wait()
    finally:
        loop.remove_reader(descriptor)
        os.close(descriptor)


def _has_dropping_policy(family: int, name: str) -> bool:
    chain = netlink.attribute(_CHAIN_TABLE, "filter") + netlink.attribute(_CHAIN_NAME, name)
    try:
        answers = netlink.request(netlink.NETFILTER, _GET_CHAIN, bytes([family, 0, 0, 0]) + chain)
    except OSError:  # there is no such chain
        return False
    return any(netlink.attributes(each[4:]).get(_CHAIN_POLICY) == _DROP for each in answers)

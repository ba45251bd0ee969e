"""Runs the supervisor, the process that owns all machines of a lab.

``main`` first moves into new mount, network and PID namespaces. The lab's mounts, network links and processes
exist in these namespaces, so they all disappear when the lab's init process is killed. Outside the
namespaces, the lab creates only a control group, two directories and a listening socket. ``kvorum lab down``
removes those.

The supervisor answers one request per connection on ``Places.socket``. The request and the answer are each
one line of JSON. An answer may carry a file descriptor, which is either a pidfd for entering a machine or a
socket in the lab's network.
"""

from __future__ import annotations

import asyncio
import json
import os
import signal
import socket
import sys
import traceback
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path

from kvorum.core import linux
from kvorum.core.background import start_task
from kvorum.core.cgroup import Cgroup
from kvorum.core.errors import Conflict, KvorumError
from kvorum.devtools.lab import cache, faults, kernel, machine_setup, plan, power_switch, relay, wake_on_lan
from kvorum.devtools.lab.machine import MachineRuntime, run
from kvorum.devtools.lab.server import setup as server_setup
from kvorum.devtools.lab.server.clocks import SharedClock
from kvorum.devtools.lab.server.runtime import ServerRuntime

Answer = tuple[dict[str, object], list[int]]
Runtime = MachineRuntime | ServerRuntime


class Supervisor:
    """Carries out requests on a lab's machines, one at a time for each machine."""

    def __init__(self, lab: plan.Plan, places: plan.Places, base: Cgroup, roots: dict[str, Path]) -> None:
        """``roots`` has the root file system for each kind of machine. Test servers use the node's QEMU."""
        self._lab = lab
        self._roots = roots
        self._servers_clock = SharedClock()
        self._background: set[asyncio.Task[None]] = set()
        self._places = places
        self._is_up = False
        self._faults = faults.Faults()
        self._faults_lock = asyncio.Lock()
        self._machines = {m.name: self._runtime_for(m, Cgroup(base.path / m.name)) for m in lab.machines}
        self._locks = {name: asyncio.Lock() for name in self._machines}
        self._ops: dict[str, Callable[[dict[str, object]], Awaitable[Answer]]] = {
            "status": self._status,
            "cut": self._cut,
            "power": self._power,
            "freeze": self._freeze,
            "thaw": self._thaw,
            "partition": self._partition,
            "loss": self._loss,
            "heal": self._heal,
            "clock": self._clock,
            "enter": self._enter,
            "execute": self._execute,
            "reboot": self._reboot,
            "wait": self._wait,
            "socket": self._socket,
            "down": self._down,
        }

    def _runtime_for(self, machine: plan.Machine, cgroup: Cgroup) -> Runtime:
        if machine.server:
            emulator = self._roots["node"]
            return ServerRuntime(machine, self._lab, self._places, cgroup, emulator, self._servers_clock)
        return MachineRuntime(machine, self._lab, self._places, cgroup, partial(self._reset, machine.name))

    async def up(self, password_hash: str) -> None:
        """Create the switch and boot all machines at once. Raises ``KvorumError`` or ``OSError``."""
        await run("ip", "-batch", "-", text=plan.switch_setup())
        await wake_on_lan.serve(self._lab.machines, self._wake)
        self._places.shared.mkdir(parents=True, exist_ok=True)
        if servers := [runtime for runtime in self._machines.values() if isinstance(runtime, ServerRuntime)]:
            dhcp = server_setup.dhcp_argv([server.machine for server in servers], self._places)
            await asyncio.create_subprocess_exec(*dhcp, stdin=asyncio.subprocess.DEVNULL)
            start_task(self._servers_clock.keep_in_step(servers), keep_in=self._background)
        try:
            async with asyncio.TaskGroup() as group:
                for name, runtime in self._machines.items():
                    group.create_task(
                        self._first_boot(name, self._roots[runtime.machine.kind], password_hash)
                    )
        except ExceptionGroup as errors:
            raise errors.exceptions[0] from None
        self._is_up = True

    async def _first_boot(self, name: str, root: Path, password_hash: str) -> None:
        async with self._locks[name]:
            await self._machines[name].create_filesystems(root, password_hash)
            if self._machines[name].machine.kind == "node":
                await power_switch.serve(self._places.machine(name).watchdog, self._switch)
            await self._machines[name].boot()

    async def answer(self, request: dict[str, object]) -> Answer:
        """Carry out a request. Raises ``KvorumError`` or ``ValueError`` with a sentence for the user."""
        op = self._ops.get(str(request.get("op")))
        if op is None:
            raise ValueError(f"the lab's supervisor knows no '{request.get('op')}'")
        return await op(request)

    def _find_machine(self, request: dict[str, object]) -> Runtime:
        name = str(request.get("machine"))
        if name not in self._machines:
            raise ValueError(f"there is no machine '{name}' in this lab, only {', '.join(self._machines)}")
        return self._machines[name]

    def _find_container(self, request: dict[str, object]) -> MachineRuntime:
        machine = self._find_machine(request)
        if isinstance(machine, ServerRuntime):
            raise ValueError(
                f"{machine.machine.name} is a test server, but '{request['op']}' needs a container"
            )
        return machine

    def _find_server(self, request: dict[str, object]) -> ServerRuntime:
        machine = self._find_machine(request)
        if not isinstance(machine, ServerRuntime):
            raise ValueError(
                f"{machine.machine.name} is a container, but '{request['op']}' needs a test server"
            )
        return machine

    async def _status(self, request: dict[str, object]) -> Answer:
        machines = [
            {
                "name": m.name,
                "plain": m.plain,
                "kind": m.kind,
                "state": runtime.state,
                "addresses": [m.address(n) for n in m.networks],
                "resets": runtime.resets,
            }
            for m, runtime in ((r.machine, r) for r in self._machines.values())
        ]
        return {"machines": machines, "faults": self._faults.describe(), "lossy": self._lab.lossy}, []

    async def _cut(self, request: dict[str, object]) -> Answer:
        machine = self._find_machine(request)
        async with self._locks[machine.machine.name]:
            if machine.state == "cut":
                raise Conflict(f"{machine.machine.name} is cut already: switch it on by `kvorum lab power`")
            await machine.cut()
        return {}, []

    async def _power(self, request: dict[str, object]) -> Answer:
        machine = self._find_machine(request)
        async with self._locks[machine.machine.name]:
            if machine.state not in ("cut", "off"):
                raise Conflict(
                    f"{machine.machine.name} is {machine.state}: only a machine without power boots"
                )
            await machine.boot()
        return {}, []

    async def _reset(self, name: str) -> None:
        """Cut the machine's power and boot it again, as a watchdog does."""
        machine = self._machines[name]
        async with self._locks[name]:
            if machine.state in ("running", "frozen"):
                await machine.cut()
                await machine.boot()

    def _wake(self, name: str) -> None:
        """Boot a machine that has switched itself off. One whose power is cut has no card that listens."""

        async def boot() -> None:
            async with self._locks[name]:
                try:
                    if self._machines[name].state == "off":
                        await self._machines[name].boot()
                except (KvorumError, OSError) as error:
                    sys.stderr.write(f"{name} did not wake: {error}\n")

        if self._is_up and self._machines[name].state == "off" and not self._locks[name].locked():
            start_task(boot(), keep_in=self._background)

    async def _switch(self, action: str, name: str) -> str:
        """Run a fence agent's action on a machine, as its BMC would. Returns ``on`` or ``off``."""
        machine = self._find_machine({"machine": name})
        if action not in ("on", "off", "status"):
            raise ValueError(f"the power switch knows no '{action}'")
        if action != "status":
            async with self._locks[name]:
                if action == "off" and machine.state in ("running", "frozen"):
                    await machine.cut()
                elif action == "on" and machine.state in ("cut", "off"):
                    await machine.boot()
        return "off" if machine.state in ("cut", "off") else "on"

    async def _freeze(self, request: dict[str, object]) -> Answer:
        return await self._set_frozen(self._find_machine(request), frozen=True)

    async def _thaw(self, request: dict[str, object]) -> Answer:
        return await self._set_frozen(self._find_machine(request), frozen=False)

    async def _set_frozen(self, machine: Runtime, *, frozen: bool) -> Answer:
        async with self._locks[machine.machine.name]:
            required_state = "running" if frozen else "frozen"
            if machine.state != required_state:
                raise Conflict(f"{machine.machine.name} is {machine.state}, not {required_state}")
            await machine.freeze(frozen)
        return {}, []

    async def _partition(self, request: dict[str, object]) -> Answer:
        link = request.get("link")
        partitions = faults.parse_partition(
            str(request.get("sides")), self._machines, None if link is None else int(str(link))
        )
        return await self._change_faults(lambda active: active.with_partitions(partitions))

    async def _loss(self, request: dict[str, object]) -> Answer:
        link = request.get("link")
        loss = faults.parse_loss(float(str(request.get("percent"))), None if link is None else int(str(link)))
        return await self._change_faults(lambda active: active.with_loss(loss))

    async def _heal(self, request: dict[str, object]) -> Answer:
        return await self._change_faults(lambda _: faults.Faults())

    async def _change_faults(self, change: Callable[[faults.Faults], faults.Faults]) -> Answer:
        """Replace the active network faults by the result of ``change``, one request at a time."""
        async with self._faults_lock:
            new = change(self._faults)
            await run("nft", "-f", "-", text=[faults.ruleset(new, self._lab.machines)])
            self._faults = new
        return {"faults": new.describe()}, []

    async def _clock(self, request: dict[str, object]) -> Answer:
        machine = self._find_container(request)
        if machine.state != "running":
            raise Conflict(f"{machine.machine.name} is {machine.state}: its clock can be set while it runs")
        seconds = float(str(request.get("seconds")))
        root = self._places.machine(machine.machine.name).root
        units = root / "etc/systemd/system"
        for unit in plan.CLOCKED_UNITS:
            drop_in = units / f"{unit}.d" / "50-kvorum-lab-clock.conf"
            if seconds:
                drop_in.parent.mkdir(exist_ok=True)
                drop_in.write_text(machine_setup.clock_drop_in(seconds))
            else:
                drop_in.unlink(missing_ok=True)
        return {}, []

    async def _enter(self, request: dict[str, object]) -> Answer:
        if request.get("machine") == "switch":
            return {"cgroup": None}, [linux.pidfd_open(os.getpid())]
        machine = self._find_container(request)
        name = machine.machine.name
        _require_running(machine)
        exec_group = Cgroup(machine.cgroup.path / "exec")
        try:
            if machine.leader is None:
                raise ProcessLookupError
            exec_group.create()
            return {"cgroup": f"{name}/exec"}, [linux.pidfd_open(machine.leader)]
        except (ProcessLookupError, FileNotFoundError):
            raise Conflict(f"{name} went down just now: try again when it runs") from None

    async def _execute(self, request: dict[str, object]) -> Answer:
        server, argv = self._find_server(request), request["argv"]
        assert isinstance(argv, list)
        _require_running(server)
        try:
            async with asyncio.timeout(float(str(request["timeout_s"]))):
                result = await server.execute(argv, str(request["input"]))
        except TimeoutError:
            return {"status": None}, []
        return {"status": result.returncode, "stdout": result.stdout, "stderr": result.stderr}, []

    async def _reboot(self, request: dict[str, object]) -> Answer:
        server = self._find_server(request)
        _require_running(server)
        await server.reboot()
        return {}, []

    async def _wait(self, request: dict[str, object]) -> Answer:
        await self._find_server(request).wait_until_up()
        return {}, []

    async def _socket(self, request: dict[str, object]) -> Answer:
        lab_socket = socket.socket(int(str(request["family"])), int(str(request["type"])))
        return {}, [lab_socket.detach()]

    async def _down(self, request: dict[str, object]) -> Answer:
        for runtime in self._machines.values():
            if runtime.state != "cut":
                await runtime.cut()
            await runtime.unmount_filesystems()
        return {}, []


def _require_running(machine: Runtime) -> None:
    name = machine.machine.name
    if machine.state == "booting":
        raise Conflict(f"{name} is booting: try again when it runs")
    if machine.state != "running":
        hint = "thaw" if machine.state == "frozen" else "power"
        raise Conflict(f"{name} is {machine.state}: first `kvorum lab {hint} {name}`")


async def _handle_connection(supervisor: Supervisor, connection: socket.socket) -> None:
    loop = asyncio.get_running_loop()
    descriptors: list[int] = []
    with connection:
        try:
            data = b""
            while not data.endswith(b"\n"):
                chunk = await loop.sock_recv(connection, 65536)
                if not chunk:
                    return
                data += chunk
            reply, descriptors = await supervisor.answer(json.loads(data))
            reply = {"ok": True, **reply}
        except (KvorumError, ValueError, OSError, TimeoutError) as error:
            reply = {"ok": False, "error": str(error) or type(error).__name__}
        except Exception as error:
            traceback.print_exc()
            reply = {"ok": False, "error": f"the lab's supervisor failed: {error!r}"}
        try:
            line = json.dumps(reply).encode() + b"\n"
            sent = socket.send_fds(connection, [line], descriptors)
            await loop.sock_sendall(connection, line[sent:])
        except OSError as error:
            sys.stderr.write(f"an answer could not be given: {error}\n")
        finally:
            for descriptor in descriptors:
                os.close(descriptor)


async def _serve(settings: dict[str, object], report_fd: int, page_fd: int | None) -> None:
    places = plan.Places(Path(str(settings["state"])), Path(str(settings["machines"])))
    machines, root_paths = settings["plan"], settings["roots"]
    assert isinstance(machines, dict) and isinstance(root_paths, dict)
    lab, roots = plan.Plan(**machines), {kind: Path(path) for kind, path in root_paths.items()}
    supervisor = Supervisor(lab, places, Cgroup(Path("/sys/fs/cgroup") / places.cgroup), roots)
    for root in roots.values():
        cache.hold(root)  # keep it cached, because a machine that is off boots from it again
    try:
        await supervisor.up(kernel.password_hash(places.password.read_text().strip()))
        if page_fd is not None:
            _relay = await relay.serve(socket.socket(fileno=page_fd), lab.machines[0].address(0), 8006)
        listener = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
        listener.bind(str(places.socket))
        places.socket.chmod(0o600)
        listener.listen(64)
    except (KvorumError, OSError, TimeoutError) as error:
        os.write(report_fd, json.dumps({"error": str(error) or type(error).__name__}).encode())
        raise
    os.write(report_fd, b"{}")
    os.close(report_fd)
    handlers: set[asyncio.Task[None]] = set()
    loop = asyncio.get_running_loop()
    while True:
        connection, _ = await loop.sock_accept(listener)
        start_task(_handle_connection(supervisor, connection), keep_in=handlers)


def _prepare_namespaces() -> None:
    kernel.mount("none", Path("/"), "", kernel.MS_REC | kernel.MS_SLAVE)
    kernel.mount("proc", Path("/proc"), "proc")
    kernel.mount("none", Path("/sys/fs/cgroup"), "cgroup2")
    bridge_setting = Path("/proc/sys/net/bridge/bridge-nf-call-iptables")
    if bridge_setting.exists():  # each network namespace has its own setting
        bridge_setting.write_text("0")
    Path("/run/netns").mkdir(exist_ok=True)
    kernel.mount("none", Path("/run/netns"), "tmpfs")


def _run_as_init(child: int) -> int:
    """Act as the init of a PID namespace: reap processes until ``child`` exits, and return its status."""
    while True:
        pid, status = os.wait()
        if pid == child:
            return os.waitstatus_to_exitcode(status)


def main() -> None:
    """Start a lab for ``kvorum lab up``: the arguments are ``SETTINGS REPORT_FD [PAGE_FD]``.

    SETTINGS describes the lab in JSON. Success or an error is reported to the descriptor REPORT_FD. PAGE_FD
    is a listening socket, whose connections are relayed to the web page of the first node.
    """
    settings = json.loads(sys.argv[1])
    report_fd = int(sys.argv[2])
    page_fd = int(sys.argv[3]) if len(sys.argv) > 3 else None
    places = plan.Places(Path(settings["state"]), Path(settings["machines"]))
    try:
        cgroup = Cgroup(Path(settings["cgroup"]) / "supervisor")
        cgroup.create()
        cgroup.join()
        os.unshare(os.CLONE_NEWNS | os.CLONE_NEWNET | os.CLONE_NEWPID)
        init = os.fork()
        if init:
            places.record.write_text(json.dumps({**settings, "init": init}))
            os._exit(0)
        signal.signal(signal.SIGINT, signal.SIG_IGN)
        _prepare_namespaces()
        supervisor = os.fork()
        if supervisor:
            os.close(report_fd)
            if page_fd is not None:
                os.close(page_fd)
            os._exit(_run_as_init(supervisor) & 0xFF)
    except OSError as error:
        os.write(report_fd, json.dumps({"error": str(error)}).encode())
        raise
    asyncio.run(_serve(settings, report_fd, page_fd))


if __name__ == "__main__":
    main()

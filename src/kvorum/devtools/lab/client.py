"""Controls a lab from the host. Both ``kvorum lab`` and the tests use this interface."""

from __future__ import annotations

import array
import fcntl
import json
import os
import secrets
import select
import shlex
import shutil
import socket
import subprocess
import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import asdict
from pathlib import Path
from typing import IO

from kvorum.core.cgroup import Cgroup, hierarchy
from kvorum.core.errors import DeadlineExceeded, KvorumError
from kvorum.devtools.lab import enter, needs, plan
from kvorum.devtools.lab.server.setup import ssh_argv

_UP_S = 180.0
_REQUEST_S = 90.0
_DOWN_S = 30.0


class LabError(KvorumError):
    """An operation on the lab failed or is not possible now. ``str()`` gives a sentence for the user."""


class Lab:
    """Controls one lab. The methods raise ``LabError`` when they fail.

    ``directory`` selects the lab, and defaults to ``$KVORUM_LAB_DIR``. Without either, the host's default lab
    is used.
    """

    def __init__(self, directory: Path | None = None) -> None:
        if directory is None and (from_environment := os.environ.get("KVORUM_LAB_DIR")):
            directory = Path(from_environment)
        self.places = plan.Places.under(directory.resolve()) if directory else plan.Places()

    # --- the whole lab -------------------------------------------------------------------------------------

    def up(self, lab: plan.Plan, roots: Mapping[str, Path], page_port: int | None = 8006) -> None:
        """Create and boot the machines that are defined in ``lab``, and wait until all are up.

        ``roots`` maps each kind of machine (``Machine.kind``) to its root file system. Test servers also need
        the root "node", for its QEMU. The host serves the first node's web page at ``127.0.0.1:page_port``.
        Pass ``page_port=None`` to turn that off.
        """
        if obstacle := needs.missing(needs.inspect_host()):
            raise LabError(obstacle)
        with self._exclusive_lock():
            if self.is_up():
                raise LabError(
                    "The lab is already up. See `kvorum lab status`, or stop it with `kvorum lab down`."
                )
            self._clear()
            has_page = not lab.machines[0].plain
            page_socket = self._listen(page_port) if page_port is not None and has_page else None
            try:
                self._start(lab, roots, page_socket)
            except BaseException:
                self._clear()
                raise
            finally:
                if page_socket:
                    page_socket.close()

    @contextmanager
    def _exclusive_lock(self) -> Iterator[None]:
        """Hold a lock that keeps two calls of ``up`` or ``down`` for this lab from running at once.

        The lock is on the parent of the state directory, because ``down`` never removes the parent.
        """
        parent = self.places.state.parent
        parent.mkdir(parents=True, exist_ok=True)
        descriptor = os.open(parent, os.O_RDONLY | os.O_DIRECTORY)
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX)
            yield
        finally:
            os.close(descriptor)

    def _listen(self, port: int) -> socket.socket:
        listener = socket.socket(socket.AF_INET, socket.SOCK_STREAM)
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            listener.bind(("127.0.0.1", port))
        except OSError as error:
            listener.close()
            raise LabError(
                f"Can't use 127.0.0.1:{port} for the lab's web page ({error.strerror}). Choose another "
                "port with --page-port."
            ) from error
        listener.listen(64)
        return listener

    def _start(self, lab: plan.Plan, roots: Mapping[str, Path], page_socket: socket.socket | None) -> None:
        self.places.state.mkdir(parents=True, mode=0o700)
        self.places.machines.mkdir(parents=True, exist_ok=True, mode=0o711)
        self.places.password.touch(mode=0o600)
        self.places.password.write_text(secrets.token_urlsafe(12) + "\n")
        base = self._cgroup()
        base.create()
        base.hand_down_controllers()
        settings = {
            "state": str(self.places.state),
            "machines": str(self.places.machines),
            "cgroup": str(base.path),
            "plan": asdict(lab),
            "roots": {kind: str(path) for kind, path in roots.items()},
            "page_port": page_socket.getsockname()[1] if page_socket else None,
        }
        self.places.record.write_text(json.dumps(settings))
        read_fd, write_fd = os.pipe()
        argv = [sys.executable, "-m", "kvorum.devtools.lab.supervisor", json.dumps(settings), str(write_fd)]
        inherited = [write_fd]
        if page_socket:
            argv.append(str(page_socket.fileno()))
            inherited.append(page_socket.fileno())
        with self.places.log.open("ab") as log, os.fdopen(read_fd, "rb") as report:
            try:
                starter = subprocess.Popen(
                    argv,
                    stdin=subprocess.DEVNULL,
                    stdout=log,
                    stderr=log,
                    pass_fds=inherited,
                    start_new_session=True,
                    cwd="/",
                )
            finally:
                os.close(write_fd)
            starter.wait(_UP_S)
            self._await_startup_report(report, _UP_S + _boot_s(is_server=bool(lab.servers or lab.fresh)))

    def _await_startup_report(self, report: IO[bytes], timeout_s: float) -> None:
        ready, _, _ = select.select([report], [], [], timeout_s)
        if not ready:
            raise LabError(
                f"The lab did not start within {timeout_s:g} s. "
                f"Last output of its supervisor: {self._last_log()}"
            )
        data = report.read()
        answer = json.loads(data) if data else {"error": f"its supervisor ended: {self._last_log()}"}
        if "error" in answer:
            raise LabError(f"The lab did not start: {answer['error']}")

    def _last_log(self) -> str:
        lines = self.places.log.read_text(errors="replace").strip().splitlines()
        return lines[-1] if lines else "nothing"

    def down(self) -> bool:
        """Remove the lab with all its processes, mounts, namespaces, loop devices and files.

        Returns whether there was anything to remove.
        """
        existed = self.places.state.exists() or self.places.machines.exists()
        if self.is_up():
            with suppress(KvorumError):  # if this fails, the kill below ends everything anyway
                self._request("down")
        self._cgroup().kill()  # this also aborts a running `up`, which holds the lock
        with self._exclusive_lock():
            self._clear()
        return existed

    def _clear(self) -> None:
        base = self._cgroup()
        if base.path.exists():
            base.kill()
            if not base.wait_empty(_DOWN_S):
                raise LabError(
                    f"The lab's processes did not end within {_DOWN_S:g} s. See {base.path}/cgroup.procs"
                )
            base.remove()
        self._await_loop_devices()
        for folder in (self.places.machines, self.places.state):
            if folder.exists():
                shutil.rmtree(folder)

    def _await_loop_devices(self) -> None:
        """Wait until the lab's loop devices are free. The kernel frees them soon after the last unmount."""
        prefix = f"{self.places.machines}/"
        deadline = time.monotonic() + _DOWN_S
        while any(path.startswith(prefix) for path in _loop_backing_files()):
            if time.monotonic() > deadline:
                raise LabError(f"A loop device still uses a disk of {prefix}. See `losetup --list`.")
            time.sleep(0.05)

    def is_up(self) -> bool:
        """Returns whether the lab's supervisor answers."""
        probe = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        with probe:
            try:
                probe.connect(str(self.places.socket))
            except OSError:
                return False
        return True

    def status(self) -> dict[str, object]:
        """Returns the lab's machines, its active faults, the URL of its web page, and root's password.

        Each machine has the keys ``name``, ``state``, ``kind``, ``addresses``, ``plain`` and ``resets``.
        ``plain`` is true if the machine has no Kvorum. ``resets`` is how often the watchdog has reset it.
        """
        answer, _ = self._request("status")
        port = json.loads(self.places.record.read_text())["page_port"]
        return {
            "machines": answer["machines"],
            "faults": answer["faults"],
            "lossy": answer["lossy"],
            "page": None if port is None else f"https://127.0.0.1:{port}",
            "password": self.password,
        }

    @property
    def password(self) -> str:
        """Root's password on every machine."""
        return self.places.password.read_text().strip()

    def states(self) -> dict[str, str]:
        """Returns the state of each machine by name: booting, running, frozen, off, or cut (a power cut)."""
        machines = self.status()["machines"]
        assert isinstance(machines, list)
        return {machine["name"]: machine["state"] for machine in machines}

    # --- in a machine --------------------------------------------------------------------------------------

    def popen(
        self,
        machine: str,
        argv: Sequence[str],
        *,
        stdin: enter.Stream = None,
        stdout: enter.Stream = None,
        stderr: enter.Stream = None,
    ) -> subprocess.Popen[bytes]:
        """Start ``argv`` as root in a machine.

        If ``machine`` is ``switch``, the command runs in the lab's network namespace and sees the host's
        files. A test server is reached by SSH, so it needs its network.
        """
        if server := self.server(machine):
            login = ssh_argv(server, self.places, terminal=stdin is None and sys.stdin.isatty())
            machine, argv = "switch", [*login, shlex.join(argv)]
        with self._open_init(machine) as (init, group):
            return _start_in_machine(machine, init, group, argv, (stdin, stdout, stderr))

    def exec(
        self,
        machine: str,
        argv: Sequence[str],
        *,
        input: str | None = None,
        timeout_s: float = 60.0,
        check: bool = False,
    ) -> subprocess.CompletedProcess[str]:
        """Run ``argv`` as root in a machine. Returns its output as text and its exit status.

        Raises ``LabError`` if the machine goes down while the command runs. With ``check``, a failed command
        raises ``LabError`` too. Raises ``DeadlineExceeded`` after ``timeout_s`` seconds.
        """
        run = self._exec_in_server if self.server(machine) else self._exec_in_container
        result = run(machine, argv, input, timeout_s)
        if result is None:
            raise DeadlineExceeded(f"'{' '.join(argv)}' on {machine} did not end within {timeout_s:g} s")
        if check and result.returncode:
            output = (result.stderr or result.stdout).strip()
            raise LabError(f"'{' '.join(argv)}' on {machine} ended with {result.returncode}: {output}")
        return result

    def _exec_in_server(
        self, machine: str, argv: Sequence[str], input: str | None, timeout_s: float
    ) -> subprocess.CompletedProcess[str] | None:
        """Returns ``None`` after ``timeout_s``. The command then keeps running."""
        command = {"argv": list(argv), "input": input or "", "timeout_s": timeout_s}
        answer, _ = self._request("execute", timeout_s + _REQUEST_S, machine=machine, **command)
        if not isinstance(status := answer["status"], int):
            return None
        return subprocess.CompletedProcess(list(argv), status, str(answer["stdout"]), str(answer["stderr"]))

    def _exec_in_container(
        self, machine: str, argv: Sequence[str], input: str | None, timeout_s: float
    ) -> subprocess.CompletedProcess[str] | None:
        """Returns ``None`` after ``timeout_s``, when it has killed the command."""
        input_bytes = None if input is None else input.encode()
        streams = (
            subprocess.DEVNULL if input_bytes is None else subprocess.PIPE,
            subprocess.PIPE,
            subprocess.PIPE,
        )
        with self._open_init(machine) as (init, group):
            process = _start_in_machine(machine, init, group, argv, streams)
            try:
                out, err = process.communicate(input_bytes, timeout=timeout_s)
            except subprocess.TimeoutExpired:
                process.kill()
                process.communicate()
                return None
            if process.returncode and not enter.can_enter(init):
                raise LabError(f"{machine} went down while it ran '{' '.join(argv)}'")
        return subprocess.CompletedProcess(
            list(argv), process.returncode, out.decode(errors="replace"), err.decode(errors="replace")
        )

    def server(self, name: str) -> plan.Machine | None:
        """Returns the test server with this name, or ``None`` if the lab has no such server."""
        try:
            lab = plan.Plan(**json.loads(self.places.record.read_text())["plan"])
        except FileNotFoundError:
            return None
        return next((machine for machine in lab.machines if machine.server and machine.name == name), None)

    def reboot(self, server: str) -> None:
        """Reboot a test server, and wait until it is up again."""
        self._request("reboot", 2 * plan.SERVER_BOOT_S, machine=server)

    def wait_until_up(self, server: str) -> None:
        """Wait for a test server that is booting, for example after its watchdog has reset it."""
        self._request("wait", plan.SERVER_BOOT_S + _REQUEST_S, machine=server)

    @contextmanager
    def _open_init(self, machine: str) -> Iterator[tuple[int, Cgroup | None]]:
        """Yields a pidfd of the machine's init, and the machine's control group.

        The pseudo-machine ``switch`` has ``None`` as its control group.
        """
        answer, (init,) = self._request("enter", machine=machine)
        group = answer["cgroup"]
        try:
            yield init, Cgroup(self._cgroup().path / str(group)) if group else None
        finally:
            os.close(init)

    def root_of(self, machine: str) -> Path:
        """Returns the path under which the host sees a container's files, until the container goes down."""
        with self._open_init(machine) as (init, _):
            return enter.root_of(init)

    def socket(self, family: int = socket.AF_INET, kind: int = socket.SOCK_STREAM) -> socket.socket:
        """Returns a new socket in the lab's own network. It reaches every machine and every guest."""
        _, descriptors = self._request("socket", family=family, type=kind)
        return socket.socket(family, kind, fileno=descriptors[0])

    def journal_argv(self, machine: str) -> list[str]:
        """Returns a ``journalctl`` command that reads a machine's journal from the host.

        The command works even if the machine is off.
        """
        if machine not in self.states():
            raise LabError(f"there is no machine '{machine}' in this lab, only {', '.join(self.states())}")
        return ["journalctl", "--no-pager", f"--directory={self.places.machine(machine).journal}"]

    # --- faults --------------------------------------------------------------------------------------------

    def cut(self, machine: str) -> None:
        """Switch a machine's power off without warning."""
        self._request("cut", machine=machine)

    def power(self, machine: str) -> None:
        """Switch on a machine after a power cut or a shutdown, and wait until it is up."""
        boot_s = _boot_s(is_server=self.server(machine) is not None)
        self._request("power", boot_s + _REQUEST_S, machine=machine)

    def freeze(self, machine: str) -> None:
        """Stop every process of a machine."""
        self._request("freeze", machine=machine)

    def thaw(self, machine: str) -> None:
        """Let a frozen machine continue."""
        self._request("thaw", machine=machine)

    def partition(self, sides: str, link: int | None = None) -> None:
        """Partition the network. With ``link`` (0 or 1), only that Corosync link is affected.

        ``n1,n2|n3`` separates n1 and n2 from n3. ``n1>n3`` drops only the traffic from n1 to n3.
        """
        self._request("partition", sides=sides, link=link)

    def loss(self, percent: float, link: int | None = None) -> None:
        """Drop ``percent`` of all frames between machines."""
        self._request("loss", percent=percent, link=link)

    def heal(self) -> None:
        """End all partitions and losses."""
        self._request("heal")

    def clock(self, machine: str, seconds: float) -> None:
        """Shift the wall clock of Kvorum's daemons on a machine by ``seconds``. The value 0 ends the shift.

        The daemons that are running are restarted.
        """
        self._request("clock", machine=machine, seconds=seconds)
        self.exec(machine, ["systemctl", "daemon-reload"], check=True)
        patterns = [f"{unit[:-1]}[{unit[-1]}]" for unit in plan.CLOCKED_UNITS]
        # Patterns are used because systemctl(1) ignores one without a match, but fails for a missing unit.
        self.exec(machine, ["systemctl", "try-restart", *patterns], check=True)

    def recover(self) -> None:
        """End every fault: heal the network, thaw frozen machines, and switch on those that are off.

        Returns when all machines run, including those that were just booting.
        """
        self.heal()
        failure, began = "", time.monotonic()
        while faulty := {name: state for name, state in self.states().items() if state != "running"}:
            # The supervisor itself ends a boot that makes no progress.
            limit_s = _UP_S + (plan.BOOT_LIMIT_S if set(faulty.values()) == {"booting"} else 0)
            if time.monotonic() - began > limit_s:
                raise DeadlineExceeded(f"These machines don't run after {limit_s:g} s: {faulty}. {failure}")
            for machine, state in faulty.items():
                try:
                    if state == "frozen":
                        self.thaw(machine)
                    elif state != "booting":
                        self.power(machine)
                    elif self.server(machine):
                        self.wait_until_up(machine)
                except LabError as error:  # a watchdog or a fence agent may have been faster
                    failure = str(error)
            time.sleep(0.1)  # poll: the supervisor has no event for the end of a boot

    # --- the supervisor ------------------------------------------------------------------------------------

    def _cgroup(self) -> Cgroup:
        mount_point = hierarchy(Path("/proc/self/mountinfo").read_text())
        if mount_point is None:
            raise LabError(needs.missing(needs.inspect_host()) or "The lab needs version 2 control groups.")
        return Cgroup(mount_point / self.places.cgroup)

    def _request(
        self, op: str, wait_s: float = _REQUEST_S, /, **parameters: object
    ) -> tuple[dict[str, object], list[int]]:
        connection = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        with connection:
            connection.settimeout(wait_s)
            try:
                connection.connect(str(self.places.socket))
            except OSError:
                raise LabError("The lab is not up. Start it with `kvorum lab up`.") from None
            try:
                connection.sendall(json.dumps({"op": op, **parameters}).encode() + b"\n")
                data, descriptors = _receive(connection)
            except ConnectionError:
                data, descriptors = b"", []  # the supervisor was killed before it read the request
            except TimeoutError:
                raise DeadlineExceeded(
                    f"The lab's supervisor did not answer '{op}' within {wait_s:g} s"
                ) from None
        if not data:
            raise LabError(f"The lab's supervisor ended during '{op}'. See {self.places.log}")
        answer: dict[str, object] = json.loads(data)
        if not answer.pop("ok"):
            raise LabError(str(answer["error"]))
        return answer, descriptors


def _boot_s(*, is_server: bool) -> float:
    """Returns the time after which the supervisor gives up a boot, even one that makes progress."""
    return plan.SERVER_BOOT_S if is_server else plan.BOOT_LIMIT_S


def _receive(connection: socket.socket) -> tuple[bytes, list[int]]:
    data = b""
    descriptors: list[int] = []
    while not data.endswith(b"\n"):
        chunk, ancillary, _, _ = connection.recvmsg(65536, socket.CMSG_SPACE(4 * array.array("i").itemsize))
        for level, kind, content in ancillary:
            if level == socket.SOL_SOCKET and kind == socket.SCM_RIGHTS:
                received = array.array("i")
                received.frombytes(content[: len(content) - len(content) % received.itemsize])
                descriptors += received
        if not chunk:
            break
        data += chunk
    return data, descriptors


def _start_in_machine(
    machine: str, init: int, group: Cgroup | None, argv: Sequence[str], streams: tuple[enter.Stream, ...]
) -> subprocess.Popen[bytes]:
    try:
        return enter.start(init, group, argv, *streams)
    except enter.NotEntered:
        raise LabError(f"{machine} went down just now: try again when it runs") from None
    except OSError as error:
        raise LabError(f"can't start '{argv[0]}' on {machine}: {error}") from error


def _loop_backing_files() -> list[str]:
    paths = []
    for path in Path("/sys/block").glob("loop*/loop/backing_file"):
        with suppress(OSError):
            paths.append(path.read_text().strip())
    return paths

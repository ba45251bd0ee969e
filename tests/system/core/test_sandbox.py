"""Tests what a program in the sandbox can use, and that it ends with the process that was started."""

from __future__ import annotations

import fcntl
import os
import signal
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from kvorum.core.sandbox import Sandbox

as_root = pytest.mark.skipif(os.geteuid() != 0, reason="only root has privileges to drop")


def command(code: str, **options: Any) -> list[str]:
    reads = [sys.base_prefix, sys.prefix, *options.pop("reads", ())]
    box = Sandbox(memory_bytes=64 << 20, reads=reads, **options)
    return box.command([sys.executable, "-I", "-S", "-c", f"import os\n{code}"])


def run(code: str, **options: Any) -> subprocess.CompletedProcess[str]:
    return subprocess.run(command(code, **options), capture_output=True, text=True, check=False)


@as_root
@pytest.mark.parametrize(
    ("options", "user", "capabilities"),
    [
        ({}, 65534, 0),
        ({"opens_any_owner": True}, 65534, 0b10),
        ({"uses_reserve": True}, 0, 0b10),
        ({"opens_any_owner": True, "reads": ["/proc/version"]}, 0, 0b10),  # like a file on a server
    ],
)
def test_a_program_has_no_privileges_network_or_neighbours(
    options: dict[str, Any], user: int, capabilities: int
) -> None:
    code = """import ctypes, socket
sets = (ctypes.c_uint32 * 6)()
ctypes.CDLL(None).capget((ctypes.c_uint32 * 2)(0x20080522, 0), sets)
print(os.getuid(), sets[1] | sets[4] << 32, os.getpid(), "eth0" in dict(socket.if_nameindex()).values())"""
    assert run(code, **options).stdout.split() == [str(user), str(capabilities), "1", "False"]


@as_root
def test_a_program_sees_only_its_files_and_writes_only_its_target(tmp_path: Path) -> None:
    source, target, other, link = (tmp_path / name for name in ("source", "target", "other", "link"))
    for file in (source, target, other):
        file.write_text(file.name)
    link.symlink_to(source)
    os.chown(source, 1234, 1234)
    source.chmod(0o600)
    code = f"""os.chdir({str(tmp_path)!r})
with open("target", "w") as target:
    target.write(open("link").read())
print(sorted(os.listdir()), [os.access(path, os.W_OK) for path in ("link", ".", "/usr")])"""
    done = run(code, reads=[link], writes=[target], opens_any_owner=True)
    assert done.stdout == "['link', 'target'] [False, False, False]\n", done.stderr
    assert target.read_text() == "source"


@as_root
def test_a_program_cannot_write_to_a_device_that_it_reads(tmp_path: Path) -> None:
    (disk := tmp_path / "disk").write_bytes(b"guest".ljust(4096))
    (target := tmp_path / "target").touch()
    loop = subprocess.run(["losetup", "--find", "--show", disk], capture_output=True, text=True, check=False)
    if not (device := loop.stdout.strip()):
        pytest.skip("no loop device here")
    code = f"open({str(target)!r}, 'wb').write(open({device!r}, 'rb').read(5)); open({device!r}, 'wb')"
    try:
        done = run(code, reads=[device], writes=[target], opens_any_owner=True)
    finally:
        subprocess.run(["losetup", "--detach", device], check=True)
    assert "PermissionError" in done.stderr and target.read_bytes() == b"guest"


def test_a_program_ends_at_its_limits_and_its_status_is_passed_on() -> None:
    assert "MemoryError" in run("bytearray(100 << 20)").stderr
    assert run("while True: pass", processor_s=1).returncode in (-signal.SIGKILL, -signal.SIGXCPU)
    assert run("os._exit(3)").returncode == 3


def test_killing_the_process_ends_the_program() -> None:
    code = "import signal\nprint(flush=True)\nsignal.pause()"
    with subprocess.Popen(command(code), stdout=subprocess.PIPE) as process:
        assert process.stdout is not None and process.stdout.readline() == b"\n"
        process.kill()
        assert process.communicate(timeout=30)[0] == b""  # the program holds the pipe for as long as it lives


def test_a_terminated_program_has_closed_its_files(tmp_path: Path) -> None:
    (image := tmp_path / "image").touch()
    code = (
        f"import fcntl, signal\nfcntl.flock(os.open({str(image)!r}, 0), 2)\nprint(flush=True)\nsignal.pause()"
    )
    with (
        subprocess.Popen(command(code, reads=[image]), stdout=subprocess.PIPE) as process,
        image.open() as file,
    ):
        assert process.stdout is not None and process.stdout.readline() == b"\n"
        process.terminate()
        process.wait(30)
        fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)


@as_root
def test_a_program_does_not_run_without_its_sandbox(tmp_path: Path) -> None:
    (tmp_path / "loop").symlink_to("loop")
    done = run("print('ran')", reads=[tmp_path / "loop"])
    assert (done.returncode, done.stdout) == (125, "") and "loop': Too many levels" in done.stderr


@as_root
def test_root_in_a_container_without_the_right_to_mount_gets_the_limits() -> None:
    container = ["setpriv", "--bounding-set=-sys_admin", "--inh-caps=-sys_admin"]
    arguments = [*container, *command("print('ran'); bytearray(100 << 20)")]
    done = subprocess.run(arguments, capture_output=True, text=True, check=False)
    assert done.stdout == "ran\n" and "MemoryError" in done.stderr, done.stderr


@as_root
@pytest.mark.parametrize("is_server", [False, True])
def test_a_programs_file_system_cant_be_unmounted(tmp_path: Path, is_server: bool) -> None:
    program = command("print(flush=True); input()", writes=[tmp_path / "image"], is_server=is_server)
    script = """mount -t tmpfs disk "$0"; touch "$0/image"
        { until test -e "$0/tried"; do sleep 0.02; done; echo; } | "$@" |
        { read -r started; umount "$0" 2>&1 || true; touch "$0/tried"; }"""
    done = subprocess.run(
        ["unshare", "--mount", "sh", "-ec", script, tmp_path, *program],
        capture_output=True,
        text=True,
        check=True,
    )
    assert "busy" in done.stdout


@as_root
@pytest.mark.parametrize(
    "call",
    ["launcher.continue_in_child(lambda: None)", "jail_main._user_namespace([[0, 9, 1]], [[0, 9, 1]])"],
)
@pytest.mark.parametrize("moment", ["after the fork", "before the wait"])
def test_a_stop_leaves_no_orphan(call: str, moment: str) -> None:
    """An orphan may still have its mounts when the caller goes on to release them."""
    code = f"""import os, signal
from kvorum.core import sandbox_launcher as launcher
from kvorum.guests.container.inside import jail_main
waitpid = os.waitpid
stop = lambda now: now == {moment!r} and os.kill(os.getpid(), signal.SIGTERM)
os.waitpid = lambda *arguments: (stop("before the wait"), waitpid(*arguments), os.write(1, b"waited"))[1]
os.register_at_fork(after_in_parent=lambda: stop("after the fork"))
{call}"""
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=False)
    assert (done.stdout, done.stderr) == ("waited", "")

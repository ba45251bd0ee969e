"""Enters the jail that ``jail.py`` describes, and runs a program or serves requests for files there.

    jail_main.py ORDER

ORDER is JSON. ``volumes`` or ``pid`` says where to go, and ``command`` what to run. Without a command, each
line of the input is a request of ``_REQUESTS``, and gets one line as its answer.

The script runs before each start of a container, so it imports little. It must import nothing once it is in
the container's root, where the container chooses what a module's file contains.
"""

from __future__ import annotations

import ctypes
import errno
import json
import os
import resource
import signal
import stat
import sys
from collections.abc import Callable
from typing import Any

from kvorum.core import sandbox_launcher as launcher
from kvorum.core.sandbox_launcher import call

_MAX_MATCHES = 256
_TREE = "/tree"
_FIRST_ID, _IDS = 1 << 31, (1 << 31) - 1
"""The jail's users have these ids on the host. No account and no container has them."""
_NEW_MOUNTS, _NEW_USERS = 0x20000, 0x10000000
_READ_ONLY, _NO_DEVICES_OR_PROGRAMS = 1, 4 | 8
_OPENAT2, _RESOLVE_IN_ROOT = 437, 0x10
_PR_SET_PDEATHSIG, _PR_SET_DUMPABLE = 1, 4
_FILE_CAPABILITIES = (0, 1, 3, 4, 31)  # CHOWN, DAC_OVERRIDE, FOWNER, FSETID, SETFCAP
_PRIVILEGED_CAPABILITIES = (*_FILE_CAPABILITIES, 21, 27)  # SYS_ADMIN, MKNOD
_ACL_NAMES = ("/etc/passwd", "/etc/group")
"""Despite --numeric-owner, tar writes an ACL with the names of the accounts that it sees.

So only a tar that unpacks sees them, for the archives of other programs.
"""
_Ranges = list[list[int]]


def _user_namespace(uids: _Ranges, gids: _Ranges) -> int:
    """Returns the descriptor of a new user namespace. A range is a line of /proc/PID/uid_map."""
    (is_ready, ready), (is_done, done) = os.pipe(), os.pipe()
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])  # until the child has ended
    if not (child := os.fork()):  # noqa: TID251
        try:
            os.close(done)
            call("unshare", _NEW_USERS)
            os.write(ready, b".")
            os.read(is_done, 1)
        finally:
            os._exit(0)
    os.close(ready)
    try:
        if not os.read(is_ready, 1):
            raise OSError(errno.EPERM, "the kernel refuses it", "user namespace")
        for name, ranges in (("uid_map", uids), ("gid_map", gids)):
            with open(f"/proc/{child}/{name}", "wb", buffering=0) as file:
                file.write("".join("{} {} {}\n".format(*each) for each in ranges).encode())
        return os.open(f"/proc/{child}/ns/user", os.O_RDONLY)
    finally:
        for descriptor in (done, is_done, is_ready):
            os.close(descriptor)
        os.waitpid(child, 0)
        signal.pthread_sigmask(signal.SIG_UNBLOCK, [signal.SIGTERM])


def _mounts(
    volumes: list[dict[str, Any]], is_read_only: bool, is_privileged: bool
) -> tuple[int | None, dict[str, int]]:
    """Returns the jail's user namespace, and a mount for each volume in which its users own the files."""
    flags = _NO_DEVICES_OR_PROGRAMS | (_READ_ONLY if is_read_only else 0)
    if is_privileged:
        return None, {
            each["path"]: launcher.detached(each["source"], flags, is_recursive=False) for each in volumes
        }
    everybody = [[0, _FIRST_ID, _IDS]]
    users, mounts = _user_namespace(everybody, everybody), {}
    for volume in volumes:
        id_map, stored = users, (volume["uids"], volume["gids"])
        if volume["uids"]:
            id_map = _user_namespace(
                *([[disk, _FIRST_ID + inner, count] for inner, disk, count in each] for each in stored)
            )
        try:
            mount = launcher.detached(volume["source"], flags, is_recursive=False, id_map=id_map)
        except OSError as error:
            if error.errno != errno.EINVAL or not is_read_only or len(volumes) > 1:
                raise
            # The file system has no id-mapped mounts, like NFS. So the reader takes the owners' ids.
            users = _user_namespace(*(each or [[0, 0, _IDS]] for each in stored))
            mount = launcher.detached(volume["source"], flags, is_recursive=False)
        mounts[volume["path"]] = mount
    return users, mounts


def _become_root(users: int | None, capabilities: tuple[int, ...] = _FILE_CAPABILITIES) -> None:
    """Become the root of a user namespace, with only the capabilities to read and write files."""
    os.setgroups([])
    if users is not None:
        call("setns", users, _NEW_USERS)
    os.setresgid(0, 0, 0)
    os.setresuid(0, 0, 0)
    launcher.limit_capabilities(capabilities)
    kept = sum(1 << each for each in capabilities)
    call("capset", (ctypes.c_uint32 * 2)(0x20080522, 0), (ctypes.c_uint32 * 6)(kept, kept, 0, 0, 0, 0))
    call("prctl", _PR_SET_DUMPABLE, 0, 0, 0, 0)


def _enter_volumes(order: dict[str, Any]) -> None:
    if order["holder"]:
        call("setns", os.open(f"/proc/{order['holder']}/ns/mnt", os.O_RDONLY), _NEW_MOUNTS)
    users, mounts = _mounts(order["volumes"], order["read_only"], order["privileged"])
    names = () if order["read_only"] else _ACL_NAMES
    shown = (*launcher.SYSTEM, *names) if order["command"] else ()
    launcher.enter_empty_root(dict.fromkeys(filter(os.path.exists, shown), False), [_TREE])
    root = mounts.pop("/")
    launcher.attach(root, os.open(_TREE, os.O_PATH))
    os.chdir(_TREE)
    for path, mount in sorted(mounts.items()):
        how = (ctypes.c_uint64 * 3)(os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC, 0, _RESOLVE_IN_ROOT)
        try:
            launcher.attach(mount, call("syscall", _OPENAT2, root, os.fsencode(path), how, 24, about=path))
        except OSError:  # before a container's first start, a new mount point has no folder
            if order["command"]:
                raise
    if not order["command"]:
        os.chroot(".")
    capabilities = _PRIVILEGED_CAPABILITIES if order["privileged"] else _FILE_CAPABILITIES
    launcher.continue_in_child(lambda: _become_root(users, capabilities))


def _enter_running(pid: int) -> None:
    """Join a container's mounts and users. The container can't see this process."""
    users, mounts = (os.open(f"/proc/{pid}/ns/{name}", os.O_RDONLY) for name in ("user", "mnt"))
    root = os.open(f"/proc/{pid}/root", os.O_RDONLY | os.O_DIRECTORY)
    is_privileged = os.path.samestat(os.fstat(users), os.stat("/proc/self/ns/user"))
    call("setns", mounts, _NEW_MOUNTS)
    os.fchdir(root)
    os.chroot(".")
    _become_root(None if is_privileged else users)


def _open_regular(path: str, flags: int) -> int:
    """Open a file that a disk or a tmpfs stores. Pipes, devices and the kernel's files are refused."""
    refusal = OSError(errno.EINVAL, "it is not a regular file")
    if os.path.exists(path) and not os.path.isfile(path):
        raise OSError(errno.EISDIR, "it is a folder") if os.path.isdir(path) else refusal
    descriptor = os.open(path, flags | os.O_NONBLOCK | os.O_NOCTTY, 0o600)
    if not stat.S_ISREG(os.fstat(descriptor).st_mode) or not os.fstatvfs(descriptor).f_blocks:
        os.close(descriptor)
        raise refusal
    return descriptor


def _matches(pattern: str) -> list[str]:
    """Returns the paths for a pattern, whose last part may have one ``*``."""
    folder, name = os.path.split(pattern)
    if "*" not in name:
        return [pattern] if os.path.lexists(pattern) else []
    start, _, end = name.partition("*")
    try:
        names = [each for each in os.listdir(folder) if each.startswith(start) and each.endswith(end)]
    except OSError:
        return []
    return [os.path.join(folder, each) for each in sorted(names) if start or each[0] != "."][:_MAX_MATCHES]


def _look(patterns: dict[str, int]) -> dict[str, dict[str, Any]]:
    """Describe the paths that exist. Each pattern maps to the number of bytes to read."""
    found: dict[str, dict[str, Any]] = {}
    for pattern, size_bytes in sorted(patterns.items(), key=lambda item: item[1]):
        for path in _matches(pattern):
            entry: dict[str, Any] = {"exists": os.path.exists(path)}
            entry["link"] = os.readlink(path) if os.path.islink(path) else ""
            if size_bytes and os.path.isfile(path):
                with open(_open_regular(path, os.O_RDONLY), "rb") as file:
                    entry["text"] = file.read(size_bytes).decode("latin-1")
                    entry["is_cut"] = bool(file.read(1))
            found[path] = entry
    return found


def _replace(path: str, text: str, link: str, mode: int) -> None:
    """Put a file or a link in the place of ``path``, at once. A file keeps its owner and mode."""
    folder, name = os.path.split(path)
    os.makedirs(folder, 0o700 if mode == 0o600 else 0o755, exist_ok=True)
    new = os.path.join(folder, f".{name}.new")
    if os.path.lexists(new):
        os.unlink(new)
    try:
        if link:
            os.symlink(link, new)
        else:
            with open(os.open(new, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode), "wb") as file:
                file.write(text.encode("latin-1"))
                if os.path.isfile(path) and not os.path.islink(path):
                    old = os.stat(path)
                    os.fchown(file.fileno(), old.st_uid, old.st_gid)
                    os.fchmod(file.fileno(), stat.S_IMODE(old.st_mode) & (0o700 if mode == 0o600 else 0o777))
        os.rename(new, path)
    finally:
        if os.path.lexists(new):
            os.unlink(new)


def _change(changes: list[dict[str, Any]]) -> dict[str, str]:
    """Carry out each ``files.Change``. Returns the reason for each path that could not be changed."""
    failures = {}
    for change in changes:
        folder, name = os.path.split(path := change["path"])
        if os.path.lexists(f"{folder}/.pve-ignore.{name}"):
            continue
        try:
            if change["text"] is not None or change["link"]:
                target = os.path.realpath(path) if change["follows_link"] and not change["link"] else path
                _replace(target, change["text"], change["link"], change["mode"])
            elif os.path.isdir(path) and not os.path.islink(path):
                if not os.listdir(path):
                    os.rmdir(path)
            elif os.path.lexists(path):
                os.unlink(path)
        except OSError as error:
            failures[path] = error.strerror or "failed"
    return failures


def _pour(source: int, target: int, size_bytes: int) -> None:
    """Copy until the source ends, or at most ``size_bytes`` if that is not negative."""
    with open(target, "wb", closefd=False) as file:
        while size_bytes and (
            data := os.read(source, min(size_bytes, 1 << 20) if size_bytes > 0 else 1 << 20)
        ):
            size_bytes -= file.write(data)


def _push(request: dict[str, Any]) -> None:
    is_new = not os.path.exists(request["path"])
    target = _open_regular(request["path"], os.O_WRONLY | os.O_CREAT)
    usual = 0o644 if is_new else stat.S_IMODE(os.fstat(target).st_mode) & 0o777
    os.ftruncate(target, 0)
    os.fchown(target, request["uid"], request["gid"])
    mode = usual if request["mode"] is None else request["mode"]
    os.fchmod(target, mode & 0o777)  # at once, because the content may be secret
    _pour(request["descriptor"], target, -1)
    os.fchmod(target, mode)  # writing clears the set-user-id bit
    os.fsync(target)


def _pull(request: dict[str, Any]) -> None:
    source, target = _open_regular(request["path"], os.O_RDONLY), request["descriptor"]
    size_bytes = os.fstat(source).st_size  # the container may append forever
    if stat.S_ISREG(os.fstat(target).st_mode):
        space = os.fstatvfs(target)
        if size_bytes > space.f_bavail * space.f_frsize + os.fstat(target).st_size:
            raise OSError(errno.ENOSPC, f"its {size_bytes} bytes don't fit there")
        os.ftruncate(target, 0)
    _pour(source, target, size_bytes)


_REQUESTS: dict[str, Callable[[Any], object]] = {
    "look": _look,
    "change": _change,
    "push": _push,
    "pull": _pull,
}


def _serve() -> None:
    for line in sys.stdin.buffer:
        name, argument = json.loads(line)
        try:
            answer = {"result": _REQUESTS[name](argument)}
        except OSError as error:
            answer = {"error": error.strerror}
        sys.stdout.buffer.write(json.dumps(answer).encode() + b"\n")
        sys.stdout.buffer.flush()


def main(order: dict[str, Any]) -> None:
    call("prctl", _PR_SET_PDEATHSIG, signal.SIGTERM, 0, 0, 0)  # an orphan would keep the volumes busy
    for number in (signal.SIGINT, signal.SIGPIPE):
        signal.signal(number, signal.SIG_DFL)
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    resource.setrlimit(resource.RLIMIT_DATA, (order["memory_bytes"],) * 2)
    if order["processor_s"]:
        resource.setrlimit(resource.RLIMIT_CPU, (order["processor_s"],) * 2)
    os.umask(0o022)
    if order["extension"]:
        import runpy

        _REQUESTS.update(runpy.run_path(order["extension"])["REQUESTS"])
    sys.meta_path.clear()  # no import can succeed from here on
    if order["pid"]:
        _enter_running(order["pid"])
    else:
        _enter_volumes(order)
    if command := order["command"]:
        os.execve(command[0], command, {"PATH": "/usr/bin:/bin", "LC_ALL": "C"})  # noqa: S606
    _serve()


if __name__ == "__main__":
    try:
        main(json.loads(sys.argv[1]))
    except OSError as failure:
        os.write(2, os.fsencode(f"its jail can't be set up: '{failure.filename}': {failure.strerror}\n"))
        os._exit(launcher.FAILED)

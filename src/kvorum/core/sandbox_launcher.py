"""Starts a program in the sandbox that ``sandbox.Sandbox`` describes.

    sandbox_launcher.py MEMORY_BYTES PROCESSOR_S ANY_OWNER NETWORK SERVER TMP [rPATH | wPATH]... -- COMMAND...

The script runs before each such program, so it imports only a few modules of the standard library. It ends
like the program, or with ``FAILED``. The numbers are from Linux's headers, and equal on all architectures.
"""

# ruff: noqa: PTH103, PTH116, PTH120

from __future__ import annotations

import ctypes
import os
import resource
import stat
import sys

TYPE_CHECKING = False
if TYPE_CHECKING:
    import signal
    from collections.abc import Callable, Collection
else:  # those two modules would take a quarter of the script's time
    import _signal as signal

FAILED = 125
AS_ROOT = 2
"""The value of ANY_OWNER that also keeps the user id 0."""
NOBODY = 65534
SERVERS = 0x6FC0_0000
"""A server's user id is this plus its pid, which has at most 22 bits. The guests' ids begin above."""
SYSTEM = ("/usr", "/bin", "/lib", "/lib64", "/etc/ld.so.cache", "/dev/null", "/dev/urandom")
_NEW_MOUNTS, _NEW_IPC, _NEW_PIDS, _NEW_NETWORK = 0x20000, 0x8000000, 0x20000000, 0x40000000
_OPEN_TREE, _MOVE_MOUNT, _MOUNT_SETATTR = 428, 429, 442
_AT_FDCWD, _AT_EMPTY_PATH, _AT_RECURSIVE = -100, 0x1000, 0x8000
_OPEN_TREE_CLONE, _MOVE_MOUNT_EMPTY_PATHS, _MOUNT_ATTR_IDMAP = 1, 0x44, 0x100000
_MS_RDONLY, _MS_NOSUID, _MS_REMOUNT, _MS_REC, _MS_PRIVATE, _MS_SLAVE = 1, 2, 32, 1 << 14, 1 << 18, 1 << 19
_PR_SET_PDEATHSIG, _PR_CAPBSET_READ, _PR_CAPBSET_DROP, _PR_SET_NO_NEW_PRIVS = 1, 23, 24, 38
_PR_SET_SECUREBITS, _SECBIT_NO_SETUID_FIXUP, _PR_CAP_AMBIENT, _PR_CAP_AMBIENT_RAISE = 28, 4, 47, 2
_CAP_DAC_OVERRIDE, _CAP_SYS_ADMIN, _CAPABILITY_VERSION = 1, 21, 0x20080522
_LANDLOCK_CREATE_RULESET, _LANDLOCK_ADD_RULE, _LANDLOCK_RESTRICT_SELF, _LANDLOCK_WRITE_FILE = 444, 445, 446, 2
_LOCAL_FILE_SYSTEMS = (0xEF53, 0x58465342, 0x9123683E, 0x2FC12FC1, 0x01021994, 0x794C7630)
"""ext4, XFS, btrfs, ZFS, tmpfs (also /dev) and overlayfs."""
_libc = ctypes.CDLL(None, use_errno=True)


def call(function: str, *arguments: object, about: str = "") -> int:
    words = [ctypes.c_long(each) if isinstance(each, int) else each for each in arguments]
    if (result := int(getattr(_libc, function)(*words))) < 0:
        raise OSError(number := ctypes.get_errno(), os.strerror(number), about or function)
    return result


def detached(path: str, flags: int, *, is_recursive: bool = True, id_map: int = 0) -> int:
    """Returns a mount of a file or folder that is not attached anywhere. It follows links.

    ``flags`` are further attributes of mount_setattr(2). ``id_map`` is the descriptor of a user namespace.
    """
    depth = _AT_RECURSIVE if is_recursive else 0
    how = _OPEN_TREE_CLONE | depth | os.O_CLOEXEC
    tree = call("syscall", _OPEN_TREE, _AT_FDCWD, os.fsencode(path), how, about=path)
    flags |= _MS_NOSUID | (_MOUNT_ATTR_IDMAP if id_map else 0)
    attributes = (ctypes.c_uint64 * 4)(flags, 0, _MS_PRIVATE, id_map)
    call("syscall", _MOUNT_SETATTR, tree, b"", _AT_EMPTY_PATH | depth, attributes, 32, about=path)
    return tree


def attach(tree: int, place: int, about: str = "") -> None:
    """Attach a ``detached`` mount to an open file or folder."""
    call("syscall", _MOVE_MOUNT, tree, b"", place, b"", _MOVE_MOUNT_EMPTY_PATHS, about=about)


def enter_empty_root(
    paths: dict[str, bool], folders: Collection[str] = (), has_network: int = 0, tmp: str = ""
) -> None:
    """Change to a root that has only ``paths`` and empty ``folders``. True marks a writable path."""
    trees = {path: detached(path, 0 if is_writable else _MS_RDONLY) for path, is_writable in paths.items()}
    if tmp:
        trees["/tmp"] = detached(tmp, 0)  # noqa: S108
    call("unshare", _NEW_MOUNTS | _NEW_IPC | (0 if has_network else _NEW_NETWORK))
    call("mount", None, b"/", None, _MS_REC | _MS_SLAVE, None)
    call("mount", b"sandbox", b"/dev", b"tmpfs", _MS_NOSUID, b"mode=755")  # any folder would do
    os.chroot("/dev")
    os.chdir("/")
    umask = os.umask(0o022)
    for folder in folders:
        os.makedirs(folder)
    for path, tree in sorted(trees.items()):  # a folder comes before its files
        if stat.S_ISDIR(os.fstat(tree).st_mode):
            os.makedirs(path, exist_ok=True)
        elif not os.path.lexists(path):
            os.makedirs(os.path.dirname(path), exist_ok=True)
            os.mknod(path)
        elif not paths[path]:
            continue  # its folder shows it
        attach(tree, os.open(path, os.O_PATH), path)
    os.umask(umask)
    call("mount", None, b"/", None, _MS_REMOUNT | _MS_RDONLY | _MS_NOSUID, None)


def limit_capabilities(kept: Collection[int]) -> None:
    """Take all other capabilities from the programs that this process starts."""
    for capability in range(64):
        if capability not in kept:
            try:
                call("prctl", _PR_CAPBSET_DROP, capability, 0, 0, 0)
            except PermissionError:
                raise
            except OSError:
                break  # the kernel has no more
    call("prctl", _PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)


def _drop_privileges(user: int, any_owner: int) -> None:
    """With ``any_owner``, one capability stays, with which the program opens the named files."""
    limit_capabilities((_CAP_DAC_OVERRIDE,) if any_owner else ())
    if user:
        call("prctl", _PR_SET_SECUREBITS, _SECBIT_NO_SETUID_FIXUP, 0, 0, 0)
        os.setgroups([])
        os.setresgid(user, user, user)
        os.setresuid(user, user, user)
    kept = any_owner << _CAP_DAC_OVERRIDE
    call("capset", (ctypes.c_uint32 * 2)(_CAPABILITY_VERSION, 0), (ctypes.c_uint32 * 6)(kept, kept, kept))
    if any_owner:
        call("prctl", _PR_CAP_AMBIENT, _PR_CAP_AMBIENT_RAISE, _CAP_DAC_OVERRIDE, 0, 0)


def continue_in_child(drop_privileges: Callable[[], None]) -> None:
    """Returns without privileges in a child that sees no other process. The parent ends like the child.

    After SIGTERM, the parent kills the child and waits, so that the child's mounts are gone when it ends.
    """
    call("unshare", _NEW_PIDS)
    parent_is_alive, kept_open = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])  # until the parent knows its child
    if child := os.fork():  # noqa: TID251
        signal.signal(signal.SIGTERM, lambda *_: os.kill(child, signal.SIGKILL))
    signal.pthread_sigmask(signal.SIG_UNBLOCK, [signal.SIGTERM])
    if child:
        os.waitid(os.P_PID, child, os.WEXITED | os.WNOWAIT)  # the pid stays taken for the handler
        signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
        status = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
        signal.pthread_sigmask(signal.SIG_UNBLOCK, [signal.SIGTERM])
        if status < 0:
            os.kill(os.getpid(), -status)
        os._exit(status if status >= 0 else 128 - status)
    os.close(kept_open)
    drop_privileges()
    call("prctl", _PR_SET_PDEATHSIG, signal.SIGKILL, 0, 0, 0)  # a change of the user would clear it
    try:
        os.read(parent_is_alive, 1)
    except BlockingIOError:
        return
    os._exit(FAILED)


def _is_missing(path: str) -> bool:
    try:
        os.close(os.open(path, os.O_PATH))
    except FileNotFoundError:
        return True
    return False


def _keep_mounted(paths: Collection[str], is_server: int) -> None:
    """Keep the files' file systems busy. The program's own mounts are copies, which umount(8) ignores."""
    for path in filter(os.path.isfile, paths):  # a folder's descriptor would lead out of the sandbox
        os.set_inheritable(os.open(path, os.O_PATH), bool(is_server))


def _is_local(path: str) -> bool:
    """Returns whether this kernel alone decides who may open a file. A file server ignores capabilities."""
    facts = (ctypes.c_long * 32)()
    call("statfs", os.fsencode(path), facts, about=path)
    return facts[0] in _LOCAL_FILE_SYSTEMS


def _write_only(paths: list[str]) -> None:
    """Forbid writing to any other file, by Landlock. A read-only mount does not protect a device."""
    access = ctypes.c_uint64(_LANDLOCK_WRITE_FILE)
    try:
        rules = call("syscall", _LANDLOCK_CREATE_RULESET, ctypes.byref(access), 8, 0)
    except OSError:
        return  # Debian's kernels have Landlock, but a container may hide it
    for path in paths:
        rule = (ctypes.c_uint64 * 2)(access.value, os.open(path, os.O_PATH))
        call("syscall", _LANDLOCK_ADD_RULE, rules, 1, rule, 0, about=path)
    call("syscall", _LANDLOCK_RESTRICT_SELF, rules, 0)


def _confine(
    program: str, named: dict[str, bool], any_owner: int, has_network: int, is_server: int, tmp: str
) -> None:
    """Returns in a process that is in the sandbox. True marks a writable path."""
    named = {path: is_writable for path, is_writable in named.items() if not _is_missing(path)}
    user = SERVERS + os.getpid() if is_server else NOBODY
    user = 0 if any_owner == AS_ROOT or (any_owner and not all(map(_is_local, named))) else user
    any_owner = bool(any_owner)
    _keep_mounted(named, is_server)
    system = dict.fromkeys(filter(os.path.exists, (*SYSTEM, program)), False)
    enter_empty_root(system | named, has_network=has_network, tmp=tmp)
    if any(stat.S_ISBLK(os.stat(path).st_mode) for path in named if not named[path]):
        _write_only(["/dev/null", *filter(named.get, named)])
    if is_server:
        _drop_privileges(user, any_owner)
    else:
        continue_in_child(lambda: _drop_privileges(user, any_owner))


def may_confine() -> bool:
    """Returns whether this process can set up a sandbox. If not, its programs get only the limits."""
    return os.geteuid() == 0 and bool(call("prctl", _PR_CAPBSET_READ, _CAP_SYS_ADMIN, 0, 0, 0))


def main(arguments: list[str]) -> None:
    end = arguments.index("--")
    memory_bytes, processor_s, any_owner, has_network, is_server = map(int, arguments[:5])
    command = arguments[end + 1 :]
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    for number in (signal.SIGINT, signal.SIGPIPE, signal.SIGXFSZ):  # Python has changed these
        signal.signal(number, signal.SIG_DFL)
    if may_confine():
        named = {each[1:]: each[0] == "w" for each in arguments[6:end]}
        _confine(command[0], named, any_owner, has_network, is_server, arguments[5])
    resource.setrlimit(resource.RLIMIT_DATA, (memory_bytes, memory_bytes))
    if processor_s:
        resource.setrlimit(resource.RLIMIT_CPU, (processor_s, processor_s))
    os.execve(command[0], command, {"PATH": "/usr/bin:/bin", "LC_ALL": "C.UTF-8"})  # noqa: S606


if __name__ == "__main__":
    try:
        main(sys.argv[1:])
    except OSError as error:
        os.write(2, os.fsencode(f"its sandbox can't be set up: '{error.filename}': {error.strerror}\n"))
        os._exit(FAILED)

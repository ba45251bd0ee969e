"""Tests what Kvorum computes for LXC. tests/soak/containers/test_containers.py runs containers."""

from __future__ import annotations

import contextlib
import os
import subprocess
import sys
from pathlib import Path, PurePosixPath

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvorum.cli.containers import with_dashes, with_root_folders
from kvorum.core.guest_errors import GuestConfigError, GuestError
from kvorum.guests.container.lxc import (
    compiler,
    first_mount,
    groups,
    host,
    limits,
    log,
    owners,
    raw_lines,
    staging,
)
from kvorum.guests.container.lxc.files import HEADER, Files
from kvorum.guests.container.lxc.usage import Meter
from kvorum.guests.model.container_config import DEFAULT_ID_MAP, ContainerConfig, IdMap, IdRange, Mount

NODE = limits.Node(frozenset(limits.FILES), (0, 1, 2, 3), has_apparmor=True)
BARE_NODE = limits.Node(frozenset(), (0, 1), has_apparmor=False)


def configured(text: str) -> ContainerConfig:
    return ContainerConfig.parse(100, f"rootfs: local:100/vm-100-disk-0.raw\n{text}\n")


def compiled(text: str, node: limits.Node = NODE) -> compiler.Compiled:
    config = configured(text)
    config.check_complete()
    return compiler.compile_config(config, node, Files(100), (1, 3), dict.fromkeys(config.devices, "c 226:0"))


@pytest.mark.parametrize(
    ("setting", "line"),
    [
        ("unprivileged: 1", "lxc.idmap = g 0 100000 65536"),
        ("", "lxc.apparmor.profile = generated"),
        ("memory: 64", f"lxc.cgroup2.memory.max = {64 << 20}"),
        ("swap: 0", "lxc.cgroup2.memory.swap.max = 0"),
        ("cores: 2", "lxc.cgroup2.cpuset.cpus = 1,3"),
        ("cpulimit: 1.5", "lxc.cgroup2.cpu.max = 150000 100000"),
        ("cpulimit: 0.001", "lxc.cgroup2.cpu.max = 1000 100000"),
        ("features: mount=nfs;cifs", "lxc.apparmor.raw = mount fstype=cifs,"),
        ("dev0: /dev/dri/card0,deny-write=1", "lxc.cgroup2.devices.allow = c 226:0 r"),
        ("console: 0", "lxc.environment = container_ttys=pts/0 pts/1"),
        ("entrypoint: /bin/app", "lxc.signal.halt = SIGTERM"),
        ("net3: name=eth0,ip=192.0.2.5/24,host-managed=1", "lxc.net.3.ipv4.address = 192.0.2.5/24"),
        ("lxc.environment.runtime: A=1", "lxc.environment = A=1"),
        ("lxc.cgroup.devices.allow: c 10:200 rwm", "lxc.cgroup2.devices.allow = c 10:200 rwm"),
        ('lxc.mount.auto: "proc:rw sys:rw"', "lxc.mount.auto = proc:rw sys:rw"),
        ("lxc.cap.drop:", "lxc.cap.drop ="),
    ],
)
def test_a_setting_becomes_a_line(setting: str, line: str) -> None:
    assert line in compiled(setting).config.splitlines()


def test_a_mount_point_follows_the_one_that_it_lies_in() -> None:
    lines = compiled("mp0: /a,mp=/srv/my data,ro=1\nmp1: /b,mp=/srv").config.splitlines()
    assert [line.partition("/stage/")[2] for line in lines if "/stage/mp" in line] == [
        "mp1 srv none bind,create=dir 0 0",
        "mp0 srv/my\\040data none bind,create=dir,ro 0 0",
    ]


def test_no_hook_runs_on_the_node_with_the_containers_variables() -> None:
    lines = compiled("env: LD_PRELOAD=/x.so").config.splitlines()
    hooks = [line.partition(" =")[0] for line in lines if line.startswith(("lxc.hook", "lxc.include"))]
    assert hooks == ["lxc.include", "lxc.hook", "lxc.hook.start-host", "lxc.hook.post-stop"]


def test_only_an_unprivileged_container_without_the_feature_is_denied_keyctl() -> None:
    texts = ("unprivileged: 1", "unprivileged: 1\nfeatures: keyctl=1", "")
    assert ["keyctl" in compiled(text).seccomp for text in texts] == [True, False, False]


def test_what_the_node_cant_enforce_gets_a_warning_and_no_line() -> None:
    result = compiled("cores: 1", BARE_NODE)
    assert "lxc.cgroup2." not in result.config and "lxc.apparmor.profile = unconfined" in result.config
    assert "memory, swap, cores" in result.warnings[0] and "AppArmor" in result.warnings[1]
    assert compiled("cores: 1").warnings == ()


@pytest.mark.parametrize(
    ("text", "objection"),
    [
        ("lxc.foo: 1", "lxc.foo is unknown"),
        ("lxc.ephemeral: 1", "lxc.ephemeral is set by Kvorum"),
        ("lxc.cgroup.dir: x", "lxc.cgroup.dir is set by Kvorum"),
        ("lxc.cgroup.memory.limit_in_bytes: 1", "lxc.cgroup.memory.limit_in_bytes is for cgroup v1"),
        ("lxc.mount.entry: /dev/x dev/x", "lxc.mount.entry is incomplete"),
        ("lxc.mount.entry: /x x none bind,create=folder", "lxc.mount.entry has the option"),
        ("lxc.hook.autodev: /bin/x\nenv: A=1", "lxc.hook.autodev would run on the node"),
        ("lxc.include: /usr/share/lxc/config/common.conf\nenv: A=1", "lxc.include may add hooks"),
    ],
)
def test_a_raw_line_that_cant_work_is_named(text: str, objection: str) -> None:
    with pytest.raises(GuestConfigError, match=f"100.conf line 2: {objection}"):
        compiled(text)


def logged(*messages: str) -> str:
    return "".join(f"lxc-start 100 20261230124241.535 ERROR    x - x.c:f:1 - {text}\n" for text in messages)


def test_lxcs_reason_is_traced_to_its_raw_line() -> None:
    config = configured("lxc.tty.max: many\nlxc.mount.entry: /dev/x dev/x none bind")
    mounting = log.reason(
        logged(
            'No such file or directory - Failed to mount "/dev/x" onto "/usr/lib/x86_64/lxc/rootfs/dev/x"',
            'Failed to spawn container "100"',
        )
    )
    assert mounting == 'No such file or directory - Failed to mount "/dev/x" on "/dev/x"'
    assert "line 3: lxc.mount.entry can't mount '/dev/x' (No such" in str(
        raw_lines.blamed_in(config, mounting)
    )
    parsing = 'Failed to parse config file "/var/lib/lxc/100/config" at line "lxc.tty.max = many"'
    assert "line 2: lxc.tty.max can't have" in str(raw_lines.blamed_in(config, parsing))
    assert raw_lines.blamed_in(config, "Failed to exec") is None


@pytest.mark.parametrize(
    ("end", "crash"),
    [
        ("Child <5> ended on signal Interrupt(2)\npost-stop", ""),
        ("post-stop", ""),
        ("Child <5> ended on error (3)\npost-stop", "its first process ended with the status 3"),
        ("Child <5> ended on signal Segmentation fault(11)", "its first process was killed by signal 11"),
        ("", "LXC's monitor process (lxc-start) was killed"),
    ],
)
def test_a_crash_is_told_from_an_orderly_end(end: str, crash: str) -> None:
    assert log.crash(end) == crash


def test_a_container_gets_the_least_used_processors() -> None:
    assert limits.choose_processors(2, NODE, [0, 1, 1, 3], {}) == (0, 2)
    assert [limits.choose_processors(count, NODE, [], {}) for count in (0, 4, 9)] == [(), (), ()]
    assert limits.parse_processors("0-2,5\n") == (0, 1, 2, 5)


def mapped(options: str, container: IdMap = DEFAULT_ID_MAP, *, is_volume: bool = False) -> str:
    return owners.mount_map(Mount.parse("mp0", f"/a,mp=/a{options}"), container, stores_inside_ids=is_volume)


def test_volumes_and_passthrough_get_the_containers_map() -> None:
    whole = "u:0:100000:65536 g:0:100000:65536"
    assert (mapped(""), mapped(",idmap=passthrough"), mapped("", is_volume=True)) == ("", whole, whole)
    assert mapped(",idmap=passthrough", IdMap(), is_volume=True) == ""
    with pytest.raises(GuestConfigError, match="mp0: idmap: the container lacks"):
        mapped(",idmap=u:65535:0:2")


@given(st.integers(0, 15), st.integers(0, 130), st.integers(1, 5), st.booleans())
def test_a_range_shows_its_owners_and_leaves_the_others(
    inside: int, disk: int, count: int, is_volume: bool
) -> None:
    container = IdMap((IdRange("u", 0, 100, 8), IdRange("u", 8, 50, 1), IdRange("u", 9, 109, 11)))
    words = mapped(f",idmap=u:{inside}:{disk}:{count}", container, is_volume=is_volume).split()
    result = IdMap.parse(";".join(words))  # refuses an overlap, as the kernel does
    for user in range(20):
        on_node = container.outside("u", user)
        stored = user if is_volume else on_node
        if inside <= user < inside + count:
            assert result.outside("u", disk + user - inside) == on_node
        elif not disk <= stored < disk + count:
            assert result.outside("u", stored) == on_node


def test_a_path_through_a_link_is_not_opened(tmp_path: Path) -> None:
    (tmp_path / "real/inner").mkdir(parents=True)
    (tmp_path / "link").symlink_to("real")
    os.close(staging.open_without_links(tmp_path, ("real", "inner")))
    for parts in (("link",), ("link", "inner")):
        with pytest.raises(staging.LinkInPath, match=r"^link$"):
            staging.open_without_links(tmp_path, parts)


@pytest.mark.parametrize(
    ("folder", "stays_inside"),
    [
        *((folder, True) for folder in ("/", "/app", "/missing/a", "/devices", "/to-app", "/data/back")),
        *((folder, False) for folder in ("/proc/self/fd/7", "'/dev/fd/7'", "/app/../../proc/1/root", "proc")),
        *((folder, False) for folder in ("/to-proc/7", "/to-app/up/7", "/data/out", "/to-proc/../../../app")),
        ("/loop", False),
    ],
)
def test_the_working_directory_lies_in_the_containers_own_files(
    tmp_path: Path, folder: str, stays_inside: bool
) -> None:
    for name in ("rootfs/app", "rootfs/data", "rootfs/proc", "mp0"):
        (tmp_path / name).mkdir(parents=True)
    for name, target in {
        "rootfs/to-app": "/app", "rootfs/to-proc": "/proc/self/fd", "rootfs/app/up": "../dev/fd",
        "rootfs/loop": "loop", "mp0/out": "../to-proc/7", "mp0/back": "../app",
    }.items():  # fmt: skip
        (tmp_path / name).symlink_to(target)
    placed = {PurePosixPath("/"): tmp_path / "rootfs", PurePosixPath("/data"): tmp_path / "mp0"}
    with contextlib.nullcontext() if stays_inside else pytest.raises(GuestError, match=r"lxc\.init\.cwd"):
        staging.check_working_directory(configured(f"lxc.init.cwd: {folder}"), placed)


@pytest.mark.parametrize(
    ("target", "link"),
    [
        *((target, "") for target in ("srv/new", "srv/file", "missing/a", "dev/net/tun", "/on/the/node")),
        *((target, "/out") for target in ("out", "out/new/a")),
        (r"srv/a\040b/new", "/srv/a b"),
    ],
)
def test_a_raw_line_creates_no_mount_point_behind_a_link(tmp_path: Path, target: str, link: str) -> None:
    (tmp_path / "srv").mkdir()
    (tmp_path / "srv/file").touch()
    for name in ("out", "srv/a b", "dev"):
        (tmp_path / name).symlink_to("/tmp")
    config = configured(f"lxc.mount.entry: /source {target} none bind,create=file")
    with pytest.raises(GuestError, match=f"line 2.*'{link}' is a") if link else contextlib.nullcontext():
        staging.check_raw_targets(config, {PurePosixPath("/"): tmp_path})


def test_a_missing_device_is_named() -> None:
    assert staging.device_numbers(configured("dev0: /dev/null")) == {"dev0": "c 1:3"}
    with pytest.raises(GuestError, match="dev1: this node has no '/dev/no-such-device'"):
        staging.device_numbers(configured("dev1: /dev/no-such-device"))


def test_only_a_whole_range_of_root_counts_as_reserved() -> None:
    texts = ("root:100000:65536\n", "0:1:999999", "anna:100000:65536", "root:100000:65535", "root:x:\n\n")
    assert [host.is_reserved(DEFAULT_ID_MAP.ranges[0], text) for text in texts] == [True] * 2 + [False] * 3


@pytest.mark.parametrize(("text", "stays"), [(HEADER, False), ("lxc.uts.name = theirs\n", True)])
def test_only_kvorums_own_files_are_removed(tmp_path: Path, text: str, stays: bool) -> None:
    files = Files(999_999_123, tmp_path / "lxc", tmp_path / "run")
    files.write(files.config, text)
    files.write(files.settings, "")
    files.remove()
    assert (files.config.parent.exists(), files.settings.parent.exists()) == (stays, False)


def test_an_idle_container_has_only_its_processor_time_read(tmp_path: Path) -> None:
    def write(used_us: int, memory: int) -> None:
        (tmp_path / "cpu.stat").write_text(f"usage_usec {used_us}\nuser_usec 0\n")
        (tmp_path / "memory.current").write_text(f"{memory}\n")

    (tmp_path / "memory.stat").write_text("anon 5\ninactive_file 100\nactive_file 200\n")
    meter, seen = Meter(tmp_path, list, lambda: None), []
    for used_us, memory in ((0, 1000), (0, 2000), (10**9, 3000)):
        write(used_us, memory)
        meter.measure()
        seen.append(meter.figures.memory)
    assert seen == [700, 700, 2700]


@pytest.mark.parametrize(
    ("typed", "read"),
    [
        ("100 ls -l", "100 -- ls -l"),
        ("100 -- ls -- -l", "100 -- ls -- -l"),
        ("100 git log -- file", "100 -- git log -- file"),
        ("100 --keep-env 0 env -i", "100 --keep-env 0 -- env -i"),
        ("--keep-env=1 100 sh --help", "--keep-env=1 100 -- sh --help"),
        ("100 --help", "100 --help"),
    ],
)
def test_the_command_of_pct_exec_keeps_its_options(typed: str, read: str) -> None:
    assert with_dashes(typed.split()) == read.split()


@pytest.mark.parametrize("leads_the_session", [False, True])
def test_a_redirected_command_gets_neither_the_callers_terminal_nor_its_open_files(
    leads_the_session: bool,
) -> None:
    script = """
import fcntl, os, sys, termios
from kvorum.cli import containers

_, terminal = os.openpty()
os.set_inheritable(terminal, True)
fcntl.ioctl(terminal, termios.TIOCSCTTY, 0)
if sys.argv[1] == "False" and os.fork():
    os.wait()
    os._exit(0)
look = f"(: </dev/tty) 2>/dev/null && echo terminal; test -e /proc/$$/fd/{terminal} && echo file; echo ran"
containers._running = lambda node, vmid: int(vmid)
containers.lxc_commands.attach = lambda *_, **__: ["env", "sh", "-c", look]
containers.execute(containers.local_node(), "100", [])
"""
    command = [sys.executable, "-c", script, str(leads_the_session)]
    done = subprocess.run(command, input="", capture_output=True, text=True, start_new_session=True)
    assert (done.stdout, done.stderr) == ("ran\n", "")


def test_exec_finds_the_programs_of_a_container_without_a_merged_usr() -> None:
    assert with_root_folders("/usr/sbin:/usr/bin") == "/usr/sbin:/usr/bin:/sbin:/bin"
    assert with_root_folders("/bin:/opt:/sbin") == "/bin:/opt:/sbin"


@pytest.mark.parametrize(
    ("text", "has_shm", "has_ports"),
    [
        ("", False, False),
        ("entrypoint: /app", True, True),
        ("entrypoint: /app\nlxc.net.0.type: none", True, False),
        ("entrypoint: /app\nlxc.namespace.keep: net", True, False),
    ],
)
def test_an_application_gets_shm_and_the_low_ports_of_its_own_network(
    text: str, has_shm: bool, has_ports: bool
) -> None:
    config = compiled(text).config
    assert ("dev/shm" in config, "lxc.sysctl" in config) == (has_shm, has_ports)


@pytest.mark.parametrize(
    ("names", "mode", "left"),
    [
        (["lost+found"], 0o710, []),
        ([], 0o755, []),
        (["lost+found", "data"], 0o755, ["data"]),
        (["lost+found/#12", "data"], 0o755, ["data", "lost+found"]),
    ],
)
def test_only_a_new_volume_takes_after_its_folder(
    tmp_path: Path, names: list[str], mode: int, left: list[str]
) -> None:
    volume = tmp_path / "volume"
    for name in ("", *names):
        (volume / name).mkdir(parents=True)
    volume.chmod(0o755)
    tmp_path.chmod(0o710)
    hides_files = first_mount.settle(volume, covered := os.open(tmp_path, os.O_PATH), os.geteuid())
    os.close(covered)
    assert (volume.stat().st_mode & 0o777, sorted(each.name for each in volume.iterdir())) == (mode, left)
    assert hides_files == (mode == 0o710)


@pytest.mark.parametrize(
    ("cores", "sockets", "slow", "expected"),
    [
        ("0-1 0-1 2-3 2-3 4 5", "0-5 " * 6, "4-5", [(0, 2), (4, 5), (1, 3)]),
        ("0,2 1,3 0,2 1,3", "0-3 " * 4, "", [(0, 1), (2, 3)]),
        ("0 1 2 3", "0,2 1,3 0,2 1,3", "", [(0, 2), (1, 3)]),
        ("0 1 2 3", "0-3 " * 4, "1-2", [(0, 3), (1, 2)]),
    ],
)
def test_containers_get_whole_and_fast_cores_of_one_socket_first(tmp_path, cores, sockets, slow, expected):
    count = len(cores.split())
    files = {"cpu_atom/cpus": slow, "system/cpu/online": f"0-{count - 1}"}
    for name, lists in (("core", cores), ("package", sockets)):
        files |= {
            f"system/cpu/cpu{n}/topology/{name}_cpus_list": text for n, text in enumerate(lists.split())
        }
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(f"{text}\n")
    node, taken = limits.Node(frozenset(limits.FILES), tuple(range(count)), True), []
    for wanted in expected:
        assert limits.choose_processors(2, node, taken, host.read_seats(tmp_path)) == wanted
        taken += wanted


def test_only_root_s_own_setpriv_gives_the_groups_that_lxc_drops(tmp_path: Path) -> None:
    program = "entrypoint: /app\nlxc.init.uid: 7\nlxc.init.groups: 9,70000\n"
    text = f"unprivileged: 1\n{program}lxc.idmap: u 0 {os.geteuid()} 99\nlxc.idmap: g 0 100000 99\n"
    assert groups.user_of(config := configured(text)) == (7, 0, (9,))
    assert groups.user_of(configured(program)) is None
    (folder := tmp_path / "usr/bin").mkdir(0o755, parents=True)
    (folder / "busybox").touch(0o755)
    for link in (os.symlink, os.link):
        link(folder / "busybox", folder / "setpriv")
        assert "lacks" in groups.obstacle(config, tmp_path)
        (folder / "setpriv").unlink()
    (folder / "setpriv").touch(0o755)
    assert not groups.obstacle(config, tmp_path)
    for line in ("env: LD_PRELOAD=/a", "lxc.environment.runtime: LD_AUDIT=/a", "mp0: /a,mp=/usr"):
        assert groups.obstacle(configured(text + line), tmp_path)
    folder.chmod(0o777)
    assert groups.obstacle(config, tmp_path)

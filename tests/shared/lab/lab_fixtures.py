"""Provides the fixtures for the lab tests.

All tests of a run can share three real nodes, whose faults are ended after each test. Test labs have their
own directories, so they don't disturb a developer's running lab.

KVORUM_LAB_ROOT names a Debian root file system to use instead of the cached one. KVORUM_LAB_DEB works like
the lab's option ``--deb``.
"""

from __future__ import annotations

import itertools
import os
import shutil
import signal
import socket
import warnings
from collections.abc import AsyncIterator, Callable, Generator, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from types import FrameType
from typing import Any

import pytest
import urllib3
from lab_cluster import Cluster, GuestFactory, form, roots_of
from lab_tools.vm import PROGRAM, Vm, image_of
from lab_tools.vm_image import VmImage
from store_face import MountedStore, mounted_store

from kvorum.core.errors import KvorumError
from kvorum.devtools.lab import Lab, LabError, needs
from kvorum.devtools.lab.plan import Plan

_REPAIR = pytest.StashKey[Callable[[], None]]()
"""Makes the shared lab healthy again. It is set while that lab is up."""


def pytest_configure() -> None:
    """Handles SIGTERM like Ctrl-C, so that the run takes its labs down first."""

    def interrupt(number: int, frame: FrameType | None) -> None:
        signal.signal(signal.SIGTERM, signal.SIG_IGN)  # a second signal must not interrupt the clean-up
        raise KeyboardInterrupt

    signal.signal(signal.SIGTERM, interrupt)


@pytest.fixture(scope="session")
def lab_host() -> None:
    """Skips the test, with the reason, if this machine can't run a lab."""
    if reason := needs.missing(needs.inspect_host()):
        pytest.skip(reason)


@pytest.fixture(scope="session")
def session_lab(
    lab_host: None, tmp_path_factory: pytest.TempPathFactory, pytestconfig: pytest.Config
) -> Iterator[Lab]:
    lab = Lab(tmp_path_factory.mktemp("lab"))
    lab.up(Plan(3), roots_of(Plan(3)), page_port=None)
    pytestconfig.stash[_REPAIR] = lab.recover
    yield lab
    del pytestconfig.stash[_REPAIR]
    lab.down()


@pytest.fixture
def lab(session_lab: Lab) -> Iterator[Lab]:
    """Three running nodes n1, n2, n3; every fault is ended after the test."""
    yield session_lab
    session_lab.recover()


@pytest.fixture(scope="session")
def session_cluster(session_lab: Lab, pytestconfig: pytest.Config) -> Cluster:
    """The three nodes as one cluster, for the whole run."""
    cluster = form(session_lab)
    pytestconfig.stash[_REPAIR] = cluster.repair
    return cluster


@pytest.hookimpl(trylast=True)  # after pytest-timeout has stopped the test's timer
def pytest_exception_interact(node: pytest.Item | pytest.Collector, report: pytest.TestReport) -> None:
    """Repairs the shared lab after a failure, so that the clean-up and the next tests don't fail too."""
    if "session_lab" in getattr(node, "fixturenames", ()) and (
        repair := node.config.stash.get(_REPAIR, None)
    ):
        try:
            repair()
        except (AssertionError, KvorumError) as error:
            report.sections.append(("The shared lab could not be repaired", str(error)))


@pytest.fixture
def cluster(session_cluster: Cluster, lab: Lab) -> Cluster:
    """The cluster, with all nodes online and quorate when the test begins."""
    session_cluster.settled()
    return session_cluster


@pytest.fixture
def clients_in_the_lab(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Lets clients based on ``requests`` reach the nodes by opening their sockets in the lab's network."""

    def connect_in_lab(target: tuple[str, int], timeout: Any = None, **_: object) -> socket.socket:
        sock = cluster.lab.socket()
        sock.settimeout(30)
        sock.connect(target)
        return sock

    monkeypatch.setattr(urllib3.util.connection, "create_connection", connect_in_lab)
    with warnings.catch_warnings():
        warnings.simplefilter("ignore", urllib3.exceptions.InsecureRequestWarning)
        yield


_VMIDS = itertools.count(8100)


@pytest.fixture
def guest(cluster: Cluster) -> Iterator[GuestFactory]:
    """Creates guests that are removed after the test: ``guest(node, *settings)`` returns the id."""
    vmids = []

    def make(node: str, *settings: str) -> int:
        vmid = next(_VMIDS)
        vmids.append(vmid)
        cluster.create(node, vmid, *settings)
        return vmid

    yield make
    cluster.lab.recover()
    cluster.settled()
    for vmid in vmids:
        cluster.remove(vmid)


_FAILED = pytest.StashKey[bool]()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item, call: pytest.CallInfo[None]
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Records a failure in the item's stash, where fixtures can read it."""
    report = yield
    if report.failed:
        item.stash[_FAILED] = True
    return report


@pytest.fixture
async def mounted(tmp_path: Path) -> AsyncIterator[MountedStore]:
    """A standalone store with its file system mounted."""
    async with mounted_store(tmp_path) as mount:
        yield mount


@pytest.fixture
def make_lab(
    lab_host: None, tmp_path_factory: pytest.TempPathFactory, request: pytest.FixtureRequest
) -> Iterator[Callable[[Plan], Lab]]:
    """Creates one lab for this test alone, and always takes it down.

    Prints the machines' journals after a failure, because they are deleted with the lab.
    """
    folder = tmp_path_factory.mktemp("lab")  # with the test's name, the sockets' paths would be too long
    with lab_factory(folder, lambda: request.node.stash.get(_FAILED, False)) as make:
        yield make


@pytest.fixture(scope="module")
def make_module_lab(lab_host: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Callable[..., Lab]]:
    """Like ``make_lab``, for all tests of a module. ``roots`` replaces the checkout's root file systems."""
    with lab_factory(tmp_path_factory.mktemp("lab")) as make:
        yield make


@pytest.fixture(scope="module")
def boot_real_kernel(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Callable[[], Vm]]:
    """A function that returns the machine of ``real_kernel``, for fixtures with module scope.

    The function boots a new machine if the previous one went down.
    """
    image = kernel_image(zfs=False)
    machines: list[Vm] = []

    def boot() -> Vm:
        if not machines or not machines[-1].is_running:
            machines.append(Vm(image, tmp_path_factory.mktemp("vm")))
        return machines[-1]

    yield boot
    for machine in machines:
        machine.close()


@pytest.fixture
def real_kernel(boot_real_kernel: Callable[[], Vm]) -> Vm:
    """A machine with Debian's own kernel and its modules, for commands and Python scripts.

    The tests of a module share it, unless one of them takes it down.
    """
    return boot_real_kernel()


@pytest.fixture
def large_kernel(tmp_path: Path) -> Iterator[Vm]:
    """A fresh machine like ``real_kernel``, with enough memory for daemons and guests."""
    with Vm(kernel_image(zfs=False), tmp_path, memory_mib=3072) as machine:
        yield machine


@pytest.fixture(scope="module")
def zfs_kernel(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Vm]:
    """A machine like ``real_kernel`` that also has ZFS and udev. udev creates the links in /dev/zvol."""
    with Vm(kernel_image(zfs=True), tmp_path_factory.mktemp("vm"), memory_mib=1536) as machine:
        machine.start_udev()
        yield machine


def kernel_image(*, zfs: bool) -> VmImage:
    if not shutil.which(PROGRAM):
        pytest.skip("booting a test kernel needs QEMU: run `apt-get install qemu-system-x86`")
    if os.geteuid() != 0:
        pytest.skip("a test kernel boots the lab's root file system, which only root can build")
    return image_of(roots_of(Plan(1))["node"], zfs=zfs)


@contextmanager
def lab_factory(directory: Path, failed: Callable[[], bool] = lambda: False) -> Iterator[Callable[..., Lab]]:
    lab = Lab(directory)
    names: list[str] = []

    def make(plan: Plan, page_port: int | None = None, roots: dict[str, Path] | None = None) -> Lab:
        names.extend(machine.name for machine in plan.machines)
        lab.up(plan, roots or roots_of(plan), page_port)
        return lab

    try:
        yield make
        if failed():
            _print_journals(lab, names)
    except Exception:
        _print_journals(lab, names)
        raise
    finally:
        lab.down()


_NOISE = (" qemu-ga[", " [KNET  ] ")


def _print_journals(lab: Lab, names: list[str]) -> None:
    for name in names:
        with suppress(LabError):
            result = lab.exec(name, ["journalctl", "--no-pager", "-n", "5000", "-o", "short-precise"])
            lines = [line for line in result.stdout.splitlines() if not any(each in line for each in _NOISE)]
            print(f"{name}'s journal:", *lines[-200:], sep="\n")

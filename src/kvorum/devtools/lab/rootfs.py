"""Builds and caches Debian root file systems ("roots") for lab machines.

A root is built in two layers. The base layer has Debian's packages, including the dependencies of Kvorum's
.deb, and takes half a minute to build. The second layer is a copy of the base with the .deb installed, and
takes seconds. The cache identifies a root by a hash of the package list and the .deb.

A root is built under a temporary name, and renamed when it is complete. Only one process builds at a time,
and the others wait.
"""

from __future__ import annotations

import hashlib
import os
import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable, Sequence
from pathlib import Path

from kvorum.core.errors import KvorumError
from kvorum.devtools.lab.cache import cache_dir, exclusive_lock, hold, remove

SUITE = "trixie"
"""Debian 13."""
MIRROR = "http://deb.debian.org"
"""The source of Debian's packages, unless ``KVORUM_DEBIAN_MIRROR`` names another."""
REPOSITORY = "usr/share/kvorum-lab/packages"
"""The path of a local apt repository in a root file system. Machines can install from it offline."""
MAX_CACHED = 2
"""The number of root file systems that stay in the cache for each variant, such as ``node``.

Those with Kvorum's .deb and those without it are counted separately.
"""
FORMAT = 1
"""A version number in every cache key. Increase it when this module builds file systems differently."""
BUILD_S = 1800
"""The longest time for one step of a build, including downloads, in seconds."""

_PATH = "/usr/sbin:/usr/bin:/sbin:/bin"


class RootError(KvorumError):
    """A root file system could not be built."""


def cached_root(
    variant: str,
    packages: Sequence[str],
    deb: Path | None = None,
    *,
    offered: Sequence[str] = (),
    options: Sequence[str] = (),
    cache: Path | None = None,
    on_progress: Callable[[str], None] | None = None,
) -> Path:
    """Returns a read-only Debian 13 root file system in which ``packages`` and ``deb`` are installed.

    The root is built if needed, and stays in the cache at least until this process ends. A build removes the
    least recently used roots (see ``_remove_old``).

    ``variant`` names the kind of root, such as ``node`` or ``plain``.

    ``offered`` lists packages that a lab machine can install later, without a Debian mirror. They and their
    dependencies are stored in ``REPOSITORY``.

    ``options`` are further options for mmdebstrap, which override the default ones.

    ``on_progress`` gets a line of text for each step of a build. By default, the lines go to stderr.

    Raises ``RootError``.
    """
    log = on_progress or _log_to_stderr
    folder = cache or cache_dir()
    all_packages = sorted({*packages, *(dependencies(deb) if deb else ())})
    key_parts = [*all_packages, *(f"offered {package}" for package in offered), *options]
    base_name = f"{variant}-base-{key(variant, key_parts, None)}"
    name = f"{variant}-deb-{key(variant, key_parts, deb)}" if deb else base_name
    root = folder / name
    if hold(root):
        return root
    _check_host()
    with exclusive_lock(folder, log):
        base = _build_atomically(
            folder / base_name, lambda path: _bootstrap(path, variant, all_packages, offered, options, log)
        )
        if deb:
            package = deb
            _build_atomically(root, lambda path: _install(base, path, variant, package, log))
        if not hold(root):
            raise RootError(
                f"The root {root} was removed while it was being built. Run the same command again."
            )
        _remove_old(folder, variant, {base, root})
    return root


def key(variant: str, packages: Sequence[str], deb: Path | None) -> str:
    """Returns 16 hex digits that identify a root's content."""
    digest = hashlib.sha256()
    for part in (str(FORMAT), SUITE, variant, *sorted(set(packages))):
        digest.update(part.encode() + b"\0")
    if deb:
        with deb.open("rb") as file:
            digest.update(hashlib.file_digest(file, "sha256").digest())
    return digest.hexdigest()[:16]


def dependencies(deb: Path) -> list[str]:
    """Returns the names of the Debian packages that ``deb`` depends on (see ``names_in``).

    Raises ``RootError``.
    """
    fields = _run(["dpkg-deb", "--field", str(deb), "Depends", "Pre-Depends"], f"'{deb}' can't be read")
    return names_in(fields)


def names_in(fields: str) -> list[str]:
    """Returns the package names in ``Depends:`` lines, without versions.

    For alternatives (``a | b``), only the first is returned.
    """
    entries = ",".join(line.partition(":")[2] for line in _unfolded(fields))
    choices = (entry.split("|")[0].strip() for entry in entries.split(","))
    return [re.split(r"[\s:(\[]", choice, maxsplit=1)[0] for choice in choices if choice]


def sources(mirror: str) -> list[str]:
    """Returns the apt source lines for Debian 13 and its updates from ``mirror``."""
    return [
        f"deb {mirror}/debian {SUITE} main",
        f"deb {mirror}/debian {SUITE}-updates main",
        f"deb {mirror}/debian-security {SUITE}-security main",
    ]


def apt_source() -> str:
    """Returns the line for ``REPOSITORY`` in a machine's /etc/apt/sources.list."""
    return f"deb [trusted=yes] file:/{REPOSITORY} ./\n"


def in_root(root: Path, command: Sequence[str], cause: str, **environment: str) -> str:
    """Run a command inside ``root`` with a clean environment, and return its output.

    If the command fails, raises ``RootError``. The message contains ``cause`` and the output's last lines.
    """
    base_environment = {
        "PATH": _PATH,
        "HOME": "/root",
        "LC_ALL": "C.UTF-8",
        "DEBIAN_FRONTEND": "noninteractive",
    }
    return _run(["chroot", str(root), *command], cause, base_environment | environment)


def write_disk(root: Path, raw: Path, spare_bytes: int = 64 << 20) -> None:
    """Write the content of ``root`` as an ext4 file system into the file ``raw``. Raises ``RootError``."""
    cause = f"A disk of '{root}' can't be made"
    used_bytes = int(_run(["du", "--summarize", "--bytes", "--one-file-system", str(root)], cause).split()[0])
    with raw.open("wb") as file:
        file.truncate(-(-(used_bytes + used_bytes // 4 + spare_bytes) // (1 << 20)) << 20)
    _run(["mke2fs", "-q", "-F", "-t", "ext4", "-d", str(root), str(raw)], cause)


def _unfolded(fields: str) -> list[str]:
    return re.sub(r"\n[ \t]+", " ", fields).splitlines()


def _log_to_stderr(line: str) -> None:
    print(line, file=sys.stderr, flush=True)


def _check_host() -> None:
    if os.geteuid() != 0:
        raise RootError("Only root can build a Debian root. Run the same command with sudo.")
    if not shutil.which("mmdebstrap"):
        raise RootError(
            "mmdebstrap, which builds the Debian root, is missing on this host. Run `apt-get install "
            "mmdebstrap debian-archive-keyring`."
        )


def _build_atomically(root: Path, build: Callable[[Path], None]) -> Path:
    """Build ``root`` if it does not exist yet. It is built in a temporary directory and then renamed."""
    if root.is_dir():
        os.utime(root)
        return root
    scratch = Path(tempfile.mkdtemp(prefix=".building-", dir=root.parent))
    try:
        tree = scratch / "root"
        build(tree)
        os.utime(tree)
        tree.rename(root)
    finally:
        shutil.rmtree(scratch, ignore_errors=True)
    return root


def _bootstrap(
    root: Path,
    variant: str,
    packages: Sequence[str],
    offered: Sequence[str],
    options: Sequence[str],
    log: Callable[[str], None],
) -> None:
    log(
        f"building a Debian 13 root '{variant}' of {len(packages)} packages (half a minute and the downloads)"
    )
    mirror = os.environ.get("KVORUM_DEBIAN_MIRROR") or MIRROR
    _run(
        [
            # mmdebstrap mounts the host's /dev/shm into the root. If it is killed, the removal of the
            # unfinished root must not reach through that mount.
            *("unshare", "--mount", "--propagation=private"),
            "mmdebstrap",
            "--quiet",
            "--variant=minbase",
            "--format=directory",
            "--aptopt=Acquire::Languages none",
            "--aptopt=Acquire::Retries 3",
            "--dpkgopt=path-exclude=/usr/share/man/*",
            "--dpkgopt=path-exclude=/usr/share/locale/*",
            "--dpkgopt=force-unsafe-io",  # only during the build: the machines have power cuts
            '--customize-hook=sed -i /force-unsafe-io/d "$1"/etc/dpkg/dpkg.cfg.d/99mmdebstrap',
            f"--include={','.join(packages)}",
            *_download_options(offered),
            *options,
            SUITE,
            str(root),
            *sources(mirror),
        ],
        f"The Debian root '{variant}' can't be built",
    )
    if offered:
        _write_index(root / REPOSITORY)


def _download_options(offered: Sequence[str]) -> list[str]:
    """Returns the mmdebstrap options that download the packages in ``offered`` without installing them."""
    if not offered:
        return []
    folder = f'"$1"/{REPOSITORY}'
    fetch = (
        f"mkdir -p {folder}/partial && "
        'APT_CONFIG="$MMDEBSTRAP_APT_CONFIG" apt-get --quiet --yes --no-install-recommends --download-only '
        f"-o Dir::Cache::archives={folder} install {' '.join(offered)} "
        f"&& rm -rf {folder}/partial {folder}/lock"
    )
    return [f"--customize-hook={fetch}"]


def _write_index(folder: Path) -> None:
    """Write the index ``Packages`` for a folder of .deb files, so that apt can use it as a repository."""
    entries = []
    for package in sorted(folder.glob("*.deb")):
        if "%" in package.name:  # apt would decode the %3a that stands for an epoch's colon
            package = package.rename(folder / package.name.replace("%3a", "-"))
        fields = _run(["dpkg-deb", "--field", str(package)], f"'{package}' can't be read").rstrip("\n")
        with package.open("rb") as file:
            digest = hashlib.file_digest(file, "sha256").hexdigest()
        size = package.stat().st_size
        entries.append(f"{fields}\nFilename: ./{package.name}\nSize: {size}\nSHA256: {digest}\n")
    (folder / "Packages").write_text("\n".join(entries))


def _install(base: Path, root: Path, variant: str, deb: Path, log: Callable[[str], None]) -> None:
    log(f"installing {deb.name} into the root '{variant}'")
    cause, others = "The base root can't be copied", [str(p) for p in base.iterdir() if p.name != "usr"]
    root.mkdir()
    shutil.copymode(base, root)
    _run(["cp", "--archive", "--link", str(base / "usr"), str(root)], cause)  # dpkg changes no file in place
    _run(["cp", "--archive", "--reflink=auto", *others, str(root)], cause)
    shutil.copyfile(deb, root / "kvorum.deb")
    in_root(root, ["dpkg", "--force-unsafe-io", "--install", "/kvorum.deb"], f"{deb.name} can't be installed")
    (root / "kvorum.deb").unlink()


def _run(command: Sequence[str], cause: str, environment: dict[str, str] | None = None) -> str:
    """Run a command and return its output.

    If it fails, ``RootError`` is raised with ``cause`` and the last lines of the output.
    """
    try:
        result = subprocess.run(
            command,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            errors="replace",
            env=environment,
            timeout=BUILD_S,
            check=False,
        )
    except FileNotFoundError as error:
        raise RootError(f"{cause}: this host lacks {command[0]}.") from error
    except subprocess.TimeoutExpired as error:
        raise RootError(f"{cause}: {command[0]} did not end within {BUILD_S} s.") from error
    if result.returncode != 0:
        output_tail = "\n".join(result.stdout.strip().splitlines()[-12:])
        raise RootError(f"{cause}: {command[0]} ended with status {result.returncode}:\n{output_tail}")
    return result.stdout


def _remove_old(folder: Path, variant: str, keep: set[Path]) -> None:
    """Remove the old root file systems of one variant, such as ``node``, from the cache.

    File systems with and without Kvorum's .deb form two groups. In each group, the newest ``MAX_CACHED``
    stay. An older file system stays only if it is in ``keep``, or if a process has locked or mounted it.
    """
    mounted = _mount_tables()
    for layer in ("base", "deb"):
        roots = sorted(
            folder.glob(f"{variant}-{layer}-*"), key=lambda root: root.stat().st_mtime, reverse=True
        )
        for root in roots[MAX_CACHED:]:
            if root not in keep and str(root) not in mounted:
                remove(root)


def _mount_tables() -> str:
    """Returns the mount tables of all processes as one text.

    The caller searches this text so that it never removes a cached root file system that is still mounted. A
    process locks each root file system that it uses, but a mount can exist without such a lock.
    """
    tables: dict[str, str] = {}
    for process in Path("/proc").glob("[0-9]*"):
        try:
            namespace = str((process / "ns" / "mnt").readlink())
            if namespace not in tables:
                tables[namespace] = (process / "mountinfo").read_text()
        except OSError:
            continue  # the process has ended
    return "\n".join(tables.values())

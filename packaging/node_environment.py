"""Builds /usr/lib/kvorum, the package's virtual environment. This needs neither root nor a compiler.

The dependencies are PyPI's wheels for Debian 13's Python. That Python is unpacked, not installed, and makes
the bytecode. Run as a program, this module only fills the cache of dependencies in build/.
"""

from __future__ import annotations

import hashlib
import os
import shutil
import sys
import tempfile
import zipfile
from collections.abc import Sequence
from pathlib import Path

from hatchling.builders.wheel import WheelBuilder

from kvorum.devtools.lab.cache import exclusive_lock
from kvorum.devtools.lab.guest.packages import Apt, FetchFailed, run
from kvorum.devtools.lab.guest.tools import unpacked_command
from kvorum.devtools.lab.rootfs import BUILD_S, SUITE

REPOSITORY = Path(__file__).resolve().parent.parent
CACHE = REPOSITORY / "build/node-environment"
COMPILER = REPOSITORY / "packaging/lean_bytecode.py"
PYTHON, GLIBC_MINOR = "3.13", 41
HOME = Path("usr/lib/kvorum")
MODULES = HOME / f"lib/python{PYTHON}/site-packages"
_COMPILED = f".cpython-{PYTHON.replace('.', '')}-x86_64-linux-gnu.so"
FROM_DEBIAN = (
    *("pyfuse3", "trio", "outcome", "sniffio", "sortedcontainers"),
    *("ldap", f"_ldap{_COMPILED}", "ldapurl.py", "ldif.py", "pyasn1", "pyasn1_modules"),
    f"rrdtool{_COMPILED}",
    "systemd",
)
"""The modules of the extra ``node``, which have no wheels, and what they import.

The environment sees only these of Debian's modules, because libraries pick up optional ones of any version.
"""


def install(content: Path) -> None:
    """Makes the environment below the package's root ``content``. Raises ``FetchFailed``."""
    cached, home, modules = dependencies(), content / HOME, content / MODULES
    shutil.copytree(cached / MODULES, modules)
    with tempfile.TemporaryDirectory() as scratch:
        (wheel,) = WheelBuilder(str(REPOSITORY)).build(directory=scratch, versions=["standard"])
        with zipfile.ZipFile(wheel) as archive:
            for member in archive.infolist():
                Path(archive.extract(member, modules)).chmod(member.external_attr >> 16 & 0o755)
    shutil.rmtree(modules / "kvorum/devtools")  # a server needs neither the lab nor the simulator
    _tidy(modules)
    _compile(cached / "tools", content, modules / "kvorum")
    (home / "pyvenv.cfg").write_text("home = /usr/bin\ninclude-system-site-packages = false\n")
    # Debian's modules have a folder of their own, since dpkg never replaces an older folder with a link.
    (modules / "debian.pth").write_text(f"/{HOME}/debian\n")
    links = {"bin/python3": "/usr/bin/python3", "bin/python": "python3", f"bin/python{PYTHON}": "python3"}
    links |= {f"debian/{name}": f"../../python3/dist-packages/{name}" for name in FROM_DEBIAN}
    for name, target in links.items():
        (home / name).parent.mkdir(exist_ok=True)
        (home / name).symlink_to(target)


def dependencies() -> Path:
    """Returns a cached folder with the dependencies in ``MODULES``, and Debian's programs in tools/."""
    os.umask(0o022)
    pinned = REPOSITORY / "requirements.txt"
    inputs = b"".join(path.read_bytes() for path in (pinned, Path(__file__), COMPILER))
    kept = CACHE / hashlib.sha256(inputs).hexdigest()[:16]
    with exclusive_lock(CACHE, print):
        if not kept.is_dir():
            for old in filter(Path.is_dir, list(CACHE.iterdir())):
                shutil.rmtree(old)
            _fetch(pinned, new := CACHE / ".building-dependencies")
            new.rename(kept)
    return kept


def _fetch(pinned: Path, folder: Path) -> None:
    apt, tools, modules = Apt(folder / "apt", suite=SUITE), folder / "tools", folder / MODULES
    apt.update()
    apt.unpack(apt.closure([f"python{PYTHON}", "binutils-x86-64-linux-gnu"]), tools)
    shutil.rmtree(folder / "apt")
    tags = [*(f"_2_{minor}" for minor in range(GLIBC_MINOR, 16, -1)), "2014"]
    wheels = ["--only-binary=:all:", f"--python-version={PYTHON}"]
    wheels += [f"--platform=manylinux{tag}_x86_64" for tag in tags]
    pip = [sys.executable, "-m", "pip", "install", "--quiet", "--no-deps", "--no-compile", "--require-hashes"]
    run([*pip, *wheels, f"--target={modules}", "-r", str(pinned)], BUILD_S)
    _tidy(modules)
    _run(tools, "x86_64-linux-gnu-strip", ["--strip-unneeded", *map(str, sorted(modules.rglob("*.so")))])
    _compile(tools, folder, modules)


def _tidy(modules: Path) -> None:
    """Removes files that a node never uses or that reveal where the package was built."""
    for pattern in ("bin", "include", "share", "*/tests", "acme/_internal/tests"):
        for folder in list(modules.glob(pattern)):
            shutil.rmtree(folder)
    for types in (*modules.rglob("*.pyi"), *modules.rglob("py.typed")):
        types.unlink()
    for info in modules.glob("*.dist-info"):
        for name in ("REQUESTED", "RECORD"):
            (info / name).unlink(missing_ok=True)


def _compile(tools: Path, root: Path, folder: Path) -> None:
    """Makes the bytecode of a folder, with the paths that its files have if ``root`` is /."""
    options = ["-q", "-f", "--invalidation-mode=unchecked-hash", "-s", str(root), "-p", "/"]
    _run(tools, f"python{PYTHON}", ["-B", "-S", "-P", str(COMPILER), *options, str(folder)])


def _run(tools: Path, program: str, arguments: Sequence[str]) -> None:
    environment = {"PYTHONHOME": str(tools / "usr"), "PYTHONHASHSEED": "0", "PYTHONUTF8": "1"}
    run([*unpacked_command(tools, f"usr/bin/{program}"), *arguments], BUILD_S, environment)


if __name__ == "__main__":
    try:
        dependencies()
    except FetchFailed as error:
        sys.exit(f"make deb: {error}")

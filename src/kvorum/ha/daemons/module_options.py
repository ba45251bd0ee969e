"""Reads the options that the administrator has configured for a kernel module (modprobe.d(5)).

sysfs shows only some of a loaded module's options, and none of softdog's.
"""

from __future__ import annotations

from pathlib import Path

from kvorum.core.small_files import text_in

ROOT = Path("/")
_FOLDERS = ("etc", "run", "usr/local/lib", "usr/lib")


def configured(module: str) -> list[tuple[str, str]]:
    """Returns each name and value that modprobe's files or the kernel's command line give to ``module``.

    The result includes options that another file overrides.
    """
    words = []
    for folder in _FOLDERS:
        for file in sorted((ROOT / folder / "modprobe.d").glob("*.conf")):
            for line in text_in(file).replace("\\\n", "").splitlines():
                if line.split()[:2] == ["options", module]:
                    words += line.split()[2:]
    prefix = f"{module}."
    words += [
        word[len(prefix) :] for word in text_in(ROOT / "proc/cmdline").split() if word.startswith(prefix)
    ]
    return [(name.replace("-", "_"), value) for name, _, value in (word.partition("=") for word in words)]

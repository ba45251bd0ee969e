"""Adds a package to a signed apt repository (``make repo``): ``python build_repo.py FOLDER KEY PACKAGE``.

The repository is one flat folder, so any web server can serve it. Earlier packages stay, for a downgrade.
"""

from __future__ import annotations

import email.utils
import hashlib
import shutil
import subprocess
import sys
from pathlib import Path


def build(folder: Path, key: str, package: Path) -> None:
    """Signs with ``key`` from the caller's GnuPG keyring. If that fails, the old index stays valid."""
    if not key or not (public := _run("gpg", "--export", key)):
        sys.exit(
            f"GnuPG has no key '{key}'. Create one with \"gpg --quick-generate-key 'My Kvorum' ed25519 sign "
            "never\", and run: make repo KEY='My Kvorum'"
        )
    folder.mkdir(parents=True, exist_ok=True)
    copy = folder / package.name
    if copy.exists() and copy.read_bytes() != package.read_bytes():
        sys.exit(
            f"{copy} exists with another content, and apt would not notice the change. Raise the version in "
            "pyproject.toml, or remove that file."
        )
    shutil.copyfile(package, copy)
    index = _run("dpkg-scanpackages", "--multiversion", ".", folder=folder)
    release = (
        f"Origin: Kvorum\nLabel: Kvorum\nDate: {email.utils.formatdate(usegmt=True)}\nArchitectures: amd64\n"
        f"SHA256:\n {hashlib.sha256(index).hexdigest()} {len(index)} Packages\n"
    )
    signed = _run("gpg", "--local-user", key, "--digest-algo", "SHA512", "--clearsign", data=release.encode())
    for name, data in (("kvorum.gpg", public), ("Packages", index), ("InRelease", signed)):
        (folder / name).write_bytes(data)
    for path in (folder, *folder.iterdir()):
        path.chmod(0o755 if path.is_dir() else 0o644)


def _run(*argv: str, data: bytes = b"", folder: Path | None = None) -> bytes:
    done = subprocess.run(argv, input=data, capture_output=True, cwd=folder, check=False)
    if done.returncode:
        sys.exit(f"{argv[0]} has failed: {done.stderr.decode(errors='replace').strip()}")
    return done.stdout


if __name__ == "__main__":
    build(Path(sys.argv[1]), sys.argv[2], Path(sys.argv[3]))
    print(f"{sys.argv[1]} is ready. Serve it with any web server; see docs/reference/updates.md.")

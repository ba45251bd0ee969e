"""Builds and caches OCI images of PostgreSQL and nginx from Debian's packages.

Like the official images, they declare a volume, a port and a stop signal, and log to their standard output.
Neither runs as root. An image's releases differ in a file, in a variable, and in their entry point's path.
"""

from __future__ import annotations

import hashlib
import re
import subprocess
from pathlib import Path
from typing import Any

from image_servers import entry, oci_archive, tar_of

from kvorum.devtools.lab.cache import cache_dir, cached_folder
from kvorum.devtools.lab.rootfs import cached_root, in_root

DATA, SITE = "/var/lib/postgresql/data", "/srv/www"
_POSTGRES, _UID = "/usr/lib/postgresql/17", 999
_START_POSTGRES = """#!/bin/bash
set -e
if [ ! -s "$PGDATA/PG_VERSION" ]; then
    initdb --data-checksums --auth=scram-sha-256 --pwfile=<(echo "${POSTGRES_PASSWORD:?set a password}")
    echo 'host all all all password' >>"$PGDATA/pg_hba.conf"
fi
exec "$@"
"""
_NGINX_CONF = f"""pid /tmp/nginx.pid;
error_log /dev/stderr notice;
events {{}}
http {{
    access_log /dev/stdout;
    server {{ listen 80; root {SITE}; dav_methods PUT; location /release {{ root /etc; }} }}
}}
"""
_TOOLS = [f"/usr/bin/{name}" for name in ("bash", "dash", "sh", "cat", "locale")]


def images() -> Path:
    """Returns a folder with postgres_N.tar and nginx_N.tar, for N of 1 and 2."""
    options = ("--variant=extract",)
    packages = ("base-files", "bash", "coreutils", "dash", "libc-bin", "nginx", "postgresql-17")
    root = cached_root("applications", packages, options=options, cache=cache_dir() / "applications")

    def pack(folder: Path) -> None:
        for release in (1, 2):
            (folder / f"postgres_{release}.tar").write_bytes(_postgres(root, release))
            (folder / f"nginx_{release}.tar").write_bytes(_nginx(root, release))

    key = hashlib.sha256(root.name.encode() + Path(__file__).read_bytes()).hexdigest()[:16]
    return cached_folder("applications", key, pack, print)


def _postgres(root: Path, release: int) -> bytes:
    programs = [f"{_POSTGRES}/bin/{name}" for name in ("postgres", "initdb", "pg_isready")]
    modules = [f"{_POSTGRES}/lib/{name}.so" for name in ("plpgsql", "dict_snowball", "amcheck")]
    base = _layer(root, programs, *modules, "/usr/share/postgresql", "/usr/share/zoneinfo/UTC")
    config = {
        "Cmd": ["postgres", "-c", "listen_addresses=*"],
        "Env": [f"PATH={_POSTGRES}/bin:/usr/bin", f"PGDATA={DATA}", f"RELEASE={release}"],
        "StopSignal": "SIGINT",
        "ExposedPorts": {"5432/tcp": {}},
        "Healthcheck": {"Test": ["CMD-SHELL", 'test -s "$PGDATA/PG_VERSION" && pg_isready']},
    }
    return _image(base, "postgres", release, config, [DATA, "/run/postgresql"], _START_POSTGRES)


def _nginx(root: Path, release: int) -> bytes:
    config = {
        "Cmd": ["nginx", "-g", "daemon off;"],
        "Env": [f"RELEASE={release}"],
        "StopSignal": "SIGQUIT",
        "ExposedPorts": {"80/tcp": {}},
    }
    base = _layer(root, ["/usr/sbin/nginx"])
    return _image(base, "nginx", release, config, [SITE, "/var/lib/nginx"], '#!/bin/sh\nexec "$@"\n')


def _image(
    base: bytes, user: str, release: int, config: dict[str, Any], folders: list[str], start: str
) -> bytes:
    """The user owns ``folders``. The first of them is the volume."""
    texts = {
        "etc/passwd": f"root:x:0:0::/root:/bin/sh\n{user}:x:{_UID}:{_UID}::/:/bin/sh\n",
        "etc/group": f"root:x:0:\n{user}:x:{_UID}:\n",
        "etc/release": str(release),
        f"start-{release}": start,
    } | ({"etc/nginx/nginx.conf": _NGINX_CONF} if user == "nginx" else {})
    own = tar_of(
        *(entry(name, text.encode()) for name, text in texts.items()),
        *(entry(f"{folder[1:]}/", uid=_UID, gid=_UID, mode=0o700) for folder in folders),
        entry("tmp/", mode=0o1777),
        *(entry(name, type=b"2", linkname=f"usr/{name}") for name in ("bin", "lib", "lib64")),
        entry("var/run", type=b"2", linkname="/run"),
    )
    common = {"User": user, "Entrypoint": [f"/start-{release}"], "Volumes": {folders[0]: {}}}
    return oci_archive([base, own], config | common)


def _layer(root: Path, programs: list[str], *more: str) -> bytes:
    """Returns programs with only the libraries that they need, because an emulated machine unpacks slowly."""
    loader = "/usr/lib64/ld-linux-x86-64.so.2"
    paths = {loader, *_TOOLS, *programs, *more}
    for program in (*_TOOLS, *programs):
        listed = in_root(root, [loader, "--list", program], f"{program} can't be loaded")
        paths |= {"/usr" + path.removeprefix("/usr") for path in re.findall(r"=> (/\S+)", listed)}
    names = sorted(path[1:] for path in paths)
    return subprocess.check_output(["tar", "-c", "--dereference", "--numeric-owner", "-C", root, *names])

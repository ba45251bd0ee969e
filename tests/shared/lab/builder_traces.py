"""Collects strings that would reveal the build machine: its registries, proxies, certificates and paths.

They are looked up when the test runs, so that none of them is in the repository.
"""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

from cryptography import x509
from cryptography.x509.oid import NameOID

PUBLIC = {
    "deb.debian.org",
    "security.debian.org",
    "pypi.org",
    "files.pythonhosted.org",
    "registry.npmjs.org",
    "localhost",
    "127.0.0.1",
}
"""Hosts that reveal nothing about the build machine."""
MIN_LENGTH = 5
"""The minimum length of a string to search for. A shorter string would be found by chance."""
LOCAL_CERTIFICATES = Path("/usr/local/share/ca-certificates")
VARIABLES = re.compile(
    r"^(PIP_|UV_|NPM_CONFIG_|KVORUM_LAB_CACHE$|KVORUM_DEBIAN_MIRROR$|.*_proxy$)", re.IGNORECASE
)


def collect(repository: Path) -> set[str]:
    """Returns every string that must not be in the package."""
    paths = {str(repository), "/tmp/source", "/tmp/ca.crt", "/opt/builder"}
    configured = {*settings(), *certificates()}
    return {text for text in {*paths, *configured} if len(text) >= MIN_LENGTH and text not in PUBLIC}


def settings() -> Iterator[str]:
    """Yields the hosts and paths in the environment and in the settings of pip, npm and apt."""
    values = [value for name, value in os.environ.items() if VARIABLES.match(name)]
    pip = [sys.executable, "-m", "pip", "config", "list"]
    values += subprocess.run(pip, capture_output=True, text=True, check=True).stdout.splitlines()
    result = subprocess.run(["npm", "config", "list", "--json"], capture_output=True, text=True, check=True)
    npm_config = json.loads(result.stdout)
    values += [str(npm_config.get(name)) for name in ("registry", "proxy", "https-proxy", "noproxy")]
    apt = Path("/etc/apt")
    for path in (*apt.glob("*.list"), *apt.glob("sources.list.d/*"), *apt.glob("apt.conf.d/*[Pp]roxy*")):
        values += [line for line in path.read_text().splitlines() if not line.startswith("#")]
    for value in values:
        yield from re.findall(r"\bhttps?://(?:[^/@\s'\"]*@)?([^/:\s'\"]+)", value)
        yield from re.findall(r"(?:file://|(?<![\w/:.]))(/(?:opt|srv|home|mnt|work)/[^\s'\"]+)", value)


def certificates() -> Iterator[str]:
    """Yields the names in the CA certificates that were added to this machine."""
    for path in LOCAL_CERTIFICATES.rglob("*.crt"):
        for certificate in x509.load_pem_x509_certificates(path.read_bytes()):
            for kind in (NameOID.COMMON_NAME, NameOID.ORGANIZATION_NAME):
                for attribute in certificate.subject.get_attributes_for_oid(kind):
                    yield str(attribute.value)

"""Reads what a connection to Ceph needs: the monitors, the key and further options. Does no I/O."""

from __future__ import annotations

import base64
import binascii
import hashlib
import ipaddress
import re
from collections.abc import Iterator, Mapping

from kvorum.core import plain_text
from kvorum.storage.errors import StorageError
from kvorum.storage.model import InvalidSetting

OWN_CONF = "priv/ceph/{name}.conf"
"""The file in /etc/pve with further options for a storage's connections."""
CLUSTER_CONF = "ceph.conf"
"""The file in /etc/pve that names the monitors for a storage without ``monhost``."""
_NAME = re.compile(r"\w[\w.-]{0,99}", re.ASCII)
_MONITOR = re.compile(r"(?:v[12]:)?(?:\w[\w.-]*|\[[0-9A-Fa-f:.]+\])(?::(?P<port>\d{1,5})(?:/0)?)?", re.ASCII)
_VECTOR = re.compile(r"\[(v[12]:[^\s,]{1,300}+,v[12]:\S{1,1000})\]|\[(v[12]:\S{1,1000})\]")
_OWN = frozenset({"key", "keyfile", "keyring", "admin_socket", "log_file"})
"""The options that Kvorum sets itself, because a guest's QEMU can open none of the host's files."""
_KEY_BYTES, _AES = 28, 1


def name_error(key: str, text: str) -> InvalidSetting | None:
    """Checks the name of a pool, a namespace or a user."""
    if key == "username" and text.startswith("client."):
        return InvalidSetting(key, f"'{text}' begins with 'client.'", f"'{text.removeprefix('client.')}'")
    if _NAME.fullmatch(text):
        return None
    return InvalidSetting(key, f"'{text}' is not a name in Ceph", "letters, digits and _ . -")


def monitors(text: str) -> list[str]:
    """Returns the addresses in ``monhost``, as Ceph wants them. Raises ``ValueError``."""
    addresses = []
    for word in re.split(r"[,;\s]+", _VECTOR.sub(lambda match: match[1] or match[2], text.strip())):
        try:
            address = ipaddress.ip_address(word)
            addresses.append(f"[{address}]" if address.version == 6 else word)
        except ValueError:
            if (match := _MONITOR.fullmatch(word)) is not None and int(match["port"] or 1) in range(1, 65536):
                addresses.append(word)
            elif word:
                raise ValueError(f"'{word}' is not the address of a monitor") from None
    return addresses


def cluster_name(monhost: str) -> str:
    """Returns a name that is the same for all storages with these monitors."""
    hosts = {re.sub(r"^v[12]:|:(?:3300|6789)(?:/0)?$", "", address) for address in monitors(monhost)}
    return hashlib.sha256(" ".join(sorted(hosts)).encode()).hexdigest()[:12]


def key_in(keyring: str, user: str) -> str:
    """Returns a user's key from the text of a keyring, or from the bare key. Raises ``StorageError``."""
    keys = {section: value for section, name, value in _lines(keyring) if name == "key"}
    bare = plain_text.stripped(keyring).split()
    key = keys.get(f"client.{user}") or keys.get("") or (bare[0] if len(bare) == 1 else "")
    if not key:
        others = f", only for {', '.join(keys)}" if keys else ""
        raise StorageError(
            f"the keyring has no key for client.{user}{others}; set 'username', or give the output of "
            f"'ceph auth get client.{user}' as 'keyring'"
        )
    try:
        data = base64.b64decode(key, validate=True)
    except (binascii.Error, ValueError):
        data = b""
    if len(data) > _KEY_BYTES and data[:2] == b"\2\0":
        raise StorageError(
            f"the key of client.{user} has the type aes256k, which Debian's Ceph can't use; allow the cipher "
            "'aes' in the Ceph cluster, and create a key of that type, which begins with AQ"
        )
    if len(data) != _KEY_BYTES or data[0] != _AES:
        raise StorageError(
            f"the key of client.{user} is damaged; give the output of 'ceph auth get client.{user}' as "
            "'keyring'"
        )
    return key


def options_in(conf: str, user: str) -> dict[str, str]:
    """Returns the options that a ceph.conf has for a user."""
    lines = list(_lines(conf))
    return {
        name: value
        for wanted in ("global", "client", f"client.{user}")
        for section, name, value in lines
        if section == wanted and name not in _OWN
    }


def render(options: Mapping[str, str]) -> str:
    """Returns a ceph.conf with these options."""
    return "[global]\n" + "".join(f'{name} = "{value}"\n' for name, value in options.items())


def _lines(text: str) -> Iterator[tuple[str, str, str]]:
    """Yields the section, the name and the value of each option in a ceph.conf or a keyring."""
    section = ""
    joined = re.sub(r"\\\r?\n", "", plain_text.with_newlines(text))  # a backslash continues a line
    for raw in plain_text.lines(joined):
        line = plain_text.stripped(re.split(r"(?:^|\s)[#;]", plain_text.stripped(raw))[0])
        if header := re.fullmatch(r"\[\s*([^\]\s]+)\s*\]", line):
            section = header[1]
        elif option := re.fullmatch(r"(\w[\w -]*?)\s*[=:]\s*\"?([^\"\\]*)\"?", line):
            yield section, re.sub(r"[ -]+", "_", option[1]), option[2]

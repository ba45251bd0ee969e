"""Creates the keys, certificates and default configuration files that a node needs in the store."""

from __future__ import annotations

import datetime
import ipaddress
import secrets
import socket
import ssl
from collections.abc import Sequence

from kvorum.cluster.keys import certificates
from kvorum.cluster.keys.certificates import Pair
from kvorum.cluster.keys.page_certificate import FORMER, NODE, OWN, active_certificate_name, former_files
from kvorum.core.own_interfaces import own_entries
from kvorum.core.paths import Paths
from kvorum.store import Edit, MakeDirectory, Store, edit_files

CA = "pve-root-ca.pem"
CA_KEY = "priv/pve-root-ca.key"
AUTHKEY = "priv/authkey.key"
AUTHKEY_PUBLIC = "authkey.pub"
WWW_KEY = "pve-www.key"

_STORAGE = "dir: local\n\tpath {}\n\tcontent iso,vztmpl,backup,images,rootdir,import,snippets\n"
_USERS = "user:root@pam:1:0:::::::\n"


async def ensure_node_files(
    store: Store,
    paths: Paths,
    *,
    addresses: Sequence[str] | None = None,
    fqdn: str | None = None,
    new_certificate: bool = False,
) -> bool:
    """Create the keys, certificates and default files that this node needs and the store lacks.

    Also renew this node's certificate if necessary, and delete the certificate from before the node's join
    if that one expires soon. Returns whether anything changed.

    The call is idempotent, except that ``new_certificate`` forces a renewal. If two nodes call this at the
    same time, only one CA is created, because the second transaction fails. A transaction that collides with
    another change is retried. Raises ``NoQuorum`` if the store is read-only.
    """
    ips = list(addresses) if addresses is not None else local_addresses()
    name = fqdn if fqdn is not None else _fqdn(store.node)
    return await edit_files(
        store,
        lambda edit: _add_missing_files(edit, paths, ips, name, new_certificate),
        who="kvorum: node files",
    )


def new_node_certificate(store: Store, node: str, addresses: Sequence[str], fqdn: str) -> Pair | None:
    """Returns a new certificate and key for a renamed node, or ``None`` if the cluster has no CA."""
    certificate, key = store.read(CA), store.read(CA_KEY)
    if certificate is None or key is None:
        return None
    return certificates.make_node(Pair(certificate.data, key.data), node, fqdn, addresses, _now())


def trusting_nodes(store: Store) -> ssl.SSLContext | None:
    """Returns a TLS client context that accepts only the certificates of the cluster's current nodes.

    The context refuses other certificates that the cluster's CA has signed, such as those of removed nodes.
    Returns ``None`` if no node has a certificate.
    """
    files = [store.read(f"nodes/{member.name}/pve-ssl.pem") for member in store.membership.members]
    texts = [file.text for file in files if file is not None]
    if not texts:
        return None
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    for text in texts:
        context.load_verify_locations(cadata=text)
    return context


def local_addresses() -> list[str]:
    """Returns this node's own addresses, without loopback and link-local ones."""
    addresses = []
    for entry in own_entries():
        if entry.family in (socket.AF_INET, socket.AF_INET6):
            address = ipaddress.ip_address(entry.address.partition("%")[0])
            if not (address.is_loopback or address.is_link_local):
                addresses.append(str(address))
    return sorted(dict.fromkeys(addresses))


def default_address(local: Sequence[str], resolved: Sequence[str]) -> str | None:
    """Returns a node's address for link 0, from its own addresses and those of its name.

    Most routers announce IPv6, whose addresses may change. So the only IPv4 address wins over those.
    """
    ipv4 = [address for address in local if ":" not in address]
    named = [address for address in resolved if address in local]
    if named:
        return named[0]
    return next((group[0] for group in (ipv4, local) if len(group) == 1), None)


def node_fingerprint(store: Store, node: str) -> str:
    """Returns the SHA-256 fingerprint of the certificate that a node's web interface uses, or "" if none."""
    file = store.read(f"nodes/{node}/{active_certificate_name(store, node)}.pem")
    return certificates.fingerprint(file.data) if file else ""


def node_fingerprints(store: Store, node: str) -> list[str]:
    """Returns the fingerprints of all of a node's certificates, also of those that are not in use."""
    files = (store.read(f"nodes/{node}/{name}.pem") for name in (OWN, FORMER, NODE))
    return [certificates.fingerprint(file.data) for file in files if file]


def _add_missing_files(
    draft: Edit, paths: Paths, addresses: Sequence[str], fqdn: str, new_certificate: bool
) -> bool:
    """Add the missing files to the edit. Returns whether the edit changes anything."""
    store = draft.store
    authority = _authority(draft)
    _node_certificate(draft, authority, addresses, fqdn, new_certificate)
    _retire_former_certificate(draft)
    private = store.read(AUTHKEY)
    if private is None:
        pair = certificates.make_rsa()
        draft.write(AUTHKEY, pair.key)
        draft.write(AUTHKEY_PUBLIC, pair.certificate)
    elif store.read(AUTHKEY_PUBLIC) is None:
        draft.write(AUTHKEY_PUBLIC, certificates.public_of(private.data))
    if store.read(WWW_KEY) is None:
        draft.write(WWW_KEY, secrets.token_urlsafe(48).encode() + b"\n")
    if store.read("storage.cfg") is None:
        local = "/var/lib/vz" if paths == Paths.system() else str(paths.state / "vz")
        draft.write("storage.cfg", _STORAGE.format(local).encode())
    if store.read("user.cfg") is None:
        draft.write("user.cfg", _USERS.encode())
    node_folder = store.names(f"nodes/{store.node}")
    if "qemu-server" not in node_folder:
        draft.add(MakeDirectory(f"nodes/{store.node}/qemu-server"))
    return bool(draft.operations)


def _authority(draft: Edit) -> Pair:
    certificate, key = draft.store.read(CA), draft.store.read(CA_KEY)
    if certificate is not None and key is not None:
        return Pair(certificate.data, key.data)
    new_pair = certificates.make_authority(_now())
    draft.write(CA, new_pair.certificate)
    draft.write(CA_KEY, new_pair.key)
    return new_pair


def _node_certificate(draft: Edit, authority: Pair, addresses: Sequence[str], fqdn: str, renew: bool) -> None:
    node = draft.store.node
    path = f"nodes/{node}/pve-ssl"
    certificate, key = draft.store.read(f"{path}.pem"), draft.store.read(f"{path}.key")
    if certificate is not None and key is not None and not renew:
        pair = Pair(certificate.data, key.data)
        if certificates.is_still_valid(pair, authority.certificate, node, addresses, _now()):
            return
    new_pair = certificates.make_node(authority, node, fqdn, addresses, _now())
    draft.write(f"{path}.key", new_pair.key)
    draft.write(f"{path}.pem", new_pair.certificate)


def _retire_former_certificate(draft: Edit) -> None:
    """Delete ``former-ssl`` if it expires soon. It can't be renewed, because the join discarded its CA."""
    store = draft.store
    certificate = store.read(f"nodes/{store.node}/{FORMER}.pem")
    if certificate is not None and certificates.expires_soon(certificate.data, _now()):
        for file in former_files(store, store.node):
            draft.delete(file.path)


def _fqdn(node: str) -> str:
    name = socket.getfqdn()
    return name if name.partition(".")[0] == node else node


def _now() -> datetime.datetime:
    return datetime.datetime.now(datetime.UTC)

"""Finds out whether a node of the lost cluster is still alive. Its guests would then run twice."""

from __future__ import annotations

import asyncio
import contextlib
import ipaddress
from collections.abc import Collection

from cryptography import x509
from cryptography.exceptions import InvalidSignature

from kvorum.cluster.join.reachability import PORT
from kvorum.cluster.keys.node_files import local_addresses
from kvorum.core import outgoing_tls
from kvorum.core.errors import Conflict
from kvorum.store.corosync import Configuration
from kvorum.workflows.config_backup.record import Record
from kvorum.workflows.pve_import.archive import Archive

PROBE_S = 5.0


def of(archive: Archive) -> tuple[str, dict[str, list[str]]]:
    """Returns the name of an archive's cluster, and its nodes with their addresses. Does no I/O."""
    name, links = "", {archive.node: set[str]()}
    if text := archive.text("corosync.conf"):
        config = Configuration.read(text)
        name, links = config.cluster_name, {node.name: {*node.addresses.values()} for node in config.nodes}
    return name, {node: sorted(addresses | _certified(archive, node)) for node, addresses in links.items()}


def _certified(archive: Archive, node: str) -> set[str]:
    try:
        certificate = x509.load_pem_x509_certificate(archive.store.get(f"nodes/{node}/pve-ssl.pem", b""))
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except (ValueError, x509.ExtensionNotFound):
        return set()
    return {str(address) for address in names.get_values_for_type(x509.IPAddress) if not address.is_loopback}


async def check_gone(record: Record, gone: Collection[str], *, is_first: bool = False) -> None:
    """Raise ``Conflict`` if a former node answers. For those in ``gone``, only their certificate counts.

    Before the first run, another cluster's certificate proves nothing: the node may have joined that cluster.
    """
    own = await asyncio.to_thread(local_addresses)
    places = [
        (node, each) for node, all in record.members.items() for each in all if _normal(each) not in own
    ]
    answers = await asyncio.gather(*(_answer_at(*place) for place in places))
    authority = x509.load_pem_x509_certificate(record.authority.encode()) if record.authority else None
    for (node, address), answer in zip(places, answers, strict=True):
        if isinstance(answer, x509.Certificate) and (authority is None or _has_signed(authority, answer)):
            raise Conflict(
                f"the former node '{node}' still answers at {address}; join its cluster with 'pvecm add' "
                "instead, or switch it off for good"
            )
    for (node, address), answer in zip(places, answers, strict=True):
        if (answer is True or (answer and is_first)) and node not in gone:
            raise Conflict(
                f"a machine answers at {address}, the address of the former node '{node}'; switch it off, or "
                f"add '--gone {node}' if it is another machine or was installed anew"
            )


def _normal(address: str) -> str:
    with contextlib.suppress(ValueError):
        return str(ipaddress.ip_address(address))
    return address


def _has_signed(authority: x509.Certificate, certificate: x509.Certificate) -> bool:
    try:
        certificate.verify_directly_issued_by(authority)
    except (ValueError, TypeError, InvalidSignature):
        return False
    return True


async def _answer_at(node: str, address: str) -> x509.Certificate | bool:
    """Returns the certificate of the node at an address, or else whether any machine is there."""
    context, is_there = outgoing_tls.context(verify=False), False  # nothing is sent
    try:
        async with asyncio.timeout(PROBE_S):
            _, writer = await asyncio.open_connection(address, PORT)
            is_there = True
            try:
                await writer.start_tls(context, server_hostname=f"{node}.nodes.kvorum")
                return x509.load_der_x509_certificate(writer.get_extra_info("ssl_object").getpeercert(True))
            finally:
                writer.transport.abort()
    except (OSError, TimeoutError, ValueError) as error:
        return is_there or isinstance(error, ConnectionRefusedError)

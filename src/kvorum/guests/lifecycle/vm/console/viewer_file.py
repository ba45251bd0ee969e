"""Creates connection files for virt-viewer (remote-viewer(1), "CONNECTION FILE"). Does no I/O."""

from __future__ import annotations

from typing import TypedDict

from kvorum.core.spice_names import PROXY_PORT, TLS_PORT

SpiceConfig = TypedDict(
    "SpiceConfig",
    {
        "type": str,
        "title": str,
        "host": str,
        "proxy": str,
        "tls-port": int,
        "host-subject": str,
        "ca": str,
        "password": str,
        "delete-this-file": int,
        "secure-attention": str,
        "release-cursor": str,
        "toggle-fullscreen": str,
    },
)
"""The settings in a virt-viewer connection file. The API returns the same keys as JSON."""

_SHORT = {"2.5.4.6": "C", "2.5.4.8": "ST", "2.5.4.7": "L", "2.5.4.10": "O", "2.5.4.11": "OU", "2.5.4.3": "CN"}
"""OpenSSL's short names for the attributes of a certificate's subject, by OID (X.520)."""


def spice_config(
    title: str, ticket: str, proxy: str, certificate: str, ca: str, password: str
) -> SpiceConfig:
    """Returns the content of the connection file for one SPICE session.

    ``proxy`` is the name or address of the SPICE proxy. ``certificate`` and ``ca`` are in PEM format. Raises
    ``ValueError`` if ``certificate`` can't be parsed.
    """
    host = f"[{proxy}]" if ":" in proxy and not proxy.startswith("[") else proxy
    return SpiceConfig(
        {
            "type": "spice",
            "title": " ".join(title.split()),
            "host": ticket,
            "proxy": f"http://{host}:{PROXY_PORT}",
            "tls-port": TLS_PORT,
            "host-subject": subject(certificate),
            "ca": ca.strip().replace("\n", "\\n") + "\\n",
            "password": password,
            "delete-this-file": 1,
            "secure-attention": "Ctrl+Alt+Ins",
            "release-cursor": "Ctrl+Alt+R",
            "toggle-fullscreen": "Shift+F11",
        }
    )


def subject(certificate: str) -> str:
    """Returns the subject of a PEM certificate in the form ``O=…,CN=…``.

    The attributes are in the same order as in the certificate, because the order matters when a SPICE client
    compares subjects. Commas and backslashes in values are escaped with a backslash.
    """
    from cryptography import x509  # lazy: pveproxy imports this module but reads no certificates

    parsed = x509.load_pem_x509_certificate(certificate.encode())
    attributes = []
    for attribute in parsed.subject:
        value = str(attribute.value).replace("\\", "\\\\").replace(",", "\\,")
        attributes.append(f"{_SHORT.get(attribute.oid.dotted_string, attribute.oid.dotted_string)}={value}")
    return ",".join(attributes)

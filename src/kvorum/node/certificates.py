"""Describes certificates, and checks that an uploaded one matches its key. Does no I/O."""

from __future__ import annotations

from typing import NotRequired, TypedDict

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization

from kvorum.core.errors import ParameterError

Row = TypedDict(
    "Row",
    {
        "filename": str,
        "pem": str,
        "san": NotRequired[list[str]],
        "fingerprint": NotRequired[str],
        "subject": NotRequired[str],
        "issuer": NotRequired[str],
        "notbefore": NotRequired[int],
        "notafter": NotRequired[int],
        "public-key-type": NotRequired[str],
        "public-key-bits": NotRequired[int],
    },
)
"""A certificate. Times are in Unix seconds."""


def row(filename: str, pem: bytes) -> Row:
    """Returns the API's row for the first certificate of a PEM file.

    For an invalid certificate, the row has only ``filename`` and ``pem``.
    """
    values: Row = {"filename": filename, "pem": pem.decode("ascii", "replace")}
    try:
        certificate = x509.load_pem_x509_certificate(pem)
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
        values["san"] = [str(name.value) for name in names]
    except x509.ExtensionNotFound:
        values["san"] = []
    except ValueError:
        return values
    digest = certificate.fingerprint(hashes.SHA256()).hex().upper()
    key = certificate.public_key()
    return {
        **values,
        "fingerprint": ":".join(digest[n : n + 2] for n in range(0, len(digest), 2)),
        "subject": _name(certificate.subject),
        "issuer": _name(certificate.issuer),
        "notbefore": int(certificate.not_valid_before_utc.timestamp()),
        "notafter": int(certificate.not_valid_after_utc.timestamp()),
        "public-key-type": _key_type(key),
        "public-key-bits": getattr(key, "key_size", 0),
    }


def check_pair(chain: bytes, key: bytes) -> None:
    """Raise ``ParameterError`` unless the chain's first certificate matches the private key."""
    try:
        certificates = x509.load_pem_x509_certificates(chain)
    except ValueError:
        raise ParameterError({"certificates": "contains no certificate in PEM form"}) from None
    try:
        private_key = serialization.load_pem_private_key(key, None)
    except (ValueError, TypeError, UnsupportedAlgorithm):
        raise ParameterError({"key": "is not a private key in PEM form without a passphrase"}) from None
    key_format = (serialization.Encoding.DER, serialization.PublicFormat.SubjectPublicKeyInfo)
    if certificates[0].public_key().public_bytes(*key_format) != private_key.public_key().public_bytes(
        *key_format
    ):
        raise ParameterError({"key": "does not belong to the first certificate"})


def _name(name: x509.Name) -> str:
    parts = (f"/{part.rfc4514_attribute_name}={part.value!s}" for part in name)
    return "".join(parts)


def _key_type(key: object) -> str:
    name = type(key).__name__.removesuffix("PublicKey")
    return {"RSA": "rsaEncryption", "EllipticCurve": "id-ecPublicKey", "EC": "id-ecPublicKey"}.get(name, name)

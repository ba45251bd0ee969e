"""Makes the certificate with which the cluster's nodes identify themselves to QNetd.

QNetd's host signs the certificate, and the store keeps it for all nodes. The steps follow
corosync-qdevice-net-certutil(8), with one difference. That tool would create the certificate request (``-r``)
in the certificate database of one node. This module creates the request itself, so that no node is special.
Each node then imports two files with the tool's options ``-i`` and ``-m``: QNetd's CA certificate, and the
cluster's certificate with its key.
"""

from __future__ import annotations

import base64
import hashlib
import re
from dataclasses import dataclass

from cryptography import x509
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.hazmat.primitives.serialization import pkcs12

from kvorum.core.errors import KvorumError

AUTHORITY_FILE = "priv/qdevice/qnetd-cacert.crt"
BUNDLE_FILE = "priv/qdevice/qdevice-net-node.p12"
NICKNAME = b"Cluster Cert"
"""The name under which corosync-qdevice looks for its certificate."""
_PEM = re.compile(rb"-----BEGIN CERTIFICATE-----.+?-----END CERTIFICATE-----", re.DOTALL)


@dataclass(frozen=True, slots=True)
class Signed:
    """The answer of QNetd's host: QNetd's CA certificate (PEM) and the cluster's signed certificate (DER)."""

    authority: bytes
    certificate: bytes


@dataclass(frozen=True, slots=True)
class Bundle:
    """The two files that every node imports.

    ``authority`` is QNetd's CA certificate (PEM). ``pair`` contains the cluster's certificate and key (PKCS
    #12, without a password).
    """

    authority: bytes
    pair: bytes

    @property
    def digest(self) -> str:
        """A SHA-256 digest that identifies the bundle."""
        return hashlib.sha256(self.authority + b"\0" + self.pair).hexdigest()


@dataclass(frozen=True, slots=True)
class Request:
    """A cluster's request for a certificate. ``key`` is the private key (PEM)."""

    cluster: str
    key: bytes

    @classmethod
    def make(cls, cluster: str) -> Request:
        """Make a request with a new RSA key, which is the type of key that certutil(1) would create."""
        key = rsa.generate_private_key(public_exponent=65537, key_size=2048)
        return cls(
            cluster,
            key.private_bytes(
                serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
            ),
        )

    @property
    def der(self) -> bytes:
        """The request in PKCS #10 format (DER). Its common name is the cluster's name, which QNetd checks."""
        name = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, self.cluster)])
        request = x509.CertificateSigningRequestBuilder().subject_name(name).sign(self._key, hashes.SHA256())
        return request.public_bytes(serialization.Encoding.DER)

    @property
    def _key(self) -> rsa.RSAPrivateKey:
        # The key was made here. Checking its primes again at each use would take a third of a second.
        key = serialization.load_pem_private_key(self.key, password=None, unsafe_skip_rsa_key_validation=True)
        assert isinstance(key, rsa.RSAPrivateKey)
        return key

    def bundle(self, signed: Signed) -> Bundle:
        """Returns the bundle of this request's key, the signed certificate and QNetd's CA certificate.

        Raises ``KvorumError`` if the three don't belong together.
        """
        key = self._key
        try:
            authority = x509.load_pem_x509_certificate(signed.authority)
            certificate = x509.load_der_x509_certificate(signed.certificate)
            certificate.verify_directly_issued_by(authority)
        except (ValueError, TypeError, InvalidSignature) as error:
            raise KvorumError(
                f"the certificates of QNetd can't be used ({str(error) or 'a wrong signature'}); check "
                "/etc/corosync/qnetd/nssdb there"
            ) from None
        if certificate.public_key() != key.public_key():
            raise KvorumError("the certificate belongs to another request; start the setup again")
        pair = pkcs12.serialize_key_and_certificates(
            NICKNAME, key, certificate, None, serialization.NoEncryption()
        )
        return Bundle(signed.authority, pair)


def authority_in(text: bytes) -> bytes:
    """Returns the PEM block of qnetd-cacert.crt, without the text before it. Raises ``KvorumError``."""
    match = _PEM.search(text)
    if match is None:
        raise KvorumError("qnetd-cacert.crt of QNetd contains no certificate")
    return match[0] + b"\n"


def parse_signed(line: str) -> Signed:
    """Returns the cluster's signed certificate and QNetd's CA certificate, which ``line`` holds in base64.

    In a manual setup, the admin copies this line from QNetd's host (see ``qnetd.commands_by_hand``). Raises
    ``KvorumError`` if the line is incomplete.
    """
    certificate, dot, authority = "".join(line.split()).partition(".")
    try:
        if not dot:
            raise ValueError
        return Signed(
            authority_in(base64.b64decode(authority, validate=True)),
            base64.b64decode(certificate, validate=True),
        )
    except (ValueError, KvorumError):
        raise KvorumError(
            "the answer is incomplete; copy the whole line that the last command printed"
        ) from None

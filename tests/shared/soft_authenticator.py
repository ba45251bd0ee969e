"""A WebAuthn security key in software. It produces the responses that a browser would send."""

from __future__ import annotations

import hashlib
import json
import secrets
from typing import Any

from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from fido2.cose import ES256
from fido2.utils import websafe_encode
from fido2.webauthn import AttestationObject, AttestedCredentialData, AuthenticatorData

PRESENT, ATTESTED = 0x01, 0x40


class SoftAuthenticator:
    """One key for one origin. ``counter`` counts its signatures; some real keys always send 0."""

    def __init__(self, origin: str, *, counts: bool = True) -> None:
        self.origin = origin
        self.id = secrets.token_bytes(32)
        self.counter = 0
        self._counts = counts
        self._key = ec.generate_private_key(ec.SECP256R1())

    def create(self, options: dict[str, Any]) -> str:
        """Answer ``navigator.credentials.create``."""
        request = options["publicKey"]
        public = ES256.from_cryptography_key(self._key.public_key())
        attested = AttestedCredentialData.create(b"\0" * 16, self.id, public)
        data = self._data(request["rp"]["id"], PRESENT | ATTESTED, attested)
        attestation = AttestationObject.create("none", data, {})
        client = self._client("webauthn.create", request["challenge"])
        return self._answer(clientDataJSON=client, attestationObject=bytes(attestation))

    def get(self, options: dict[str, Any]) -> str:
        """Answer ``navigator.credentials.get``."""
        request = options["publicKey"]
        data = self._data(request["rpId"], PRESENT)
        client = self._client("webauthn.get", request["challenge"])
        signed = bytes(data) + hashlib.sha256(client).digest()
        signature = self._key.sign(signed, ec.ECDSA(hashes.SHA256()))
        return self._answer(clientDataJSON=client, authenticatorData=bytes(data), signature=signature)

    def _data(self, site: str, flags: int, attested: bytes = b"") -> AuthenticatorData:
        self.counter += self._counts
        return AuthenticatorData.create(hashlib.sha256(site.encode()).digest(), flags, self.counter, attested)

    def _client(self, type: str, challenge: str) -> bytes:
        client_data = {"type": type, "challenge": challenge, "origin": self.origin, "crossOrigin": False}
        return json.dumps(client_data).encode()

    def _answer(self, **response: bytes) -> str:
        encoded = {name: websafe_encode(value) for name, value in response.items()}
        id = websafe_encode(self.id)
        return json.dumps({"id": id, "rawId": id, "type": "public-key", "response": encoded})

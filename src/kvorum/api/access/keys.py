"""Reads the cluster's keys from the store, and caches them in parsed form.

The cache detects a change by comparing a file's content, because version numbers can repeat. When a node
joins or leaves a cluster, it gets a new store, and the version numbers start again.
"""

from __future__ import annotations

from collections.abc import Mapping

from cryptography.hazmat.primitives.asymmetric import rsa

from kvorum.api.access import sessions, signing
from kvorum.api.access.files.secrets_cfg import TOKENS, TokenSecrets
from kvorum.api.access.listed import may_call
from kvorum.api.access.tickets import NodeCall
from kvorum.core.errors import AuthenticationError
from kvorum.core.memo import Memo
from kvorum.store import File, Store

PRIVATE = "priv/authkey.key"
PUBLIC = "authkey.pub"
PREVIOUS = "authkey.pub.old"
WWW = "pve-www.key"


class Keys:
    """Provides the cluster's keys. Each key file is parsed again only when its content changes."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._private = Memo(signing.private_key)
        self._public = Memo(_public_keys)
        self._tokens = Memo(_token_secrets)
        self._logout_times = Memo(sessions.read)

    @property
    def private(self) -> rsa.RSAPrivateKey:
        """The private key for signatures. Raises ``AuthenticationError`` if this daemon can't read it."""
        file = self._store.read(PRIVATE)
        if file is None:
            raise AuthenticationError(
                f"'{PRIVATE}' is missing: this node has no authentication key yet; see "
                "'systemctl status pve-cluster'"
            )
        return self._private.of(file.data)

    @property
    def openid(self) -> bytes:
        """The key that encrypts the ``state`` of OpenID Connect logins.

        Raises ``AuthenticationError`` if the key file is missing.
        """
        file = self._store.read(PRIVATE)
        if file is None:
            raise AuthenticationError(
                f"'{PRIVATE}' is missing: this node has no authentication key yet; see "
                "'systemctl status pve-cluster'"
            )
        return file.data

    @property
    def generation(self) -> tuple[bytes, bytes]:
        """The contents of the current and previous public key files.

        Callers use this to detect a key change.
        """
        current, previous = self._store.read(PUBLIC), self._store.read(PREVIOUS)
        return (current.data if current else b"", previous.data if previous else b"")

    @property
    def public(self) -> tuple[rsa.RSAPublicKey, ...]:
        """The keys whose signatures are valid: the current one and, after a rotation, the previous one."""
        return self._public.of(
            tuple(f.data for f in map(self._store.read, (PUBLIC, PREVIOUS)) if f is not None)
        )

    @property
    def tokens(self) -> TokenSecrets:
        """The hashed secrets of tokens. Empty in a daemon that can't read ``priv/``."""
        return self._tokens.of(self._store.read(TOKENS))

    @property
    def logout_times(self) -> Mapping[str, int]:
        """The Unix time at which each user was last logged out everywhere. Older tickets are invalid."""
        return self._logout_times.of(self._store.read(sessions.FILE))

    def may_call(self, node: str, call: NodeCall) -> bool:
        """Returns whether ``node`` may make this call.

        Only cluster members may call, with one exception: any node with a valid signature may ask for
        corosync.conf. A renamed node learns its new name this way (see ``kvorum.api.access.listed``).
        """
        return may_call(self._store, node, call)

    @property
    def csrf_secret(self) -> bytes:
        """The secret for CSRF tokens. Raises ``AuthenticationError`` if there is none."""
        file = self._store.read(WWW)
        if file is None or not file.data.strip():
            raise AuthenticationError(
                f"'{WWW}' is missing: this node has no key for the web page yet; see "
                "'systemctl status pve-cluster'"
            )
        return file.data


def _public_keys(files: tuple[bytes, ...]) -> tuple[rsa.RSAPublicKey, ...]:
    return tuple(signing.public_key(data) for data in files)


def _token_secrets(file: File | None) -> TokenSecrets:
    return TokenSecrets() if file is None else TokenSecrets.parse(file.text)

"""Talks to a CA with the library ``acme``, in a process of its own. ``authority`` starts it.

Each line of the standard input is a JSON list: the name of a method of ``Session``, and its arguments. The
answer is a line with ``result`` or ``error``. If the CA asks for a pause, an error also has ``retry_s``,
and the caller may repeat the call. The library blocks and needs 30 MiB, so no daemon imports it.
The caller sets the deadlines, and kills this process.
"""

from __future__ import annotations

import contextlib
import datetime
import json
import logging
import resource
import sys
import time
from typing import Any

import requests
from acme import challenges, client, errors, messages
from cryptography import x509
from josepy import json_util, jwa, jwk
from josepy.errors import DeserializationError
from requests.adapters import HTTPAdapter

from kvorum import __version__
from kvorum.core import outgoing_tls
from kvorum.core.connection_errors import describe, excerpt, http_status, url_secrets
from kvorum.core.errors import KvorumError
from kvorum.node.acme.retry_after import Busy, seconds_of

NONCE_TRIES = 30
_REQUEST_S, _MEMORY_BYTES, _LONGEST_PAUSE_S = 30, 256 << 20, 10.0
_LONGEST_POLL_S = 60
_CURVES = {256: jwa.ES256, 384: jwa.ES384, 521: jwa.ES512}


class _SystemTrust(HTTPAdapter):
    """Trusts the same CAs as Kvorum's other connections, instead of those that ``requests`` brings."""

    def build_connection_pool_key_attributes(self, *arguments: Any, **named: Any) -> Any:
        host, pool = super().build_connection_pool_key_attributes(*arguments, **named)
        return host, {**pool, "ssl_context": outgoing_tls.context()}

    def cert_verify(self, *arguments: Any, **named: Any) -> None:
        """The context verifies. The inherited method would add the CAs of ``requests`` to it."""


def _retry_s(response: requests.Response) -> int | None:
    return seconds_of(response.headers.get("Retry-After", ""), time.time())


class _NewOrder(messages.NewOrder):
    replaces: str = json_util.field("replaces", omitempty=True)


class _Client(client.ClientV2):
    @classmethod
    def retry_after(cls, response: requests.Response, default: int) -> datetime.datetime:
        """The library would take a date in this header for local time."""
        pause_s = min(_retry_s(response) or default, _LONGEST_POLL_S)
        return datetime.datetime.now() + datetime.timedelta(seconds=pause_s)


class _Network(client.ClientNetwork):
    @classmethod
    def _check_response(
        cls, response: requests.Response, content_type: str | None = None
    ) -> requests.Response:
        try:
            return super()._check_response(response, content_type)
        except errors.Error as error:
            if response.status_code in (429, 503) and (retry_s := _retry_s(response)):
                raise Busy("", retry_s) from error
            raise

    def post(self, *arguments: Any, **named: Any) -> requests.Response:
        """A CA may refuse any nonce (RFC 8555, section 6.5), and the library tries only twice."""
        for _ in range(NONCE_TRIES // 2 - 1):
            try:
                return super().post(*arguments, **named)
            except messages.Error as error:
                if error.code != "badNonce":
                    raise
        return super().post(*arguments, **named)


class Session:
    """The conversation with one CA. ``connect`` comes first."""

    _client: client.ClientV2
    _renewal_info: str
    _key: jwk.JWK
    _order: messages.OrderResource

    def __init__(self) -> None:
        self.secrets: list[str] = []
        self._challenges: dict[str, tuple[messages.AuthorizationResource, messages.ChallengeBody]] = {}

    def connect(self, url: str, proxy: str) -> dict[str, Any]:
        """Read the CA's directory, and return its ``meta``."""
        self.secrets += url_secrets(proxy)
        network = _Network(user_agent=f"kvorum/{__version__}", timeout=_REQUEST_S)
        network.session.trust_env = False
        network.session.proxies = dict.fromkeys(("http", "https"), proxy) if proxy else {}
        network.session.mount("https://", _SystemTrust())
        try:
            document = network.get(url).json()
        except (errors.ClientError, messages.Error) as error:
            raise KvorumError(f"this is no ACME directory: {reason(error, self.secrets)}") from None
        if not isinstance(document, dict) or not {"newNonce", "newAccount", "newOrder"} <= document.keys():
            raise KvorumError("this is no ACME directory; its address often ends in /directory")
        meta: dict[str, Any] = document.get("meta") or {}
        self._renewal_info = document.get("renewalInfo", "")
        self._client = _Client(messages.Directory.from_json({**document, "meta": meta}), network)
        return meta

    def log_in(self, key: str, location: str) -> None:
        """Sign all further requests with an account's key. A new account has no ``location`` yet."""
        network = self._client.net
        network.key = self._key = jwk.JWK.load(key.encode())
        if isinstance(self._key, jwk.JWKEC):
            network.alg = _CURVES[self._key.key.curve.key_size]
        if location:
            network.account = messages.RegistrationResource(uri=location, body=messages.Registration())

    def register(self, contact: list[str], agreed: bool, key_id: str, hmac_key: str) -> list[Any]:
        """Create the account. Returns its URL, and what the CA says about it."""
        self.secrets.append(hmac_key)
        binding = None
        if key_id:
            public_key, directory = self._key.public_key(), self._client.directory
            binding = messages.ExternalAccountBinding.from_data(public_key, key_id, hmac_key, directory)
        request = messages.NewRegistration(
            contact=tuple(contact), terms_of_service_agreed=agreed or None, external_account_binding=binding
        )
        answer = self._post(self._client.directory["newAccount"], request)
        return [answer.headers["Location"], answer.json()]

    def update(self, changes: dict[str, Any]) -> Any:
        """Change the account's ``contact`` or ``status``. Returns what the CA then says about the account."""
        assert self._client.net.account is not None
        request = messages.UpdateRegistration.from_json(changes) if changes else None
        return self._post(self._client.net.account.uri, request).json()

    def renewal_window(self, id: str) -> list[int] | None:
        """Returns the start and the end of a certificate's renewal window (RFC 9773), and ``Retry-After``."""
        if not self._renewal_info:
            return None
        answer = self._client.net.get(f"{self._renewal_info.rstrip('/')}/{id}")
        window = messages.RenewalInfo.from_json(answer.json()).suggested_window
        return [int(window.start.timestamp()), int(window.end.timestamp()), _retry_s(answer) or 0]

    def order(self, csr: str, types: dict[str, str], replaces: str) -> dict[str, list[str]]:
        """Order a certificate. ``types`` has the type of challenge for each domain.

        Returns the path and the text that each domain must publish, unless the CA still accepts its last
        proof. A DNS challenge has no path.
        """
        answer, proofs = self._new_order(list(types), replaces), {}
        self._order = messages.OrderResource(
            body=messages.Order.from_json(answer.json()),
            uri=answer.headers.get("Location"),
            csr_pem=csr.encode(),
            authorizations=[],
        )
        for url in self._order.body.authorizations:
            body = messages.Authorization.from_json(self._post(url, None).json())
            authorization = messages.AuthorizationResource(body=body, uri=url)
            name = ("*." if body.wildcard else "") + body.identifier.value
            if body.status == messages.STATUS_VALID:
                continue
            offered = next((each for each in body.challenges if each.chall.typ == types.get(name)), None)
            if offered is None:
                raise KvorumError(f"it offers no challenge {types.get(name, '')} for '{excerpt(name)}'")
            self._challenges[name] = (authorization, offered)
            path = offered.chall.path if isinstance(offered.chall, challenges.HTTP01) else ""
            proofs[name] = [path, offered.chall.validation(self._key)]
        return proofs

    def _new_order(self, names: list[str], replaces: str) -> requests.Response:
        url = self._client.directory["newOrder"]
        identifiers = [messages.Identifier(typ=messages.IDENTIFIER_FQDN, value=name) for name in names]
        if replaces and self._renewal_info:
            # A CA refuses a predecessor with another account or other names, or that has a successor.
            with contextlib.suppress(errors.Error):
                return self._post(url, _NewOrder(identifiers=identifiers, replaces=replaces))
        return self._post(url, _NewOrder(identifiers=identifiers))

    def validate(self, name: str) -> None:
        """Ask the CA to check a domain's proof, and wait for its verdict."""
        authorization, challenge = self._challenges[name]
        if challenge.status == messages.STATUS_PENDING:
            self._client.answer_challenge(challenge, challenge.chall.response(self._key))
            self._challenges[name] = (authorization, challenge.update(status=messages.STATUS_PROCESSING))
        pause_s = 0.1
        while authorization.body.status == messages.STATUS_PENDING:
            time.sleep(pause_s)
            authorization, answer = self._client.poll(authorization)
            pause_s = min(_retry_s(answer) or min(pause_s * 2, _LONGEST_PAUSE_S), _LONGEST_POLL_S)
        if authorization.body.status != messages.STATUS_VALID:
            found = (each.error for each in authorization.body.challenges if each.error)
            raise next(found, KvorumError(f"the authorization is {authorization.body.status.name}"))

    def finalize(self) -> str:
        """Returns the certificate and its chain in PEM form."""
        never = datetime.datetime.now() + datetime.timedelta(days=1)
        return str(self._client.finalize_order(self._order, never).fullchain_pem)

    def revoke(self, certificate: str) -> None:
        """Revoke a certificate, unless it is revoked."""
        try:
            self._client.revoke(x509.load_pem_x509_certificate(certificate.encode()), 0)
        except messages.Error as error:
            if error.code != "alreadyRevoked":
                raise

    def _post(self, url: str, request: Any) -> requests.Response:
        """Unlike the library's calls for accounts, this keeps the CA's whole answer."""
        return self._client.net.post(url, request, new_nonce_url=self._client.directory["newNonce"])


def reason(error: BaseException, secrets: list[str]) -> str:
    """Returns the cause of an error in plain words."""
    match error:
        case errors.IssuanceError():
            return reason(error.error, secrets)
        case messages.Error():
            details = [each.detail for each in (error, *(error.subproblems or ())) if each.detail]
            return excerpt(f"{'; '.join(details)} ({error.code or error.typ})", secrets, 600)
        case errors.ClientError(args=(requests.Response() as answer,)):
            return f"it answered {http_status(answer.status_code)}"
        case requests.Timeout():
            return "no answer in time"
        case requests.JSONDecodeError():
            return "the answer is not JSON"
        case requests.RequestException():
            cause: BaseException = error
            while inner := cause.__cause__ or cause.__context__:
                cause = inner
            through = "through the proxy: " if isinstance(error, requests.exceptions.ProxyError) else ""
            return through + describe(cause, secrets)
        case MemoryError():
            return "the answer is too large"
        case KeyError() | TypeError() | AttributeError() | DeserializationError():
            return "the answer does not follow the ACME protocol"
        case _:
            return describe(error, secrets)


def main() -> None:
    resource.setrlimit(resource.RLIMIT_DATA, (_MEMORY_BYTES, _MEMORY_BYTES))
    logging.disable()
    session = Session()
    for line in sys.stdin:
        name, *arguments = json.loads(line)
        try:
            answer = {"result": getattr(session, name)(*arguments)}
        except Busy as busy:
            answer = {"error": reason(busy.__cause__ or busy, session.secrets), "retry_s": busy.retry_s}
        except Exception as error:
            answer = {"error": reason(error, session.secrets)}
        sys.stdout.write(json.dumps(answer) + "\n")
        sys.stdout.flush()


if __name__ == "__main__":
    main()

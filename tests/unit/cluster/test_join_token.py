"""Tests that a join token admits one node before it expires, and explains each refusal."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvorum.cluster.join.join_token import (
    KEEP_EXPIRED_S,
    MAX_TOKENS,
    PREFIX,
    JoinToken,
    Tokens,
    parse_token,
    states,
)
from kvorum.core.errors import AuthenticationError, ParameterError

FINGERPRINT = ":".join(["AB"] * 32)
NOW = 1_800_000_000.0


def test_the_token_carries_the_peers_address_and_fingerprint() -> None:
    ticket = JoinToken("198.18.10.1", FINGERPRINT, {0: "198.18.10.1", 1: "198.18.11.1"}, "00" * 16)
    text = ticket.text()
    assert parse_token(f" {text}\n") == ticket
    assert len(text) < 160, "a QR code of it must fit a terminal"


@given(st.text(max_size=300))
def test_a_malformed_token_gives_one_error_message(text: str) -> None:
    for given_text in (text, PREFIX + text):
        with pytest.raises(ParameterError, match="is not a complete join token"):
            parse_token(given_text)


def test_a_token_cut_short_is_refused() -> None:
    text = JoinToken("10.0.0.1", FINGERPRINT, {0: "10.0.0.1"}, "11" * 16).text()
    for length in range(len(text)):
        with pytest.raises(ParameterError):
            parse_token(text[:length])


def test_the_secret_is_not_kept() -> None:
    tokens, token, secret = Tokens().with_new_token("root@pam", 10, NOW)
    assert secret not in tokens.text() and Tokens.read(tokens.text()) == tokens
    assert tokens.check(secret, NOW + 599) == token
    assert states(tokens.rows, NOW)[0].keys() == {"id", "by", "expires", "state"}


def test_wrong_used_and_expired_tokens_have_different_errors() -> None:
    tokens, token, secret = Tokens().with_new_token("root@pam", 10, NOW)
    with pytest.raises(AuthenticationError, match="not valid for this cluster"):
        tokens.check("00" * 16, NOW)
    with pytest.raises(AuthenticationError, match="expired at 2027-01-15 08:10 UTC"):
        tokens.check(secret, NOW + 600)
    used = tokens.bind_to_node(token, "n2", NOW)
    assert used.check(secret, NOW + 1, "n2").node == "n2", "its own join may be repeated"
    with pytest.raises(AuthenticationError, match="was used by node 'n2' at 2027-01-15 08:00 UTC"):
        used.check(secret, NOW + 1, "n3")
    assert [row["state"] for row in states(used.rows, NOW)] == ["used by n2"]


def test_a_revoked_token_counts_as_unknown() -> None:
    tokens, token, secret = Tokens().with_new_token("root@pam", 10, NOW)
    with pytest.raises(ParameterError, match="join token 'x' does not exist"):
        tokens.revoked("x")
    with pytest.raises(AuthenticationError, match="not valid for this cluster"):
        tokens.revoked(token.id).check(secret, NOW)


def test_the_file_stays_small() -> None:
    tokens = Tokens()
    for n in range(MAX_TOKENS + 3):
        tokens, _, _ = tokens.with_new_token("root@pam", 10, NOW + n)
    assert len(tokens.rows) == MAX_TOKENS
    tokens, _, _ = tokens.with_new_token("root@pam", 10, NOW + 2 * KEEP_EXPIRED_S)
    assert len(tokens.rows) == 1
    assert Tokens.read("garbage") == Tokens() == Tokens.read('[{"id": 1}]')

"""Tests the check of OpenPGP signatures, with the real gpgv."""

from __future__ import annotations

from pathlib import Path

from image_servers import new_signer

from kvorum.storage.signatures import is_signed


def test_only_the_data_needs_a_stronger_hash_than_sha1(tmp_path: Path) -> None:
    with new_signer(tmp_path / "key.asc") as signer:
        for digest, is_good in (("SHA256", True), ("SHA512", True), ("SHA1", False), ("RIPEMD160", False)):
            assert is_signed(b"data", signer.sign(b"data", digest), signer.public, "") == is_good
        assert not is_signed(b"other", signer.sign(b"data"), signer.public, "")

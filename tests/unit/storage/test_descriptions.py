"""Tests the texts with which the kinds of storage describe their settings."""

import re
from pathlib import Path

from kvorum.storage.descriptions import describe
from kvorum.storage.kinds.registry import KINDS


def test_each_german_text_translates_a_text_that_a_kind_declares() -> None:
    source = (Path(__file__).parents[3] / "ui/src/i18n/deStorageKinds.ts").read_text()
    translated = {quoted or bare for quoted, bare in re.findall(r'(?m)^  (?:"(.+?)"|(\w+)):', source)}
    kinds = [describe(kind) for kind in KINDS.values()]
    texts = {each[part] for kind in kinds for each in kind["settings"] for part in ("label", "description")}
    assert translated and translated <= texts | {kind["title"] for kind in kinds}

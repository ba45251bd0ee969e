"""Tests that the project has the same version everywhere."""

from __future__ import annotations

import json
import re
import tomllib
from pathlib import Path

import kvorum

REPOSITORY = Path(__file__).parents[3]
VERSION = tomllib.loads((REPOSITORY / "pyproject.toml").read_text())["project"]["version"]


def test_the_daemons_and_the_api_s_description_name_the_packages_version() -> None:
    described = json.loads((REPOSITORY / "src/kvorum/api/declaration/openapi.json").read_text())
    assert (kvorum.__version__, described["info"]["version"]) == (VERSION, VERSION)


def test_the_version_is_later_than_the_released_one() -> None:
    """Without a higher version, ``apt install`` does nothing on a server that has the released package."""
    lists = (REPOSITORY / "tests/unit/api/declaration").glob("released-*.json.xz")
    released = [path.name.removeprefix("released-").removesuffix(".json.xz") for path in lists]
    assert released and all(numbers(release) < numbers(VERSION) for release in released)


def numbers(version: str) -> tuple[int, ...]:
    """Returns a version as a tuple of numbers, for comparisons."""
    return tuple(int(part) for part in version.split("."))


def test_the_list_of_releases_ends_with_the_one_whose_interfaces_are_kept() -> None:
    lines = (REPOSITORY / "packaging/releases").read_text().splitlines()[1:]
    versions = [re.fullmatch(r"([\d.]+) [0-9a-f]{40}", line)[1] for line in lines]
    assert versions == sorted(versions, key=numbers)
    assert (REPOSITORY / f"tests/unit/api/declaration/released-{versions[-1]}.json.xz").is_file()

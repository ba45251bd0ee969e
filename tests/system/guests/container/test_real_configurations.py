"""Reads the configurations of real containers."""

from __future__ import annotations

from pathlib import Path

import pytest
from unit.guests.container.test_config import edited, parse, raw_text

REAL = sorted((Path(__file__).parents[5] / "shared/files/lxc").glob("*.conf"))


@pytest.mark.skipif(not REAL, reason="the real configurations in ../shared are missing")
def test_real_configurations_have_no_faults_and_keep_their_raw_lines() -> None:
    for path in REAL:
        config = parse(text := path.read_text())
        config.check_complete()
        assert (config.faults, config.document.render()) == ((), text), path.name
        main = text.partition("\n[")[0].split("\n")
        assert raw_text(edited(config)) == [line for line in main if line.startswith("lxc.")], path.name
        assert config.mounts["rootfs"].volume and config.bridges and all(config.devices.values())

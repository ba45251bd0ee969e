"""Tests the guests' networks on Debian's kernel, which has VLANs and can filter a bridge."""

from __future__ import annotations

import base64
import shutil
from pathlib import Path

import pytest
from lab_cluster import SCRIPTS
from lab_tools.vm import Vm

pytestmark = pytest.mark.timeout(3000)


@pytest.mark.parametrize(
    "scenario", ["vlans", "filtered", "isolation:plain", "forwards:plain", "zones", "hairpin", "fitting"]
)
def test_packets_go_where_the_manual_says(real_kernel: Vm, scenario: str) -> None:
    if scenario in ("filtered", "hairpin", "fitting"):
        real_kernel.shell("modprobe br_netfilter")
    real_kernel.python((SCRIPTS / "vnet_packets.py").read_text(), scenario, timeout_s=1500)


def test_rented_servers_share_a_network_only_over_the_manuals_wireguard_link(real_kernel: Vm) -> None:
    for name in ("wg", "wg-quick"):
        if (program := shutil.which(name)) is None:
            pytest.skip("the recipe needs WireGuard's programs: run `apt-get install wireguard-tools`")
        data = base64.b64encode(Path(program).read_bytes()).decode()
        real_kernel.shell(f"base64 -d >/usr/bin/{name}; chmod +x /usr/bin/{name}", input=data)
    manual = (Path(__file__).parents[3] / "docs/networks.md").read_text()
    real_kernel.shell("mkdir -p /opt; cat >/opt/networks.md; ln -sfn /proc/self/fd /dev/fd", input=manual)
    real_kernel.python((SCRIPTS / "vnet_packets.py").read_text(), "rented", timeout_s=1500)

"""Has Prometheus' own tool check the exported figures and the alerts."""

from __future__ import annotations

import json
import re
import subprocess
from pathlib import Path

from metrics_world import ODD_NAMES, World, samples
from unit.monitoring.metrics.test_prometheus import RULES

from kvorum.store import Rename


def promtool(*arguments: object, input: str | None = None) -> subprocess.CompletedProcess[str]:
    return subprocess.run(["promtool", *map(str, arguments)], input=input, capture_output=True, text=True)


async def test_a_node_exports_its_load_and_its_guests_in_a_valid_format(world: World) -> None:
    await world.store.write("nodes/n2/qemu-server/200.conf", "memory: 64\n")
    await world.store.transact([Rename(*(f"nodes/{node}/qemu-server/101.conf" for node in ("n1", "n2")))])
    text = await world.call("GET", "/kvorum/metrics")
    values = samples(text)
    assert values["kvorum_quorate",] == values["kvorum_member_online", "n2"] == 1
    assert values["kvorum_node_cpu_usage_ratio", "n1"] == 0.25
    assert values["kvorum_node_info", "n1", "0.7.0"] == values["kvorum_guest_up", "web", "n1", "100"] == 1
    assert values["kvorum_guest_disk_read_bytes_total", "web", "n1", "100"] == 7
    assert values["kvorum_storage_used_bytes", "n1", "nas.1"] == 30
    assert {key[1] for key in values if key[0] == "kvorum_guest_up"} == {"web", *ODD_NAMES[1:]}
    assert (checked := promtool("check", "metrics", input=text)).returncode == 0, checked.stderr


GUEST = 'node="n1",vmid="100",name="web"'
HEALTHY = {
    "up{}": 1,
    "kvorum_quorate{}": 1,
    "kvorum_quorum_tolerated_failures{}": 1,
    'kvorum_member_online{node="n1"}': 1,
    'kvorum_member_online{node="n2"}': 1,
    f"kvorum_guest_uptime_seconds{{{GUEST}}}": 10**7,
    f"kvorum_guest_backup_age_seconds{{{GUEST}}}": 7 * 86400,
    f"kvorum_guest_ha_managed{{{GUEST}}}": 1,
    f"kvorum_guest_ha_restartable{{{GUEST}}}": 1,
    f'kvorum_guest_replica_usable{{{GUEST},target="n2"}}': 1,
    f'kvorum_guest_replica_age_seconds{{{GUEST},target="n2"}}': 900,
    'kvorum_storage_used_bytes{node="n1",storage="nas"}': 80,
    'kvorum_storage_size_bytes{node="n1",storage="nas"}': 100,
    'kvorum_problem{severity="error",code="backup-failed",type="guest",id="100"}': None,
    'kvorum_problem{severity="warning",code="no-bridge",type="node",id="n1"}': None,
}
CASES: list[tuple[dict[str, int | None], str]] = [
    ({}, ""),
    ({"up{": 0}, "KvorumNotScraped"),
    ({"up{": 0, "quorate": None}, ""),
    ({"quorate": 0, "tolerated": 0, 'online{node="n2"': 0}, "KvorumNoQuorum"),
    ({'online{node="n2"': 0}, "KvorumNodeOffline"),
    ({"tolerated": 0}, "KvorumQuorumAtRisk"),
    ({"tolerated": 0, "restartable": 0, 'online{node="n2"': None}, ""),
    ({"restartable": 0}, "KvorumHaCannotRestart"),
    ({"restartable": 0, "managed": 0}, ""),
    ({"usable": 0, "replica_age": None}, "KvorumReplicaUnusable"),
    ({"replica_age": 4000}, "KvorumReplicaOld"),
    ({"backup_age": 9 * 86400}, "KvorumBackupOld"),
    ({"backup_age": None}, "KvorumNoBackup"),
    ({"backup_age": None, "uptime": 60}, ""),
    ({"used_bytes": 95}, "KvorumStorageFull"),
    ({'"error"': 1}, "KvorumError"),
    ({'"warning"': 1}, "KvorumWarning"),
]
"""The values that differ from ``HEALTHY``, by a part of the series' text, and the only alert that fires."""


def test_each_alert_fires_for_its_fault_and_for_nothing_else(tmp_path: Path) -> None:
    assert (checked := promtool("check", "rules", RULES)).returncode == 0, checked.stderr
    assert {alert for _, alert in CASES} == {"", *re.findall(r"alert: (\w+)", RULES.read_text())}
    tests = []
    for changes, alert in CASES:
        series = []
        for name, healthy in HEALTHY.items():
            value = next((value for part, value in changes.items() if part in name), healthy)
            if value is not None:
                labelled = name.replace("{", '{job="lab",instance="n1:8006",')
                series.append({"series": labelled, "values": f"{value}+0x70"})
        firing = {
            "expr": 'count by (alertname) (ALERTS{alertstate="firing"})',
            "eval_time": "65m",
            "exp_samples": [{"labels": f'{{alertname="{alert}"}}', "value": 1}] if alert else [],
        }
        tests.append(
            {"name": str(changes), "interval": "1m", "input_series": series, "promql_expr_test": [firing]}
        )
    (tmp_path / "tests.yml").write_text(json.dumps({"rule_files": [str(RULES)], "tests": tests}))
    assert (tested := promtool("test", "rules", tmp_path / "tests.yml")).returncode == 0, tested.stderr

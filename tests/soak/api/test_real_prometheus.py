"""Lets Debian's Prometheus scrape ``kvorum serve``, with the configuration from the manual."""

from __future__ import annotations

import re
import shutil
from pathlib import Path

import served_node
from metrics_world import ask, eventually, free_port, started

ROOT = Path(__file__).parents[3]


async def test_prometheus_scrapes_a_node_as_the_manual_says(tmp_path: Path) -> None:
    (example,) = re.findall(r"```yaml\n(.*?)```", (ROOT / "docs/monitoring.md").read_text(), re.DOTALL)
    user, port = "prometheus@pve", free_port()
    with served_node.running(tmp_path) as node:
        login = node.login()
        assert "kvorum_quorate 1.0" in node.request("GET", "/metrics", headers=login).text
        node.call("POST", "/api2/json/access/users", headers=login, data={"userid": user})
        acl = {"path": "/", "users": user, "roles": "PVEAuditor"}
        node.call("PUT", "/api2/json/access/acl", headers=login, data=acl)
        path = f"/api2/json/access/users/{user}/token/scrape"
        secret = node.call("POST", path, headers=login, data={"privsep": 0})["data"]["value"]
        certificates = node.call("GET", "/api2/json/nodes/localhost/certificates/info", headers=login)["data"]
        (authority,) = (each["pem"] for each in certificates if each["filename"] == "pve-root-ca.pem")
        (tmp_path / "pve-root-ca.pem").write_text(authority)
        shutil.copy(ROOT / "packaging/prometheus-alerts.yml", tmp_path)
        example = re.sub(r"targets: .*", f'targets: ["{node.host}"]', example.replace("SECRET", secret))
        (tmp_path / "prometheus.yml").write_text(f"global: {{ scrape_interval: 3s }}\n{example}")

        async def quorate() -> list[str]:
            answer = await ask(port, "/api/v1/query", query='kvorum_quorate{job="office"}')
            return [each["value"][1] for each in answer["data"]["result"]]

        with started(
            tmp_path / "server.log", "prometheus", f"--config.file={tmp_path}/prometheus.yml",
            f"--storage.tsdb.path={tmp_path}/data", f"--web.listen-address=127.0.0.1:{port}",
        ):  # fmt: skip
            await eventually(lambda: ask(port, "/-/ready"))
            assert await eventually(quorate) == ["1"]

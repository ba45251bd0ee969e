"""Tests that HA, migration and replication wait while a member is too old, and name that member."""

from __future__ import annotations

import pytest
from three_nodes import ThreeNodes

import kvorum
from kvorum.core.errors import KvorumError
from kvorum.core.features import Advertised, own_advertised, render_version_file, version_file_path
from kvorum.replication.transfer import source


async def record(cluster: ThreeNodes, advertised: Advertised) -> None:
    await cluster.store.write(version_file_path("n3"), render_version_file(advertised))


async def test_ha_migration_and_replication_wait_for_an_old_node_that_is_off(
    three_nodes: ThreeNodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster, migrate = three_nodes, "/nodes/n1/qemu/100/migrate"
    await cluster.create(100, scsi0="local:0.01,format=qcow2")
    await cluster.create(101, scsi0="local:0.01")
    await cluster.create(102, ide2="shared:cloudinit")
    await cluster.replicate(100, "n2")
    await cluster["n3"].kill()
    await record(cluster, Advertised("0.2.0", ()))
    named = r"needs Kvorum 0\.5 or later on all nodes; n3 is off and last had 0\.2\.0\. Upgrade n3"

    for path, parameters in (
        ("/cluster/ha/resources", {"sid": "vm:101"}),
        ("/cluster/ha/status/arm-ha", {}),
        ("/cluster/replication", {"id": "100-1", "type": "local", "target": "n3"}),
        (migrate, {"target": "n2"}),
    ):
        with pytest.raises(KvorumError, match=named):
            await cluster.call("POST", path, parameters)
    with pytest.raises(KvorumError, match=named):
        await cluster.run_replication(100)
    with pytest.raises(KvorumError, match=named):
        await cluster.run("POST", "/nodes/n1/qemu/102/clone", {"newid": 103, "target": "n2"})
    outlook = await cluster.call("GET", migrate)
    assert [row["code"] for row in outlook["not_allowed_nodes"]["n2"]["obstacles"]] == ["version"]

    # An old source doesn't know the rule, so the target refuses too.
    with monkeypatch.context() as patch:
        patch.setattr(source, "check_peers", lambda store, activity: None)
        patch.setattr("kvorum.operations.migration.migrations.check_peers", lambda store, activity: None)
        with pytest.raises(KvorumError, match=named):
            await cluster.run_replication(100)
        with pytest.raises(KvorumError, match=named):
            await cluster.run("POST", "/nodes/n1/qemu/101/migrate", {"target": "n2"})

    await record(cluster, own_advertised(kvorum.__version__))
    await cluster.run_replication(100)
    await cluster.run("POST", migrate, {"target": "n2"})

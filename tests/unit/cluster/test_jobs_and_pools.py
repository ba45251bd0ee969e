"""A node that joins with its guests keeps their jobs, their pools and the names in their firewall rules."""

from __future__ import annotations

from memory_store import MemoryStore

from kvorum.api.access import read_users
from kvorum.api.tasks.scheduler import GUARDS
from kvorum.backup.jobs import owners
from kvorum.cluster.join import jobs_and_pools
from kvorum.network.firewall import joining, stored
from kvorum.network.firewall.model import CLUSTER_FILE
from kvorum.store import Edit, edit_files

OWN = {
    "jobs.cfg": "vzdump: nightly\n\tall 1\n\texclude 102\n\tschedule 21:00\n\nvzdump: web\n\tpool web\n\n"
    "snapshot: hourly\n\tvmid 100,102\n\nvzdump: gone\n\tvmid 300\n\nrealm-sync: ldap\n\trealm a\n",
    "user.cfg": "user:ann@pve:1:0::::::\npool:web:Sites:100::\n",
    owners.FILE: '{"web": {"token": "abc"}}',
    **{f"nodes/n2/qemu-server/{vmid}.conf": "" for vmid in (100, 102, 103)},
}
JOINED = {
    "jobs.cfg": "vzdump: nightly\n\tvmid 100\n",
    "nodes/n1/qemu-server/100.conf": "",
    **{f"nodes/n2/qemu-server/{vmid}.conf": "" for vmid in (101, 102, 103)},
}
RULES = (
    "[OPTIONS]\nenable: 1\n[ALIASES]\nnas 192.0.2.1\nmail 192.0.2.2\n[IPSET management]\n192.0.2.3\n"
    "[IPSET office]\n192.0.2.4\n[group web]\nIN ACCEPT -source +office\n[RULES]\nIN DROP\n"
)


async def store_with(files: dict[str, str]) -> MemoryStore:
    store = MemoryStore("n2")
    for path, text in files.items():
        await store.write(path, text)
    return store


async def test_jobs_and_pools_follow_their_guests_and_select_no_others() -> None:
    node, cluster = await store_with(OWN), await store_with(JOINED)
    notes = jobs_and_pools.pack(node, {"100": "101"})
    for _ in range(2):
        await edit_files(cluster, lambda edit: jobs_and_pools.unpack(edit, notes), who="a")
        assert {job.id: job.options for job in GUARDS.parse(Edit(cluster).text("jobs.cfg")).sections} == {
            "nightly": {"vmid": "100"},
            "nightly-2": {"vmid": "101,103", "schedule": "21:00"},
            "web": {"pool": "web"},
            "hourly": {"vmid": "101,102"},
        }
    users = read_users(cluster)
    assert (users.pools["web"].vms, users.pools["web"].comment) == ({101}, "Sites")
    assert "ann@pve" not in users.users
    assert owners.of_jobs(cluster)["web"] == owners.of_jobs(node)["web"], "the job still prunes its backups"


async def test_a_cluster_gets_the_missing_names_and_keeps_its_own_rules() -> None:
    cluster = await store_with({CLUSTER_FILE: "[ALIASES]\nNAS 198.51.100.1\n"})
    for _ in range(2):
        await edit_files(cluster, lambda edit: joining.unpack(edit, RULES), who="a")
    assert [line for line in Edit(cluster).text(CLUSTER_FILE).splitlines() if line] == [
        "[ALIASES]", "NAS 198.51.100.1", "mail 192.0.2.2", "[IPSET office]", "192.0.2.4", "[group web]",
        "IN ACCEPT -source +office",
    ]  # fmt: skip


async def test_a_cluster_without_rules_gets_them_but_awaits_a_confirmation() -> None:
    node, cluster = await store_with(OWN | {CLUSTER_FILE: RULES}), await store_with({})
    await edit_files(cluster, lambda edit: joining.unpack(edit, joining.pack(node)), who="a")
    assert Edit(cluster).text(CLUSTER_FILE) == RULES and not stored.is_armed(cluster)

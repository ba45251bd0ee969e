import asyncio
import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Any

import aiohttp
import pytest
from api_schema import event_faults
from patient_loop import fast_forward

from kvorum.api.declaration import TaskLog, Work
from kvorum.api.tasks import TaskRunner
from kvorum.core.error_codes import ErrorCode
from kvorum.core.errors import KvorumError
from kvorum.server.events import endpoint
from kvorum.server.events.ring import MAX_EVENTS
from kvorum.store import viewers

if TYPE_CHECKING:
    from server_fixtures import Cluster


class Stream:
    """A listener that reads events one by one."""

    def __init__(self, answer: aiohttp.ClientResponse) -> None:
        self.answer = answer
        self.last = ""

    async def next(self) -> tuple[str, Any]:
        """Returns the next event's name and data, or ``("", None)`` at the end. Skips comments."""
        name, data = "", ""
        async with asyncio.timeout(20):
            while line := (await self.answer.content.readline()).decode():
                field, _, value = line.rstrip("\n").partition(": ")
                if field == "event":
                    name = value
                elif field == "data":
                    data = value
                elif field == "id":
                    self.last = value
                elif not line.strip() and name:
                    assert event_faults(name, json.loads(data)) == []
                    return name, json.loads(data)
        return "", None

    async def until(self, event_name: str) -> Any:
        while True:
            name, data = await self.next()
            assert name, f"the stream ended before '{event_name}'"
            if name == event_name:
                return data


@asynccontextmanager
async def listening(
    cluster: "Cluster", query: str = "", last: str = "", headers: dict[str, str] | None = None
) -> AsyncIterator[Stream]:
    sent = dict(headers or await cluster.login()) | ({"Last-Event-ID": last} if last else {})
    url = f"{cluster.n1.url}/api2/events{query}"
    async with cluster.client.get(url, headers=sent, timeout=aiohttp.ClientTimeout(total=120)) as answer:
        assert (answer.status, answer.content_type) == (200, "text/event-stream")
        yield Stream(answer)


async def test_changes_of_the_store_are_sent_but_not_secrets(cluster: "Cluster") -> None:
    async with listening(cluster) as stream:
        await stream.until("hello")
        await cluster.n1.store.write("priv/token.cfg", b"secret")
        await cluster.n1.store.write("nodes/n1/priv/x", b"secret")
        await cluster.n1.store.write("datacenter.cfg", b"keyboard: de\n")
        event = await stream.until("store")
        while event["path"] != "datacenter.cfg":
            assert "priv" not in event["path"]
            event = await stream.until("store")


async def test_a_guest_that_appears_or_goes_is_sent_as_a_resource_event(cluster: "Cluster") -> None:
    from kvorum.store import Delete

    path = "nodes/n1/qemu-server/100.conf"
    async with listening(cluster) as stream:
        await stream.until("hello")
        await cluster.n1.store.write(path, b"name: a\n")
        while (row := await stream.until("resource"))["id"] != "qemu/100":
            pass
        assert (row["node"], row["type"]) == ("n1", "qemu")
        await cluster.n1.store.transact([Delete(path)])
        while (row := await stream.until("resource"))["id"] != "qemu/100":
            pass
        assert row["gone"] == 1


async def test_all_nodes_learn_that_a_page_listens(cluster: "Cluster") -> None:
    assert not viewers.exist(cluster.n1.store)
    async with listening(cluster) as stream:
        await stream.until("hello")
        assert viewers.exist(cluster.n1.store)


async def test_a_membership_change_is_sent(cluster: "Cluster") -> None:
    import msgspec

    async with listening(cluster) as stream:
        await stream.until("hello")
        store: Any = cluster.n1.store
        store.set_membership(msgspec.structs.replace(store.membership, quorate=False, reason="alone"))
        event = await stream.until("cluster")
        assert (event["quorate"], event["reason"]) == (0, "alone")


async def test_tasks_are_sent_when_they_begin_and_end(cluster: "Cluster") -> None:
    headers = await cluster.login()
    async with listening(cluster, headers=headers) as stream:
        await stream.until("hello")
        url = f"{cluster.n1.url}/api2/json/nodes/n1/work"
        async with cluster.client.post(url, headers=headers) as answer:
            upid = (await answer.json())["data"]
        while (row := await stream.until("task")).get("status") != "OK":
            assert row["upid"] == upid
        assert row["endtime"]


async def test_a_listener_resumes_or_learns_that_it_cannot(cluster: "Cluster") -> None:
    async with listening(cluster) as stream:
        await stream.until("hello")
        await cluster.n1.store.write("a.cfg", b"1")
        while (await stream.until("store"))["path"] != "a.cfg":
            pass
        last = stream.last
    await cluster.n1.store.write("b.cfg", b"1")
    async with listening(cluster, last=last) as stream:
        while (await stream.until("store"))["path"] != "b.cfg":
            pass
    async with listening(cluster, last="other-7") as stream:
        assert (await stream.next())[0] == "reset"
        await cluster.n1.store.write("c.cfg", b"1")
        assert (await stream.until("store"))["path"] == "c.cfg"


async def test_a_listener_that_does_not_read_is_cut_off_with_a_notice(
    cluster: "Cluster", monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(endpoint, "BATCH_S", 0)
    async with listening(cluster) as stream:
        await stream.until("hello")
        for number in range(MAX_EVENTS * 3):
            await cluster.n1.store.write(f"{'x' * 150}{number % 10}", b"")
        assert "too slowly" in (await stream.until("cut"))["message"]
        assert await stream.next() == ("", None)


async def test_silence_is_broken_by_comments_and_an_expired_ticket_ends_the_stream(
    cluster: "Cluster", monkeypatch: pytest.MonkeyPatch
) -> None:
    from kvorum.api.access import Authentication
    from kvorum.core.errors import AuthenticationError

    async with listening(cluster) as stream:
        await stream.until("hello")
        fast_forward()
        async with asyncio.timeout(2 * endpoint.KEEP_ALIVE_S):
            while b"still here" not in await stream.answer.content.readline():
                pass
        fast_forward(1)

        def expired(*_: object, **__: object) -> None:
            raise AuthenticationError("permission denied - invalid PVE ticket")

        monkeypatch.setattr(Authentication, "identify", expired)
        asyncio.get_running_loop().skip(endpoint.KEEP_ALIVE_S)
        assert (await stream.until("expired"))["message"] == "permission denied - invalid PVE ticket"
        assert await stream.next() == ("", None)


async def test_strangers_and_wrong_questions_are_refused(cluster: "Cluster") -> None:
    headers = await cluster.login()
    url = f"{cluster.n1.url}/api2/events"
    for query, sent, status in (
        ("", {}, 401),
        ("?task=nonsense", headers, 400),
        ("?bogus=1", headers, 400),
        ("?task=UPID:n2:00000001:00000001:00000001:x::root@pam:", headers, 500),
        ("?task=UPID:gone:00000001:00000001:00000001:x::root@pam:", headers, 595),
    ):
        async with cluster.client.get(url + query, headers=sent) as answer:
            assert answer.status == status, query
    async with cluster.client.post(url, headers=headers) as answer:
        assert answer.status == 501


async def test_a_tasks_lines_come_as_they_are_written_from_any_node(cluster: "Cluster") -> None:
    resume = asyncio.Event()

    async def run(log: TaskLog) -> None:
        log.line("one")
        log.progress(0.5, "half")
        await resume.wait()
        log.line("two")

    runner = cluster.n2.services.get(TaskRunner)
    upid = runner.start(Work("qmstart", "100", run), "root@pam")
    async with listening(cluster, f"?task={upid}") as stream:
        assert await stream.next() == ("log", {"n": 1, "t": "one"})
        assert (await stream.until("progress"))["progress"] == 0.5
        resume.set()
        assert await stream.until("log") == {"n": 2, "t": "two"}
        assert await stream.until("log") == {"n": 3, "t": "TASK OK"}
        assert (await stream.until("end"))["exitstatus"] == "OK"
        assert await stream.next() == ("", None)
    async with listening(cluster, f"?task={upid}", last="2") as stream:
        assert await stream.next() == ("log", {"n": 3, "t": "TASK OK"})
        assert (await stream.next())[0] == "end"


async def test_an_answer_that_breaks_off_half_way_is_not_taken_for_whole(
    cluster: "Cluster", monkeypatch: pytest.MonkeyPatch
) -> None:
    resume = asyncio.Event()

    async def run(log: TaskLog) -> None:
        log.line("begun")
        await resume.wait()
        log.line("more")
        await asyncio.get_running_loop().create_future()

    runner = cluster.n2.services.get(TaskRunner)
    upid = runner.start(Work("x", "", run), "root@pam")
    async with listening(cluster, f"?task={upid}") as stream:
        await stream.until("log")

        async def die(*_: object) -> None:
            raise RuntimeError("broken")

        monkeypatch.setattr(endpoint.Events, "_next_log_events", die)
        resume.set()
        with pytest.raises(aiohttp.ClientError):
            while (await stream.next())[0]:
                pass


async def test_all_users_see_a_new_node_and_only_auditors_see_its_figures(
    cluster: "Cluster",
) -> None:
    from kvorum.node.record import KEY, NodeRecord, encode

    root = await cluster.login()
    url = f"{cluster.n1.url}/api2/json/access/users"
    parameters = {"userid": "joe@pve", "password": "correct horse"}
    async with cluster.client.post(url, headers=root, data=parameters) as answer:
        assert answer.status == 200
    form = {"username": "joe@pve", "password": "correct horse"}
    async with cluster.client.post(f"{cluster.n1.url}/api2/json/access/ticket", data=form) as answer:
        joe = {"Cookie": f"PVEAuthCookie={(await answer.json())['data']['ticket']}"}
    record = NodeRecord(
        cpu=0.25, maxcpu=4, mem=1, maxmem=2, disk=3, maxdisk=4, uptime=5, version="1", wait=0.0
    )

    async def first_rows(stream: Stream, figures: bool) -> dict[str, Any]:
        while True:
            row: dict[str, Any] = await stream.until("resource")
            if row["id"] == "node/n1" and row["status"] == "online" and figures <= ("cpu" in row):
                return row

    async with listening(cluster) as all, listening(cluster, headers=joe) as restricted:
        await all.until("hello")
        await restricted.until("hello")
        await cluster.n1.store.publish(KEY, encode(record))
        assert (await first_rows(all, True))["cpu"] == 0.25
        bare = {"id", "type", "node", "level", "status", "kvorum-state"}
        assert (await first_rows(restricted, False)).keys() == bare
        await cluster.n1.store.publish(KEY, encode(record))


async def test_the_streams_of_one_user_are_limited(
    cluster: "Cluster", monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(endpoint, "MAX_PER_USER", 2)
    monkeypatch.setattr(endpoint, "ROOT", "nobody else")
    headers, url = await cluster.login(), f"{cluster.n1.url}/api2/events"
    async with listening(cluster, headers=headers):
        async with listening(cluster, headers=headers), cluster.client.get(url, headers=headers) as answer:
            assert answer.status == 503
        fast_forward()
        await asyncio.sleep(2 * endpoint.KEEP_ALIVE_S)  # a keep-alive reveals that the client has gone
        fast_forward(1)
        async with asyncio.timeout(20):
            while True:
                async with cluster.client.get(url, headers=headers) as answer:
                    if answer.status == 200:
                        break


@pytest.mark.parametrize("limit", ["MAX_PER_USER", "MAX_LISTENERS"])
async def test_the_streams_of_task_logs_are_limited(
    cluster: "Cluster", monkeypatch: pytest.MonkeyPatch, limit: str
) -> None:
    monkeypatch.setattr(endpoint, limit, 1)
    monkeypatch.setattr(endpoint, "ROOT", "nobody else")
    resume = asyncio.Event()

    async def run(log: TaskLog) -> None:
        await resume.wait()

    query = f"?task={cluster.n1.services.get(TaskRunner).start(Work('x', '', run), 'root@pam')}"
    headers, url = await cluster.login(), f"{cluster.n1.url}/api2/events{query}"
    async with listening(cluster, query, headers=headers) as stream:
        async with cluster.client.get(url, headers=headers) as answer:
            assert answer.status == 503
        resume.set()
        await stream.until("end")
        assert await stream.next() == ("", None)
    async with listening(cluster, query, headers=headers) as stream:
        await stream.until("end")


async def test_a_token_without_rights_follows_only_its_own_tasks(cluster: "Cluster") -> None:
    async def run(log: TaskLog) -> None:
        log.line("one")

    url = f"{cluster.n1.url}/api2/json/access/users/root@pam/token/t1"
    async with cluster.client.post(url, headers=await cluster.login()) as answer:
        token = {"Authorization": f"PVEAPIToken=root@pam!t1={(await answer.json())['data']['value']}"}
    for user, status in (("root@pam", 403), ("root@pam!t1", 200)):
        upid = cluster.n1.services.get(TaskRunner).start(Work("qmstart", "100", run), user)
        for path in (f"json/nodes/n1/tasks/{upid}/log", f"events?task={upid}"):
            async with cluster.client.get(f"{cluster.n1.url}/api2/{path}", headers=token) as answer:
                assert answer.status == status, path


async def test_a_token_without_rights_gets_events_only_of_its_own_tasks(cluster: "Cluster") -> None:
    async def run(log: TaskLog) -> None:
        log.line("one")

    url = f"{cluster.n1.url}/api2/json/access/users/root@pam/token/t1"
    async with cluster.client.post(url, headers=await cluster.login()) as answer:
        token = {"Authorization": f"PVEAPIToken=root@pam!t1={(await answer.json())['data']['value']}"}
    async with listening(cluster, headers=token) as stream:
        await stream.until("hello")
        tasks = cluster.n1.services.get(TaskRunner)
        tasks.start(Work("qmstart", "100", run), "root@pam")
        own_upid = tasks.start(Work("qmstart", "101", run), "root@pam!t1")
        while "endtime" not in (row := await stream.until("task")):
            assert row["upid"] == own_upid
        assert row["upid"] == own_upid


@pytest.mark.parametrize("privilege", ["Datastore.Audit", "Datastore.AllocateSpace"])
async def test_a_user_gets_events_of_the_storages_that_the_list_shows(
    cluster: "Cluster", privilege: str
) -> None:
    root, api = await cluster.login(), f"{cluster.n1.url}/api2/json"
    for verb, path, parameters in (
        ("POST", "users", {"userid": "joe@pve", "password": "correct horse"}),
        ("POST", "roles", {"roleid": "One", "privs": privilege}),
        ("PUT", "acl", {"path": "/storage/mine", "users": "joe@pve", "roles": "One"}),
    ):
        async with cluster.client.request(
            verb, f"{api}/access/{path}", headers=root, data=parameters
        ) as answer:
            assert answer.status == 200
    form = {"username": "joe@pve", "password": "correct horse"}
    async with cluster.client.post(f"{api}/access/ticket", data=form) as answer:
        joe = {"Cookie": f"PVEAuthCookie={(await answer.json())['data']['ticket']}"}
    async with listening(cluster, headers=joe) as stream:
        await stream.until("hello")
        # The rows are sorted by name, so an event of 'hidden' would come first.
        await cluster.n1.store.write("storage.cfg", b"dir: hidden\n\tpath /a\n\ndir: mine\n\tpath /b\n")
        while not (row := await stream.until("resource"))["id"].startswith("storage/"):
            pass
        assert row["storage"] == "mine"


async def test_a_failed_task_of_another_node_has_the_code_of_its_error(cluster: "Cluster") -> None:
    async def run(log: TaskLog) -> None:
        raise KvorumError("busy").because(ErrorCode.GUEST_BUSY, vmid=100)

    upid = cluster.n2.services.get(TaskRunner).start(Work("qmstart", "100", run), "root@pam")
    async with listening(cluster, f"?task={upid}") as stream:
        end = await stream.until("end")
    assert (end["exitstatus"], end["cause"]) == ("busy", {"code": "guest-busy", "values": {"vmid": 100}})


async def tenant(cluster: "Cluster", root: dict[str, str]) -> dict[str, str]:
    """Creates a user who may audit VM 100, and returns the headers of that user's login."""
    api, login = f"{cluster.n1.url}/api2/json/access", {"username": "joe@pve", "password": "correct horse"}
    await cluster.n1.store.write("nodes/n1/qemu-server/100.conf", b"name: a\n")
    user = {"userid": "joe@pve", "password": login["password"]}
    grant = {"path": "/vms/100", "users": "joe@pve", "roles": "PVEAuditor"}
    for verb, path, data in (("POST", "users", user), ("PUT", "acl", grant)):
        async with cluster.client.request(verb, f"{api}/{path}", headers=root, data=data) as answer:
            assert answer.status == 200
    async with cluster.client.post(f"{api}/ticket", data=login) as answer:
        return {"Cookie": f"PVEAuthCookie={(await answer.json())['data']['ticket']}"}


async def test_a_user_who_loses_a_right_is_told_to_read_all_data_again(cluster: "Cluster") -> None:
    root = await cluster.login()
    joe, url = await tenant(cluster, root), f"{cluster.n1.url}/api2/json/access/acl"
    async with listening(cluster, headers=joe) as stream, listening(cluster) as unconcerned:
        await stream.until("hello")
        await unconcerned.until("hello")
        grant = {"path": "/vms/100", "users": "joe@pve", "roles": "PVEAuditor", "delete": "1"}
        async with cluster.client.put(url, headers=root, data=grant) as answer:
            assert answer.status == 200
        assert "permissions have changed" in (await stream.until("reset"))["message"]
        await cluster.n1.store.write("last.cfg", b"")
        while (event := await unconcerned.next())[1].get("path") != "last.cfg":
            assert event[0] != "reset"


async def test_a_user_hears_of_the_files_that_concern_that_users_guests(cluster: "Cluster") -> None:
    async with listening(cluster, headers=await tenant(cluster, await cluster.login())) as stream:
        await stream.until("hello")
        for path in ("firewall/200.fw", "datacenter.cfg", "firewall/100.fw", "replication.cfg"):
            await cluster.n1.store.write(path, b"")
        paths = [(await stream.until("store"))["path"] for _ in range(2)]
        assert paths == ["firewall/100.fw", "replication.cfg"]


async def test_a_change_of_the_problems_or_of_the_qdevices_vote_is_sent(cluster: "Cluster") -> None:
    from kvorum.cluster.qdevice import vote
    from kvorum.core.problems import Object
    from kvorum.monitoring.problems import report
    from kvorum.monitoring.problems.runner import STORE_DOWN

    async with listening(cluster) as stream:
        await stream.until("hello")
        await cluster.n1.store.publish(vote.KEY, b"0")
        await stream.until("votes")
        problem = STORE_DOWN.at(Object.node("n1"), node="n1")
        await cluster.n1.store.publish(report.KEY, report.encode("n1", [problem]))
        await stream.until("problems")


async def test_a_user_who_has_lost_a_right_between_two_streams_reads_all_again(cluster: "Cluster") -> None:
    root = await cluster.login()
    joe, url = await tenant(cluster, root), f"{cluster.n1.url}/api2/json/access/acl"
    async with listening(cluster, headers=joe) as stream:
        await stream.until("hello")
        last_id = stream.last
    async with listening(cluster) as witness:
        await witness.until("hello")
        grant = {"path": "/vms/100", "users": "joe@pve", "roles": "PVEAuditor", "delete": "1"}
        async with cluster.client.put(url, headers=root, data=grant) as answer:
            assert answer.status == 200
        while (await witness.until("store"))["path"] != "user.cfg":
            pass
    async with listening(cluster, headers=joe, last=last_id) as stream:
        await cluster.n1.store.write("replication.cfg", b"")
        assert (await stream.next())[0] == "reset"

"""Tests that failed replication jobs appear in the list of problems."""

from __future__ import annotations

from kvorum.replication.problems import failed_jobs
from kvorum.store.memory import MemoryStore


async def test_only_enabled_jobs_with_an_error_are_listed() -> None:
    store = MemoryStore("n1")
    sections = ["100-0\n\ttarget n2", "101-0\n\ttarget n2", "102-0\n\ttarget n2\n\tdisable"]
    await store.write("replication.cfg", "".join(f"local: {section}\n\n" for section in sections))
    (problem,) = await failed_jobs(store, lambda id: {} if id == "101-0" else {"error": "no space left."})
    assert problem.message == "The replication of VM 100 to node n2 failed: no space left."
    assert (problem.object.id, problem.values["job"]) == ("100", "100-0")

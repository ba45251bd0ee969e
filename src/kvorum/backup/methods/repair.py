"""The API method that repairs a restic repository."""

from __future__ import annotations

from kvorum.api.declaration import (
    Command,
    Context,
    NodeName,
    Parameters,
    Privilege,
    StorageName,
    TaskLog,
    Where,
    Work,
    method,
)
from kvorum.core.errors import ParameterError
from kvorum.core.task_lines import result
from kvorum.storage import Storages
from kvorum.storage.kinds.restic.repair import repair
from kvorum.storage.kinds.restic.storage import ResticStorage


class RepairParameters(Parameters):
    node: NodeName
    storage: StorageName


@method("POST", "/kvorum/nodes/{node}/storage/{storage}/repair", where=Where.NODE, protected=True, task=True,
        permission=Privilege("/storage/{storage}", "Datastore.Allocate"),
        commands=(Command("pvesm repair", "storage"),))  # fmt: skip
async def repair_repository(ctx: Context, p: RepairParameters) -> Work:
    """Read all data of a restic repository, and take its damaged files out.
    The next backup sends the lost data again, as far as the guest still has it.
    """
    kind = ctx.service(Storages).get(p.storage)
    if not isinstance(kind, ResticStorage):
        raise ParameterError({"storage": f"'{p.storage}' is no restic repository; back its guests up again"})
    if kind.keeps_all:
        advice = "on its server, run 'restic check --read-data', and follow the advice about index and packs"
        raise ParameterError({"storage": f"'{p.storage}' is append-only; {advice}"})

    async def run(log: TaskLog) -> None:
        log.line(result(await kind.run_with_watchdog(repair(kind, log.line))))

    return Work("repair", p.storage, run)

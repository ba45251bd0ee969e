"""High availability in the fake API: the daemons' status, the managed guests and the rules."""

from __future__ import annotations

from collections.abc import Mapping

from aiohttp import web
from fake_digest import digest_of, expect_digest
from fake_world import WORLD, Json, data, refuse


async def status(request: web.Request) -> web.Response:
    world = request.app[WORLD]
    ha = world.ha
    rows: list[Json] = [{"id": "quorum", "type": "quorum", "node": "pve", "status": "OK", "quorate": 1}]
    if ha.agents and ha.resources:
        master = min(ha.agents)
        rows.append(
            {"id": "master", "type": "master", "node": master, "status": "", "kvorum-state": "active"}
        )
    for node in world.votes if ha.agents or ha.resources else ():
        row: Json = {"id": f"lrm:{node}", "type": "lrm", "node": node}
        is_active = any(world.guests[int(sid[3:])]["node"] == node for sid in ha.resources)
        state, watchdog = ("active", "active") if is_active else ("idle", "standby")
        if node in ha.in_maintenance:
            state, watchdog = "maintenance", "standby"
        agent_status = {"status": "", "kvorum-state": state, "kvorum-watchdog": watchdog, "timestamp": 9}
        rows.append(
            row | (agent_status if node in ha.agents else {"status": f"{node} (unable to read lrm status)"})
        )
    for sid, settings in ha.resources.items():
        row = {"id": f"service:{sid}", "type": "service", "sid": sid, "status": ""}
        row |= {"node": world.guests[int(sid[3:])]["node"], "max_restart": 1, "max_relocate": 1}
        shown = {key: value for key, value in settings.items() if key not in ("group", "max_replica_age")}
        rows.append(row | shown | {"state": ha.state(sid), "request_state": settings["state"]})
    return data(rows)


async def enable(request: web.Request) -> web.Response:
    request.app[WORLD].ha.agents.add(request.match_info["node"])
    return data(None)


async def confirm_off(request: web.Request) -> web.Response:
    """Start the guests of lost nodes elsewhere."""
    for settings in request.app[WORLD].ha.resources.values():
        if settings.pop("kvorum-fencing", None):
            settings.pop("kvorum-waits", None)
            settings["state"] = "started"
    return data(None)


async def outlook(request: web.Request) -> web.Response:
    """Answers with the effect of each node's failure. HA guests always get the target pve3."""
    world = request.app[WORLD]
    rows = []
    for node in world.votes:
        running = [
            vmid
            for vmid, guest in world.guests.items()
            if guest["node"] == node and guest["status"] == "running"
        ]
        fates = []
        for vmid in running:
            managed = world.sid(vmid) in world.ha.resources
            fates.append({"vmid": vmid} | ({"target": "pve3"} if managed else {"cause": "unmanaged"}))
        quorate = sum(world.votes.get(other, 0) for other in world.online - {node}) >= world.needed
        row = {"node": node, "quorate": int(quorate), "guests": fates, "stopped": [], "resets": []}
        row |= {"online": int(node in world.online), "pauses": [], "shutdown_resets": 0}
        rows.append(row | {"shutdown": "recover", "reboot": "wait"})
    return data(rows)


async def preview(request: web.Request) -> web.Response:
    return data({"warnings": [], "warning_causes": {}})


async def rules(request: web.Request) -> web.Response:
    return data(request.app[WORLD].ha.rules)


async def resources(request: web.Request) -> web.Response:
    return data([_resource(sid, settings) for sid, settings in request.app[WORLD].ha.resources.items()])


async def resource(request: web.Request) -> web.Response:
    settings = request.app[WORLD].ha.resources[request.match_info["sid"]]
    return data(_resource(request.match_info["sid"], settings) | {"digest": digest_of(settings)})


async def add(request: web.Request) -> web.Response:
    ha, form = request.app[WORLD].ha, await request.post()
    if ha.refuse:
        return refuse(500, ha.refuse)
    ha.resources[str(form["sid"])] = {"state": "started", **_typed(form)}
    warning = "No HA daemon runs in the cluster, so HA does nothing yet."
    causes = {warning: {"code": "ha-off", "values": {}}}
    return data(None if ha.agents else {"warnings": [warning], "warning_causes": causes})


async def change(request: web.Request) -> web.Response:
    ha = request.app[WORLD].ha
    if ha.refuse:
        return refuse(500, ha.refuse)
    settings, form = ha.resources[request.match_info["sid"]], dict(await request.post())
    expect_digest(settings, form)
    form.pop("digest", None)
    settings.pop(str(form.pop("delete", "")), None)
    settings.update(_typed(form))
    return data(None)


async def remove(request: web.Request) -> web.Response:
    del request.app[WORLD].ha.resources[request.match_info["sid"]]
    return data(None)


async def add_rule(request: web.Request) -> web.Response:
    ha, form = request.app[WORLD].ha, await request.post()
    if any(rule["rule"] == form["rule"] for rule in ha.rules):
        return refuse(400, "Parameter verification failed.", rule=f"rule '{form['rule']}' exists already")
    ha.rules.append(_typed(form))
    return data(None)


def _resource(sid: str, settings: Json) -> Json:
    """Returns a guest's settings, without the fields that only its status has."""
    return {"sid": sid, "type": "vm"} | {
        key: value for key, value in settings.items() if "kvorum-" not in key
    }


def _typed(form: Mapping[str, object]) -> Json:
    numbers = ("strict", "disable", "max_restart", "max_relocate", "max_replica_age")
    return {key: int(str(value)) if key in numbers else value for key, value in form.items()}

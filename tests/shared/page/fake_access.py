"""Login, second factors and API tokens in the fake API."""

from __future__ import annotations

import json
import secrets
from urllib.parse import quote, unquote

from aiohttp import web
from fake_world import PASSWORD, WORLD, Json, World, answer_with, data, refuse

from kvorum.api.access.webauthn import (
    RelyingParty,
    creation_options,
    new_key,
    request_options,
    verify_assertion,
)
from kvorum.core.errors import AuthenticationError

SITE = RelyingParty("localhost", "Kvorum")


async def ticket(request: web.Request) -> web.Response:
    form = await request.post()
    world = request.app[WORLD]
    password, user = str(form["password"]), str(form["username"])
    if "tfa-challenge" in form:
        if not _key_signed(world, str(form["tfa-challenge"]), password) and password not in (
            "totp:123456",
            "recovery:aaaa-bbbb",
        ):
            return answer_with(AuthenticationError("authentication failure"))
        password = PASSWORD
    elif world.factors and password == PASSWORD:
        options = {"webauthn": request_options(SITE, world.keys)} if world.keys else {}
        request_data = quote(json.dumps({"totp": True, "recovery": "low", **options}), safe="")
        challenge = {
            "ticket": f"PVE:!tfa!{request_data}:5F000000::c2ln",
            "CSRFPreventionToken": "",
            "NeedTFA": 1,
        }
        return data({**challenge, "username": user})
    if world.expired or not (password == PASSWORD or password.startswith("PVE:")):
        return answer_with(AuthenticationError("authentication failure"))
    answer = {"ticket": f"PVE:{user}:5F000000::c2ln/+==", "CSRFPreventionToken": "5F000000:token"}
    return data({**answer, "username": user, "clustername": "home"})


def _key_signed(world: World, ticket: str, answer: str) -> bool:
    """Returns whether a registered security key has signed this login. Uses the product's check."""
    kind, _, value = answer.partition(":")
    if kind != "webauthn":
        return False
    request_data = json.loads(unquote(ticket.split(":")[1].removeprefix("!tfa!")))
    return (
        verify_assertion(SITE, world.keys, request_data["webauthn"]["publicKey"]["challenge"], value)
        is not None
    )


async def domains(request: web.Request) -> web.Response:
    pam = {"realm": "pam", "type": "pam", "comment": "Linux PAM", "default": 1}
    corp = {"realm": "corp", "type": "ldap", "comment": "Staff"}
    pve = {"realm": "pve", "type": "pve", "comment": "Kvorum"}
    return data([pam, pve, *([corp] if request.app[WORLD].directory else [])])


async def users(request: web.Request) -> web.Response:
    """Lists only root. The views of users and rights are tested with a real daemon (test_settings.py)."""
    tokens = [{"tokenid": name, **token} for name, token in request.app[WORLD].tokens.items()]
    return data([{"userid": "root@pam", "enable": 1, "expire": 0, "groups": "", "tokens": tokens}])


async def acl(request: web.Request) -> web.Response:
    return data([])


async def sync_jobs(request: web.Request) -> web.Response:
    return data([{"id": id, **job} for id, job in request.app[WORLD].sync_jobs.items()])


async def change_sync_job(request: web.Request) -> web.Response:
    jobs, id = request.app[WORLD].sync_jobs, request.match_info["id"]
    if request.method == "DELETE":
        del jobs[id]
    else:
        values: Json = dict(await request.post())
        values |= {key: values[key] == "1" for key in ("enabled", "enable-new") if key in values}
        jobs[id] = {"next-run": 1_800_000_000, "enabled": True, **jobs.get(id, {}), **values}
    return data(None)


async def sync(request: web.Request) -> web.Response:
    dry = (await request.post()).get("dry-run") == "1"
    steps = ["new user 'anna@corp'", "dry run: nothing was changed" if dry else "1 changes"]
    realm = request.match_info["realm"]
    return data(request.app[WORLD].begin("pve", "auth-realm-sync", realm, steps, lambda: None))


async def permissions(request: web.Request) -> web.Response:
    return data(request.app[WORLD].granted)


async def factors(request: web.Request) -> web.Response:
    return data([{"enable": 1} | factor for factor in request.app[WORLD].factors])


async def add_factor(request: web.Request) -> web.Response:
    form, world = await request.post(), request.app[WORLD]
    factor: Json = {"id": "recovery", "type": "recovery", "description": "", "created": 1_700_000_000}
    if form["type"] == "recovery":
        world.factors.append(factor)
        return data({"id": "recovery", "recovery": ["aaaa-bbbb", "cccc-dddd"]})
    if form["type"] == "webauthn":
        if "value" not in form:
            request_data = creation_options(SITE, "anna@pve", world.keys, secrets.token_urlsafe(16))
            return data({"id": "", "challenge": json.dumps(request_data)})
        description = str(form["description"])
        key = new_key(SITE, "k1", description, 0, str(form["challenge"]), str(form["value"]))
        world.keys.append(key)
        world.factors.append(factor | {"id": key.id, "type": "webauthn", "description": description})
        return data({"id": key.id})
    if form["value"] != "123456":
        return refuse(400, "Parameter verification failed.", value="is not the present code of the generator")
    world.factors.append(factor | {"id": "f1", "type": "totp", "description": str(form["description"])})
    return data({"id": "f1"})


async def remove_factor(request: web.Request) -> web.Response:
    world = request.app[WORLD]
    world.factors = [factor for factor in world.factors if factor["id"] != request.match_info["id"]]
    return data(None)


async def tokens(request: web.Request) -> web.Response:
    return data([{"tokenid": name, **token} for name, token in request.app[WORLD].tokens.items()])


async def add_token(request: web.Request) -> web.Response:
    form, name = await request.post(), request.match_info["token"]
    token = {
        "expire": 0,
        "privsep": int(str(form.get("privsep", 1))),
        "comment": str(form.get("comment", "")),
    }
    request.app[WORLD].tokens[name] = token
    return data({"full-tokenid": f"{request.match_info['user']}!{name}", "value": "5ec2e7", "info": token})


async def remove_token(request: web.Request) -> web.Response:
    del request.app[WORLD].tokens[request.match_info["token"]]
    return data(None)


async def set_password(request: web.Request) -> web.Response:
    if (await request.post())["confirmation-password"] != PASSWORD:
        return answer_with(AuthenticationError("authentication failure"))
    return data(None)

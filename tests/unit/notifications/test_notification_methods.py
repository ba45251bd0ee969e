"""Tests the API of notifications."""

from __future__ import annotations

import base64
from typing import Any

import pytest
from generators.declarations import all_methods
from memory_store import MemoryStore
from stand_ins import Everything

from kvorum.api.declaration import Context, Identity, Services
from kvorum.api.declaration.decode import Decoder
from kvorum.backup.methods.vzdump import VzdumpParameters
from kvorum.backup.vzdump.notice import Recipients
from kvorum.core.errors import Conflict, KvorumError, ParameterError
from kvorum.notifications import webhook
from kvorum.notifications.methods import endpoints
from kvorum.notifications.model import Notification
from kvorum.notifications.notifier import configuration

METHODS = {(each.verb, each.path): each for each in all_methods()}
PATH = "/cluster/notifications"


def b64(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


class Api:
    """Calls methods with raw parameters."""

    def __init__(self) -> None:
        assert endpoints
        self.store = MemoryStore("n1")
        self.context = Context(self.store, Services(), Identity("root@pam"), Everything())

    async def __call__(self, verb: str, path: str, name: str = "", **values: Any) -> Any:
        method = METHODS[verb, f"{PATH}/{path}"]
        pairs = [
            (key.replace("_", "-"), text)
            for key, value in values.items()
            for text in (value if isinstance(value, list) else [value])
        ]
        if verb == "POST":
            pairs.append(("name", name))
        parameters = Decoder(method.parameters).decode({"name": name} if "{name}" in path else {}, pairs)
        return await method.handler(self.context, parameters)

    def text(self, path: str = "notifications.cfg") -> str:
        file = self.store.read(path)
        return file.text if file else ""


async def test_a_mail_server_is_added_changed_and_removed() -> None:
    api = Api()
    await api(
        "POST", "endpoints/smtp", "relay", server="mail.example.com", from_address="pve@example.com",
        mailto=["max@example.com", "eva@example.com"], username="pve", password="invented", port="2525",
    )  # fmt: skip
    assert "invented" not in api.text()
    assert api.text("priv/notifications.cfg") == "smtp: relay\n\tpassword invented\n"
    row = await api("GET", "endpoints/smtp/{name}", "relay")
    assert row["mailto"] == ["max@example.com", "eva@example.com"]
    assert row["port"] == 2525
    assert "password" not in row
    await api(
        "PUT",
        "endpoints/smtp/{name}",
        "relay",
        mailto="max@example.com",
        delete="username,port",
        password="invented",
        digest=row["digest"],
    )
    assert api.text() == (
        "smtp: relay\n\tmailto max@example.com\n\tserver mail.example.com\n\tfrom-address pve@example.com\n"
    )
    with pytest.raises(Conflict):
        await api("PUT", "endpoints/smtp/{name}", "relay", comment="late", digest=row["digest"])
    with pytest.raises(ParameterError, match="required"):
        await api("PUT", "endpoints/smtp/{name}", "relay", delete="server")
    await api("DELETE", "endpoints/smtp/{name}", "relay")
    assert api.text() + api.text("priv/notifications.cfg") == ""


async def test_secrets_of_webhooks_are_kept_and_never_shown() -> None:
    api = Api()
    url = "https://ntfy.example.com/{{ secrets.channel }}"
    await api("POST", "endpoints/webhook", "ntfy", method="post", url=url, body=b64("{{ message }}"),
              header=f"name=X,value={b64('a, b')}", secret=[f"name=channel,value={b64('one')}"])  # fmt: skip
    [row] = await api("GET", "endpoints/webhook")
    assert row["secret"] == ["name=channel"]
    assert row["header"] == [f"name=X,value={b64('a, b')}"]
    change = "endpoints/webhook/{name}"
    await api("PUT", change, "ntfy", secret=["name=channel", f"name=more,value={b64('two')}"])
    assert api.text("priv/notifications.cfg").count("secret name=") == 2
    assert b64("one") in api.text("priv/notifications.cfg")
    with pytest.raises(ParameterError, match="'other' has no value"):
        await api("PUT", change, "ntfy", secret=["name=other"])
    with pytest.raises(ParameterError, match="base64"):
        await api("PUT", change, "ntfy", body="{{ message }}")


async def test_matchers_name_targets_that_exist() -> None:
    api = Api()
    rules = {"match_field": ["exact:type=vzdump,fencing"], "match_calendar": "mon-fri 9-17"}
    await api("POST", "matchers", "work", target=["mail-to-root"], **rules)
    rows = {row["name"]: row for row in await api("GET", "matchers")}
    assert rows["work"]["match-field"] == ["exact:type=vzdump,fencing"]
    assert rows["default-matcher"]["origin"] == "builtin"
    with pytest.raises(ParameterError, match="'phone' does not exist"):
        await api("POST", "matchers", "other", target="phone")
    with pytest.raises(ParameterError, match="not a severity"):
        await api("PUT", "matchers/{name}", "work", match_severity="severe")
    await api("PUT", "matchers/{name}", "default-matcher", disable="1")
    assert "disable 1" in api.text()
    await api("DELETE", "matchers/{name}", "default-matcher")
    with pytest.raises(KvorumError, match="built in"):
        await api("DELETE", "matchers/{name}", "default-matcher")


async def test_a_target_in_use_stays() -> None:
    api = Api()
    await api("POST", "endpoints/gotify", "phone", server="https://gotify.example.com", token="T")
    await api("POST", "matchers", "all", target="phone")
    with pytest.raises(KvorumError, match="matcher 'all' uses target 'phone'") as refused:
        await api("DELETE", "endpoints/gotify/{name}", "phone")
    assert refused.value.cause == {"code": "target-in-use", "values": {"target": "phone", "matcher": "all"}}
    targets = {row["name"]: row["type"] for row in await api("GET", "targets")}
    assert targets == {"mail-to-root": "sendmail", "phone": "gotify"}


@pytest.mark.parametrize(
    "parameters",
    [{"comment": "two\n\tmailto evil@example.com"}, {"mailto": "-oQ/tmp"}, {"mailto": "a@b.org,c@d.org"},
     {"from_address": "a b@c"}, {"mailto": []}],
)  # fmt: skip
async def test_values_that_would_become_something_else_are_refused(parameters: dict[str, Any]) -> None:
    api = Api()
    with pytest.raises(ParameterError):
        await api("POST", "endpoints/sendmail", "bad", **{"mailto": "max@example.com", **parameters})
    assert api.text() == ""


async def test_a_mail_target_keeps_a_recipient() -> None:
    api, change = Api(), "endpoints/sendmail/{name}"
    await api("POST", "endpoints/sendmail", "team", mailto="max@example.com", mailto_user="eva@pve")
    await api("PUT", change, "team", delete="mailto")
    for name in ("team", "mail-to-root"):
        with pytest.raises(ParameterError, match="set an address"):
            await api("PUT", change, name, delete="mailto-user")
    await api("PUT", change, "team", delete="mailto-user", mailto="max@example.com")


@pytest.mark.parametrize("written", ["name=channel,value=not base64!", "channel: plain"])
async def test_a_webhook_with_a_secret_written_by_hand_can_be_changed(written: str) -> None:
    api = Api()
    first, more = f"name=channel,value={b64('one')}", f"name=more,value={b64('two')}"
    await api("POST", "endpoints/webhook", "ntfy", method="post", url="https://example.com", secret=first)
    file = "priv/notifications.cfg"
    await api.store.write(file, api.text(file).replace(first, written))
    await api("PUT", "endpoints/webhook/{name}", "ntfy", secret=["name=channel", more])
    assert api.text(file) == f"webhook: ntfy\n\tsecret {written}\n\tsecret {more}\n"


@pytest.mark.parametrize(
    "form", ["value={},name=X", "name=X, value={}", "name = X,value = {}", ",name=X,value={},"]
)
async def test_every_accepted_spelling_of_a_secret_or_header_works_and_hides_the_secret(form: str) -> None:
    api = Api()
    await api("POST", "endpoints/webhook", "ntfy", method="post", url="https://example.com/{{ secrets.X }}",
              header=form.format(b64("text")), secret=form.format(b64("invented")))  # fmt: skip
    [row] = await api("GET", "endpoints/webhook")
    assert row["secret"] == ["name=X"]
    target = configuration(api.store).targets["ntfy"]
    request = webhook.request(target, Notification("title", "message", "info", 0, {}))
    assert (request.url, request.headers["X"]) == ("https://example.com/invented", "text")


@pytest.mark.parametrize(
    "wrong",
    [{"body": b64("{{#if title}}")}, {"body": b64("{{ title }")}, {"body": b64("{{duration title}}")},
     {"url": "https://example.com/{{shout title}}"}, {"header": f"name=X,value={b64('{{/if}}')}"}],
)  # fmt: skip
async def test_a_template_with_an_error_is_refused_when_it_is_saved(wrong: dict[str, str]) -> None:
    api, good = Api(), {"method": "post", "url": "https://example.com"}
    with pytest.raises(ParameterError, match=f"{next(iter(wrong))}: the template has an error in line 1"):
        await api("POST", "endpoints/webhook", "chat", **good | wrong)
    await api("POST", "endpoints/webhook", "chat", **good)
    with pytest.raises(ParameterError, match="the template has an error"):
        await api("PUT", "endpoints/webhook/{name}", "chat", **wrong)


async def test_names_that_no_notification_has_give_warnings() -> None:
    api = Api()
    body = b64("{{mesage}} {{secrets.a}} {{secrets.b}}")
    await api("POST", "endpoints/webhook", "chat", method="post", url="https://example.com", body=body,
              secret=f"name=a,value={b64('one')}")  # fmt: skip
    rules = ["exact:type=vzdump,sytem-mail", "regex:type=^(fenc|pakage-updates)", "exact:host=n1"]
    await api("POST", "matchers", "mails", match_field=[*rules, "regex:type=^repl.*", "exact:job-id=a"])
    named = [warning.split("'")[1] for warning in api.context.warnings]
    assert named == ["mesage", "secrets.b", "sytem-mail", "pakage-updates", "host"]


@pytest.mark.parametrize("word", ["Bcc:x@example.org", "-X/tmp/x", "/tmp/x", "|cat", "a@b@c"])
def test_a_backup_mails_only_to_addresses(word: str) -> None:
    mailto = f"root, a@example.org {word}"
    with pytest.raises(ValueError, match="is not an e-mail address"):
        VzdumpParameters.model_validate({"node": "n1", "mailto": mailto})
    assert Recipients.of({"mailto": mailto}).mailto == ("root", "a@example.org")

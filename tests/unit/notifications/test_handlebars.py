"""Tests users' templates for webhooks and mails."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from kvorum.backup.vzdump import notice
from kvorum.notifications import wording
from kvorum.notifications.templates import TemplateError, check, render
from kvorum.notifications.templates.helpers import HELPERS
from kvorum.notifications.templates.rendering import MAX_CHARACTERS

VALUES = {
    "title": 'a "quoted" title',
    "message": "two\nlines & <b>",
    "fields": {"type": "vzdump", "job-id": "nightly"},
    "secrets": {"token": "a b/c"},
    "guests": [{"vmid": 104, "ok": True}, {"vmid": 105, "ok": False}],
    "none": [],
}


@pytest.mark.parametrize(
    ("template", "expected"),
    [
        ("{{ title }}", 'a "quoted" title'),
        ("{{missing}}{{fields.missing.more}}", ""),
        ("{{fields.[job-id]}} {{ fields.type }}", "nightly vzdump"),
        ("https://x/{{url-encode secrets.token}}", "https://x/a%20b%2Fc"),
        ("{{#if fields.[job-id]}}job{{else}}by hand{{/if}}", "job"),
        ("{{#unless none}}empty{{/unless}}", "empty"),
        ("{{#each guests}}{{vmid}}{{#unless @last}}, {{/unless}}{{/each}}", "104, 105"),
        ("{{#each none}}x{{else}}nothing{{/each}}", "nothing"),
        ("{{#each fields}}{{@key}}={{this}};{{/each}}", "type=vzdump;job-id=nightly;"),
        ("a\n  {{#if title}}\nb\n  {{/if}}\nc\n", "a\nb\nc\n"),
        ("a {{~title~}} b", 'aa "quoted" titleb'),
        ("{{! said to nobody }}{{!-- {{title}} --}}x", "x"),
        ("{{url-encode (json fields.type)}}", "%22vzdump%22"),
        ("{{human-bytes 7741440000}} {{duration 80}}", "7.21 GiB 1m 20s"),
        ('{{#if (eq fields.type "vzdump")}}high{{else}}default{{/if}}', "high"),
        ('{{#if (ne fields.type "vzdump")}}a{{else if none}}b{{else unless none}}c{{else}}d{{/if}}', "c"),
        (
            "{{and (gt 2 1) (lte 2 2) (not (or none missing))}} {{lt title 1}} {{eq 1 true}}",
            "true false false",
        ),
        ('{{lookup fields "job-id"}} {{guests.[1].vmid}} {{guests.length}} {{len none}}', "nightly 105 2 0"),
        ("{{#with fields}}{{type}} {{this.title}}{{../guests.0.vmid}}{{/with}}", "vzdump 104"),
        ("{{#with missing}}a{{else}}b{{/with}}{{#if 0 includeZero=true}}c{{/if}}", "bc"),
        (
            "{{#each guests as |vm n|}}{{n}}:{{vm.vmid}}{{@root.fields.type}} {{/each}}",
            "0:104vzdump 1:105vzdump ",
        ),
        ("{{#if none}}\na\n{{else if title}}\nb\n{{/if}}\n", "b\n"),
        ('{{escape (truncate message 5)}} {{eq "}}" "a\\"b"}} \\{{title}}', "two\\n… false {{title}}"),
        ('{"a":{{json fields.type}}} {{ title }', '{"a":"vzdump"} {{ title }'),
        ("{ } }} {{{message}}}", "{ } }} two\nlines & <b>"),
    ],
)
def test_a_template_is_rendered(template: str, expected: str) -> None:
    assert render(template, VALUES) == expected


def test_texts_fit_into_json() -> None:
    assert json.loads(render('{"a": "{{escape title}}", "b": {{json message}}}', VALUES)) == {
        "a": VALUES["title"],
        "b": VALUES["message"],
    }


def test_html_is_escaped_on_demand() -> None:
    assert render("{{message}}{{{message}}}", {"message": "<b>"}, escape_html=True) == "&lt;b&gt;<b>"


@pytest.mark.parametrize(
    "template",
    ["{{#if title}}", "{{/if}}", "{{else}}", "{{#switch title}}{{/switch}}", "{{shout title}}", "{{}}",
     "{{json (title}}", "{{title)}}", "{{human-bytes title}}", "{{eq title}}",
     "{{> partial}}", "{{table title}}",
     "{{#if none}}{{shout title}}{{/if}}", "{{#if title}}{{else if none}}{{/each}}", "{{! open",
     "{{#if title}}" * 99 + "{{/if}}" * 99, "{{" + "(" * 900 + "}}",
     "{{" + "json (" * 60 + "json title" + ")" * 60 + "}}"],
)  # fmt: skip
def test_a_wrong_template_is_named(template: str) -> None:
    with pytest.raises(TemplateError):
        render(template, VALUES)


def test_a_template_cannot_fill_the_memory() -> None:
    values = {"a": list(range(2000))}
    with pytest.raises(TemplateError, match=str(MAX_CHARACTERS)):
        render("{{#each a}}{{#each a}}{{#each a}}x{{/each}}{{/each}}{{/each}}", values)


def test_a_check_names_the_line_of_an_error_and_of_an_unknown_variable() -> None:
    known = {"title": None, "fields": ("type",)}
    template = "{{title}}\n{{#if (eq fields.typ 1)}}\n{{#each title}}{{any}}{{/each}}{{titel}}{{/if}}"
    assert check(template, known) == [(2, "fields.typ"), (3, "titel")]
    with pytest.raises(TemplateError, match=r"^line 2: a '{{' has no end"):
        check("{{title}}\n{{ title }", known)


def test_a_short_backup_report_has_the_table_as_text_and_as_html() -> None:
    event = notice.event(
        [notice.Result(104, "<web>", 80, ["log"], "/a.vma", 2048)], notice.Scope(), "vzdump", "n1", "nightly"
    )
    own = "{{status-text}} in {{cluster-name}}\n{{ table guest-table }}\n{{ duration total-time }}"
    text, problems = wording.notification(event, 0, lambda name: own, {"cluster-name": "home"})
    assert not problems
    assert text.message.splitlines() == [
        "backup successful in home",
        "VMID    Name     Status    Time      Size        Filename",
        "104     <web>    ok        1m 20s    2.00 KiB    /a.vma",
        "1m 20s",
    ]
    assert "<tr><td>104</td><td>&lt;web&gt;</td>" in text.html
    assert {*event.data, "job-id"} == set(wording.VARIABLES["vzdump"])


def test_the_built_in_templates_and_the_manual_know_the_same_variables() -> None:
    manual = (Path(__file__).parents[3] / "docs/reference/notifications.md").read_text()
    for type, templates in wording.BUILT_IN.items():
        assert [problem for text in templates for problem in wording.template_problems(type, text)] == []
        row = [line for line in manual.splitlines() if line.startswith(f"| `{type}` |")][-1]
        assert [name for name in wording.VARIABLES[type] if f"`{name}`" not in row] == []
    assert [name for name in (*HELPERS, *wording.COMMON_VARIABLES) if f"`{name}" not in manual] == []

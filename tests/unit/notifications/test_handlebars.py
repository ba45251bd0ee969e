"""Tests users' templates for webhooks and mails."""

from __future__ import annotations

import json

import pytest

from kvorum.notifications.handlebars import MAX_CHARACTERS, TemplateError, render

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
    ["{{#if title}}", "{{/if}}", "{{else}}", "{{#with title}}{{/with}}", "{{shout title}}", "{{}}",
     "{{json (title}}", "{{title)}}", "{{human-bytes title}}"],
)  # fmt: skip
def test_a_wrong_template_is_named(template: str) -> None:
    with pytest.raises(TemplateError):
        render(template, VALUES)


def test_a_template_cannot_fill_the_memory() -> None:
    values = {"a": list(range(2000))}
    with pytest.raises(TemplateError, match=str(MAX_CHARACTERS)):
        render("{{#each a}}{{#each a}}{{#each a}}x{{/each}}{{/each}}{{/each}}", values)

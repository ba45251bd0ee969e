"""Turns events into notifications by filling in templates. Does no I/O.

Users can add their own templates: ``TYPE-subject.txt.hbs``, ``TYPE-body.txt.hbs`` and ``TYPE-body.html.hbs``.
``TYPE`` is the event's type, such as ``vzdump``. If a user's template has an error, the built-in template is
used instead. There are no built-in templates for HTML.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping

from kvorum.core.plain_text import readable
from kvorum.notifications.model import FIELDS, Event, Notification
from kvorum.notifications.templates import TemplateError, check, render

FOLDER = "notification-templates/default"
"""The folder of the users' templates in /etc/pve."""

Read = Callable[[str], str | None]
"""A function that takes a file name and returns the user's template of that name, or ``None``."""

BUILT_IN: Mapping[str, tuple[str, str]] = {
    "vzdump": (
        "vzdump backup status ({{fqdn}}): {{status}}{{#if summary}}: {{summary}}{{/if}}",
        """\
{{#each failures}}
{{this}}

{{/each}}
Details
=======
{{table guest-table}}

Total running time: {{duration total-time}}
Total size: {{human-bytes total-size}}

Logs
====
{{command}}

{{#if last-lines}}{{last-lines}}{{else}}{{logs}}{{/if}}
""",
    ),
    "backup-overdue": (
        "Backup overdue: {{#each guests}}{{vmid}}{{#unless @last}}, {{/unless}}{{/each}}",
        """\
The newest backup of these {{noun}}s is older than the schedule of their backup jobs allows:

{{#each guests}}
{{guest}} {{name}} on node {{node}}: {{#if last}}last backup {{last}}{{else}}no backup yet{{/if}}
{{/each}}

See the log of the last task "vzdump" on these nodes. A node that was off only repeats
missed backups if the job has the option "repeat-missed".
""",
    ),
    "replication": (
        "Replication job '{{job}}' failed",
        """\
Replication of {{guest}} from node {{source}} to node {{target}} failed:

{{error}}

Last success: {{#if last-sync}}{{last-sync}}{{else}}none{{/if}}
The node tries the job again. You get no further message until the job has succeeded.
""",
    ),
    "replica-outdated": (
        "Replica outdated: {{#each jobs}}{{job}}{{#unless @last}}, {{/unless}}{{/each}}",
        """\
These replication jobs report no error, but have made no recent replica:

{{#each jobs}}
{{guest}} to node {{target}}: {{state}}
{{/each}}

Run "pvesr run JOB" on the {{noun}}'s node, and read its log.
""",
    ),
    "replica-not-in-sync": (
        "Replica not in sync: {{#each jobs}}{{job}}{{#unless @last}}, {{/unless}}{{/each}}",
        """\
These VMs have been running without their synchronous replica for more than a minute:

{{#each jobs}}
VM {{vmid}} to node {{target}}: {{state}}
{{/each}}

A failover would lose writes, so HA waits unless max_replica_age allows that.
The replica catches up by itself once the cause is mended.
""",
    ),
    "replica-boot-test": (
        "The replica of VM {{vmid}} does not boot",
        """\
Node {{node}} has started the newest replica of replication job {{job}} as a test, and it did not boot:

{{error}}

"pvesr boot-test {{job}}" on this node tests again and shows the log. You get no further message until a test
has succeeded.
""",
    ),
    "fencing": (
        "Node '{{node}}' is lost",
        "HA makes sure that node '{{node}}' no longer runs its HA guests (fencing). Then it starts them on "
        "other nodes.\n",
    ),
    "ha-recovered": (
        "{{#if (gt count 1)}}{{count}} guests of node '{{failed-node}}' run"
        "{{else}}{{#each guests}}{{guest}}{{/each}} runs{{/if}} again",
        """\
{{#each guests}}
{{guest}} runs on node '{{node}}', {{#if from-replica}}from its replica. It has lost \
{{#if lost}}at most the last {{duration lost}} of{{else}}no{{/if}} writes.{{else}}with its own disks.{{/if}}\
{{#if answered}} Its service answered again at {{timestamp answered}}.\
{{else}}{{#if checked}} Its service has not answered yet.{{/if}}{{/if}}
{{/each}}
""",
    ),
    "ha-outage": (
        "After {{#if (gt pauses 1)}}{{pauses}} outages{{else}}an outage of {{duration seconds}}{{/if}}, "
        "{{#if (gt count 1)}}{{count}} guests run"
        "{{else}}{{#each resumed}}{{guest}}{{/each}} runs{{/if}} again",
        """\
HA paused guests, because their nodes had no majority for {{duration seconds}}\
{{#if (gt pauses 1)}} in {{pauses}} outages{{/if}}, from {{timestamp time}} on.

These guests have resumed, and have kept their memory:
{{#each resumed}}
{{guest}} on node '{{node}}'
{{/each}}
{{#if left-out}}
and {{left-out}} more
{{/if}}
{{#if moved}}

HA has taken these guests over, so they have lost their memory:
{{#each moved}}
{{guest}}, now on node '{{node}}'
{{/each}}
{{/if}}
{{#if missing}}

Still not answering: {{missing}}
{{/if}}
""",
    ),
    "node-lost": (
        "Node '{{node}}' does not answer",
        """\
Node '{{node}}' does not answer the other nodes of the cluster '{{cluster}}'.

Answering: {{online}} of {{nodes}} nodes.
""",
    ),
    "node-back": (
        "Node '{{node}}' is back{{#if protected}}, and the guests are protected again{{/if}}"
        "{{#if problems}}, but problems remain{{/if}}",
        """\
{{#each problems}}
{{this}}
{{/each}}
{{#unless problems}}
The failure is over. Nothing waits for node '{{node}}' any more.
{{/unless}}
""",
    ),
    "quorum-lost": (
        "The cluster has no quorum",
        """\
Too few nodes can reach each other, so nothing can be changed: no VM can be created, started or moved.

Reported by node: {{node}}
{{#if missing}}
Not answering: {{missing}}
{{/if}}
{{reason}}

Start the missing nodes. Run "pvecm status" to see which nodes are needed.
If they are off and stay off, rescue their guests on this node: pvecm adopt --start-guests 1
""",
    ),
    "quorum-back": (
        "Node '{{node}}' has quorum again",
        "Changes and starts work again.{{#if missing}} Still not answering: {{missing}}{{/if}}\n",
    ),
    "ha-error": (
        "{{guest}} {{#if start}}could not start{{else}}can't be kept running{{/if}}",
        """\
{{#each guests}}
{{#if source}}The rescue from node '{{source}}' has failed. {{/if}}\
HA has given up on {{guest}} on node '{{node}}'{{#if reason}}: {{reason}}{{/if}}.
{{/each}}

{{#if start}}
Mend the cause. Then click "Try again" in the overview, or start the guest.
{{else}}
Mend the cause. Then set its requested state to "disabled", and then to "started" again.
{{/if}}
""",
    ),
    "guest-crashed": (
        "{{guest}} has crashed",
        """\
{{guest}} has crashed on node '{{node}}' at {{timestamp time}}: {{reason}}.
{{#if (gt count 1)}}
It has crashed {{count}} times since the last message.
{{/if}}

Unless HA manages the guest, it stays off until you start it.

{{details}}
""",
    ),
    "cluster-update": (
        "The update of the cluster has {{#if stopped}}stopped{{else}}ended{{/if}}",
        """\
{{message}}
{{#if stopped}}

"pvecm upgrade status" shows the log. Mend the cause, and run "pvecm upgrade continue".
{{/if}}
""",
    ),
    "storage-full": (
        "Storage nearly full: {{#each storages}}{{storage}}{{#unless @last}}, {{/unless}}{{/each}}",
        """\
{{#each storages}}
{{storage}}{{#if node}} on node {{node}}{{/if}}: {{percent}} % used, {{human-bytes free}} left
{{/each}}

Guests are paused when no space is left on their storage.
""",
    ),
    "problem": (
        "{{message}}{{#if others}} (and {{others}} more){{/if}}",
        """\
{{#each entries}}
{{message}}{{#if name}} [{{name}}]{{else if nodes}} [{{nodes}}]{{/if}}
{{/each}}
{{#if left-out}}
… and {{left-out}} more.
{{/if}}

{{remedy}}

The overview of the web page and "pvenode problems" list all problems.
""",
    ),
    "package-updates": (
        "New software packages available ({{fqdn}})",
        """\
These updates are available for node {{hostname}}:

{{#each updates}}
{{package}}: {{#if old-version}}{{old-version}}{{else}}(new){{/if}} -> {{version}}
{{/each}}

{{#if reboot}}
The node will need a reboot afterwards.
{{/if}}
Install them under "Updates" on the node's page, or run "pveupgrade" on the node.
""",
    ),
    "system-mail": (
        "{{#if subject}}{{subject}}{{else}}Mail to root{{/if}}",
        """\
Mail to root on node {{hostname}}{{#if sender}}, from {{sender}}{{/if}}:

{{text}}
""",
    ),
    "test": (
        "Test notification",
        "This is a test of the notification target '{{target}}', sent by node '{{hostname}}'.\n",
    ),
}
"""The built-in templates for the subject and the body, by type of event."""

PARTS = ("subject.txt", "body.txt", "body.html")
"""The templates that each type can have."""
COMMON_VARIABLES = ("hostname", "fqdn", "cluster", "cluster-name", "severity", "timestamp", "fields")
VARIABLES: Mapping[str, tuple[str, ...]] = {
    "vzdump": (
        "status", "status-text", "error", "guest-table", "table", "guests", "total-time", "total-size",
        "command", "logs", "job-id", "failures", "summary", "last-lines",
    ),
    "backup-overdue": ("guests", "noun"),
    "replication": (
        "job", "job-id", "vmid", "guest-id", "source", "target", "job-target", "error", "failure-count",
        "last-sync", "next-sync", "guest",
    ),
    "replica-outdated": ("jobs", "noun"),
    "replica-not-in-sync": ("jobs",),
    "replica-boot-test": ("job", "job-id", "vmid", "node", "error"),
    "fencing": ("node", "failed-node"),
    "ha-recovered": ("failed-node", "count", "guests"),
    "ha-outage": ("time", "seconds", "pauses", "count", "resumed", "left-out", "moved", "missing"),
    "node-lost": ("node", "online", "nodes"),
    "quorum-lost": ("node", "missing", "reason"),
    "quorum-back": ("node", "missing"),
    "ha-error": ("vmid", "guest", "node", "start", "guests"),
    "node-back": ("node", "protected", "problems"),
    "guest-crashed": ("vmid", "guest", "node", "time", "reason", "details", "count"),
    "cluster-update": ("stopped", "message"),
    "storage-full": ("storages",),
    "problem": ("code", "message", "remedy", "entries", "others", "left-out"),
    "package-updates": ("updates", "reboot"),
    "system-mail": ("subject", "sender", "text"),
    "test": ("target",),
}  # fmt: skip
"""The further variables of each type's templates. Users' templates rely on them, so never remove one."""


def never_sent(type: str) -> str:
    """Returns the warning about an unknown type of event."""
    return f"Kvorum sends no notifications of the type '{type}'; its types are {', '.join(BUILT_IN)}"


def template_problems(type: str, template: str) -> Iterator[tuple[int, str]]:
    """Yields the line and the sentence of each error in a user's template for a type of event."""
    known = {**dict.fromkeys((*COMMON_VARIABLES, *VARIABLES[type])), "fields": FIELDS}
    try:
        unknown = check(template, known)
    except TemplateError as error:
        yield error.line, f"{error.cause}; Kvorum may use its built-in text instead"
        return
    for line, name in unknown:
        yield line, f"the variable '{name}' is always empty; use {', '.join(known)}"


def notification(
    event: Event, timestamp: int, read_template: Read, common: Mapping[str, str]
) -> tuple[Notification, list[str]]:
    """Returns the notification about an event, and an error message for each user template that failed.

    ``common`` contains the values that all templates can use.
    """
    problems: list[str] = []
    values = {**common, **event.fields, **event.data, "severity": event.severity, "timestamp": timestamp}
    values["fields"] = fields = {"type": event.type, **event.fields}

    def text(part: str, kind: str, built_in: str) -> str:
        name = f"{event.type}-{part}.{kind}.hbs"
        if (user_template := read_template(name)) is not None:
            try:
                return render(
                    readable(user_template).removeprefix("\ufeff"), values, escape_html=kind == "html"
                )
            except TemplateError as error:
                problems.append(f"{FOLDER}/{name}: {error}")
        return render(built_in, values)

    subject, body = BUILT_IN[event.type]
    title = " ".join(text("subject", "txt", subject).split())
    message, html = text("body", "txt", body), text("body", "html", "")
    fields = {name: readable(value) for name, value in fields.items()}
    return Notification(
        readable(title), readable(message), event.severity, timestamp, fields, readable(html)
    ), problems

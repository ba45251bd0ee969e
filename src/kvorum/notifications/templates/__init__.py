"""Checks and renders the Handlebars templates of webhooks and notifications. Does no I/O.

    render('{{#if (eq severity "error")}}Failed: {{/if}}{{escape title}}', values)

The language is that of handlebarsjs.com without partials. Two rules differ from its defaults: values are
escaped only for HTML, and a name that the current block lacks is looked up in the blocks around it.
"""

from kvorum.notifications.templates.rendering import render
from kvorum.notifications.templates.syntax import TemplateError, check

__all__ = ["TemplateError", "check", "render"]

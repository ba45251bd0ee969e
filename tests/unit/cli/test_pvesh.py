from pathlib import Path

import pytest

from kvorum.cli.client import Client
from kvorum.cli.failures import UsageFailure
from kvorum.cli.pvesh import NoSuchHandler, call, listing, usage
from kvorum.cli.table import Table

NOWHERE = Client(Path("/nonexistent"))


def test_usage_shows_command_lines_and_with_verbose_parameter_descriptions() -> None:
    table = Table.load()
    short = usage(table, ["/nodes/n1/tasks"])
    assert short == "USAGE: pvesh get /nodes/n1/tasks [OPTIONS]\n"
    assert "--typefilter" in usage(table, ["/nodes/n1/tasks", "--verbose"])
    assert "--typefilter" in usage(table, ["--command", "get", "/nodes/n1/tasks"])
    assert '"upid"' in usage(table, ["/nodes/n1/tasks", "--returns"])
    with pytest.raises(NoSuchHandler, match="No 'set' handler defined for '/nodes/n1/tasks'"):
        usage(table, ["/nodes/n1/tasks", "--command", "set"])
    with pytest.raises(UsageFailure, match="Unknown option: bogus"):
        usage(table, ["/nodes/n1/tasks", "--bogus"])


def test_directories_are_listed_as_readable() -> None:
    lines = listing(Table.load(), NOWHERE, "/").splitlines()
    assert "Dr---  cluster" in lines
    assert "Dr---  nodes" in lines
    assert "-r---  version" in lines


@pytest.mark.parametrize(
    "path", ["/cluster/firewall/rules", "/cluster/firewall/groups/web", "/nodes/n1/lxc/100/firewall/rules"]
)
@pytest.mark.parametrize(("options", "sent"), [("--pos 2", "2"), ("--pos 2 --kvorum-pos 3", "3"), ("", None)])
def test_a_new_firewall_rule_goes_where_pos_says(api, path: str, options: str, sent: object) -> None:
    api.answer(f"POST {path}", None)
    words = [path, "--type", "in", "--action", "DROP", *options.split()]
    call(Table.load(), Client(api.socket), "create", words, "n1")
    ((_, _, parameters),) = api.requests
    assert dict(parameters).get("kvorum-pos") == sent

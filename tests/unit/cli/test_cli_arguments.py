import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvorum.cli import arguments
from kvorum.cli.arguments import parse, parse_options
from kvorum.cli.failures import UsageFailure
from kvorum.cli.table import MethodEntry, Parameter, Table
from kvorum.server import serve


def parsed(table: Table, line: str) -> dict[str, object]:
    entry, rest = table.find("qm", line.split())
    return dict(parse(entry, rest, {"node": "n1"}).parameters)


@pytest.mark.parametrize("form", ["--name web", "-name web", "--name=web", "-name=web"])
def test_an_option_may_be_written_in_four_ways(table: Table, form: str) -> None:
    assert parsed(table, f"set 100 {form}") == {"node": "n1", "vmid": "100", "name": "web"}


@pytest.mark.parametrize(
    ("form", "value"), [("--onboot", "1"), ("--onboot 0", "0"), ("--onboot=off", "0"), ("--onboot yes", "1")]
)
def test_a_boolean_may_be_given_with_or_without_a_value(table: Table, form: str, value: str) -> None:
    assert parsed(table, f"set 100 {form}")["onboot"] == value


def test_a_bare_boolean_does_not_swallow_the_argument_after_it(table: Table) -> None:
    assert parsed(table, "start --skiplock 100") == {"node": "n1", "vmid": "100", "skiplock": "1"}


def test_an_array_collects_its_values(table: Table) -> None:
    assert parsed(table, "set 100 --tags a --tags b")["tags"] == ["a", "b"]


def test_no_command_or_method_drops_a_repeated_option() -> None:
    table = Table.load()
    methods = [
        table.entry(program, name).method for program in table.programs for name in table.names(program)
    ]
    for method in (*methods, *(table.method(*each) for each in table.templates())):
        for family, parameter in method.parameters.items():
            name = family.replace("[n]", "0")
            first, second = ("0", "1") if parameter.type == "boolean" else ("first", "second")
            assert parse_options(method, [f"--{name}={first}"] * 2).parameters[name] in (first, [first] * 2)
            try:
                value = parse_options(method, [f"--{name}={first}", f"--{name}={second}"]).parameters[name]
            except UsageFailure as failure:
                outcome = str(failure)
                is_right = outcome == f"400 --{name} is given twice with different values; give it once"
            else:
                outcome, is_right = str(value), first in value and second in value
            assert is_right, (method.path, name, outcome)


@pytest.mark.parametrize(
    "line",
    [
        "qm set 100 --name a --Name b",
        "qm set 100 --onboot --onboot 0",
        "qm clone 100 101 --storage a --storage b",
        "qm list --output-format json --output-format yaml",
        "qm list --quiet --quiet 0",
        "pct set 100 --env A=1 --env B=2 --env A=3",
        "ha-manager crm-command node-maintenance enable n1 --enable 0",
    ],
)
def test_two_values_for_one_setting_are_refused(line: str) -> None:
    program, *words = line.split()
    with pytest.raises(UsageFailure, match=r"given twice|sets 'enable' itself"):
        parse(*Table.load().find(program, words), {"node": "n1"})


def test_kvorum_serve_refuses_two_ports(capsys: pytest.CaptureFixture[str]) -> None:
    assert serve.parser().parse_args(["--port", "1", "--port", "1"]).port == 1
    with pytest.raises(SystemExit):
        serve.parser().parse_args(["--port", "1", "--port", "2"])
    assert "--port is given twice" in capsys.readouterr().err


def test_a_repeated_option_adds_to_a_list() -> None:
    assert parsed(Table.load(), "set 100 --delete net0 --delete net1")["delete"] == "net0,net1"
    assert parsed(Table.load(), "set 100 --tags a --tags b;c")["tags"] == "a,b;c"
    entry, rest = Table.load().find("pct", ["set", "100", "--env", "A=1,2", "--env", "b.c=3"])
    assert parse(entry, rest, {"node": "n1"}).parameters["env"] == "A=1,2\0b.c=3"


@pytest.mark.parametrize("form", ["--Name web", "--NAME=web", "-Na web", "\u2013name web", "\u2014name=web"])
def test_letter_case_and_the_dashes_of_web_pages_do_not_matter(table: Table, form: str) -> None:
    assert parsed(table, f"set 100 {form}")["name"] == "web"
    assert parsed(table, "set 100 --Net0 virtio")["net0"] == "virtio"
    assert parsed(table, "guest exec 100 \u2013x")["command"] == ["\u2013x"], "no option has this name"


def test_an_argument_may_also_be_an_option(table: Table) -> None:
    assert parsed(table, "start --vmid 100") == {"node": "n1", "vmid": "100"}
    assert parsed(table, "guest exec ls --vmid 100")["command"] == ["ls"]


def test_a_quiet_that_the_method_takes_also_silences_the_command() -> None:
    entry, rest = Table.load().find("vzdump", ["--all", "--quiet", "1"])
    parsed = parse(entry, rest)
    assert parsed.parameters["quiet"] == "1"
    assert parsed.presentation.quiet


def test_every_setting_of_a_guest_that_is_a_boolean_may_stand_alone() -> None:
    for name in ("acpi", "autostart", "kvm", "numa", "onboot", "protection", "tablet", "template"):
        assert parsed(Table.load(), f"set 100 --{name} --memory 64") == {
            "node": "n1", "vmid": "100", name: "1", "memory": "64"
        }  # fmt: skip


def test_a_numbered_family_takes_its_numbers_only(table: Table) -> None:
    assert parsed(table, "set 100 --net31 virtio")["net31"] == "virtio"
    for invalid in ("net32", "net", "net01"):
        with pytest.raises(UsageFailure, match="Unknown option"):
            parsed(table, f"set 100 --{invalid} virtio")


def test_the_last_argument_takes_the_rest_even_after_dashes(table: Table) -> None:
    assert parsed(table, "guest exec 100 -- ls -l --all")["command"] == ["ls", "-l", "--all"]


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("start", "400 not enough arguments"),
        ("start 100 101", "400 too many arguments"),
        ("start 100 --bogus 1", "Unknown option: bogus\n"),
        ("set 100 --onbot 1", "Unknown option: onbot; did you mean --onboot?"),
        ("set 100 --name", "requires an argument"),
        ("list --output-format xml", "not one of text, json"),
        ("start 100 --vmid 101", "by position"),
    ],
)
def test_a_wrong_command_line_gives_an_error_message(table: Table, line: str, message: str) -> None:
    with pytest.raises(UsageFailure, match=message):
        parsed(table, line)


def test_subcommands_may_be_shortened_while_unique(table: Table) -> None:
    assert table.find("qm", ["l"])[0].name == "list"
    assert table.find("qm", ["g", "e", "1"])[0].name == "guest exec"
    assert table.find("qm", ["agent", "exec", "1"])[1] == ["1"]
    with pytest.raises(UsageFailure, match="ambiguous: set, start"):
        table.find("qm", ["s"])
    with pytest.raises(UsageFailure, match=r"unknown command 'qm frobnicate'$"):
        table.find("qm", ["frobnicate"])
    with pytest.raises(UsageFailure, match=r"'qm guest exce'; did you mean qm guest exec\?$"):
        table.find("qm", ["guest", "exce", "100"])


def test_output_options_are_not_sent_as_parameters(table: Table) -> None:
    entry, rest = table.find("qm", ["list", "--output-format", "json", "--noheader", "--full"])
    given_words = parse(entry, rest)
    assert given_words.parameters == {"full": "1"}
    assert given_words.presentation.format == "json"
    assert not given_words.presentation.header


@given(st.lists(st.text(alphabet="-=ab01 ", max_size=6), max_size=8))
def test_any_words_are_read_or_refused(words: list[str]) -> None:
    method = MethodEntry("GET", "/x", parameters={"a": Parameter("a"), "b": Parameter("b", "boolean")})
    try:
        parsed = parse_options(method, list(words))
    except UsageFailure as failure:
        assert str(failure)
    else:
        assert set(parsed.parameters) <= {"a", "b"}


@pytest.mark.parametrize(
    ("line", "name"),
    [
        ("set 100 --sshk x", "sshkeys"),
        ("set 100 --descr x", "description"),
        ("start 100 --skip", "skiplock"),
        ("set 100 --mach q35", "machine"),
        ("set 100 --machine.l pve", "machine.layout"),
    ],
)
def test_an_option_may_be_shortened_to_a_unique_prefix(line: str, name: str) -> None:
    assert name in parsed(Table.load(), line)


def test_an_ambiguous_prefix_lists_its_candidates() -> None:
    with pytest.raises(UsageFailure, match=r"'cp' is ambiguous: --cpu, --cpulimit, --cpuunits"):
        parsed(Table.load(), "set 100 --cp 1")
    assert parsed(Table.load(), "set 100 --cpu host")["cpu"] == "host", "a whole name is never ambiguous"


def test_every_option_of_every_command_is_found_by_its_shortest_prefix() -> None:
    real = Table.load()
    for program in real.programs:
        for name in real.names(program):
            method = real.entry(program, name).method
            if method.open:  # it takes options of any name
                continue
            options = [parameter for parameter in method.parameters if not parameter.endswith("[n]")]
            for option in options:
                others = {
                    parameter for parameter in (*method.parameters, *arguments._COMMON) if parameter != option
                }
                short = next(
                    (
                        option[:n]
                        for n in range(1, len(option))
                        if not any(o.startswith(option[:n]) for o in others)
                    ),
                    option,
                )
                assert option in parse_options(method, [f"--{short}", "1"]).parameters, (program, name, short)


@pytest.mark.parametrize("command", ["add dir store", "set store"])
@pytest.mark.parametrize(
    ("option", "expected"),
    [
        ("--output-format json", {"format": "json"}),
        ("--output-format=yaml", {"format": "yaml"}),
        ("--quiet", {"quiet": True}),
        ("--verbose 1", {"verbose": True}),
        ("--noborder", {"border": False}),
        ("--noheader", {"header": False}),
        ("--human-readable 0", {"human_readable": False}),
    ],
)
def test_a_method_that_takes_any_option_does_not_get_the_common_ones(
    command: str, option: str, expected: dict[str, object]
) -> None:
    table = Table.load()
    plain = parse(*table.find("pvesm", f"{command} --unlisted x".split()))
    parsed = parse(*table.find("pvesm", f"{command} {option} --unlisted x".split()))
    assert parsed.parameters == plain.parameters
    assert parsed.parameters["unlisted"] == "x"
    assert parsed.presentation._asdict() == plain.presentation._asdict() | expected

import subprocess
from typing import TypedDict

import pytest
from generators.completion import script
from generators.declarations import build, fold_families, render
from generators.generate import COMPLETION, main
from pydantic import Field, create_model

from kvorum.api.declaration import Anyone, Boolean, Command, Method, NodeName, NodeOnly, Parameters, Vmid
from kvorum.api.declaration.formats import TextList
from kvorum.cli.table import Table


class Row(TypedDict):
    vmid: int
    name: str


class Example(Parameters):
    node: NodeName
    vmid: Vmid = Field(description="The guest.")
    online: Boolean = False
    tags: TextList | None = None
    password: str = Field(json_schema_extra={"ask": "Password: "})
    target_node: str | None = Field(None, alias="target-node")


def declare(**changes: object) -> Method:
    values: dict[str, object] = {
        "verb": "POST",
        "path": "/nodes/{node}/x/{vmid}",
        "handler": None,
        "parameters": Example,
        "result": list[Row],
        "permission": Anyone(),
        "where": None,
        "protected": True,
        "task": True,
        "allow_token": True,
        "summary": "Do\n    it.",
        "commands": (Command("qm x", "vmid", aliases=("qm y",)),),
    }
    return Method(**{**values, **changes})  # type: ignore[arg-type]


def test_a_declaration_becomes_a_command() -> None:
    table = Table(build([declare()]))
    entry, rest = table.find("qm", ["y", "100"])
    assert (entry.name, rest, entry.method.task) == ("x", ["100"], True)
    kinds = {name: (p.type, p.required) for name, p in entry.method.parameters.items()}
    assert kinds == {
        "node": ("string", True),
        "vmid": ("integer", True),
        "online": ("boolean", False),
        "tags": ("array", False),
        "password": ("string", True),
        "target-node": ("string", False),
    }
    assert entry.method.parameters["password"].ask == "Password: "
    assert entry.method.summary == "Do it."
    assert entry.method.columns == ("vmid", "name")


def test_node_only_methods_have_no_command() -> None:
    assert "POST /nodes/{node}/x/{vmid}" not in build([declare(permission=NodeOnly())])["methods"]


@pytest.mark.parametrize(
    ("methods", "message"),
    [
        ([declare(), declare(verb="PUT")], "declared twice"),
        ([declare(commands=(Command("qm x", "other"),))], "does not take"),
        ([declare(commands=(Command("qm x", "vmid", output="bogus"),))], "bogus"),
        ([declare(), declare(verb="PUT", commands=(Command("qm", "vmid"),))], "is a command itself"),
    ],
)
def test_a_wrong_declaration_is_refused(methods: list[Method], message: str) -> None:
    with pytest.raises(ValueError, match=message):
        build(methods)


def test_numbered_parameters_become_a_family() -> None:
    first_card = {"description": "card 0"}
    folded = fold_families(
        {"net0": first_card, "net1": {"description": "card 1"}, "link1": {}, "link2": {}, "ipv4": {}}
    )
    assert folded == {"net[n]": {**first_card, "count": 2}, "link1": {}, "link2": {}, "ipv4": {}}


def test_open_parameters_take_any_name() -> None:
    model = create_model("Open", __base__=Parameters, __config__=None)
    model.model_config["extra"] = "allow"
    model.model_rebuild(force=True)
    table = Table(build([declare(parameters=model, path="/open", commands=(Command("qm open"),))]))
    assert table.entry("qm", "open").method.parameter("anything") is not None


def test_the_completion_is_valid_bash_and_completes() -> None:
    text = script(build([declare()]))
    load = f"load() {{\n{text}\n}}; load\n"  # as bash-completion does
    probe = load + "COMP_WORDS=(qm x --o); COMP_CWORD=2; _kvorum; echo ${COMPREPLY[*]}"
    done = subprocess.run(["bash", "-c", probe], capture_output=True, text=True, timeout=30, check=True)
    assert done.stdout.split() == ["--online", "--output-format"]
    assert done.stderr == ""


@pytest.mark.parametrize(
    ("line", "offered"),
    [
        ("qm importd", "importdisk"),
        ("qm move-disk 100 scsi0 fast --del", "--delete"),
        ("qm set 100 -na", "--name --nameserver"),
        ("qm list --output-format j", "json json-pretty"),
        ("vzdump 100 --mode s", "snapshot suspend stop"),
        ("pvesh ", "create delete get ls set usage"),
        ("pvesh get ", "/nodes/ /version"),
        ("pvesh get /n", "/nodes/"),
    ],
)
def test_the_completion_knows_aliases_values_and_paths(line: str, offered: str) -> None:
    pvesh = "pvesh() { printf 'Dr---  nodes\n-r---  version\n'; }"
    *words, last = line.split(" ")
    typed = f"COMP_WORDS=({' '.join(words)} '{last}'); COMP_CWORD={len(words)}"
    probe = f"{pvesh}; source {COMPLETION}; {typed}; _kvorum; echo ${{COMPREPLY[*]}}"
    done = subprocess.run(["bash", "-c", probe], capture_output=True, text=True, timeout=30, check=True)
    assert done.stdout.split() == offered.split()


def test_the_same_declarations_give_the_same_text() -> None:
    assert render(build([declare()])) == render(build([declare()]))


def test_the_files_in_the_package_are_those_of_the_declarations() -> None:
    assert main(["--check"]) == 0, "run `make generate` and commit what it wrote"

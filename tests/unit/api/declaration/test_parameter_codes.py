"""Tests that a refused parameter has a code, for which the page has its own sentences."""

from __future__ import annotations

import pytest

from kvorum.api.declaration.decode import Decoder
from kvorum.core.errors import ParameterError, check_node
from kvorum.guests.model.container_config import ContainerConfig
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.operations.parameters import settings_of
from kvorum.host_network.vnets import values
from kvorum.network.sdn.methods.forwards import Creation


class Given(dict[str, str]):
    def model_dump(self, **_: object) -> dict[str, str]:
        return self


def codes(error: ParameterError) -> dict[str, str]:
    return {name: cause["code"] for name, cause in error.causes.items()}


def test_each_declared_parameter_gets_the_code_of_its_own_fault() -> None:
    pairs = [("port", "70000"), ("protocol", "ftp"), ("vmid", "7"), ("to-port", "x"), ("network", "a b")]
    with pytest.raises(ParameterError) as refused:
        Decoder(Creation).decode({}, pairs)
    assert refused.value.causes.keys() == dict(pairs).keys()
    assert refused.value.causes["protocol"]["values"] == {"choices": "tcp, udp"}


@pytest.mark.parametrize(
    ("schema", "key", "value", "code"),
    [
        (VmConfig.schema, "sshkeys", "my%20key", "invalid-ssh-key"),
        (VmConfig.schema, "ipconfig0", "ip=192.0.2.7", "wrong-form"),
        (VmConfig.schema, "name", "my web", "invalid-name"),
        (VmConfig.schema, "memory", "1", "out-of-range"),
        (VmConfig.schema, "cores", "0", "out-of-range"),
        (VmConfig.schema, "bios", "efi", "not-a-choice"),
        (ContainerConfig.schema, "env", "A=1\0my key=secret", "invalid-variable"),
        (ContainerConfig.schema, "net0", "name=eth0,ip=192.0.2.7", "wrong-form"),
    ],
)
def test_a_guests_setting_keeps_the_code_of_its_parser(schema, key: str, value: str, code: str) -> None:
    with pytest.raises(ParameterError) as refused:
        settings_of(Given({key: value}), frozenset(), schema)
    assert codes(refused.value) == {key: code}
    assert "secret" not in str(refused.value.causes)


def test_a_method_that_quotes_a_parser_passes_its_code_on() -> None:
    try:
        values.ports("80-70")
    except ValueError as error:
        refusal = ParameterError({"port": f"{error}; try again", "vmid": "is something else"})
    assert codes(refusal) == {"port": "wrong-form"}


@pytest.mark.xfail(strict=True, reason="most refusals that a method words itself have no code yet")
def test_a_methods_own_refusal_has_a_code() -> None:
    with pytest.raises(ParameterError) as refused:
        check_node("n9", ("n1", "n2"))
    assert "node" in refused.value.causes

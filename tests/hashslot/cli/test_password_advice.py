"""All tools give the same advice for a missing or wrong password."""

import pytest
from click.testing import CliRunner

from hashslot import Server
from hashslot.cli.main import main
from hashslot.client.defaults import AUTH_VARIABLES
from hashslot.client.replies import MISSING_PASSWORD, WRONG_PASSWORD

pytestmark = pytest.mark.real


@pytest.fixture(scope="module")
def address():
    with Server(password="right") as server:
        yield f"{server.host}:{server.port}"


@pytest.mark.parametrize(
    "command", ["cluster check {}", "lab {} --json", "verify {}", "experiment steady cluster={}", "plan {}"]
)
@pytest.mark.parametrize(("options", "advice"), [([], MISSING_PASSWORD), (["-a", "wrong"], WRONG_PASSWORD)])
def test_tool_says_how_to_give_the_password(command, options, advice, address):
    result = CliRunner(env=dict.fromkeys(AUTH_VARIABLES)).invoke(main, [*command.format(address).split(), *options])
    assert result.exit_code and advice in result.output
    assert "not responding" not in result.output and "Check the address" not in result.output

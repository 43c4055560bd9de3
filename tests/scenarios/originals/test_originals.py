"""The same calls of the real clients have the same results at hearthd as at `pyro4-ns` and `pyro5-ns`."""

import subprocess
import sys
from pathlib import Path

import pytest
from prerequisites import SEED

import hearth

SLOW = [pytest.param(*it, marks=pytest.mark.slow) for it in [("memory", 400), ("sql", 100), ("dbm", 100)]]
LIMITS = {"PYRO_COMMTIMEOUT": "5", "PYRO_COMPRESSION": "1", "PYRO_MAX_MESSAGE_SIZE": "20000", "PYRO_NS_PORT": "4711"}
OTHERS = {"PYRO_SERVERTYPE": "multiplex", "PYRO_SERIALIZERS_ACCEPTED": "json,serpent"}


def output_of(script, *arguments):
    words = [sys.executable, "-Xutf8", Path(__file__).with_name(script), *map(str, arguments)]
    done = subprocess.run(words, stdout=subprocess.PIPE, encoding="utf-8")
    assert done.returncode == 0, done.stdout
    return done.stdout


@pytest.mark.parametrize(("storage", "calls"), [("memory", 40), *SLOW])
def test_every_method_answers_as_the_originals_do(storage, calls):
    options = ["--storage", storage, "--calls", calls, "--seed", SEED]
    assert output_of("compare.py", hearth.program("hearthd"), *options).endswith(", 0 differ\n")


@pytest.mark.slow
@pytest.mark.parametrize(("variables", "seconds"), [(LIMITS, 120), (OTHERS, 1.5)])
def test_a_client_sees_the_same_effects_of_the_configuration(nodes, variables, seconds):
    ports = (nodes.start(program=it, **variables).port for it in ("hearthd", "pyro4-ns"))
    ours, original = (output_of("effects.py", port, seconds) for port in ports)
    assert ours == original and len(ours.splitlines()) == 9

"""``python -m hearth`` runs ``hearthd``. For the command lines of Pyro's servers, see ``hearth-ns link``."""

import sys

from .common.platform import become
from .programs import program

try:
    become(program("hearthd"), ["hearthd", *sys.argv[1:]])
except FileNotFoundError as error:
    sys.exit(f"hearth: {error}")

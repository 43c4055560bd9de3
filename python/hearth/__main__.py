"""``python -m hearth`` runs ``hearthd``. For the command lines of Pyro's servers, see ``hearth-ns link``."""

import os
import sys

from .programs import program

try:
    os.execv(program("hearthd"), ["hearthd", *sys.argv[1:]])
except FileNotFoundError as error:
    sys.exit(f"hearth: {error}")

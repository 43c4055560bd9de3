"""``python -m hearth`` runs ``hearthd``, as ``python -m Pyro5.nameserver`` runs the original."""

import os
import sys

from .programs import program

try:
    os.execv(program("hearthd"), ["hearthd", *sys.argv[1:]])
except FileNotFoundError as error:
    sys.exit(f"hearth: {error}")

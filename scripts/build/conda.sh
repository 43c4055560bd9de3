#!/usr/bin/env bash
# Installs packages of conda-forge into a directory, with micromamba, mamba or conda.
#
# usage: scripts/build/conda.sh DIRECTORY [--no-deps] NAME=VERSION[=BUILD]...
set -euo pipefail

# In a user's shell these commands are often functions, and the two variables name their programs.
for program in micromamba "${MAMBA_EXE:-}" mamba conda "${CONDA_EXE:-}"; do
    command -v "$program" > /dev/null || continue
    timeout --foreground 300 "$program" create --yes --override-channels --channel conda-forge --prefix "$@" < /dev/null && exit
    echo "${program##*/} cannot fetch it" >&2
    exit 1
done
echo "there is no micromamba, mamba or conda" >&2
exit 1

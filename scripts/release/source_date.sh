#!/usr/bin/env bash
# Prints the time of all files in the packages, so that the same programs and sources give the same bytes: SOURCE_DATE_EPOCH,
# or the time of the last commit. A source archive has no commit, also if it lies in another repository, and gets a fixed time.
set -euo pipefail
cd "$(dirname "$0")/../.."

[ -z "${SOURCE_DATE_EPOCH:-}" ] || exec echo "$SOURCE_DATE_EPOCH"
# 2 February 2020, as hatchling has it. A zip file cannot hold a time before 1980.
git --git-dir=.git log -1 --no-show-signature --format=%ct 2> /dev/null || echo 1580601600

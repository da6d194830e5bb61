#!/usr/bin/env bash
# Runs one step of the scenario with a command: main.sh CLIENT STEP ARGUMENTS.
set -euo pipefail
source "$SOURCE/shell/$1.sh"
"${@:2}"

"""Runs one step of the scenario with a library: main.py LIBRARY STEP ARGUMENTS.

A module of the folder clients has a function for each step; ../DESIGN.md says what they do.
"""

import importlib
import importlib.metadata
import os
import sys


def main(library, step, *arguments):
    client = importlib.import_module("clients." + library)
    if step == "version":
        print(importlib.metadata.version(getattr(client, "PACKAGE", library)))
        return
    for name in getattr(client, step)(*arguments) or ():
        print(name)


if __name__ == "__main__":  # new processes import this file
    main(*sys.argv[1:])
    # Libraries with threads in Rust sometimes abort while the interpreter ends, after their work is done.
    sys.stdout.flush()
    os._exit(0)

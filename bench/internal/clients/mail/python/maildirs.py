"""Prints the messages of the maildirs in a folder: maildirs.py FOLDER."""

import pathlib
import re
import sys

from account import TRACE, digest

lines = []
for file in pathlib.Path(sys.argv[1]).rglob("*"):
    if file.parent.name in ("cur", "new"):
        text = TRACE.sub(b"", file.read_bytes())
        subject = re.search(rb"^Subject: (.*)", text, re.M)[1].decode()
        lines.append(f"{file.parent.parent.name}: {subject}: {digest(text)} {file.name.partition(':2,')[2]}")
print(*sorted(lines), sep="\n")

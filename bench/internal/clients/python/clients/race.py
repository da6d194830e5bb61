"""Shared by the libraries whose writers commit to one table at the same time."""

import time
from concurrent.futures import ProcessPoolExecutor
from multiprocessing import get_context

import pyarrow

from . import BUCKET
from .pyarrow import s3

SECONDS = 20  # enough for both nodes to be killed


def of(row):
    """A table of one row."""
    return pyarrow.table({"row": [row]})


NONE = of("").slice(1)


def run(commit, read, writers):
    """Lets processes commit rows, one at a time, and compares what is in the table then.

    commit appends one row, and read returns all. Both are functions of a module.
    """
    with ProcessPoolExecutor(writers, get_context("spawn")) as pool:
        rows = sum(pool.map(append, [commit] * writers, range(writers)), [])
    found = read()
    lost, extra = set(rows) - set(found), len(found) - len(set(rows))
    assert not lost and not extra, f"of {len(rows)} rows {len(lost)} are lost: {sorted(lost)}; {extra} are extra"
    return [writers]


def append(commit, writer):
    """Commits rows until the time is over, and returns them."""
    rows, end = [], time.monotonic() + SECONDS
    while not rows or time.monotonic() < end:
        rows.append(f"{writer}.{len(rows)}")
        commit(rows[-1])
    return rows


def clean():
    """Empties the bucket."""
    s3.delete_dir_contents(BUCKET)

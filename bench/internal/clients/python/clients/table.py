"""Files as a table of names and contents, for libraries that store tables."""

import pyarrow

from . import files, write

SCHEMA = pyarrow.schema([("name", pyarrow.string()), ("content", pyarrow.large_binary())])


def of(folder):
    """A row for every file of a folder."""
    found = files(folder)
    contents = [path.read_bytes() for path in found.values()]
    return pyarrow.table([pyarrow.array(found), pyarrow.array(contents, SCHEMA.field("content").type)], SCHEMA)


def save(rows, folder):
    """Writes a file for every row, and fails if two have one name."""
    names = rows["name"].to_pylist()
    assert len(set(names)) == len(names), "a row is there twice"
    for name, content in zip(names, rows["content"]):
        write(folder, name, content.as_buffer())

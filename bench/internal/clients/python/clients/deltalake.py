"""deltalake: writers that append to one Delta table. Afterwards its small files are merged and vacuumed."""

from deltalake import DeltaTable, write_deltalake

from . import BUCKET, race

URL = f"s3://{BUCKET}/table"


def commit(row):
    write_deltalake(URL, race.of(row), mode="append")


def table():
    return DeltaTable(URL)


def read():
    return table().to_pyarrow_table()["row"].to_pylist()


def compete():
    write_deltalake(URL, race.NONE)
    done = race.run(commit, read, 2)
    rows = sorted(read())
    table().optimize.compact()
    removed = table().vacuum(0, dry_run=False, enforce_retention_duration=False)
    assert removed, "the vacuum removed nothing"
    assert sorted(read()) == rows, "the table has other rows after the vacuum"
    race.clean()
    return done

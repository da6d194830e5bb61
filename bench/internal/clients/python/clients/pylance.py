"""pylance: writers that append to one Lance dataset."""

import lance

from . import BUCKET, race

URL = f"s3://{BUCKET}/table"


def commit(row):
    lance.write_dataset(race.of(row), URL, mode="append")


def read():
    return lance.dataset(URL).to_table()["row"].to_pylist()


def compete():
    lance.write_dataset(race.NONE, URL)
    done = race.run(commit, read, 4)
    race.clean()
    return done

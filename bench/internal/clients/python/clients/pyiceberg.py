"""PyIceberg: a table with a file for each name, its catalogue in SQLite, its files in S3."""

import os

from pyiceberg.catalog.sql import SqlCatalog
from pyiceberg.partitioning import PartitionField, PartitionSpec
from pyiceberg.schema import Schema
from pyiceberg.transforms import IdentityTransform
from pyiceberg.types import BinaryType, NestedField, StringType

from . import BUCKET, ENDPOINT, REGION, pyarrow, race, table

catalog = SqlCatalog("granary", **{"uri": f"sqlite:///{os.getcwd()}/catalog.db", "warehouse": f"s3://{BUCKET}",
                                   "s3.endpoint": ENDPOINT, "s3.region": REGION})
schema = Schema(NestedField(1, "name", StringType()), NestedField(2, "content", BinaryType()))
by_name = PartitionSpec(PartitionField(1, 1000, IdentityTransform(), "by_name"))


def create(name, rows):
    catalog.create_namespace_if_not_exists("files")
    place = f"s3://{BUCKET}/{name}"
    catalog.create_table(f"files.{name}", schema, place, by_name).append(rows)


def read(name, *fields):
    return catalog.load_table(f"files.{name}").scan(selected_fields=fields or ("*",)).to_arrow()


def put(folder, name):
    create(name, table.of(folder))


def list(name):
    return read(name, "name")["name"].to_pylist()


def get(name, folder):
    table.save(read(name), folder)


def move(source, target):
    catalog.rename_table(f"files.{source}", f"files.{target}")


def copy(source, target):
    create(target, read(source))


def delete(name):
    folder = catalog.load_table(f"files.{name}").location().removeprefix("s3://")
    catalog.purge_table(f"files.{name}")
    # With each file that it deletes, Arrow stores an empty object for its folder.
    assert not pyarrow.paths(folder), "the purge left files"
    pyarrow.s3.delete_dir(folder)


def commit(row):
    catalog.load_table("files.race").append(race.of(row))


def rows():
    return read("race")["row"].to_pylist()


def compete():
    catalog.create_namespace_if_not_exists("files")
    retries = {"commit.retry.num-retries": "100"}
    catalog.create_table("files.race", race.NONE.schema, properties=retries)
    done = race.run(commit, rows, 2)
    race.clean()
    return done

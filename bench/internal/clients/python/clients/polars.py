"""polars: Parquet files by its own S3 client (Rust's object_store), one for each name."""

import polars

from . import BUCKET, table
from .obstore import copy, delete, move  # noqa: F401: polars reads and writes only


def put(folder, prefix):
    rows = polars.from_arrow(table.of(folder))
    rows.lazy().sink_parquet(polars.PartitionBy(f"s3://{BUCKET}/{prefix}/", key="name"), mkdir=False)


def read(prefix):
    return polars.scan_parquet(f"s3://{BUCKET}/{prefix}/", hive_partitioning=True)


def list(prefix):
    return read(prefix).select("name").collect()["name"].to_list()


def get(prefix, folder):
    table.save(read(prefix).select("name", "content").collect().to_arrow(), folder)

"""pandas: Parquet files by fsspec, one for each name."""

import pandas
import pyarrow

from . import BUCKET, table
from .s3fs import copy, delete, move  # noqa: F401: pandas reads and writes; the rest is fsspec's


def put(folder, prefix):
    rows = table.of(folder)
    rows.to_pandas().to_parquet(f"s3://{BUCKET}/{prefix}", partition_cols=["name"], max_partitions=len(rows))


def read(prefix, *columns):
    return pandas.read_parquet(f"s3://{BUCKET}/{prefix}", columns=columns or None)


def list(prefix):
    return read(prefix, "name")["name"].to_list()


def get(prefix, folder):
    rows = read(prefix)[table.SCHEMA.names].astype({"name": str})
    table.save(pyarrow.Table.from_pandas(rows, table.SCHEMA, preserve_index=False), folder)

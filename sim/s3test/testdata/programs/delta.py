"""Appends to a Delta table from two threads, and counts each row afterwards. Run it under the command s3test.

It fails if a confirmed row is missing, or if any row is duplicated.
"""
import os
import sys
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

import pyarrow as pa
from deltalake import DeltaTable, write_deltalake
from deltalake.exceptions import DeltaError

URL = f"s3://{os.environ['S3TEST_BUCKET']}/table"
SCHEMA = pa.schema([("id", pa.string())])
APPENDS = 10


def retry(action):
    """Repeats an idempotent action, because delta-rs does not retry after every fault."""
    for _ in range(5):
        try:
            return action()
        except (DeltaError, OSError) as error:
            print("repeating after:", error)
    return action()


def append_rows(writer):
    """Tries each append once, and returns the rows that delta-rs has confirmed."""
    confirmed = []
    table = retry(lambda: DeltaTable(URL))
    for i in range(APPENDS):
        row = f"{writer}{i}"
        try:
            write_deltalake(table, pa.table({"id": [row]}), mode="append")
            confirmed.append(row)
        except (DeltaError, OSError) as error:
            print(f"append of {row} failed:", error)
    return confirmed


retry(lambda: DeltaTable.create(URL, SCHEMA, mode="ignore"))
with ThreadPoolExecutor() as pool:
    confirmed = sum(pool.map(append_rows, "ab"), [])

rows = Counter(retry(lambda: DeltaTable(URL).to_pyarrow_table(engine="datafusion"))["id"].to_pylist())
missing = [row for row in confirmed if row not in rows]
duplicated = [row for row, count in rows.items() if count > 1]
commits = retry(lambda: DeltaTable(URL).version())
print(f"delta-rs: {len(confirmed)} of {2 * APPENDS} appends confirmed, {commits} commits, {rows.total()} rows,",
      f"missing {missing}, duplicated {duplicated}")
sys.exit(1 if missing or duplicated or not confirmed else 0)

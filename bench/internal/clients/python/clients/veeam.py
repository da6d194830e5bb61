"""The requests that Veeam documents for immutable backups, in their order. Veeam itself runs on Windows.

It keeps backups as many small blocks, and sets the retention of each one: the bucket must have object lock, and no
default retention. Blocks that the next backup needs again are retained for longer.
"""

import json
from base64 import b64encode
from datetime import datetime, timedelta, timezone
from hashlib import md5

import boto3

from . import BUCKET, files, write

PACKAGE = "boto3"
FOLDER = "Veeam/Backup/granary/"
BLOCK = 1 << 20
s3 = boto3.client("s3")


def retention(days):
    return {"Mode": "COMPLIANCE", "RetainUntilDate": datetime.now(timezone.utc).replace(microsecond=0) + timedelta(days)}


def store(key, content):
    """Stores a locked object, and returns the id of its version."""
    lock = retention(days=1)
    return s3.put_object(
        Bucket=BUCKET,
        Key=key,
        Body=content,
        ContentMD5=b64encode(md5(content).digest()).decode(),
        ObjectLockMode=lock["Mode"],
        ObjectLockRetainUntilDate=lock["RetainUntilDate"],
    )["VersionId"]


def put(folder, name):
    assert s3.get_bucket_versioning(Bucket=BUCKET)["Status"] == "Enabled"
    lock = s3.get_object_lock_configuration(Bucket=BUCKET)["ObjectLockConfiguration"]
    assert lock == {"ObjectLockEnabled": "Enabled"}, lock
    assert s3.list_objects_v2(Bucket=BUCKET, Prefix=FOLDER, Delimiter="/")["KeyCount"] == 0
    index, versions = {}, {}
    for file, path in files(folder).items():
        content = path.read_bytes()
        index[file] = []
        for start in range(0, len(content), BLOCK):
            key = f"{FOLDER}{name}/blocks/{len(versions)}.blk"
            versions[key] = store(key, content[start : start + BLOCK])
            index[file].append(key)
    store(f"{FOLDER}{name}/index", json.dumps(index).encode())
    for key, version in versions.items():  # the next backup needs them
        longer = retention(days=2)
        s3.put_object_retention(Bucket=BUCKET, Key=key, VersionId=version, Retention=longer)
        assert s3.get_object_retention(Bucket=BUCKET, Key=key, VersionId=version)["Retention"] == longer


def recover(time, name, folder):
    """Reads the versions that were the newest at a time."""
    time = datetime.fromisoformat(time)
    then = {}
    for page in s3.get_paginator("list_object_versions").paginate(Bucket=BUCKET, Prefix=f"{FOLDER}{name}/"):
        for version in page.get("Versions", ()):  # the newest first
            if version["LastModified"] <= time:
                then.setdefault(version["Key"], version["VersionId"])

    def read(key):
        return s3.get_object(Bucket=BUCKET, Key=key, VersionId=then[key])["Body"].read()

    for file, blocks in json.loads(read(f"{FOLDER}{name}/index")).items():
        write(folder, file, b"".join(map(read, blocks)))

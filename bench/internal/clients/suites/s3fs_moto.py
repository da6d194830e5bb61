"""Replaces moto, the server that the tests of s3fs start and reset, by the store under test."""

import os
import sys

from botocore.session import Session

__version__ = "5.1.11"


def reset():
    """Deletes every bucket."""
    client = Session().create_client("s3", endpoint_url=os.environ["AWS_ENDPOINT_URL"])
    for bucket in client.list_buckets()["Buckets"]:
        name = {"Bucket": bucket["Name"]}
        for page in client.get_paginator("list_object_versions").paginate(**name):
            for found in page.get("Versions", []) + page.get("DeleteMarkers", []):
                client.delete_object(**name, Key=found["Key"], VersionId=found["VersionId"])
        for upload in client.list_multipart_uploads(**name).get("Uploads", ()):
            client.abort_multipart_upload(**name, Key=upload["Key"], UploadId=upload["UploadId"])
        client.delete_bucket(**name)


class ThreadedMotoServer:
    """The store under test, which runs already. A start empties it."""

    def __init__(self, **_):
        self.start, self.stop = reset, lambda: None


sys.modules["moto.moto_server.threaded_moto_server"] = sys.modules[__name__]

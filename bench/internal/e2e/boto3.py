"""Steps of the test of boto3, with its defaults: boto3.py STEP. The bucket is python3-bucket."""

import json
import os
import sys
import urllib.request

import boto3

NAME = {"Bucket": "python3-bucket"}
# Versions before 1.28, such as that of Debian 12, do not read this variable themselves.
ENDPOINT = {"endpoint_url": os.environ["AWS_ENDPOINT_URL"]}
s3 = boto3.client("s3", **ENDPOINT)


def make():
    s3.create_bucket(**NAME)
    assert NAME["Bucket"] in [b["Name"] for b in s3.list_buckets()["Buckets"]]


def big():
    s3.upload_file("big", NAME["Bucket"], "big")
    s3.download_file(NAME["Bucket"], "big", "big.back")


def small():
    for body in b"", b"hello":
        s3.put_object(**NAME, Key="a b+ü", Body=body, Metadata={"color": "blue"})
        s3.copy_object(**NAME, Key="copy", CopySource=NAME | {"Key": "a b+ü"})
        found = s3.get_object(**NAME, Key="copy")
        assert (found["Body"].read(), found["Metadata"]) == (body, {"color": "blue"}), found


def links():
    put, get = (s3.generate_presigned_url(call, NAME | {"Key": "link"}) for call in ("put_object", "get_object"))
    plain = {"Content-Type": ""}  # Signature Version 2 covers the type; urllib would send one
    urllib.request.urlopen(urllib.request.Request(put, b"by a link", plain, method="PUT")).close()
    with urllib.request.urlopen(get) as answer:
        assert answer.read() == b"by a link"


def temporary():
    allowed = {"Effect": "Allow", "Action": "s3:*", "Resource": "arn:aws:s3:::python3-bucket/job/*"}
    sts = boto3.client("sts", **ENDPOINT)
    found = sts.assume_role(
        RoleArn="arn:aws:iam::000000000000:role/self", RoleSessionName="job", Policy=json.dumps({"Statement": allowed})
    )["Credentials"]
    session = boto3.Session(found["AccessKeyId"], found["SecretAccessKey"], found["SessionToken"])
    job = session.client("s3", **ENDPOINT)
    job.put_object(**NAME, Key="job/a", Body=b"temporary")
    with urllib.request.urlopen(job.generate_presigned_url("get_object", NAME | {"Key": "job/a"})) as answer:
        assert answer.read() == b"temporary"
    assert not job.delete_objects(**NAME, Delete={"Objects": [{"Key": "job/a"}]}).get("Errors")
    refused = job.delete_objects(**NAME, Delete={"Objects": [{"Key": "link"}]})["Errors"][0]
    assert "the session policy does not allow it" in refused["Message"], refused


def empty():
    bucket = boto3.resource("s3", **ENDPOINT).Bucket(NAME["Bucket"])
    assert len(list(bucket.objects.filter(Prefix="list/"))) == 1500
    bucket.objects.delete()
    bucket.delete()


globals()[sys.argv[1]]()

#!/usr/bin/env python3
"""Records which requests MinIO allows under a range of identity policies, for TestResourcesKeepTheirMeaning.

Usage, with boto3 and mc installed, and an empty MinIO running:

    MC_HOST_old=http://USER:PASSWORD@127.0.0.1:9000 ./decisions.py > decisions.txt

The first line lists the requests of the user anna: a listing of BUCKET, or a download of BUCKET/KEY. Each further line has
a + or a - for each request, followed by the statements. The recorded file is from RELEASE.2025-01-20T14-49-07Z.
"""
import json
import os
import subprocess
import tempfile
import urllib.parse

import boto3
import botocore.exceptions

BUCKETS = ["private", "private2", "anna", "app-logs"]
REQUESTS = BUCKETS + [bucket + "/diary" for bucket in BUCKETS] + ["private/anna/diary", "private/old-logs"]
RESOURCES = ["private", "private/*", "private/", "private/**", "private/?*", "private/anna/*", "private*", "private?",
             "private?*", "private??", "priv*/*", "p?ivate", "p?ivate/*", "private?diary", "*/*", "*-logs", "*-logs/*",
             "*-logs *-logs/*", "${aws:username}", "${aws:username}/*", "${aws:userid}/*", "private/${aws:userid}/*"]
SECRET = "example-secret-anna"
URL = urllib.parse.urlsplit(os.environ["MC_HOST_old"])


def connect(key, secret):
    return boto3.client("s3", endpoint_url=f"{URL.scheme}://{URL.hostname}:{URL.port}", region_name="us-east-1",
                        aws_access_key_id=key, aws_secret_access_key=secret)


def run_admin(*args):
    subprocess.run(["mc", "admin", *args], check=True, stdout=subprocess.DEVNULL)


def make_statement(effect, field, patterns):
    return {"Effect": effect, "Action": ["s3:*"], field: ["arn:aws:s3:::" + p for p in patterns.split()]}


def set_policy(statements):
    with tempfile.NamedTemporaryFile("w") as file:
        json.dump({"Version": "2012-10-17", "Statement": statements}, file)
        file.flush()
        run_admin("policy", "create", "old", "recorded", file.name)


def is_allowed(client, request):
    bucket, _, key = request.partition("/")
    try:
        if key:
            client.get_object(Bucket=bucket, Key=key)
        else:
            client.list_objects_v2(Bucket=bucket, Prefix="anna/")
    except botocore.exceptions.ClientError as error:
        if error.response["Error"]["Code"] != "AccessDenied":
            raise
        return False
    return True


root = connect(URL.username, URL.password)
for request in REQUESTS:
    bucket, _, key = request.partition("/")
    if key:
        root.put_object(Bucket=bucket, Key=key)
    else:
        root.create_bucket(Bucket=bucket)

allow_all = make_statement("Allow", "Resource", "*")
set_policy([allow_all])
run_admin("user", "add", "old", "anna", SECRET)
run_admin("policy", "attach", "old", "recorded", "--user", "anna")
anna = connect("anna", SECRET)

policies = [[allow_all, allow_all | {"Effect": "Deny", "Condition": {"StringEquals": {"aws:userid": ["anna"]}}}]]
for patterns in RESOURCES:
    for field in ("Resource", "NotResource"):
        policies.append([make_statement("Allow", field, patterns)])
        policies.append([make_statement("Deny", field, patterns), allow_all])

print(*REQUESTS)
for statements in policies:
    set_policy(statements)
    answers = "".join("+" if is_allowed(anna, request) else "-" for request in REQUESTS)
    print(answers, json.dumps(statements, separators=(",", ":"))[1:-1])

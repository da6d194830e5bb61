"""boto3 with temporary credentials that a session policy confines to the bucket."""

import json
import pathlib

import boto3

from . import BUCKET

PACKAGE = "boto3"


def bucket():
    resources = [f"arn:aws:s3:::{BUCKET}", f"arn:aws:s3:::{BUCKET}/*"]
    policy = {"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": "s3:*", "Resource": resources}]}
    found = boto3.client("sts").assume_role(
        RoleArn="arn:aws:iam::000000000000:role/self", RoleSessionName="test", Policy=json.dumps(policy)
    )["Credentials"]
    session = boto3.Session(found["AccessKeyId"], found["SecretAccessKey"], found["SessionToken"])
    return session.resource("s3").Bucket(BUCKET)


def put(folder, prefix):
    b = bucket()
    for path in pathlib.Path(folder).rglob("*"):
        if path.is_file():
            b.upload_file(path, f"{prefix}/{path.relative_to(folder)}")


def names(b, prefix):
    return [o.key.removeprefix(prefix + "/") for o in b.objects.filter(Prefix=prefix + "/")]


def list(prefix):
    return names(bucket(), prefix)


def get(prefix, folder):
    b = bucket()
    for name in names(b, prefix):
        path = pathlib.Path(folder, name)
        path.parent.mkdir(parents=True, exist_ok=True)
        b.download_file(f"{prefix}/{name}", path)


def copy(source, target):
    b = bucket()
    for name in names(b, source):
        b.copy({"Bucket": BUCKET, "Key": f"{source}/{name}"}, f"{target}/{name}")


def delete(prefix):
    bucket().objects.filter(Prefix=prefix + "/").delete()


def move(source, target):
    copy(source, target)
    delete(source)

"""s3fs, the S3 filesystem of fsspec, which Dask, pandas and others use."""

import s3fs

from . import BUCKET

fs = s3fs.S3FileSystem()


def put(folder, prefix):
    fs.put(folder + "/", f"{BUCKET}/{prefix}/", recursive=True)


def list(prefix):
    return [path.removeprefix(f"{BUCKET}/{prefix}/") for path in fs.find(f"{BUCKET}/{prefix}")]


def get(prefix, folder):
    fs.get(f"{BUCKET}/{prefix}/", folder + "/", recursive=True)


def move(source, target):
    # Like fs.mv, but that fails for folders without an object, and for objects that represent folders.
    copy(source, target)
    delete(source)


def copy(source, target):
    fs.copy(f"{BUCKET}/{source}/", f"{BUCKET}/{target}/", recursive=True)


def delete(prefix):
    fs.rm(f"{BUCKET}/{prefix}", recursive=True)

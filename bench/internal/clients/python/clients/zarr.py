"""zarr: an array for each name, by s3fs."""

from urllib.parse import quote, unquote

import numpy
import zarr

from . import BUCKET, files, write
from .s3fs import copy, delete, move  # noqa: F401: zarr reads and writes


def group(prefix, mode):
    return zarr.open_group(f"s3://{BUCKET}/{prefix}", mode=mode)


def put(folder, prefix):
    arrays = group(prefix, "w")
    for name, path in files(folder).items():
        content = numpy.fromfile(path, "uint8")
        arrays.create_array(quote(name, ""), data=content, chunks=(max(1, len(content)),), compressors=None)


def list(prefix):
    return map(unquote, group(prefix, "r").array_keys())


def get(prefix, folder):
    for name, array in group(prefix, "r").arrays():
        write(folder, unquote(name), array[:].tobytes())

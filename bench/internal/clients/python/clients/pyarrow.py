"""pyarrow: a dataset of Parquet files, one for each name, by Arrow's own S3 filesystem (AWS's C++ SDK)."""

from pyarrow import dataset, fs

from . import BUCKET, ENDPOINT, REGION, table

s3 = fs.S3FileSystem(endpoint_override=ENDPOINT, region=REGION)
by_name = dataset.partitioning(table.SCHEMA.remove(1), flavor="hive")


def put(folder, prefix):
    rows = table.of(folder)
    dataset.write_dataset(rows, f"{BUCKET}/{prefix}", filesystem=s3, format="parquet", partitioning=by_name,
                          max_partitions=len(rows))


def read(prefix):
    return dataset.dataset(f"{BUCKET}/{prefix}", filesystem=s3, format="parquet", partitioning=by_name)


def list(prefix):
    return [dataset.get_partition_keys(f.partition_expression)["name"] for f in read(prefix).get_fragments()]


def get(prefix, folder):
    table.save(read(prefix).to_table(), folder)


def paths(folder):
    return [file.path for file in s3.get_file_info(fs.FileSelector(folder, recursive=True)) if file.is_file]


def each(function, source, target):
    for path in paths(f"{BUCKET}/{source}"):
        function(path, path.replace(f"{BUCKET}/{source}/", f"{BUCKET}/{target}/"))


def move(source, target):
    each(s3.move, source, target)
    delete(source)


def copy(source, target):
    each(s3.copy_file, source, target)


def delete(prefix):
    s3.delete_dir(f"{BUCKET}/{prefix}")

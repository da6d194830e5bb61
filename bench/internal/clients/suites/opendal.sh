# The behaviour tests of its Python binding; a crate of it has none.
sdist "$1"
bucket opendal
export OPENDAL_TEST=s3 OPENDAL_S3_BUCKET=opendal OPENDAL_S3_ENDPOINT=$AWS_ENDPOINT_URL OPENDAL_S3_REGION=$AWS_REGION
cd bindings/python && "$CACHE/suites/bin/pytest" -v -p no:cacheprovider tests

# Its tests start moto, which s3fs_moto.py replaces. The preparation before each test uses ACLs and a policy. It
# is changed here, so that only the tests that need these fail.
sdist "$1"
cp "$SOURCE/suites/s3fs_moto.py" moto.py && echo "import moto" >conftest.py
sed -i -e 's|^endpoint_uri = .*|endpoint_uri = os.environ["AWS_ENDPOINT_URL"]|' \
	-e 's|requests.post(f"{endpoint_uri}/moto-api/reset")|moto.reset()|' -e 's|, ACL="public-read")|)|' \
	-e 's/client.put_bucket_policy(/dict(/' s3fs/tests/*.py s3fs/tests/derived/*.py
"$CACHE/suites/bin/pytest" -v -p no:cacheprovider s3fs/tests

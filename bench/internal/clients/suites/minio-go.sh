# A program. Its JSON is converted to the output of go test. NA means that the server lacks the feature.
module "$1"
export SERVER_ENDPOINT=${AWS_ENDPOINT_URL#http://} ACCESS_KEY=$AWS_ACCESS_KEY_ID SECRET_KEY=$AWS_SECRET_ACCESS_KEY \
	ENABLE_HTTPS=0 ENABLE_KMS=0 MINT_MODE=full RUN_ON_FAIL=1
go run ./functional_tests.go |
	sed -E 's/.*"name":"minio-go: ([^"]*)".*"status":"(PASS|FAIL|NA)".*/--- \2: \1\n&/; s/^--- NA/--- FAIL/'

# Its own tests of Amazon S3: they send requests in their recording mode.
module "$1"
sed -i "s/us-west-1/$AWS_REGION/" blob/s3blob/s3blob_test.go
bucket go-cloud-testing-2
go test -v -run Conformance ./blob/s3blob -record

# -short leaves out a file of 5 GiB.
module "$1"
bucket distribution
export AWS_ACCESS_KEY=$AWS_ACCESS_KEY_ID AWS_SECRET_KEY=$AWS_SECRET_ACCESS_KEY S3_BUCKET=distribution \
	S3_ENCRYPT=false S3_SECURE=false S3_ACCELERATE=false AWS_S3_FORCE_PATH_STYLE=true REGION_ENDPOINT=$AWS_ENDPOINT_URL
go test -v -short -run TestS3 ./registry/storage/driver/s3-aws

#!/bin/sh
# Downloads an object with s5cmd cat. It is the set-up, the program and the check of a sweep of the command s3test.
set -eu
cd "$S3TEST_TMPDIR"
export S3_ENDPOINT_URL="$AWS_ENDPOINT_URL" # s5cmd reads this variable instead
case $1 in
set-up) seq 10000 >original && s5cmd cp original "s3://$S3TEST_BUCKET/numbers" ;;
run) s5cmd cat "s3://$S3TEST_BUCKET/numbers" >copy ;;
check) [ "$S3TEST_EXIT_CODE" != 0 ] || cmp original copy ;;
esac

# The test that all stores of Thanos pass, for S3 alone: its own program needs the clients of ten clouds.
module "$1"
export S3_ENDPOINT=${AWS_ENDPOINT_URL#http://} S3_ACCESS_KEY=$AWS_ACCESS_KEY_ID S3_SECRET_KEY=$AWS_SECRET_ACCESS_KEY \
	S3_INSECURE=true
cat >providers/s3/acceptance_test.go <<'END'
package s3

import (
	"os"
	"testing"

	"github.com/thanos-io/objstore"
)

func TestAcceptance(t *testing.T) {
	bucket, done, err := NewTestBucket(t, os.Getenv("AWS_REGION"))
	if err != nil {
		t.Fatal(err)
	}
	defer done()
	t.Run("bucket", func(t *testing.T) { objstore.AcceptanceTest(t, bucket) })
	t.Run("prefix", func(t *testing.T) { objstore.AcceptanceTest(t, objstore.NewPrefixedBucket(bucket, "some_prefix")) })
}
END
go test -v -run TestAcceptance ./providers/s3

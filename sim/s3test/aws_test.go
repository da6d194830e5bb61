package s3test

import (
	"strings"
	"testing"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
	"github.com/minio/minio-go/v7/pkg/encrypt"
)

// An application for Amazon S3 has its own region and credentials, and asks for encryption.
func TestApplicationForAWS(t *testing.T) {
	Run(t, Options{AccessKey: "testing", SecretKey: "secret"}, 1, func(t *testing.T, c *Cluster) {
		client, err := minio.New(Host, &minio.Options{
			Creds:     credentials.NewStaticV4("testing", "secret", ""),
			Region:    "eu-west-1",
			Transport: c.Transport(0),
		})
		must(t, err)
		must(t, client.MakeBucket(t.Context(), "reports", minio.MakeBucketOptions{Region: "eu-west-1"}))
		customerKey, err := encrypt.NewSSEC(make([]byte, 32))
		must(t, err)
		for _, encryption := range []encrypt.ServerSide{encrypt.NewSSE(), customerKey} {
			options := minio.PutObjectOptions{ServerSideEncryption: encryption}
			_, err := client.PutObject(t.Context(), "reports", "k", strings.NewReader("x"), 1, options)
			must(t, err)
		}
	})
	wantText(t, Options{AccessKey: "testing"}.validate(), "the secret must be")
}

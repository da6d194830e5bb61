package ledger

import (
	"context"
	"io"
	"net/http"
	"strings"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
)

// Store keeps a ledger in one S3 object.
type Store struct {
	client *minio.Client
	bucket string
}

// Open returns a store that sends its requests through the given transport.
func Open(host, bucket, accessKey, secretKey string, transport http.RoundTripper) (*Store, error) {
	client, err := minio.New(host, &minio.Options{
		Creds:     credentials.NewStaticV4(accessKey, secretKey, ""),
		Region:    "us-east-1",
		Transport: transport,
	})
	return &Store{client, bucket}, err
}

// Read returns the entries and their ETag, which is empty if there is no ledger yet.
func (s *Store) Read(ctx context.Context) (entries []string, etag string, err error) {
	body, info, _, err := minio.Core{Client: s.client}.GetObject(ctx, s.bucket, "ledger", minio.GetObjectOptions{})
	if minio.ToErrorResponse(err).Code == "NoSuchKey" {
		return nil, "", nil
	}
	if err != nil {
		return nil, "", err
	}
	defer body.Close()
	text, err := io.ReadAll(body)
	return strings.Fields(string(text)), info.ETag, err
}

// Replace writes the entries if the ledger still has the given ETag, and otherwise returns ErrConflict.
func (s *Store) Replace(ctx context.Context, entries []string, etag string) error {
	var options minio.PutObjectOptions
	if etag == "" {
		options.SetMatchETagExcept("*") // If-None-Match: *
	} else {
		options.SetMatchETag(etag) // If-Match
	}
	text := strings.NewReader(strings.Join(entries, "\n"))
	_, err := s.client.PutObject(ctx, s.bucket, "ledger", text, text.Size(), options)
	if minio.ToErrorResponse(err).Code == "PreconditionFailed" {
		return ErrConflict
	}
	return err
}

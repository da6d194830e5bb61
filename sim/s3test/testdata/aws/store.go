package ledger

import (
	"context"
	"errors"
	"io"
	"net/http"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/smithy-go"
)

// Store keeps a ledger in one S3 object.
type Store struct {
	client *s3.Client
	bucket string
}

// Open returns a store that sends its requests through the given transport.
func Open(host, bucket, accessKey, secretKey string, transport http.RoundTripper) (*Store, error) {
	client := s3.New(s3.Options{
		BaseEndpoint: aws.String("http://" + host),
		Region:       "us-east-1",
		HTTPClient:   &http.Client{Transport: transport},
		Credentials: aws.CredentialsProviderFunc(func(context.Context) (aws.Credentials, error) {
			return aws.Credentials{AccessKeyID: accessKey, SecretAccessKey: secretKey}, nil
		}),
	})
	return &Store{client, bucket}, nil
}

// Read returns the entries and their ETag, which is empty if there is no ledger yet.
func (s *Store) Read(ctx context.Context) (entries []string, etag string, err error) {
	object, err := s.client.GetObject(ctx, &s3.GetObjectInput{Bucket: &s.bucket, Key: aws.String("ledger")})
	if hasCode(err, "NoSuchKey") {
		return nil, "", nil
	}
	if err != nil {
		return nil, "", err
	}
	defer object.Body.Close()
	text, err := io.ReadAll(object.Body)
	return strings.Fields(string(text)), *object.ETag, err
}

// Replace writes the entries if the ledger still has the given ETag, and otherwise returns ErrConflict.
func (s *Store) Replace(ctx context.Context, entries []string, etag string) error {
	input := &s3.PutObjectInput{
		Bucket: &s.bucket,
		Key:    aws.String("ledger"),
		Body:   strings.NewReader(strings.Join(entries, "\n")),
	}
	if etag == "" {
		input.IfNoneMatch = aws.String("*")
	} else {
		input.IfMatch = &etag
	}
	_, err := s.client.PutObject(ctx, input)
	if hasCode(err, "PreconditionFailed") {
		return ErrConflict
	}
	return err
}

func hasCode(err error, code string) bool {
	failure, ok := errors.AsType[smithy.APIError](err)
	return ok && failure.ErrorCode() == code
}

package cli

import (
	"cmp"

	"granary/core/rt"
	s3client "granary/core/s3/client"
	"granary/prod/outbound"
	"granary/prod/sched"
)

// newS3Client returns an S3 client for a bucket. The endpoint and credentials come from the variables that
// granary env prints, or else from the --dev store in the data directory.
func (a *app) newS3Client(bucket string) (*s3client.Bucket, error) {
	b := &s3client.Bucket{Env: sched.New(rt.NodeID{}, sched.Options{}), HTTP: outbound.NewHTTPClient(), Name: bucket,
		Endpoint: a.getenv("AWS_ENDPOINT_URL"), Key: a.getenv("AWS_ACCESS_KEY_ID"),
		Secret: a.getenv("AWS_SECRET_ACCESS_KEY"),
		Region: cmp.Or(a.getenv("AWS_REGION"), a.getenv("AWS_DEFAULT_REGION"))}
	if b.Endpoint != "" && b.Key != "" && b.Secret != "" {
		return b, nil
	}
	dev, s, err := a.loadDevStore("AWS_ENDPOINT_URL")
	b.Endpoint, b.Region, b.Key, b.Secret = s.S3.Endpoint, s.S3.Region, dev.KeyID, dev.Secret
	return b, err
}

package cli

import (
	"cmp"

	"granary/core/rt"
	s3client "granary/core/s3/client"
	"granary/prod/outbound"
	"granary/prod/sched"
)

// s3 returns a client of a bucket. Endpoint and key come from the environment, as granary env prints them, or
// from the --dev store in the data folder.
func (a *app) s3(bucket string) (*s3client.Bucket, error) {
	b := &s3client.Bucket{Env: sched.New(rt.NodeID{}, sched.Options{}), HTTP: outbound.New(), Name: bucket,
		Endpoint: a.getenv("AWS_ENDPOINT_URL"), Key: a.getenv("AWS_ACCESS_KEY_ID"),
		Secret: a.getenv("AWS_SECRET_ACCESS_KEY"),
		Region: cmp.Or(a.getenv("AWS_REGION"), a.getenv("AWS_DEFAULT_REGION"))}
	if b.Endpoint != "" && b.Key != "" && b.Secret != "" {
		return b, nil
	}
	dev, s, err := a.devStore("AWS_ENDPOINT_URL")
	b.Endpoint, b.Region, b.Key, b.Secret = s.S3.Endpoint, s.S3.Region, dev.KeyID, dev.Secret
	return b, err
}

//go:build linux

package clients

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/minio/minio-go/v7/pkg/cors"
	"github.com/minio/minio-go/v7/pkg/lifecycle"
)

// checkSettings imports lifecycle rules, a public policy and CORS rules, as far as the source has them. The
// first two must wait for confirmation, and a further run must recognize all of them.
func (s *importSession) checkSettings(ctx context.Context) error {
	hasPolicy, hasCORS := s.peer != garagePeer.name, s.peer != minioPeer.name
	pending := "lifecycle"
	err := errors.Join(s.putEach(ctx, "k"), s.from.SetBucketLifecycle(ctx, s.bucket, &lifecycle.Configuration{
		Rules: []lifecycle.Rule{{
			ID:         "temporary",
			Status:     "Enabled",
			RuleFilter: lifecycle.Filter{Prefix: "tmp/"},
			Expiration: lifecycle.Expiration{Days: 30},
		}}}))
	if hasPolicy {
		pending += ",policy"
		err = errors.Join(err, s.from.SetBucketPolicy(ctx, s.bucket, `{"Version":"2012-10-17","Statement":[{
			"Effect":"Allow","Principal":"*","Action":"s3:GetObject","Resource":"arn:aws:s3:::`+s.bucket+`/*"}]}`))
	}
	if hasCORS {
		err = errors.Join(err, s.from.SetBucketCors(ctx, s.bucket, cors.NewConfig([]cors.Rule{{
			AllowedOrigin: []string{"https://example.org"},
			AllowedMethod: []string{"GET"},
		}})))
	}
	if err != nil {
		return err
	}
	check := func(confirmed bool) error {
		rules, _ := s.to.GetBucketLifecycle(ctx, s.bucket) // fails if there are none
		policy, policyErr := s.to.GetBucketPolicy(ctx, s.bucket)
		origins, corsErr := s.to.GetBucketCors(ctx, s.bucket)
		got := [3]bool{rules != nil && rules.Rules[0].Expiration.Days == 30 &&
			rules.Rules[0].RuleFilter.Prefix == "tmp/",
			strings.Contains(policy, "s3:GetObject"), origins != nil}
		if want := [3]bool{confirmed, confirmed && hasPolicy, hasCORS}; got != want {
			return fmt.Errorf("lifecycle rules, policy and CORS rules are present: %v, want %v", got, want)
		}
		return errors.Join(policyErr, corsErr)
	}
	return errors.Join(s.runImport(ctx, pending), check(false), s.runImport(ctx, "", "--apply-rules"), check(true),
		s.runImport(ctx, ""))
}

package e2e

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/lifecycle"

	"granary/bench/cluster"
)

const (
	// lifecycleDay is the shortened length of a day for lifecycle rules in the expiry scenario.
	lifecycleDay = 2 * time.Second
	// maxExpiryDelay is the maximum delay between the due date and the end of a retention period or the deletion of
	// an expired object.
	maxExpiryDelay = 30 * time.Second
)

// runExpiryScenario checks that a retention period ends and that an object expires on time. The node is new and is
// never restarted, like the node that receives a user's first locked backup.
func runExpiryScenario(ctx context.Context, s *testEnv) {
	s.printHeading("Retention and lifecycle expiration")
	var c *cluster.Cluster
	var core *minio.Core
	started := s.runStep("a --dev store starts with a short lifecycle day", func() (err error) {
		c, _, err = cluster.StartDev(ctx, cluster.Options{
			Binary: s.binary,
			Folder: filepath.Join(s.folder, "expiry"),
			Env:    []string{"GRANARY_DEV_LIFECYCLE_DAY=" + lifecycleDay.String()},
		})
		if err == nil {
			core, err = c.S3Client(0)
		}
		return err
	})
	if c != nil {
		defer c.Close()
	}
	if !started {
		return
	}
	s.runStep("a COMPLIANCE retention protects a version until its date, and then ends",
		func() error { return checkRetentionEnds(ctx, core.Client) })
	s.runStep("a lifecycle rule deletes an object at the announced time, and keeps others",
		func() error { return checkObjectExpires(ctx, core.Client) })
}

func checkRetentionEnds(ctx context.Context, client *minio.Client) error {
	const bucket, key = "locked", "backup"
	if err := client.MakeBucket(ctx, bucket, minio.MakeBucketOptions{ObjectLocking: true}); err != nil {
		return err
	}
	until := time.Now().Add(4 * time.Second).Truncate(time.Second)
	put, err := client.PutObject(ctx, bucket, key, strings.NewReader("data"), 4,
		minio.PutObjectOptions{Mode: minio.Compliance, RetainUntilDate: until, SendContentMd5: true})
	if err != nil {
		return err
	}
	return awaitDeletion(ctx, until, func() (bool, error) {
		err := client.RemoveObject(ctx, bucket, key, minio.RemoveObjectOptions{VersionID: put.VersionID})
		if minio.ToErrorResponse(err).Code == "AccessDenied" {
			return false, nil
		}
		return err == nil, err
	})
}

func checkObjectExpires(ctx context.Context, client *minio.Client) error {
	const (
		bucket   = "expiring"
		expiring = "log/today"
		kept     = "photo"
	)
	if err := client.MakeBucket(ctx, bucket, minio.MakeBucketOptions{}); err != nil {
		return err
	}
	rule := lifecycle.Rule{
		ID:         "logs",
		Status:     "Enabled",
		RuleFilter: lifecycle.Filter{Prefix: "log/"},
		Expiration: lifecycle.Expiration{Days: 1},
	}
	err := client.SetBucketLifecycle(ctx, bucket, &lifecycle.Configuration{Rules: []lifecycle.Rule{rule}})
	if err != nil {
		return err
	}
	began := time.Now()
	var put minio.UploadInfo
	for _, key := range []string{kept, expiring} {
		put, err = client.PutObject(ctx, bucket, key, strings.NewReader("data"), 4, minio.PutObjectOptions{})
		if err != nil {
			return err
		}
	}
	if at := put.Expiration; at.Before(began.Add(lifecycleDay)) || time.Until(at) > 2*lifecycleDay {
		return fmt.Errorf("x-amz-expiration of an object written at %v is %v", began, at)
	}
	err = awaitDeletion(ctx, put.Expiration, func() (bool, error) {
		_, err := client.StatObject(ctx, bucket, expiring, minio.StatObjectOptions{})
		if minio.ToErrorResponse(err).Code == "NoSuchKey" {
			return true, nil
		}
		return false, err
	})
	if err == nil {
		_, err = client.StatObject(ctx, bucket, kept, minio.StatObjectOptions{})
	}
	return err
}

// awaitDeletion polls until deleted reports true. It returns an error if that happens before date, or more
// than maxExpiryDelay after it.
func awaitDeletion(ctx context.Context, date time.Time, deleted func() (bool, error)) error {
	for ; ctx.Err() == nil; time.Sleep(200 * time.Millisecond) {
		gone, err := deleted()
		switch late := time.Since(date); {
		case err != nil:
			return err
		case gone && late < 0:
			return fmt.Errorf("deleted %v before its date", -late)
		case gone:
			return nil
		case late > maxExpiryDelay:
			return errors.New("not deleted " + maxExpiryDelay.String() + " after its date")
		}
	}
	return ctx.Err()
}

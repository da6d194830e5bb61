package e2e

import (
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/lifecycle"

	"granary/bench/internal/proctest"
)

const (
	// lifecycleDay is the shortened length of a day for lifecycle rules.
	lifecycleDay = 2 * time.Second
	// maxExpiryDelay is the maximum delay between the due date and the end of a retention period or the deletion of
	// an expired object.
	maxExpiryDelay = 30 * time.Second
)

// TestExpiry checks that a retention period ends and that an object expires on time. The node is new and is never
// restarted, like the node that receives a user's first locked backup.
func TestExpiry(test *testing.T) {
	t := proctest.StartParallel(test)
	c := t.StartDev(t.Options("GRANARY_DEV_LIFECYCLE_DAY=" + lifecycleDay.String()))
	client := t.Get(c.S3Client(0)).Client
	t.Run("retention", func(t *proctest.T) { checkRetentionEnds(t, client) })
	t.Run("lifecycle", func(t *proctest.T) { checkObjectExpires(t, client) })
}

func checkRetentionEnds(t *proctest.T, client *minio.Client) {
	const bucket, key = "locked", "backup"
	t.Must(client.MakeBucket(t.Context(), bucket, minio.MakeBucketOptions{ObjectLocking: true}))
	until := time.Now().Add(4 * time.Second).Truncate(time.Second)
	put := t.Get(client.PutObject(t.Context(), bucket, key, strings.NewReader("data"), 4,
		minio.PutObjectOptions{Mode: minio.Compliance, RetainUntilDate: until, SendContentMd5: true}))
	awaitDeletion(t, until, func() bool {
		err := client.RemoveObject(t.Context(), bucket, key, minio.RemoveObjectOptions{VersionID: put.VersionID})
		return !failedWith(t, err, "AccessDenied")
	})
}

func checkObjectExpires(t *proctest.T, client *minio.Client) {
	const (
		bucket   = "expiring"
		expiring = "log/today"
		kept     = "photo"
	)
	ctx := t.Context()
	t.Must(client.MakeBucket(ctx, bucket, minio.MakeBucketOptions{}))
	rule := lifecycle.Rule{
		ID:         "logs",
		Status:     "Enabled",
		RuleFilter: lifecycle.Filter{Prefix: "log/"},
		Expiration: lifecycle.Expiration{Days: 1},
	}
	t.Must(client.SetBucketLifecycle(ctx, bucket, &lifecycle.Configuration{Rules: []lifecycle.Rule{rule}}))

	began := time.Now()
	t.Get(client.PutObject(ctx, bucket, kept, strings.NewReader("data"), 4, minio.PutObjectOptions{}))
	put := t.Get(client.PutObject(ctx, bucket, expiring, strings.NewReader("data"), 4, minio.PutObjectOptions{}))
	if at := put.Expiration; at.Before(began.Add(lifecycleDay)) || time.Until(at) > 2*lifecycleDay {
		t.Fatalf("x-amz-expiration of an object written at %v is %v", began, at)
	}
	awaitDeletion(t, put.Expiration, func() bool {
		_, err := client.StatObject(ctx, bucket, expiring, minio.StatObjectOptions{})
		return failedWith(t, err, "NoSuchKey")
	})
	t.Get(client.StatObject(ctx, bucket, kept, minio.StatObjectOptions{}))
}

// failedWith reports whether err has an S3 error code. Any other error ends the test.
func failedWith(t *proctest.T, err error, code string) bool {
	t.Helper()
	if minio.ToErrorResponse(err).Code != code {
		t.Must(err)
	}
	return err != nil
}

// awaitDeletion polls until isDeleted reports true, which must be neither before date nor long after it.
func awaitDeletion(t *proctest.T, date time.Time, isDeleted func() bool) {
	for !isDeleted() {
		if time.Since(date) > maxExpiryDelay {
			t.Fatalf("not deleted %v after its date", maxExpiryDelay)
		}
		t.Sleep(200 * time.Millisecond)
	}
	if early := time.Until(date); early > 0 {
		t.Errorf("deleted %v before its date", early)
	}
}

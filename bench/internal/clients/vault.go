//go:build linux

package clients

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strconv"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/lifecycle"

	"granary/bench/internal/harness"
)

// objectLockTrial tests a backup client that writes to a bucket with object lock. An attacker with the
// client's access key then destroys everything that the key permits, and the client must still be able to
// restore every file.
type objectLockTrial struct {
	s3Client
	setsRetention bool // the client sets each object's retention; otherwise the bucket's default retention applies
}

// run creates a backup with the client, attacks it, and verifies the restore.
func (t *objectLockTrial) run(ctx context.Context, s *testEnv) (cells []string, err error) {
	denied := 0
	version, err := t.runOnCluster(ctx, s, func(w *clientSession, ctx context.Context) error {
		thief, err := w.createLockedBucket(ctx, t.setsRetention)
		if err != nil {
			return err
		}
		if _, err := w.runStep(ctx, "put", w.filesDir(), "a"); err != nil {
			return err
		}
		all, err := listVersions(ctx, thief)
		if err != nil {
			return err
		}
		at := newestModTime(all).Truncate(time.Second).Add(time.Second) // clients take whole seconds
		harness.Sleep(ctx, time.Until(at.Add(time.Second)))
		if denied, err = attackBucket(ctx, thief, all); err != nil {
			return err
		}
		fetched := filepath.Join(w.home, "fetched")
		if _, err := w.runStep(ctx, "recover", at.UTC().Format(time.RFC3339), "a", fetched); err != nil {
			return err
		}
		return w.checkDownloadedFiles(fetched)
	})
	return []string{version, t.settingsDoc, strconv.Itoa(denied)}, err
}

const lockedBucket = "vault"

// createLockedBucket creates a bucket with object lock and gives the session an access key with read and
// write permission on it. It returns a second S3 client with the same key, for the attacker.
func (s *clientSession) createLockedBucket(ctx context.Context, retains bool) (*minio.Core, error) {
	owner, err := s.store.S3Client(0)
	if err == nil {
		err = owner.MakeBucket(ctx, lockedBucket, minio.MakeBucketOptions{ObjectLocking: true})
	}
	if err == nil && !retains {
		mode := minio.Compliance
		days := uint(1)
		unit := minio.Days
		err = owner.SetObjectLockConfig(ctx, lockedBucket, &mode, &days, &unit)
	}
	if err != nil {
		return nil, err
	}
	node := s.store.Nodes[0]
	theirs := *s.store
	if theirs.Key, err = node.CreateKey(ctx, "backup"); err != nil {
		return nil, err
	}
	_, err = node.RunCommand(ctx, "bucket", "allow", lockedBucket, "--key", theirs.Key.ID, "--read", "--write")
	if err != nil {
		return nil, err
	}
	s.env = append(s.testEnv.clientEnv(&theirs), "BUCKET="+lockedBucket, "HOME="+s.home, "GRANARY="+s.binary)
	return theirs.S3Client(0)
}

// listVersions lists all object versions and delete markers in the locked bucket.
func listVersions(ctx context.Context, c *minio.Core) (all []minio.ObjectInfo, err error) {
	for o := range c.Client.ListObjects(ctx, lockedBucket, minio.ListObjectsOptions{
		Recursive:    true,
		WithVersions: true,
	}) {
		if o.Err != nil {
			return nil, o.Err
		}
		all = append(all, o)
	}
	return all, nil
}

// newestModTime returns the modification time of the newest version, according to the store's clock. That
// clock may be several seconds ahead after a node crash.
func newestModTime(all []minio.ObjectInfo) (at time.Time) {
	for _, o := range all {
		if o.LastModified.After(at) {
			at = o.LastModified
		}
	}
	return at
}

// attackBucket tries to permanently delete every version, and then overwrites and deletes its key. Every
// permanent deletion must be denied; it returns their number.
func attackBucket(ctx context.Context, c *minio.Core, all []minio.ObjectInfo) (denied int, err error) {
	for _, o := range all {
		if o.IsDeleteMarker {
			continue
		}
		err := c.RemoveObject(ctx, lockedBucket, o.Key, minio.RemoveObjectOptions{
			VersionID:        o.VersionID,
			GovernanceBypass: true,
		})
		if minio.ToErrorResponse(err).Code != minio.AccessDenied {
			return 0, fmt.Errorf("deletion of version %s of %q: %w, want AccessDenied", o.VersionID, o.Key, err)
		}
		_, overwritten := c.PutObject(ctx, lockedBucket, o.Key, nil, 0, "", "", minio.PutObjectOptions{})
		gone := c.RemoveObject(ctx, lockedBucket, o.Key, minio.RemoveObjectOptions{})
		if err := errors.Join(overwritten, gone); err != nil {
			return 0, err
		}
		denied++
	}
	return denied, checkSettingsProtected(ctx, c)
}

// checkSettingsProtected checks that the client's access key can neither delete the locked bucket nor change
// its default retention, versioning or lifecycle rules.
func checkSettingsProtected(ctx context.Context, c *minio.Core) error {
	rules := lifecycle.NewConfiguration()
	rules.Rules = []lifecycle.Rule{{
		ID:                          "all",
		Status:                      "Enabled",
		NoncurrentVersionExpiration: lifecycle.NoncurrentVersionExpiration{NoncurrentDays: 1},
	}}
	for what, err := range map[string]error{
		"the default retention": c.SetObjectLockConfig(ctx, lockedBucket, nil, nil, nil),
		"the versioning":        c.SuspendVersioning(ctx, lockedBucket),
		"the lifecycle rules":   c.SetBucketLifecycle(ctx, lockedBucket, rules),
		"the bucket":            c.RemoveBucket(ctx, lockedBucket),
	} {
		if err == nil {
			return fmt.Errorf("a key that may only read and write has changed %s", what)
		}
	}
	return nil
}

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
)

// vault is a client that stores backups in a bucket with object lock. Then somebody has its key and destroys
// all that the key may destroy. The client must get back every file.
type vault struct {
	client
	retains bool // the client sets the retention of each object; else the bucket does
}

// run attacks a client's backup.
func (v *vault) run(ctx context.Context, s *scene) (cells []string, err error) {
	denied := 0
	version, err := v.onThree(ctx, s, func(w *work, ctx context.Context) error {
		thief, err := w.lockedBucket(ctx, v.retains)
		if err != nil {
			return err
		}
		if _, err := w.step(ctx, "put", w.files(), "a"); err != nil {
			return err
		}
		all, err := versions(ctx, thief)
		if err != nil {
			return err
		}
		at := newest(all)
		wait(ctx, time.Until(at.Add(time.Second))) // times in S3 have whole seconds
		if denied, err = attack(ctx, thief, all); err != nil {
			return err
		}
		fetched := filepath.Join(w.home, "fetched")
		if _, err := w.step(ctx, "recover", at.UTC().Format(time.RFC3339), "a", fetched); err != nil {
			return err
		}
		return w.sameFiles(fetched)
	})
	return []string{version, v.setting, strconv.Itoa(denied)}, err
}

const vaultBucket = "vault"

// lockedBucket makes a bucket with object lock, and gives the client a key that may read and write there. It
// returns what else uses this key.
func (w *work) lockedBucket(ctx context.Context, retains bool) (*minio.Core, error) {
	owner, err := w.store.Client(0)
	if err == nil {
		err = owner.MakeBucket(ctx, vaultBucket, minio.MakeBucketOptions{ObjectLocking: true})
	}
	if mode, days, unit := minio.Compliance, uint(1), minio.Days; err == nil && !retains {
		err = owner.SetObjectLockConfig(ctx, vaultBucket, &mode, &days, &unit)
	}
	if err != nil {
		return nil, err
	}
	node := w.store.Nodes[0]
	theirs := *w.store
	if theirs.Key, err = node.CreateKey(ctx, "backup"); err != nil {
		return nil, err
	}
	_, err = node.Run(ctx, "bucket", "allow", vaultBucket, "--key", theirs.Key.ID, "--read", "--write")
	if err != nil {
		return nil, err
	}
	w.env = append(w.scene.env(&theirs), "BUCKET="+vaultBucket, "HOME="+w.home, "GRANARY="+w.binary)
	return theirs.Client(0)
}

// versions lists all versions and delete markers.
func versions(ctx context.Context, c *minio.Core) (all []minio.ObjectInfo, err error) {
	for o := range c.Client.ListObjects(ctx, vaultBucket, minio.ListObjectsOptions{Recursive: true,
		WithVersions: true}) {
		if o.Err != nil {
			return nil, o.Err
		}
		all = append(all, o)
	}
	return all, nil
}

// newest returns the time of the newest version, by the clock of the store. That may be some seconds ahead
// after the crash of a node.
func newest(all []minio.ObjectInfo) (at time.Time) {
	for _, o := range all {
		if o.LastModified.After(at) {
			at = o.LastModified
		}
	}
	return at
}

// attack deletes and overwrites all that a key can reach. It returns how many versions it could not delete:
// all that there were.
func attack(ctx context.Context, c *minio.Core, all []minio.ObjectInfo) (denied int, err error) {
	for _, o := range all {
		if o.IsDeleteMarker {
			continue
		}
		err := c.RemoveObject(ctx, vaultBucket, o.Key, minio.RemoveObjectOptions{VersionID: o.VersionID,
			GovernanceBypass: true})
		if minio.ToErrorResponse(err).Code != minio.AccessDenied {
			return 0, fmt.Errorf("deletion of version %s of %q: %w, want AccessDenied", o.VersionID, o.Key,
				err)
		}
		_, overwritten := c.PutObject(ctx, vaultBucket, o.Key, nil, 0, "", "", minio.PutObjectOptions{})
		gone := c.RemoveObject(ctx, vaultBucket, o.Key, minio.RemoveObjectOptions{})
		if err := errors.Join(overwritten, gone); err != nil {
			return 0, err
		}
		denied++
	}
	return denied, settingsHold(ctx, c)
}

// settingsHold checks that a key cannot change the settings that protect the bucket.
func settingsHold(ctx context.Context, c *minio.Core) error {
	rules := lifecycle.NewConfiguration()
	rules.Rules = []lifecycle.Rule{{ID: "all", Status: "Enabled",
		NoncurrentVersionExpiration: lifecycle.NoncurrentVersionExpiration{NoncurrentDays: 1}}}
	for what, err := range map[string]error{
		"the default retention": c.SetObjectLockConfig(ctx, vaultBucket, nil, nil, nil),
		"the versioning":        c.SuspendVersioning(ctx, vaultBucket),
		"the lifecycle rules":   c.SetBucketLifecycle(ctx, vaultBucket, rules),
		"the bucket":            c.RemoveBucket(ctx, vaultBucket),
	} {
		if err == nil {
			return fmt.Errorf("a key that may only read and write has changed %s", what)
		}
	}
	return nil
}

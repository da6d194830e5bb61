package importer

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	s3client "granary/core/s3/client"
)

// errVersioningChange marks the failure to give the destination the status that a copy needs. It concerns the whole
// bucket, so it is no reason to pass over a version.
var errVersioningChange = errors.New("change the versioning state")

// nullVersionCopier coordinates the copies from a source whose versioning is suspended. There, the next write or
// deletion of a key destroys its null version, so the copy of a current null version must be null too. S3 creates one
// only while versioning is suspended, and any other version only while it is enabled.
//
// Its methods accept a nil receiver, which stands for an import that gives all copies the same status.
type nullVersionCopier struct {
	// isDeferring is set while the current null versions are left to a pass of their own. That only saves changing
	// the status for each key.
	isDeferring atomic.Bool

	mu     sync.Mutex     // guards BucketTask.versioningSent during a pass, and the start of each copy
	copies sync.WaitGroup // the copies in progress, which rely on that status
}

// isNullVersion reports whether v is a null version. In a response to HEAD, some stores give it no ID at all.
func isNullVersion(v *s3client.Version) bool { return v.VersionId == nullVersion || v.VersionId == "" }

// avoidSuspension leaves a destination without versioning if all copies from a suspended source would be null
// versions. Writes and deletions then have the same effect as in the source.
func (t *BucketTask) avoidSuspension(ctx context.Context) error {
	if t.versioning != s3client.VersioningSuspended || t.locks {
		return nil
	}
	if t.versions {
		for v, err := range t.From.ListObjects(ctx, true) {
			if err != nil {
				return err
			}
			if !isNullVersion(&v) {
				return nil
			}
		}
	}
	t.versions, t.staysUnversioned = false, true
	t.report.addNote("versioning is suspended in the source, and stays off here, where no old versions are to be kept")
	return nil
}

// keepsCurrentNull reports whether the copy of a key's current version must be a null version.
func (c *nullVersionCopier) keepsCurrentNull(p keyVersions) bool {
	return c != nil && len(p.from) > 0 && isNullVersion(&p.from[len(p.from)-1])
}

// observePlan defers the null versions if a plan has any other version to copy.
func (c *nullVersionCopier) observePlan(p keyVersions, plan keyPlan) {
	withID := len(plan.missing)
	if c.keepsCurrentNull(p) {
		withID--
	}
	if c != nil && withID > 0 {
		c.isDeferring.Store(true)
	}
}

// holdVersioning gives the destination the status that makes a copy a null version, or one with an ID, and keeps that
// status until release is called. Before it changes the status, it waits for the copies in progress.
func (t *BucketTask) holdVersioning(ctx context.Context, forNull bool) (release func(), err error) {
	c := t.nulls
	if c == nil {
		return func() {}, nil
	}
	want := s3client.VersioningEnabled
	if forNull {
		want = s3client.VersioningSuspended
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	if t.versioningSent != want {
		c.copies.Wait()
		if err := t.setVersioning(ctx, t.versioningSent, want); err != nil {
			return nil, fmt.Errorf("%w to %s: %w", errVersioningChange, want, err)
		}
	}
	c.copies.Add(1)
	return c.copies.Done, nil
}

// copyDeferredNullVersions copies the null versions that the first pass over a task has deferred. That pass has
// already read the existing copies back. task has one element.
func (i *Importer) copyDeferredNullVersions(ctx context.Context, task []BucketTask) error {
	if c := task[0].nulls; c == nil || !c.isDeferring.Swap(false) {
		return nil
	}
	return i.forEachKey(ctx, task, func(ctx context.Context, m *BucketTask, p keyVersions) error {
		if !m.nulls.keepsCurrentNull(p) {
			return nil
		}
		return i.copyKey(ctx, m, p)
	})
}

package object

import (
	"context"

	"granary/core/rt"
	"granary/core/store/block"
)

// failedUploadsMax is the number of failed uploads whose references a node releases concurrently.
const failedUploadsMax = 1024

// failedUploadReleaser releases the block references of uploads that never sent a commit.
type failedUploadReleaser struct {
	env    rt.Env
	group  *rt.Group
	blocks *block.Store
	slots  *rt.Semaphore // one for each release in progress
}

// releaseReferences releases the references of an upload that never sent a commit, in the background. It
// bypasses the release queue, which can be long after a mass deletion. The orphan scan finds the references that
// it cannot release.
func (f *failedUploadReleaser) releaseReferences(refs []block.RefID) {
	if len(refs) == 0 {
		return
	}
	const postponed = "the blocks of a failed upload are left to the references job"
	if !f.slots.TryAcquire(1) {
		f.env.Info(postponed, "err", "too many uploads have failed")
		return
	}
	f.group.Go("release failed upload", func(ctx context.Context) error {
		defer f.slots.Release(1)
		if err := f.blocks.DeleteReferences(ctx, refs); err != nil {
			f.env.Info(postponed, "err", err)
			return nil
		}
		f.env.Sometimes("a failed upload was released", true)
		return nil
	})
}

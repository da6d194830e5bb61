package object

import (
	"context"

	"granary/core/store/block"
)

// failedUploadsMax is the number of failed uploads whose references a node releases concurrently.
const failedUploadsMax = 1024

// releaseReferences releases the references of an upload that never sent a commit, in the background. It
// bypasses the release queue, which can be long after a mass deletion. The orphan scan finds the references that
// it cannot release.
func (s *sharedState) releaseReferences(refs []block.RefID) {
	if len(refs) == 0 {
		return
	}
	const postponed = "the blocks of a failed upload are left to the references job"
	if !s.releaseSlots.TryAcquire(1) {
		s.env.Info(postponed, "err", "too many uploads have failed")
		return
	}
	s.group.Go("release failed upload", func(ctx context.Context) error {
		defer s.releaseSlots.Release(1)
		if err := s.blocks.DeleteReferences(ctx, refs); err != nil {
			s.env.Info(postponed, "err", err)
			return nil
		}
		s.env.Sometimes("a failed upload was released", true)
		return nil
	})
}

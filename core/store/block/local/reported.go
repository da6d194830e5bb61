package local

import (
	"context"
	"errors"
	"slices"

	"granary/core/lib/limit"
)

// reportedMax limits the number of blocks that have been reported as corrupt and not yet checked.
const reportedMax = 256

// ReportCorruption queues a check of a block. If reportedMax other checks are already queued, it requests a scrub of
// all blocks instead.
func (s *Store) ReportCorruption(h Hash) {
	s.queueReport(h)
	s.Jobs.Scrub.Wake()
}

func (s *Store) queueReport(h Hash) {
	s.lock.Lock()
	defer s.lock.Unlock()
	switch {
	case slices.Contains(s.reported, h):
	case len(s.reported) < reportedMax:
		s.reported = append(s.reported, h)
	default:
		s.reportsOverflowed = true
	}
}

// HasReports reports whether CheckReported has any work.
func (fs *FileScrubber) HasReports() bool {
	fs.s.lock.Lock()
	defer fs.s.lock.Unlock()
	return len(fs.s.reported) > 0
}

// CheckReported verifies the blocks that readers have reported as damaged, and queues their repair if necessary. It
// returns false if any report since the last call has been dropped, in which case only a scrub can find the block.
func (fs *FileScrubber) CheckReported(ctx context.Context) (complete bool, err error) {
	s := fs.s
	s.lock.Lock()
	reported, overflowed := s.reported, s.reportsOverflowed
	s.reported, s.reportsOverflowed = nil, false
	s.lock.Unlock()

	complete = !overflowed
	for _, h := range reported {
		switch failed := s.Reconcile(ctx, h); {
		case errors.Is(failed, limit.ErrOverloaded), errors.Is(failed, errUnverifiable):
			s.queueReport(h)
			err = failed
		case failed != nil:
			// The error may be permanent, and retrying it would then keep the scrub from ever running.
			complete, err = false, failed
		}
	}
	return complete, err
}

package local

import (
	"context"
	"slices"
)

// reportedMax limits the number of blocks that have been reported as corrupt and not yet checked.
const reportedMax = 256

// ReportCorruption queues a check of a block. If reportedMax other checks are already queued, it requests a scrub of
// all blocks instead.
func (s *Store) ReportCorruption(h Hash) {
	s.lock.Lock()
	switch {
	case slices.Contains(s.reported, h):
	case len(s.reported) < reportedMax:
		s.reported = append(s.reported, h)
	default:
		s.reportsOverflowed = true
	}
	s.lock.Unlock()
	s.Jobs.Scrub.Wake()
}

// HasReports reports whether CheckReported has any work.
func (c *FileScrubber) HasReports() bool {
	c.s.lock.Lock()
	defer c.s.lock.Unlock()
	return len(c.s.reported) > 0
}

// CheckReported verifies the blocks that readers have reported as damaged, and queues their repair if necessary. It
// returns false if any report since the last call has gone unchecked, in which case only a scrub can find the block.
func (c *FileScrubber) CheckReported(ctx context.Context) (complete bool, err error) {
	s := c.s
	s.lock.Lock()
	reported, overflowed := s.reported, s.reportsOverflowed
	s.reported, s.reportsOverflowed = nil, false
	s.lock.Unlock()

	for _, h := range reported {
		if failed := s.Reconcile(ctx, h); failed != nil {
			err = failed
		}
	}
	return !overflowed && err == nil, err
}

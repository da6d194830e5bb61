package health

import (
	"context"
	"fmt"
	"time"

	"granary/core/store/table/replica"
)

// guestSpaceTTL is how long uploads of guests are counted against one survey of the free space.
const guestSpaceTTL = 5 * time.Second

// AdmitGuestBytes counts bytes that have arrived from the guest of a share link. It returns an error that wraps
// replica.ErrFull if they, and as many more as are expected, would fill any node beyond WarnPercent. The rest of the
// space is kept for the cluster's own users, whatever the quotas allow.
//
// Cost: that of Survey, once in guestSpaceTTL.
func (m *Monitor) AdmitGuestBytes(ctx context.Context, arrived, expected int64) error {
	if int64(m.Env.Now()) >= m.guestSpaceUntil.Load() {
		survey, err := m.Survey(ctx)
		if err != nil {
			return err
		}
		m.guestSpace.Store(survey.Space().freeForGuests())
		m.guestSpaceUntil.Store(int64(m.Env.Now() + guestSpaceTTL))
	}
	if m.guestSpace.Add(-arrived) < expected {
		return fmt.Errorf("%w: guests may fill no node beyond %d %%", replica.ErrFull, WarnPercent)
	}
	return nil
}

// freeForGuests returns the part of Free that leaves every node below WarnPercent.
func (s *ClusterSpace) freeForGuests() int64 {
	var percent int64
	for _, n := range s.Nodes {
		percent = max(percent, int64(n.Percent))
	}
	if s.Estimated { // the fullest node may be one that has not reported
		percent = max(percent, 100-mulDiv(s.Free, 100, max(1, s.Usable)))
	}
	return mulDiv(s.Free, max(0, WarnPercent-percent), max(1, 100-percent))
}

package integration

import (
	"testing"
	"time"

	"granary/core/mail"
)

// A backup that is made after the clock was set back is not pruned as the oldest.
func TestBackupAfterClockWasSetBack(t *testing.T) {
	playWithMutants(t, func(s *scene) {
		archive := memoryArchive{}
		backUp := func(offset time.Duration) time.Time {
			s.Env.SetWallOffset(offset)
			user := onlyResult(s.newServer().BackUp(s.ctx, archive, 1))
			return must(mail.ListSnapshots(s.ctx, archive, user.Bucket))[0]
		}
		first := backUp(10 * time.Minute)
		s.want("the second snapshot was kept", backUp(0).After(first), true)
	})
}

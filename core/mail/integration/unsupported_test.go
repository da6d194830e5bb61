package integration

import (
	"testing"

	"granary/core/mail"
)

// A log record with an unknown format is not skipped, so no checkpoint or garbage collection can lose its effect.
// Deliveries continue.
func TestUnsupportedRecords(t *testing.T) {
	play(t, func(s *scene) {
		a := s.login(0)
		inbox := s.open(a, "INBOX")
		defer inbox.Close()
		check(mail.WriteNewerRecordsForTest(s.ctx, a))
		_, err := inbox.Sync(s.ctx)
		s.refused("replay", err, mail.ErrUnsupported)
		s.refused("checkpoint", mail.CheckpointForTest(s.ctx, inbox), mail.ErrUnsupported)
		s.refused("garbage collection", a.CollectGarbage(s.ctx), mail.ErrUnsupported)
		s.want("receipt kept", must(mail.NewerReceiptSurvivesForTest(s.ctx, a)), true)
		check(s.deliver(s.Stores[1], "hello"))
	})
}

package mail_test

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
		check(a.WriteNewerRecords(s.ctx))
		_, err := inbox.Sync(s.ctx)
		s.refused("replay", err, mail.ErrUnsupported)
		s.refused("checkpoint", inbox.Checkpoint(s.ctx), mail.ErrUnsupported)
		s.refused("garbage collection", a.Sweep(s.ctx), mail.ErrUnsupported)
		s.want("receipt kept", must(a.NewerReceiptSurvives(s.ctx)), true)
		check(s.deliver(s.Stores[1], "hello"))
	})
}

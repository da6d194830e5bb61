package messages

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/core/mail"
	"granary/core/mail/mime"
	"granary/sim/check"
	"granary/sim/world"
)

// TestCheckersDetectDamage checks the checkers that examine the store instead of the history. It changes the
// store behind the workload's back, as a defect would, and expects each of them to report that.
func TestCheckersDetectDamage(t *testing.T) {
	w, err := world.New(world.ThreeZoneOptions(1, 2*time.Millisecond))
	if err != nil {
		t.Fatal(err)
	}
	defer w.Close()
	if err := w.FormCluster(); err != nil {
		t.Fatal(err)
	}
	steps := []Step{{Kind: Password}}
	for id := 1; id <= 12; id++ {
		steps = append(steps, Step{ID: id, Kind: File})
	}
	r, err := Start(Config{World: w, Steps: steps, History: &check.MailHistory{}})
	if err != nil {
		t.Fatal(err)
	}
	if err := r.RunDay(0); err != nil || len(r.violations) > 0 {
		t.Fatalf("without damage: %v, %v", err, r.violations)
	}
	err = w.Do(phaseTimeout, func(context.Context) error {
		return r.callServer(newClient("intruder"), r.serverAt(0), phaseTimeout, func(s *session) error {
			if err := errors.Join(s.login(), s.verifyHousehold()); err != nil || len(r.violations) > 0 {
				t.Errorf("without damage: %v, %v", err, r.violations)
			}
			return errors.Join(s.repeatVacationReplies(steps[1:]), s.undoPasswordChange(), s.deletePartnersMail(),
				s.saveWrongFilter())
		})
	})
	violations, verifyErr := r.Verify()
	if err := errors.Join(err, verifyErr); err != nil {
		t.Fatal(err)
	}
	for text, kind := range map[string]check.ViolationKind{
		"is not due":         check.MailReplied,
		"already replaced":   check.MailPassword,
		"work at the end":    check.MailPassword,
		"lacks text":         check.MailLost,
		"has a wrong filter": check.MailUnreadable,
	} {
		if !slices.ContainsFunc(violations, func(v check.Violation) bool {
			return v.Kind == kind && strings.Contains(v.Text, text)
		}) {
			t.Errorf("no violation %q with the text %q in %v", kind, text, violations)
		}
	}
}

// repeatVacationReplies changes the reply, which invalidates its receipts, and repeats the deliveries.
func (s *session) repeatVacationReplies(steps []Step) error {
	err := s.account.SetVacation(s.ctx, mail.Vacation{Text: "still away"})
	for _, step := range steps {
		err = errors.Join(err, s.executeStep(step))
	}
	return err
}

// undoPasswordChange brings back the first main password, before and after another change.
func (s *session) undoPasswordChange() error {
	return errors.Join(s.account.SetPassword(s.ctx, mail.MainPassword, firstPassword), s.changePassword(Step{ID: 13}),
		s.account.SetPassword(s.ctx, mail.MainPassword, firstPassword))
}

// deletePartnersMail removes the messages that the second user received through the shared alias.
func (s *session) deletePartnersMail() error {
	partner, err := s.server.Login(s.ctx, partnerAddress, world.MailPassword)
	if err != nil {
		return err
	}
	defer partner.Close()
	return errors.Join(partner.RenameMailbox(s.ctx, mail.Inbox, "Old"), partner.DeleteMailbox(s.ctx, "Old"),
		partner.DeleteMailbox(s.ctx, "Junk"))
}

// saveWrongFilter indexes the first message in INBOX under another text.
func (s *session) saveWrongFilter() error {
	v, _, err := s.fetchView(mail.Inbox, false)
	if err != nil {
		return err
	}
	m, text := v.Messages.At(0), []byte("\r\nanother text")
	index := s.box.LoadIndex(s.ctx, []*mail.Message{m})
	index.Add(m, &mail.Summary{Root: mime.Parse(text)}, text)
	index.Save(s.ctx)
	return nil
}

package messages

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"

	"granary/core/mail"
	"granary/sim/check"
	"granary/sim/world"
)

// A second user shares an alias with the workload's user, who also has the catch-all.
const (
	partnerAddress = "bob@example.org"
	sharedAlias    = "family@example.org"
	firstPassword  = "first " + plaintextMarker
)

// topics are the values of the header field that rules match. A message has topic k if its size is
// firstTopicStride+k strides.
var topics = []string{"school", "club", check.MailTopicSpam}

const firstTopicStride = 2

// topicFields returns the additional header fields of the message with the given size.
func topicFields(text int) string {
	k := text/textStride - firstTopicStride
	switch {
	case k < 0 || k >= len(topics):
		return ""
	case topics[k] == check.MailTopicSpam:
		return "X-Spam: Yes\r\n"
	}
	return "To: " + world.MailAddress + "\r\nX-Topic: " + topics[k] + "\r\n"
}

// household records what the File and Password steps have done.
type household struct {
	enabled   bool
	shared    []int           // acknowledged deliveries to sharedAlias
	replied   map[[2]int]bool // vacation replies, by day and sender
	passwords []string        // every attempted main password, oldest first
	replaced  map[string]bool // main passwords whose replacement was acknowledged
}

// setUpHousehold adds the aliases and a vacation reply, if the run has steps that use them. The clients'
// password becomes a device password, so that it must survive all changes of the main password.
func (s *session) setUpHousehold() error {
	if !slices.ContainsFunc(s.Steps, func(step Step) bool { return step.Kind == File || step.Kind == Password }) {
		return nil
	}
	s.household = household{
		enabled:   true,
		replied:   map[[2]int]bool{},
		passwords: []string{firstPassword},
		replaced:  map[string]bool{},
	}
	_, err := s.server.AddUser(s.ctx, partnerAddress, world.MailPassword, 0)
	return errors.Join(err, s.server.AddAlias(s.ctx, world.MailAddress, sharedAlias),
		s.server.AddAlias(s.ctx, partnerAddress, sharedAlias),
		s.server.AddAlias(s.ctx, world.MailAddress, "*@example.org"),
		s.account.SetVacation(s.ctx, mail.Vacation{Text: "away"}),
		s.account.SetPassword(s.ctx, "clients", world.MailPassword),
		s.account.SetPassword(s.ctx, mail.MainPassword, firstPassword))
}

// deliverWithTopic delivers a message that rules may file, and claims the vacation reply to it.
func (s *session) deliverWithTopic(r *rand.Rand, step Step) error {
	k, sender := r.IntN(len(topics)), r.IntN(2)
	address := []string{world.MailAddress, world.MailAddress, sharedAlias, "anyone@example.org"}[r.IntN(4)]
	text := textMin + step.ID*textsPerStep + (firstTopicStride+k)*textStride
	op := s.beginOp(s.newOp(check.MailAdd, mail.MailboxInfo{}), mail.Message{Size: uint32(text)})
	op.Topic = topics[k]
	to, err := s.server.Recipient(s.ctx, address)
	if err == nil {
		err = s.endOp(op, to.Deliver(s.ctx, messageContent(text)))
	}
	if err != nil {
		return err
	} else if address == sharedAlias {
		s.household.shared = append(s.household.shared, text)
	}
	reply, err := to.ClaimVacationReply(s.ctx, fmt.Sprint("friend", sender, "@example.net"), messageContent(text))
	if key := [2]int{step.Day, sender}; reply != nil {
		if s.household.replied[key] || op.Topic == check.MailTopicSpam || address != world.MailAddress {
			s.addViolation(check.MailReplied, "", "step %d: a vacation reply to %s is not due", step.ID, reply.To)
		}
		s.household.replied[key] = true
	}
	return err
}

// addRule adds a rule that files a topic in the step's mailbox.
func (s *session) addRule(r *rand.Rand, step Step) error {
	boxes, err := s.listMailboxes()
	i := slices.IndexFunc(boxes, func(b mail.MailboxInfo) bool { return b.Name == step.Box })
	if err != nil || i < 0 {
		return err
	}
	op := s.beginOp(s.newOp(check.MailRule, boxes[i]))
	op.Topic = topics[r.IntN(len(topics)-1)]
	return s.endOp(op, s.account.AddRule(s.ctx, mail.Rule{Field: "X-Topic", Contains: op.Topic, Mailbox: boxes[i].ID}))
}

// changePassword logs in with the newest main password that works, and replaces it.
func (s *session) changePassword(step Step) error {
	h := &s.household
	for _, current := range slices.Backward(h.passwords) {
		a, err := s.server.Login(s.ctx, world.MailAddress, current)
		if errors.Is(err, mail.ErrPassword) {
			continue
		} else if err != nil {
			return err
		}
		next := fmt.Sprint(plaintextMarker, step.ID)
		h.passwords = append(h.passwords, next)
		err = a.ChangePassword(s.ctx, current, next)
		if a.Close(); errors.Is(err, mail.ErrPassword) { // another client was first
			return nil
		} else if err == nil && h.replaced[current] {
			s.addViolation(check.MailPassword, "", "step %d replaced a password that was already replaced", step.ID)
		}
		h.replaced[current] = h.replaced[current] || err == nil
		return err
	}
	return nil
}

// verifyHousehold checks that exactly one main password works, which no acknowledged change replaced, and
// that the second user has every message that the shared alias acknowledged.
func (s *session) verifyHousehold() error {
	var valid []string
	for _, password := range s.household.passwords {
		if a, err := s.server.Login(s.ctx, world.MailAddress, password); err == nil {
			a.Close()
			valid = append(valid, password)
		} else if !errors.Is(err, mail.ErrPassword) {
			return err
		}
	}
	if len(valid) != 1 || s.household.replaced[valid[0]] {
		s.addViolation(check.MailPassword, "", "the main passwords %q work at the end", valid)
	}
	partner, err := s.server.Login(s.ctx, partnerAddress, world.MailPassword)
	if err != nil {
		return err
	}
	defer partner.Close()
	boxes, err := partner.Mailboxes(s.ctx)
	if err != nil {
		return err
	}
	views, err := partner.SyncMailboxes(s.ctx, boxes)
	if err != nil {
		return err
	}
	for _, text := range s.household.shared {
		if !slices.ContainsFunc(views, func(v *mail.View) bool {
			return slices.ContainsFunc(v.Messages.Slice(), func(m mail.Message) bool { return int(m.Size) == text })
		}) {
			s.addViolation(check.MailLost, sharedAlias, "%s lacks text %d", partnerAddress, text)
		}
	}
	return nil
}

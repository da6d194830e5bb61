package messages

import (
	"bytes"
	"fmt"

	"granary/core/mail"
	"granary/core/mail/mime"
	"granary/sim/check"
)

// verifyIndex checks that a search through the index of the selected mailbox finds what a full scan finds: the
// filter of each message must be that of its content, and must pass the message's subject. Like a search, it
// adds the missing filters.
func (s *session) verifyIndex(list []mail.Message) {
	var messages []*mail.Message
	for i := range list {
		messages = append(messages, &list[i])
	}
	index := s.box.LoadIndex(s.ctx, messages)
	for _, m := range list {
		text := messageContent(int(m.Size))
		root := mime.Parse(text)
		subject := mime.FoldForSearch(fmt.Sprint(plaintextMarker, " ", m.Size))
		if f := index.Filter(&m); f == nil {
			index.Add(&m, &mail.Summary{Root: root}, text)
		} else if f.Excludes(subject) || !bytes.Equal(f, mime.NewTextFilter(text, root)) {
			s.addViolation(check.MailUnreadable, s.info.Name, "UID %d has a wrong filter in the search index", m.UID)
		}
	}
	index.Save(s.ctx)
	s.verifyHeaderKeys(list)
}

// verifyHeaderKeys checks that the header keys of each message are those of its content.
func (s *session) verifyHeaderKeys(list []mail.Message) {
	for _, m := range list {
		keys, err := s.box.HeaderKeys(s.ctx, []*mail.Message{&m})
		isGone := err == nil && keys[0] == ""
		if err != nil || isGone { // verifyContent judges whether the message should be readable
			return
		}
		if keys[0] != mime.NewHeaderKeys(messageContent(int(m.Size)), true) {
			s.addViolation(check.MailUnreadable, s.info.Name, "UID %d has wrong header keys", m.UID)
		}
	}
}

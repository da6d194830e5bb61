package imap

import (
	"bytes"
	"fmt"

	"granary/core/mail"
)

// appendMax is how many messages one APPEND may have (RFC 3502).
const appendMax = 1000

// message reads the flags, the date and the bytes of a new message.
func (p *parser) message() (m mail.NewMessage) {
	if p.at(" (") {
		m.Flags = p.space().flags()
	}
	if p.at(` "`) {
		m.Date = p.space().time(dateTimeLayout)
	}
	wrapped := p.space().accept("UTF8 (") // RFC 6855
	binary := p.accept("~")
	if m.Bytes = p.literal(); wrapped {
		p.expect(")")
	}
	switch {
	case len(m.Bytes) == 0:
		p.refuse(no("", "The message is empty."))
	case binary && bytes.IndexByte(m.Bytes, 0) >= 0:
		p.refuse(no("UNKNOWN-CTE", "Binary parts are not stored. Encode them as base64."))
	case !binary || wrapped: // In a binary part LF is data.
		m.Bytes = withCRLF(m.Bytes)
	}
	return m
}

// withCRLF returns a message in which all lines end with CRLF, as clients expect when they fetch it.
func withCRLF(message []byte) []byte {
	bare := bytes.Count(message, []byte("\n")) - bytes.Count(message, []byte("\r\n"))
	if bare == 0 {
		return message
	}
	out := make([]byte, 0, len(message)+bare)
	for i, c := range message {
		if c == '\n' && (i == 0 || message[i-1] != '\r') {
			out = append(out, '\r')
		}
		out = append(out, c)
	}
	return out
}

func parseAppend(p *parser) action {
	name := p.space().mailbox()
	list := []mail.NewMessage{p.message()}
	for len(p.rest) > 1 {
		if list = append(list, p.message()); len(list) > appendMax {
			p.refuse(no("LIMIT", fmt.Sprintf("A command may have %d messages.", appendMax)))
		}
	}
	return func(s *session) (err error) {
		s.command.code, err = s.append(name, list...)
		return err
	}
}

// append adds messages to a mailbox, and returns the response code that has their UIDs.
func (s *session) append(name string, list ...mail.NewMessage) (code string, err error) {
	info, uids, err := s.account.Append(s.ctx, name, list...)
	if err != nil {
		return "", tryCreate(err)
	}
	return fmt.Sprintf("APPENDUID %d %v", info.UIDValidity, setOf(uids)), s.showAdded(info, uids)
}

// showAdded makes sure that the client learns of messages that it has added to the selected mailbox.
func (s *session) showAdded(to mail.Info, uids []mail.UID) error {
	if s.box == nil || s.box.id != to.ID {
		return nil
	}
	if _, shown := s.box.View().Messages.Find(uids[len(uids)-1]); shown {
		return nil
	}
	return s.sync()
}

// parseReplace reads REPLACE (RFC 8508).
func parseReplace(p *parser) action {
	old := p.space().set(p.uid)
	if !old.single() {
		p.refuse(bad("REPLACE takes one message."))
	}
	name, message := p.space().mailbox(), p.message()
	return func(s *session) error {
		list, uids, err := s.current(old)
		if err != nil {
			return err
		}
		if len(list) == 0 {
			return no("", "No message has this UID.")
		}
		code, err := s.append(name, message)
		if err != nil {
			return err
		}
		s.out.line("* OK [%s] The new message is stored.", code)
		_, err = s.box.Expunge(s.ctx, uids)
		return selectedError(err)
	}
}

// current returns the messages of a set with their newest flags, and their UIDs. A message that was expunged
// meanwhile is an error if a sequence number names it. Else it is left out, as all unknown UIDs are.
func (s *session) current(set set) (list []mail.Message, uids mail.UIDSet, err error) {
	indexes, err := s.box.resolve(set)
	if err != nil {
		return nil, nil, err
	}
	v, err := s.newest()
	if err != nil {
		return nil, nil, err
	}
	for _, i := range indexes {
		if at, exists := v.Messages.Find(s.box.messages.At(i).UID); exists {
			list, uids = append(list, *v.Messages.At(at)), uids.Add(v.Messages.At(at).UID)
		} else if !set.uid {
			return nil, nil, errExpunged
		}
	}
	return list, uids, nil
}

// parseCopy reads COPY, or MOVE (RFC 6851).
func parseCopy(move bool) func(*parser) action {
	return func(p *parser) action {
		set, name := p.space().set(p.uid), p.space().mailbox()
		return func(s *session) error {
			list, from, err := s.current(set)
			if err != nil || len(list) == 0 {
				return err
			}
			var info mail.Info
			var to []mail.UID
			if move {
				info, to, err = s.account.Move(s.ctx, s.box.Mailbox, name, list)
			} else {
				info, to, err = s.account.Copy(s.ctx, name, list)
			}
			if err != nil {
				return tryCreate(err)
			}
			if code := fmt.Sprintf("COPYUID %d %v %v", info.UIDValidity, from, setOf(to)); move {
				s.out.line("* OK [%s] Moved.", code) // before the expunges
			} else {
				s.command.code = code
			}
			return s.showAdded(info, to)
		}
	}
}

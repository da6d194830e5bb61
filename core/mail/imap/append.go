package imap

import (
	"bytes"
	"fmt"

	"granary/core/mail"
)

// appendMax is the maximum number of messages in one APPEND command (MULTIAPPEND, RFC 3502).
const appendMax = 1000

// readAppendMessage parses the optional flags, the optional date and the literal of a message to append.
func (p *parser) readAppendMessage() (m mail.MessageToAppend) {
	if p.hasPrefix(" (") {
		m.Flags = p.expectSpace().readFlags()
	}
	if p.hasPrefix(` "`) {
		m.Date = p.expectSpace().readDate(dateTimeLayout)
	}

	wrapped := p.expectSpace().accept("UTF8 (") // RFC 6855
	binary := p.accept("~")
	m.Bytes = p.readLiteral()
	if wrapped {
		p.expect(")")
	}

	switch {
	case len(m.Bytes) == 0:
		p.fail(statusNo("", "The message is empty."))
	case binary && bytes.IndexByte(m.Bytes, 0) >= 0:
		p.fail(statusNo("UNKNOWN-CTE", "Binary parts are not supported. Encode them as base64."))
	case !binary || wrapped: // in a binary literal, a bare LF is data and must be preserved
		m.Bytes = withCRLF(m.Bytes)
	}
	return m
}

// withCRLF converts bare LF line endings to CRLF, which clients expect when they fetch the message.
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

func parseAppend(p *parser) commandFunc {
	name := p.expectSpace().readMailboxName()
	list := []mail.MessageToAppend{p.readAppendMessage()}
	for len(p.rest) > 1 {
		list = append(list, p.readAppendMessage())
		if len(list) > appendMax {
			p.fail(statusNo("LIMIT", fmt.Sprintf("APPEND accepts at most %d messages.", appendMax)))
		}
	}
	return func(s *session) (err error) {
		s.command.code, err = s.appendMessages(name, list...)
		return err
	}
}

// appendMessages adds messages to the named mailbox and returns the APPENDUID response code.
func (s *session) appendMessages(name string, list ...mail.MessageToAppend) (code string, err error) {
	info, uids, err := s.account.Append(s.ctx, name, list...)
	if err != nil {
		return "", withTryCreate(err)
	}
	return fmt.Sprintf("APPENDUID %d %v", info.UIDValidity, mail.UIDSetOf(uids)), s.syncOwnAppends(info, uids)
}

// syncOwnAppends ensures that messages which the client has added to its selected mailbox are in the view, so
// that the command reports them.
func (s *session) syncOwnAppends(to mail.MailboxInfo, uids []mail.UID) error {
	if s.box == nil || s.box.id != to.ID {
		return nil
	}
	if _, shown := s.box.View().Messages.Find(uids[len(uids)-1]); shown {
		return nil
	}
	return s.syncMailbox()
}

// parseReplace parses the REPLACE command (RFC 8508).
func parseReplace(p *parser) commandFunc {
	old := p.expectSpace().readSequenceSet(p.uid)
	if !old.isSingle() {
		p.fail(statusBad("REPLACE requires exactly one message."))
	}

	name, message := p.expectSpace().readMailboxName(), p.readAppendMessage()
	return func(s *session) error {
		list, uids, err := s.currentMessages(old)
		if err != nil {
			return err
		}
		if len(list) == 0 {
			return statusNo("", "No message has this UID.")
		}
		code, err := s.appendMessages(name, message)
		if err != nil {
			return err
		}
		s.out.writeLine("* OK [%s] Replacement message stored.", code)
		_, err = s.box.Expunge(s.ctx, uids)
		return byeIfMailboxDeleted(err)
	}
}

// currentMessages returns the messages in a sequence set, with their latest flags, and their UIDs. A message
// that has since been expunged is an error if it is addressed by sequence number. If it is addressed by UID
// it is omitted, like any unknown UID.
func (s *session) currentMessages(set sequenceSet) (list []mail.Message, uids mail.UIDSet, err error) {
	indexes, err := s.box.resolveSet(set)
	if err != nil {
		return nil, nil, err
	}
	v, err := s.latestView()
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

// parseCopy returns the parser for COPY, or for MOVE (RFC 6851) if move is true.
func parseCopy(move bool) func(*parser) commandFunc {
	return func(p *parser) commandFunc {
		set, name := p.expectSpace().readSequenceSet(p.uid), p.expectSpace().readMailboxName()
		return func(s *session) error {
			list, from, err := s.currentMessages(set)
			if err != nil {
				return err
			}
			if len(list) == 0 {
				return nil
			}

			var info mail.MailboxInfo
			var to []mail.UID
			if move {
				info, to, err = s.account.Move(s.ctx, s.box.Mailbox, name, list)
			} else {
				info, to, err = s.account.Copy(s.ctx, name, list)
			}
			if err != nil {
				return withTryCreate(err)
			}
			code := fmt.Sprintf("COPYUID %d %v %v", info.UIDValidity, from, mail.UIDSetOf(to))
			if move {
				s.out.writeLine("* OK [%s] Moved.", code) // must precede the EXPUNGE responses
			} else {
				s.command.code = code
			}
			return s.syncOwnAppends(info, to)
		}
	}
}

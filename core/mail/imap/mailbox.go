package imap

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"granary/core/mail"
)

// uses are the special uses that a new mailbox can have (RFC 6154). The others are virtual mailboxes.
var uses = []string{`\Archive`, `\Drafts`, `\Junk`, `\Sent`, `\Trash`}

func parseCreate(p *parser) action {
	name, use := strings.TrimSuffix(p.space().mailbox(), mail.Separator), ""
	attribute := func() {
		p.expect(`\`)
		word := `\` + p.word()
		i := slices.IndexFunc(uses, func(use string) bool { return strings.EqualFold(use, word) })
		if i < 0 || use != "" {
			p.refuse(no("USEATTR", "A mailbox can have one of the uses "+strings.Join(uses, " ")+"."))
			return
		}
		use = uses[i]
	}
	p.options(func(option string) bool {
		if option == "USE" {
			p.space().list(attribute)
		}
		return option == "USE"
	})
	return func(s *session) error {
		info, err := s.account.Create(s.ctx, name, use)
		s.command.code = "MAILBOXID (" + mailboxID(info.ID) + ")"
		return err
	}
}

func parseDelete(p *parser) action {
	name := p.space().mailbox()
	return func(s *session) error {
		if err := s.account.Delete(s.ctx, name); err != nil || s.box == nil {
			return err
		}
		if _, err := s.newest(); errors.Is(err, errDeleted) { // This client knows why, and may go on.
			s.unselect()
			s.out.line("* OK [CLOSED] The selected mailbox is deleted.")
		}
		return nil
	}
}

func parseRename(p *parser) action {
	from, to := p.space().mailbox(), p.space().mailbox()
	return func(s *session) error { return s.account.Rename(s.ctx, from, to) }
}

func parseSubscribe(on bool) func(*parser) action {
	return func(p *parser) action {
		name := p.space().mailbox()
		return func(s *session) error { return s.account.Subscribe(s.ctx, name, on) }
	}
}

// statusItems are the items of STATUS, in the order of a response.
var statusItems = []string{"MESSAGES", "RECENT", "UIDNEXT", "UIDVALIDITY", "UNSEEN", "HIGHESTMODSEQ", "SIZE",
	"DELETED", "DELETED-STORAGE", "MAILBOXID", "APPENDLIMIT"}

func (p *parser) statusItems() []string {
	asked := map[string]bool{}
	p.words(func(name string) bool {
		asked[name] = true
		return slices.Contains(statusItems, name)
	})
	if len(asked) == 0 {
		p.refuse(bad("STATUS needs an item."))
	}
	return slices.DeleteFunc(slices.Clone(statusItems), func(name string) bool { return !asked[name] })
}

func parseStatus(p *parser) action {
	name, items := p.space().mailbox(), p.space().statusItems()
	return func(s *session) error {
		box, info, err := s.account.Open(s.ctx, name)
		if err != nil {
			return err
		}
		defer box.Close()
		info.Name = name // Clients look for the name as they wrote it.
		s.tellStatus(info, box.View(), items)
		return nil
	}
}

func (s *session) tellStatus(info mail.Info, v *mail.View, items []string) {
	values := make([]string, len(items))
	for i, item := range items {
		values[i] = fmt.Sprint(item, " ", s.statusValue(info, v, item))
	}
	if slices.Contains(items, "HIGHESTMODSEQ") {
		s.enable(condStore)
	}
	s.out.line("* STATUS %s (%s)", s.mailbox(info.Name), strings.Join(values, " "))
}

func (s *session) statusValue(info mail.Info, v *mail.View, item string) any {
	switch item {
	case "MESSAGES":
		return v.Messages.Len()
	case "UIDNEXT":
		return v.UIDNext
	case "UIDVALIDITY":
		return info.UIDValidity
	case "UNSEEN":
		return v.Unseen
	case "HIGHESTMODSEQ":
		return v.HighestModSeq
	case "SIZE":
		return v.Bytes
	case "DELETED":
		n, _ := deleted(v)
		return n
	case "DELETED-STORAGE":
		_, bytes := deleted(v)
		return kibibytes(bytes)
	case "MAILBOXID":
		return "(" + mailboxID(info.ID) + ")"
	case "APPENDLIMIT":
		return s.messageMax
	}
	return 0 // RECENT
}

// deleted returns the number and the size of the messages that have \Deleted.
func deleted(v *mail.View) (n int, bytes int64) {
	for _, m := range v.Messages.All() {
		if m.Flags.Has(mail.Deleted) {
			n, bytes = n+1, bytes+int64(m.Size)
		}
	}
	return n, bytes
}

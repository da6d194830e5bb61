package imap

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"granary/core/mail"
)

// specialUses lists the special-use attributes that CREATE accepts (RFC 6154). The remaining attributes
// denote virtual mailboxes.
var specialUses = []string{`\Archive`, `\Drafts`, `\Junk`, `\Sent`, `\Trash`}

func parseCreate(p *parser) commandFunc {
	name, use := strings.TrimSuffix(p.expectSpace().readMailboxName(), mail.Separator), ""
	attribute := func() {
		p.expect(`\`)
		word := `\` + p.readWord()
		i := slices.IndexFunc(specialUses, func(use string) bool { return strings.EqualFold(use, word) })
		if i < 0 || use != "" {
			p.fail(statusNo("USEATTR", "A mailbox can have one of these special-use attributes: "+
				strings.Join(specialUses, " ")+"."))
			return
		}
		use = specialUses[i]
	}

	p.readOptionsIfAny(func(option string) bool {
		if option == "USE" {
			p.expectSpace().readList(attribute)
		}
		return option == "USE"
	})

	return func(s *session) error {
		info, err := s.account.CreateMailbox(s.ctx, name, use)
		s.command.code = "MAILBOXID (" + mailboxID(info.ID) + ")"
		return err
	}
}

func parseDelete(p *parser) commandFunc {
	name := p.expectSpace().readMailboxName()
	return func(s *session) error {
		if err := s.account.DeleteMailbox(s.ctx, name); err != nil {
			return err
		}
		if s.box == nil {
			return nil
		}
		// the client deleted its own mailbox, so the session continues
		if _, err := s.latestView(); errors.Is(err, errMailboxDeleted) {
			s.unselectMailbox()
			s.out.writeLine("* OK [CLOSED] The selected mailbox was deleted.")
		}
		return nil
	}
}

func parseRename(p *parser) commandFunc {
	from, to := p.expectSpace().readMailboxName(), p.expectSpace().readMailboxName()
	return func(s *session) error { return s.account.RenameMailbox(s.ctx, from, to) }
}

func parseSubscribe(on bool) func(*parser) commandFunc {
	return func(p *parser) commandFunc {
		name := p.expectSpace().readMailboxName()
		return func(s *session) error { return s.account.Subscribe(s.ctx, name, on) }
	}
}

// statusItems lists the supported STATUS items in response order.
var statusItems = []string{"MESSAGES", "RECENT", "UIDNEXT", "UIDVALIDITY", "UNSEEN", "HIGHESTMODSEQ", "SIZE",
	"DELETED", "DELETED-STORAGE", "MAILBOXID", "APPENDLIMIT"}

func (p *parser) readStatusItems() []string {
	asked := map[string]bool{}
	p.readOptions(func(name string) bool {
		asked[name] = true
		return slices.Contains(statusItems, name)
	})
	if len(asked) == 0 {
		p.fail(statusBad("STATUS requires at least one item."))
	}
	return slices.DeleteFunc(slices.Clone(statusItems), func(name string) bool { return !asked[name] })
}

func parseStatus(p *parser) commandFunc {
	name, items := p.expectSpace().readMailboxName(), p.expectSpace().readStatusItems()
	return func(s *session) error {
		box, info, err := s.account.OpenMailbox(s.ctx, name)
		if err != nil {
			return err
		}
		defer box.Close()
		info.Name = name // clients expect the name exactly as they sent it
		s.sendStatus(info, box.View(), items)
		return nil
	}
}

func (s *session) sendStatus(info mail.MailboxInfo, v *mail.View, items []string) {
	values := make([]string, len(items))
	for i, item := range items {
		values[i] = fmt.Sprint(item, " ", s.statusValue(info, v, item))
	}
	if slices.Contains(items, "HIGHESTMODSEQ") {
		s.enableExtensions(condStore)
	}
	s.out.writeLine("* STATUS %s (%s)", s.formatMailboxName(info.Name), strings.Join(values, " "))
}

func (s *session) statusValue(info mail.MailboxInfo, v *mail.View, item string) any {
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
		n, _ := countDeleted(v)
		return n
	case "DELETED-STORAGE":
		_, bytes := countDeleted(v)
		return toKiB(bytes)
	case "MAILBOXID":
		return "(" + mailboxID(info.ID) + ")"
	case "APPENDLIMIT":
		return s.messageMax
	}
	return 0 // RECENT
}

// countDeleted returns the number and total size of the messages with the \Deleted flag.
func countDeleted(v *mail.View) (n int, bytes int64) {
	for _, m := range v.Messages.All() {
		if m.Flags.Has(mail.Deleted) {
			n, bytes = n+1, bytes+int64(m.Size)
		}
	}
	return n, bytes
}

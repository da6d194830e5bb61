package imap

import (
	"fmt"
	"slices"

	"granary/core/mail"
)

// store is the command STORE.
type store struct {
	set    set
	op     mail.Op
	flags  mail.Flags
	silent bool
	// conditional says that only messages with ModSeq <= unchangedSince change (RFC 7162 §3.1.3).
	conditional    bool
	unchangedSince uint64
}

func parseStore(p *parser) action {
	c := &store{set: p.space().set(p.uid), op: mail.Replace}
	p.options(func(name string) bool {
		if c.conditional = name == "UNCHANGEDSINCE"; c.conditional {
			c.unchangedSince = p.space().number(63)
		}
		return c.conditional
	})
	if p.space().accept("+") {
		c.op = mail.Add
	} else if p.accept("-") {
		c.op = mail.Remove
	}
	p.expect("FLAGS")
	c.silent = p.accept(".SILENT")
	c.flags = p.space().flags()
	return c.run
}

func (c *store) run(s *session) error {
	b := s.box
	indexes, err := b.resolve(c.set)
	if err != nil || len(indexes) == 0 {
		return err
	}
	if c.conditional {
		return c.runIf(s, indexes)
	}
	uids := b.uids(indexes)
	v, err := b.Store(s.ctx, uids, c.op, c.flags)
	if err != nil {
		return selectedError(err)
	}
	var from, to mail.Flags = "", mail.Flags("").Apply(c.op, c.flags) // Neighbours have the same flags.
	s.update(v, s.command.keepNumbers, func(ch change) bool {
		m := ch.now
		if old := ch.old.Flags; old != from {
			from, to = old, old.Apply(c.op, c.flags)
		}
		if !c.silent || !uids.Has(m.UID) {
			return false
		}
		// The client is not told what it can work out. It cannot if another one changed the flags too.
		if m.Flags != to || s.enabled.has(condStore) {
			s.tellFlags(ch.index, m.Flags != to)
		}
		return true
	})
	return nil
}

// runIf is run for a conditional STORE. It tells the state of every message, whether it changed or not.
func (c *store) runIf(s *session, indexes []int) error {
	s.enable(condStore)
	b, uids := s.box, s.box.uids(indexes)
	v, modified, err := b.StoreIf(s.ctx, uids, c.op, c.flags, c.unchangedSince)
	if err != nil {
		return selectedError(err)
	}
	before := b.messages
	s.updateInPlace(v, uids)
	failed := slices.DeleteFunc(indexes, func(i int) bool {
		m := b.messages.At(i)
		if _, exists := v.Messages.Find(m.UID); !exists {
			return false
		}
		s.tellFlags(i, !c.silent || m.Flags != before.At(i).Flags.Apply(c.op, c.flags) || modified.Has(m.UID))
		return !modified.Has(m.UID)
	})
	if len(failed) > 0 {
		s.command.code = fmt.Sprint("MODIFIED ", b.numbers(failed, s.command.uid))
	}
	return nil
}

// parseExpunge reads EXPUNGE, and UID EXPUNGE (RFC 4315).
func parseExpunge(p *parser) action {
	if !p.uid {
		return func(s *session) error { return s.expunge(nil) }
	}
	set := p.space().set(true)
	return func(s *session) error {
		indexes, err := s.box.resolve(set)
		if err != nil {
			return err
		}
		return s.expunge(s.box.uids(indexes).Has)
	}
}

// expunge removes the messages that have \Deleted, and that are chosen; nil chooses all. It leaves a mailbox
// that is read-only as it is. Cost: two round trips; none if this server knows of no such message.
func (s *session) expunge(chosen func(mail.UID) bool) error {
	v, err := s.newest()
	if err != nil || s.box.readOnly {
		return err
	}
	marked := func(v *mail.View) (uids mail.UIDSet) {
		for _, m := range v.Messages.All() {
			if (chosen == nil || chosen(m.UID)) && m.Flags.Has(mail.Deleted) {
				uids = uids.Add(m.UID)
			}
		}
		return uids
	}
	if len(marked(v)) == 0 {
		return nil
	}
	if v, err = s.box.Sync(s.ctx); err == nil { // Another server may have taken the flag away.
		_, err = s.box.Expunge(s.ctx, marked(v))
	}
	return selectedError(err)
}

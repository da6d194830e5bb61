package imap

import (
	"fmt"
	"slices"

	"granary/core/mail"
)

// storeCommand holds the arguments of a STORE command.
type storeCommand struct {
	set    sequenceSet
	op     mail.FlagOp
	flags  mail.Flags
	silent bool
	// conditional is true if only messages with ModSeq <= unchangedSince may change (RFC 7162 §3.1.3).
	conditional    bool
	unchangedSince uint64
}

func parseStore(p *parser) commandFunc {
	c := &storeCommand{set: p.expectSpace().readSequenceSet(p.uid), op: mail.ReplaceFlags}
	p.readOptionsIfAny(func(name string) bool {
		c.conditional = name == "UNCHANGEDSINCE"
		if c.conditional {
			c.unchangedSince = p.expectSpace().readNumber(63)
		}
		return c.conditional
	})

	if p.expectSpace().accept("+") {
		c.op = mail.AddFlags
	} else if p.accept("-") {
		c.op = mail.RemoveFlags
	}

	p.expect("FLAGS")
	c.silent = p.accept(".SILENT")
	c.flags = p.expectSpace().readFlags()
	if len(c.flags.List()) > mail.KeywordsMax+len(systemFlags.List()) {
		p.fail(statusNo("LIMIT", "The command has too many flags."))
	}
	return c.run
}

func (c *storeCommand) run(s *session) error {
	b := s.box
	indexes, err := b.resolveSet(c.set)
	if err != nil {
		return err
	}
	if len(indexes) == 0 {
		return nil
	}
	if c.conditional {
		return c.runConditional(s, indexes)
	}

	uids := b.uidsOf(indexes)
	v, err := b.StoreFlags(s.ctx, uids, c.op, c.flags)
	if err != nil {
		return byeIfMailboxDeleted(err)
	}

	// memoized, as adjacent messages often have the same flags
	var from, to mail.Flags = "", mail.Flags("").Apply(c.op, c.flags)
	s.advanceView(v, s.command.freezeSeqNums, func(ch flagChange) bool {
		m := ch.current
		if old := ch.old.Flags; old != from {
			from, to = old, old.Apply(c.op, c.flags)
		}
		if !c.silent || !uids.Has(m.UID) {
			return false
		}
		// A silent STORE omits flags that the client can compute itself, which it cannot if another client
		// changed them concurrently.
		if m.Flags != to || s.enabled.hasAny(condStore) {
			s.sendFlagUpdate(ch.index, m.Flags != to)
		}
		return true
	})
	return nil
}

// runConditional executes a STORE with UNCHANGEDSINCE. It reports the state of every addressed message,
// whether or not it changed.
func (c *storeCommand) runConditional(s *session, indexes []int) error {
	s.enableExtensions(condStore)
	b, uids := s.box, s.box.uidsOf(indexes)
	v, modified, err := b.StoreFlagsIfUnchanged(s.ctx, uids, c.op, c.flags, c.unchangedSince)
	if err != nil {
		return byeIfMailboxDeleted(err)
	}

	before := b.messages
	s.advanceViewInPlace(v, uids)
	failed := slices.DeleteFunc(indexes, func(i int) bool {
		m := b.messages.At(i)
		if _, exists := v.Messages.Find(m.UID); !exists {
			return false
		}
		s.sendFlagUpdate(i, !c.silent || m.Flags != before.At(i).Flags.Apply(c.op, c.flags) || modified.Has(m.UID))
		return !modified.Has(m.UID)
	})
	if len(failed) > 0 {
		s.command.code = fmt.Sprint("MODIFIED ", s.numbersOf(failed))
	}
	return nil
}

// parseExpunge parses the EXPUNGE and UID EXPUNGE (RFC 4315) commands.
func parseExpunge(p *parser) commandFunc {
	if !p.uid {
		return func(s *session) error { return s.expungeDeleted(nil) }
	}
	set := p.expectSpace().readSequenceSet(true)
	return func(s *session) error {
		indexes, err := s.box.resolveSet(set)
		if err != nil {
			return err
		}
		return s.expungeDeleted(s.box.uidsOf(indexes).Has)
	}
}

// expungeDeleted removes the messages that have the \Deleted flag and satisfy include, or all such messages
// if include is nil. It leaves a read-only mailbox unchanged.
//
// Cost: two round trips, or none if the cached view has no such message.
func (s *session) expungeDeleted(include func(mail.UID) bool) error {
	v, err := s.latestView()
	if err != nil {
		return err
	}
	if s.box.readOnly {
		return nil
	}

	marked := func(v *mail.View) (uids mail.UIDSet) {
		for _, m := range v.Messages.All() {
			if (include == nil || include(m.UID)) && m.Flags.Has(mail.Deleted) {
				uids = uids.Add(m.UID)
			}
		}
		return uids
	}
	if len(marked(v)) == 0 {
		return nil
	}
	if v, err = s.box.Sync(s.ctx); err == nil { // another server may have cleared the flag
		_, err = s.box.Expunge(s.ctx, marked(v))
	}
	return byeIfMailboxDeleted(err)
}

package imap

import (
	"cmp"
	"slices"

	"granary/core/mail"
)

// fetchCommand holds the arguments and the progress of a FETCH command.
type fetchCommand struct {
	set          sequenceSet
	items        []fetchItem
	changedSince uint64
	vanished     bool
	partial      partialRange
	// markedSeen holds the UIDs on which this command has implicitly set \Seen.
	markedSeen mail.UIDSet
}

func parseFetch(p *parser) commandFunc {
	f := &fetchCommand{set: p.expectSpace().readSequenceSet(p.uid), items: p.expectSpace().readFetchItems()}
	conditional := false
	p.readOptionsIfAny(func(name string) bool {
		switch {
		case name == "CHANGEDSINCE":
			f.changedSince, conditional = p.expectSpace().readNumber(63), true
			f.addItem("MODSEQ")
		case name == "VANISHED":
			f.vanished = true
		case name == "PARTIAL" && p.uid:
			f.partial = p.expectSpace().readPartialRange()
		default:
			return false
		}
		return true
	})

	if f.vanished && !(p.uid && conditional && p.enabled.hasAny(qresync)) {
		p.fail(statusBad("VANISHED requires ENABLE QRESYNC, UID FETCH and CHANGEDSINCE."))
	}
	if p.uid && !f.hasItem("UID") {
		f.items = slices.Insert(f.items, 0, fetchItem{name: "UID"})
	}

	// Send the items that need no summary first, because some clients expect the UID and flags before a body.
	short := slices.DeleteFunc(slices.Clone(f.items), needsSummary)
	f.items = append(short, slices.DeleteFunc(f.items, func(it fetchItem) bool { return !needsSummary(it) })...)
	return f.run
}

func needsSummary(it fetchItem) bool { return !slices.Contains(viewItems, it.name) }

func (f *fetchCommand) hasItem(name string) bool {
	return slices.ContainsFunc(f.items, func(it fetchItem) bool { return it.name == name })
}

func (f *fetchCommand) addItem(name string) {
	if !f.hasItem(name) {
		f.items = append(f.items, fetchItem{name: name})
	}
}

func (f *fetchCommand) run(s *session) error {
	if f.hasItem("MODSEQ") {
		s.enableExtensions(condStore)
	}
	indexes, err := f.selectMessages(s)
	if err != nil {
		return err
	}
	if err := f.markSeen(s, indexes); err != nil {
		return err
	}

	if !slices.ContainsFunc(f.items, needsSummary) {
		for _, i := range indexes {
			err = cmp.Or(err, f.sendMessage(s, &messageContent{index: i}))
		}
		return err
	}

	if err = f.streamMessages(s, indexes); err != nil { // the client may not have received all of the new \Seen flags
		for _, i := range indexes {
			if f.markedSeen.Has(s.box.messages.At(i).UID) {
				s.sendFlagUpdate(i, true)
			}
		}
	}
	return err
}

// selectMessages returns the indexes of the messages to fetch, after applying PARTIAL and CHANGEDSINCE. It
// also sends the VANISHED response, if requested.
func (f *fetchCommand) selectMessages(s *session) ([]int, error) {
	if err := s.sendMailboxUpdates(); err != nil {
		return nil, err
	}
	b := s.box
	indexes, err := b.resolveSet(f.set)
	if f.vanished && f.set.saved {
		s.sendVanishedEarlier(b.saved, f.changedSince)
	} else if f.vanished { // here * means UIDNEXT, because the highest UID may have vanished
		s.sendVanishedEarlier(f.set.expandStar(b.uidNext), f.changedSince)
	}
	unchanged := func(i int) bool { return b.messages.At(i).ModSeq <= f.changedSince && f.changedSince > 0 }
	return slices.DeleteFunc(f.partial.applyTo(indexes), unchanged), err
}

// markSeen sets \Seen on the messages if a requested item reads their body without PEEK. The indexes remain
// valid.
func (f *fetchCommand) markSeen(s *session, indexes []int) error {
	b := s.box
	marks := func(it fetchItem) bool { return it.section != nil && it.section.marksSeen }
	if b.readOnly || !slices.ContainsFunc(f.items, marks) {
		return nil
	}

	for _, i := range indexes {
		if m := b.messages.At(i); !m.Flags.Has(mail.Seen) {
			f.markedSeen = f.markedSeen.Add(m.UID)
		}
	}

	if len(f.markedSeen) == 0 {
		return nil
	}
	v, err := b.StoreFlags(s.ctx, f.markedSeen, mail.AddFlags, mail.Seen)
	if err == nil {
		s.advanceViewInPlace(v, f.markedSeen)
	}
	return byeIfMailboxDeleted(err)
}

// streamMessages sends the FETCH responses for items that need summaries. It continues past unreadable
// messages and returns the first such error.
func (f *fetchCommand) streamMessages(s *session, indexes []int) (firstErr error) {
	contents := s.loadSummaries
	if len(indexes) == 1 {
		contents = func(one []int) ([]messageContent, error) { return f.loadWithReadAhead(s, one[0]) }
	}

	for batch := range slices.Chunk(indexes, summaryBatchSize) {
		list, err := contents(batch)
		if err != nil {
			return err
		}

		for len(list) > 0 {
			if err := s.checkPasswordNotRevoked(); err != nil {
				return err
			}
			n := f.prefetchContent(s, list)
			for i := range n {
				err := list[i].err
				if err == nil {
					err = f.sendMessage(s, &list[i])
				}
				if s.out.err != nil || (err != nil && statusForError(err).code == errUnavailable.code) {
					return err
				}
				firstErr, list[i] = cmp.Or(firstErr, err), messageContent{}
			}
			list = list[n:]
		}
	}
	return firstErr
}

// sendMessage sends the FETCH response for one message. On error, the response contains the items before the
// failed item.
func (f *fetchCommand) sendMessage(s *session, c *messageContent) error {
	r, m := fetchResponse{session: s, index: c.index}, s.box.messages.At(c.index)
	defer r.endResponse()
	marked := f.markedSeen.Has(m.UID)
	if marked && s.enabled.hasAny(condStore|rev2) && !f.hasItem("UID") {
		r.writeUID(m)
	}

	for _, it := range f.items {
		if marked && needsSummary(it) {
			marked = false
			if !f.hasItem("FLAGS") {
				r.writeFlags(m)
			}
			if s.enabled.hasAny(condStore) && !f.hasItem("MODSEQ") {
				r.writeModSeq(m)
			}
		}
		if it.section == nil {
			r.writeAttribute(it.name, m, c.summary)
		} else if err := r.writeSection(it, c); err != nil {
			return err
		}
	}
	return nil
}

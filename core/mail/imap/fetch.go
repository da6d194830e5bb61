package imap

import (
	"cmp"
	"slices"

	"granary/core/mail"
)

// fetch is the command FETCH.
type fetch struct {
	set          set
	items        []item
	changedSince uint64
	vanished     bool
	page         page
	// marked are the messages on which this command has set \Seen.
	marked mail.UIDSet
}

func parseFetch(p *parser) action {
	f := &fetch{set: p.space().set(p.uid), items: p.space().items()}
	conditional := false
	p.options(func(name string) bool {
		switch {
		case name == "CHANGEDSINCE":
			f.changedSince, conditional = p.space().number(63), true
			f.add("MODSEQ")
		case name == "VANISHED":
			f.vanished = true
		case name == "PARTIAL" && p.uid:
			f.page = p.space().page()
		default:
			return false
		}
		return true
	})
	if f.vanished && !(p.uid && conditional && p.enabled.has(qresync)) {
		p.refuse(bad("VANISHED needs ENABLE QRESYNC, UID FETCH and CHANGEDSINCE."))
	}
	if p.uid && !f.has("UID") && !p.enabled.has(uidOnly) {
		f.items = slices.Insert(f.items, 0, item{name: "UID"})
	}
	// Short items come first: some clients want the UID and the flags before a body.
	short := slices.DeleteFunc(slices.Clone(f.items), needsSummary)
	f.items = append(short, slices.DeleteFunc(f.items, func(it item) bool { return !needsSummary(it) })...)
	return f.run
}

func needsSummary(it item) bool { return !slices.Contains(inView, it.name) }

func (f *fetch) has(name string) bool {
	return slices.ContainsFunc(f.items, func(it item) bool { return it.name == name })
}

func (f *fetch) add(name string) {
	if !f.has(name) {
		f.items = append(f.items, item{name: name})
	}
}

func (f *fetch) run(s *session) error {
	if f.has("MODSEQ") {
		s.enable(condStore)
	}
	indexes, err := f.choose(s)
	if err != nil {
		return err
	}
	if err := f.markSeen(s, indexes); err != nil {
		return err
	}
	if !slices.ContainsFunc(f.items, needsSummary) {
		for _, i := range indexes {
			err = cmp.Or(err, f.tell(s, &content{index: i}))
		}
		return err
	}
	if err = f.stream(s, indexes); err != nil { // The client may have missed some of the new flags.
		for _, i := range indexes {
			if f.marked.Has(s.box.messages.At(i).UID) {
				s.tellFlags(i, true)
			}
		}
	}
	return err
}

// choose returns the indexes of the messages to tell of.
func (f *fetch) choose(s *session) ([]int, error) {
	if err := s.refresh(); err != nil {
		return nil, err
	}
	b := s.box
	indexes, err := b.resolve(f.set)
	if f.vanished && f.set.saved {
		s.tellVanished(b.saved, f.changedSince)
	} else if f.vanished { // Here * is above the last message, since the last may be among them.
		s.tellVanished(f.set.numbers(b.uidNext), f.changedSince)
	}
	unchanged := func(i int) bool { return b.messages.At(i).ModSeq <= f.changedSince && f.changedSince > 0 }
	return slices.DeleteFunc(f.page.of(indexes), unchanged), err
}

// markSeen sets \Seen on messages, if the command reads their text. The indexes stay valid.
func (f *fetch) markSeen(s *session, indexes []int) error {
	b := s.box
	marks := func(it item) bool { return it.section != nil && it.section.marksSeen }
	if b.readOnly || !slices.ContainsFunc(f.items, marks) {
		return nil
	}
	for _, i := range indexes {
		if m := b.messages.At(i); !m.Flags.Has(mail.Seen) {
			f.marked = f.marked.Add(m.UID)
		}
	}
	if len(f.marked) == 0 {
		return nil
	}
	v, err := b.Store(s.ctx, f.marked, mail.Add, mail.Seen)
	if err == nil {
		s.updateInPlace(v, f.marked)
	}
	return selectedError(err)
}

// stream tells of messages whose summaries are needed. It goes on after a message that cannot be read, and
// returns the error of the first such one.
func (f *fetch) stream(s *session, indexes []int) (first error) {
	contents := s.contents
	if len(indexes) == 1 {
		contents = func(one []int) ([]content, error) { return f.pipelined(s, one[0]) }
	}
	for batch := range slices.Chunk(indexes, summaryBatch) {
		list, err := contents(batch)
		if err != nil {
			return err
		}
		for len(list) > 0 {
			if err := s.checkPassword(); err != nil {
				return err
			}
			n := f.readAhead(s, list)
			for i := range n {
				err := list[i].err
				if err == nil {
					err = f.tell(s, &list[i])
				}
				if s.out.err != nil || err != nil && statusOf(err).code == errUnavailable.code {
					return err
				}
				first, list[i] = cmp.Or(first, err), content{}
			}
			list = list[n:]
		}
	}
	return first
}

// tell sends the response for one message. After an error it has the items before the one that failed.
func (f *fetch) tell(s *session, c *content) error {
	r, m := response{session: s, index: c.index}, s.box.messages.At(c.index)
	defer r.end()
	marked := f.marked.Has(m.UID)
	if marked && s.enabled.has(condStore|rev2) && !s.enabled.has(uidOnly) && !f.has("UID") {
		r.uid(m)
	}
	for _, it := range f.items {
		if marked && needsSummary(it) {
			if marked = false; !f.has("FLAGS") {
				r.flags(m)
			}
			if s.enabled.has(condStore) && !f.has("MODSEQ") {
				r.modSeq(m)
			}
		}
		if it.section == nil {
			r.attribute(it.name, m, c.summary)
		} else if err := r.section(it, c); err != nil {
			return err
		}
	}
	return nil
}

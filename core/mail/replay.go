package mail

import (
	"cmp"
	"maps"
	"slices"
	"strings"
)

// tail is the rows with a record that a checkpoint does not have, ordered by stamp. The state of a mailbox is
// a pure function of the checkpoint and its tail. So servers that have read the same show the same.
type tail []*row

// tailOf returns the tail of a checkpoint among rows.
func tailOf(base *checkpoint, rows map[string]*row) tail {
	return slices.DeleteFunc(slices.SortedFunc(maps.Values(rows), func(a, b *row) int {
		return cmp.Or(cmp.Compare(a.Stamp, b.Stamp), strings.Compare(a.key, b.key))
	}), func(r *row) bool { return r.Stamp == 0 || base.folded[r.key] == r.Stamp })
}

// high returns the greatest stamp of a checkpoint and its tail.
func (t tail) high(base *checkpoint) uint64 {
	if len(t) == 0 {
		return base.view.HighestModSeq
	}
	return max(base.view.HighestModSeq, t[len(t)-1].Stamp)
}

// extends reports whether a tail begins with all rows of another.
func (t tail) extends(start tail) bool {
	return len(t) >= len(start) && slices.EqualFunc(t[:len(start)], start, func(a, b *row) bool {
		return a.Stamp == b.Stamp && a.key == b.key
	})
}

// replay returns the state after the tail, from that before it. It copies only the messages that rows name.
func (t tail) replay(before *View) *View {
	if len(t) == 0 {
		return before
	}
	v := *before
	v.HighestModSeq = max(v.HighestModSeq, t[len(t)-1].Stamp)
	var ranges []Range
	for _, r := range t {
		ranges = append(append(ranges, r.uids()...), r.record.Touched...)
		if v.UIDNext = max(v.UIDNext, r.last+1); r.record.Forgotten {
			v.forgotten = max(v.forgotten, r.Stamp)
		}
		if strings.HasPrefix(r.key, conditionalPrefix) {
			v.conditional = max(v.conditional, r.Stamp)
		}
	}
	named := Union(ranges)
	messages, gone := t.change(t.addEntries(v.Messages.pick(named)))
	expunged := append(v.expunged.pick(named), gone...)
	sortByUID(expunged)
	v.Messages = v.Messages.Replace(named, t.touch(messages))
	v.expunged = v.expunged.Replace(named, t.touch(expunged))
	v.count()
	return &v
}

// addEntries adds the messages of the tail to some. Slices of messages are ordered by UID, here and below.
func (t tail) addEntries(messages []Message) []Message {
	n := len(messages)
	for _, r := range t {
		messages = slices.Grow(messages, len(r.record.Entries))
		for i, e := range r.record.Entries {
			messages = append(messages, Message{r.First + UID(i), e.Size, r.Stamp, e.Blob, e.Flags, e.Date})
		}
	}
	if len(messages) > n {
		sortByUID(messages)
	}
	return messages
}

// change applies the changes of flags and the expunges, in place.
func (t tail) change(messages []Message) (kept, gone []Message) {
	expungedAt := map[UID]uint64{}
	for _, r := range t {
		from, to := Flags("?"), Flags("")
		each(messages, r.record.Changed, func(m *Message) {
			if m.Flags != from {
				from, to = m.Flags, m.Flags.Apply(r.record.Op, r.record.Flags)
			}
			if len(expungedAt) == 0 || expungedAt[m.UID] == 0 {
				m.Flags, m.ModSeq = to, max(m.ModSeq, r.Stamp)
			}
		})
		each(messages, r.record.Expunged, func(m *Message) {
			expungedAt[m.UID] = cmp.Or(expungedAt[m.UID], r.Stamp)
		})
	}
	if len(expungedAt) == 0 {
		return messages, nil
	}
	kept = messages[:0]
	for _, m := range messages {
		if stamp := expungedAt[m.UID]; stamp == 0 {
			kept = append(kept, m)
		} else {
			m.ModSeq = max(m.ModSeq, stamp)
			gone = append(gone, m)
		}
	}
	return kept, gone
}

// touch raises the MODSEQ of the messages whose late changes were repeated, in place.
func (t tail) touch(messages []Message) []Message {
	for _, r := range t {
		each(messages, r.record.Touched, func(m *Message) { m.ModSeq = max(m.ModSeq, r.Stamp) })
	}
	return messages
}

// each calls f for the messages that are in a set.
func each(messages []Message, uids UIDSet, f func(*Message)) {
	for _, r := range uids {
		part := within(messages, r)
		for i := range part {
			f(&part[i])
		}
	}
}

// weight says how much work it is to read and replay a tail, in rows.
func (t tail) weight() int {
	entries, changed := 0, 0
	for _, r := range t {
		entries += len(r.record.Entries)
		for _, span := range r.record.Changed {
			changed += int(span.Last-span.First) + 1
		}
	}
	return len(t) + entries/20 + changed/1000
}

// uids returns the UIDs of the messages that a row adds, changes or expunges, in any order.
func (r *row) uids() []Range {
	list := slices.Concat(r.record.Changed, r.record.Expunged)
	if n := len(r.record.Entries); n > 0 {
		list = append(list, Range{First: r.First, Last: r.First + UID(n) - 1})
	}
	return list
}

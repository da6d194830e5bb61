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

// replay returns the state after the tail, from that before it.
func (t tail) replay(before *View) *View {
	if len(t) == 0 {
		return before
	}
	v := *before
	v.HighestModSeq = max(v.HighestModSeq, t[len(t)-1].Stamp)
	t.addEntries(&v)
	expungedAt := map[UID]uint64{}
	for _, r := range t {
		if strings.HasPrefix(r.key, conditionalPrefix) {
			v.conditional = max(v.conditional, r.Stamp)
		}
		from, to := Flags("?"), Flags("")
		each(v.Messages, r.record.Changed, func(m *Message) {
			if m.Flags != from {
				from, to = m.Flags, m.Flags.Apply(r.record.Op, r.record.Flags)
			}
			if len(expungedAt) == 0 || expungedAt[m.UID] == 0 {
				m.Flags, m.ModSeq = to, max(m.ModSeq, r.Stamp)
			}
		})
		each(v.Messages, r.record.Expunged, func(m *Message) {
			expungedAt[m.UID] = cmp.Or(expungedAt[m.UID], r.Stamp)
		})
	}
	v.expunge(expungedAt)
	t.touch(&v)
	v.id, v.parent, v.changed = new(byte), nil, nil
	if len(expungedAt) == 0 && len(v.Messages) == len(before.Messages) {
		v.parent, v.changed = before.id, t.changed()
	}
	if v.changed == nil || !v.recount(before) {
		v.count()
	}
	return &v
}

// changed returns the UIDs whose flags or MODSEQ the rows may change.
func (t tail) changed() UIDSet {
	var list []Range
	for _, r := range t {
		list = append(append(list, r.record.Changed...), r.record.Touched...)
	}
	return Union(list)
}

// addEntries gives a view its own list of messages, with those of the tail.
func (t tail) addEntries(v *View) {
	var added []Message
	next := v.UIDNext
	for _, r := range t {
		for i, e := range r.record.Entries {
			added = append(added, Message{r.First + UID(i), e.Size, r.Stamp, e.Blob, e.Flags, e.Date})
		}
		next = max(next, r.last+1)
	}
	sortByUID(added)
	v.Messages = slices.Concat(v.Messages, added)
	if len(added) > 0 && added[0].UID < v.UIDNext {
		sortByUID(v.Messages)
	}
	v.UIDNext = next
}

// expunge moves messages to the expunged ones. It has the stamp of each.
func (v *View) expunge(stamps map[UID]uint64) {
	if len(stamps) == 0 {
		return
	}
	var gone []Message
	uids, kept := slices.Sorted(maps.Keys(stamps)), v.Messages[:0]
	for _, m := range v.Messages {
		if len(uids) > 0 && m.UID == uids[0] {
			m.ModSeq = max(m.ModSeq, stamps[m.UID])
			gone, uids = append(gone, m), uids[1:]
		} else {
			kept = append(kept, m)
		}
	}
	v.Messages, v.expunged = kept, slices.Concat(v.expunged, gone)
	sortByUID(v.expunged)
}

// touch raises the MODSEQ of the messages whose late changes were repeated.
func (t tail) touch(v *View) {
	shared := true // with the checkpoint
	for _, r := range t {
		if len(r.record.Touched) > 0 && shared {
			v.expunged, shared = slices.Clone(v.expunged), false
		}
		if r.record.Forgotten {
			v.forgotten = max(v.forgotten, r.Stamp)
		}
		raise := func(m *Message) { m.ModSeq = max(m.ModSeq, r.Stamp) }
		each(v.Messages, r.record.Touched, raise)
		each(v.expunged, r.record.Touched, raise)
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

package mail

import (
	"cmp"
	"maps"
	"slices"
	"strings"
)

// logTail holds the committed log rows that a checkpoint does not incorporate, sorted by timestamp. A
// mailbox's state is a pure function of its checkpoint and tail, so servers that have read the same rows
// expose the same state.
type logTail []*logRow

// tailOf returns the committed log rows that the checkpoint base does not incorporate, sorted by timestamp.
func tailOf(base *checkpoint, rows map[string]*logRow) logTail {
	return slices.DeleteFunc(slices.SortedFunc(maps.Values(rows), func(a, b *logRow) int {
		return cmp.Or(cmp.Compare(a.Stamp, b.Stamp), strings.Compare(a.key, b.key))
	}), func(r *logRow) bool { return r.Stamp == 0 || base.incorporates(r) })
}

// highestStamp returns the highest timestamp in the checkpoint and the tail.
func (t logTail) highestStamp(base *checkpoint) uint64 {
	if len(t) == 0 {
		return base.view.HighestModSeq
	}
	return max(base.view.HighestModSeq, t[len(t)-1].Stamp)
}

// hasPrefix reports whether t begins with the rows of prefix.
func (t logTail) hasPrefix(prefix logTail) bool {
	return len(t) >= len(prefix) && slices.EqualFunc(t[:len(prefix)], prefix, func(a, b *logRow) bool {
		return a.Stamp == b.Stamp && a.key == b.key
	})
}

// applyTo replays the tail on top of a view and returns the resulting view. It copies only the messages that
// the rows affect.
func (t logTail) applyTo(before *View) *View {
	if len(t) == 0 {
		return before
	}
	v := *before
	v.HighestModSeq = max(v.HighestModSeq, t[len(t)-1].Stamp)
	var ranges []UIDRange
	for _, r := range t {
		ranges = append(append(ranges, r.affectedRanges()...), r.record.Touched...)
		v.UIDNext = max(v.UIDNext, r.last+1)
		if r.record.Forgotten {
			v.expungeHorizon = max(v.expungeHorizon, r.Stamp)
		}
		if strings.HasPrefix(r.key, conditionalPrefix) {
			v.lastConditional = max(v.lastConditional, r.Stamp)
		}
	}

	affected := UnionRanges(ranges)
	messages, gone := t.applyChanges(t.addEntries(v.Messages.copyMessages(affected)))
	expunged := append(v.expunged.copyMessages(affected), gone...)
	sortByUID(expunged)
	v.Messages = v.Messages.Replace(affected, t.raiseRepairedModSeqs(messages))
	v.expunged = v.expunged.Replace(affected, t.raiseRepairedModSeqs(expunged))
	v.computeTotals()
	return &v
}

// addEntries adds the tail's new messages to messages. Here and in the functions below, message slices are
// sorted by UID.
func (t logTail) addEntries(messages []Message) []Message {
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

// applyChanges applies the tail's flag changes and expunges to messages, in place.
func (t logTail) applyChanges(messages []Message) (kept, expunged []Message) {
	expungedAt := map[UID]uint64{}
	for _, r := range t {
		from, to := Flags("?"), Flags("")
		eachInSet(messages, r.record.Changed, func(m *Message) {
			if m.Flags != from {
				from, to = m.Flags, m.Flags.Apply(r.record.Op, r.record.Flags)
			}
			if len(expungedAt) == 0 || expungedAt[m.UID] == 0 {
				m.Flags, m.ModSeq = to, max(m.ModSeq, r.Stamp)
			}
		})
		eachInSet(messages, r.record.Expunged, func(m *Message) {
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
			expunged = append(expunged, m)
		}
	}
	return kept, expunged
}

// raiseRepairedModSeqs raises, in place, the MODSEQ of the messages that repair rows list, so that clients
// which missed a delayed change fetch them again.
func (t logTail) raiseRepairedModSeqs(messages []Message) []Message {
	for _, r := range t {
		eachInSet(messages, r.record.Touched, func(m *Message) { m.ModSeq = max(m.ModSeq, r.Stamp) })
	}
	return messages
}

// eachInSet calls f for each message whose UID is in uids.
func eachInSet(messages []Message, uids UIDSet, f func(*Message)) {
	for _, r := range uids {
		part := sliceInRange(messages, r)
		for i := range part {
			f(&part[i])
		}
	}
}

// replayWeight estimates the cost of reading and replaying the tail, in units of one simple row.
func (t logTail) replayWeight() int {
	entries, changed := 0, 0
	for _, r := range t {
		entries += len(r.record.Entries)
		for _, span := range r.record.Changed {
			changed += int(span.Last-span.First) + 1
		}
	}
	return len(t) + entries/20 + changed/1000
}

// affectedRanges returns the unsorted UID ranges of the messages that the row adds, changes or expunges.
func (r *logRow) affectedRanges() []UIDRange {
	list := slices.Concat(r.record.Changed, r.record.Expunged)
	if n := len(r.record.Entries); n > 0 {
		list = append(list, UIDRange{First: r.First, Last: r.First + UID(n) - 1})
	}
	return list
}

package table

import (
	"bytes"
	"slices"

	"granary/core/lib/hlc"
	"granary/core/lib/kv"
	"granary/core/store/table/replica"
)

// Limits of a listing's coordinator.
const (
	// listRoundsMax is the most rounds of a page that has an item before its first unresolved group. After
	// them it ends there.
	listRoundsMax = 6
	// askLiveFirst is how many live rows of an unresolved group a replica is asked for the second time; the
	// page itself had one. Each further time it is askLiveGrowth times more, up to askLiveMax.
	askLiveFirst  = 8
	askLiveGrowth = 8
	askLiveMax    = 512
	// divergedMax bounds the rows that a page names as different at different replicas.
	divergedMax = 256
)

// listing merges the pages of replicas into one page. It is a state machine without a network. asks returns
// what to ask every replica; take gets the answers of R of them; the page is finished when asks returns nil.
//
// A group is the rows that share a prefix up to the delimiter. Invariants:
//
//  1. Answers are complete up to the least of their ends. In a group they are complete up to m: the least of
//     the replicas' first live rows in it, or of their ends if they stopped inside it. No row after that is
//     used.
//  2. A prefix is shown if a row of its group up to m is live in the join. It is dropped only when every
//     answer covers the whole group. Else the group is unresolved, and is asked about again, from m on.
//  3. Items come in order, and none comes before an unresolved group in front of it is resolved.
//  4. A page that is not the last has an item.
type listing struct {
	schema replica.ListSchema
	lo, hi []byte // range of sort keys [lo, hi), hi nil for no bound
	base   int    // length of the prefix
	delim  []byte
	all    bool
	max    int
	// observe is as in ListRequest.
	observe func(sort, row []byte)

	dead   int // limit of the next ask
	rounds int
	items  []listed
	asked  []int  // the items that the last asks were about; empty: they were about the range
	next   Resume // after items
	more   bool   // there may be rows after items
	done   bool
	// diverged has the sort keys of rows that differ between answers.
	diverged [][]byte
}

// listed is an item of a page: a row, a group that is shown, or an unresolved group.
type listed struct {
	sort   []byte // of the row, or the prefix of the group
	row    []byte // joined; nil for a group
	group  bool
	open   bool   // unresolved after m
	m      []byte // every row of the group up to m is dead; only if open
	live   int    // how many live rows to ask for next
	absent bool   // resolved: the group is empty
}

// begin prepares the listing of the rows after from.
func (l *listing) begin(from Resume) {
	l.dead = clamp(l.dead, pageDeadLimit)
	start, ok := from.start()
	if bytes.Compare(start, l.lo) > 0 {
		l.lo = start
	}
	if !ok || l.hi != nil && bytes.Compare(l.lo, l.hi) >= 0 {
		l.more, l.done = false, true
	}
}

// asks returns what to ask every replica next, nil if the page is finished.
func (l *listing) asks() []pageAsk {
	if l.done {
		return nil
	}
	l.asked = l.asked[:0]
	for i := range l.items {
		if l.items[i].open && len(l.asked) < pageAsksMax {
			l.asked = append(l.asked, i)
		}
	}
	if len(l.asked) == 0 {
		return []pageAsk{{Start: l.lo, End: l.hi, Base: l.base, Delimiter: l.delim,
			Live: l.max + 1, Dead: l.dead}}
	}
	asks := make([]pageAsk, len(l.asked))
	for n, i := range l.asked {
		it := &l.items[i]
		start, _ := AfterKey(it.m).start()
		asks[n] = pageAsk{Start: start, End: l.endOf(it.sort), Live: it.live, Dead: l.dead}
	}
	return asks
}

// endOf returns the end of a group, inside the range of the listing.
func (l *listing) endOf(group []byte) []byte {
	end := kv.PrefixEnd(group)
	if end == nil || l.hi != nil && bytes.Compare(l.hi, end) < 0 {
		return l.hi
	}
	return end
}

// merge merges the answers to asks: answers[i][j] is that of replica i to the j-th ask.
func (l *listing) merge(answers [][]answer) error {
	l.rounds++
	heads := make([]cursor, len(answers))
	cursors := func(j int) []cursor {
		for i := range answers {
			heads[i] = cursor{answer: answers[i][j]}
		}
		return heads
	}
	if len(l.asked) == 0 {
		if err := l.mergeRange(cursors(0)); err != nil {
			return err
		}
	}
	for j, i := range l.asked {
		if err := l.resolve(&l.items[i], cursors(j)); err != nil {
			return err
		}
	}
	l.finish()
	return nil
}

// mergeRange turns the answers about the range into items.
func (l *listing) mergeRange(heads []cursor) error {
	e := leastEnd(heads)
	l.items = slices.Grow(l.items, len(heads[0].rows))
	certain := 0
	for certain <= l.max {
		k := least(heads, e)
		if k == nil {
			break
		}
		var it listed
		var err error
		if n := groupLen(l.schema, l.base, l.delim, k); n > 0 {
			it, err = l.group(k[:n], heads)
		} else {
			it, err = l.row(k, heads)
		}
		if err != nil {
			return err
		}
		if it.absent {
			continue
		}
		l.items = append(l.items, it)
		if !it.open {
			certain++
		}
	}
	l.more = certain > l.max || !e.none
	if !e.none {
		l.stopAt(e.key)
	}
	return nil
}

// stopAt sets where the page continues: after e, at which the answers about the range ended. If e is inside
// the last group, the page continues after that group if it is shown, else inside it.
func (l *listing) stopAt(e []byte) {
	l.next = AfterKey(e)
	n := len(l.items)
	if n == 0 || !l.items[n-1].group || !bytes.HasPrefix(e, l.items[n-1].sort) {
		return
	}
	if last := l.items[n-1]; last.open {
		l.next = AfterKey(last.m)
		l.items = l.items[:n-1]
	} else {
		l.next = AfterPrefix(last.sort)
	}
}

// row joins the row at k. Every answer covers k.
func (l *listing) row(k []byte, heads []cursor) (listed, error) {
	row, live, err := l.joinAt(k, heads)
	return listed{sort: k, row: row, absent: !live}, err
}

// group joins the rows of a group. The heads are at its first row.
func (l *listing) group(g []byte, heads []cursor) (listed, error) {
	m := bound{none: true}
	for i := range heads {
		h := &heads[i]
		h.stop = h.at
		for h.stop < len(h.rows) && bytes.HasPrefix(h.rows[h.stop].sort, g) {
			h.stop++
		}
		switch {
		case h.stop > h.at && h.rows[h.stop-1].live:
			m.lower(h.rows[h.stop-1].sort)
		case !h.whole && bytes.HasPrefix(h.end, g):
			m.lower(h.end)
		}
	}
	live, err := l.anyLive(heads, m)
	for i := range heads {
		heads[i].at = max(heads[i].at, heads[i].stop)
	}
	open, absent := !live && !m.none, !live && m.none
	return listed{sort: g, group: true, open: open, m: m.key, live: askLiveFirst, absent: absent}, err
}

// resolve joins more rows of an unresolved group.
func (l *listing) resolve(it *listed, heads []cursor) error {
	m := bound{none: true}
	for i := range heads {
		h := &heads[i]
		h.stop = len(h.rows)
		switch {
		case h.whole:
		case h.end == nil:
			m.lower(it.m)
		default:
			m.lower(h.end)
		}
	}
	live, err := l.anyLive(heads, m)
	it.open, it.absent = !live && !m.none, !live && m.none
	it.m, it.live = m.key, min(it.live*askLiveGrowth, askLiveMax)
	return err
}

// anyLive reports whether a row up to m is live in the join.
func (l *listing) anyLive(heads []cursor, m bound) (live bool, err error) {
	for !live && err == nil {
		k := least(heads, m)
		if k == nil || !within(heads) {
			return false, nil
		}
		_, live, err = l.joinAt(k, heads)
	}
	return live, err
}

// joinAt joins the rows at k and moves the heads past it.
func (l *listing) joinAt(k []byte, heads []cursor) (row []byte, live bool, err error) {
	have, differ, purged := 0, false, hlc.Stamp(0)
	for i := range heads {
		h := &heads[i]
		purged = max(purged, h.purged)
		if h.at == len(h.rows) || !bytes.Equal(h.rows[h.at].sort, k) {
			continue
		}
		r := &h.rows[h.at]
		h.at++
		have++
		if have == 1 {
			row, live = r.row, r.live
		} else if !bytes.Equal(row, r.row) {
			differ = true
			if row, err = l.schema.Join(row, r.row); err != nil {
				return nil, false, err
			}
		}
	}
	if differ && !l.all {
		live, err = l.schema.Shown(row)
	}
	if (differ || have < len(heads)) && len(l.diverged) < divergedMax && !l.schema.Settled(row, purged) &&
		!l.schema.Blank(row) {
		l.diverged = append(l.diverged, k)
	}
	if l.observe != nil {
		l.observe(k, row)
	}
	return row, live, err
}

// finish decides whether the page is finished, and cuts it at its end.
func (l *listing) finish() {
	l.asked = l.asked[:0]
	kept, certain, open := l.items[:0], 0, -1
	for _, it := range l.items {
		if it.absent {
			continue
		}
		kept = append(kept, it)
		if it.open && open < 0 {
			open = len(kept) - 1
		}
		if !it.open {
			certain++
		}
		if certain > l.max {
			break
		}
	}
	l.items = kept
	switch {
	case open > 0 && (open >= l.max || l.rounds >= listRoundsMax):
		l.next, l.more, l.items, open = AfterKey(l.items[open].m), true, l.items[:open], -1
	case open >= 0:
		l.grow()
		return
	}
	if len(l.items) > l.max {
		l.items, l.more = l.items[:l.max], true
		l.next = l.items[l.max-1].resume()
	}
	if len(l.items) > 0 || !l.more {
		l.done = true
		return
	}
	l.grow()
	l.begin(l.next)
}

// grow lets the next answers cover more dead rows, since the last ones gave no item.
func (l *listing) grow() { l.dead = min(4*l.dead, pageDeadLimit) }

// resume returns the place after an item.
func (it *listed) resume() Resume {
	if it.group {
		return AfterPrefix(it.sort)
	}
	return AfterKey(it.sort)
}

// cursor is a position in an answer.
type cursor struct {
	answer
	at   int
	stop int // end of the current group
}

// bound is an inclusive upper bound of sort keys, or none.
type bound struct {
	key  []byte
	none bool
}

func (b *bound) lower(k []byte) {
	if b.none || bytes.Compare(k, b.key) < 0 {
		b.key, b.none = k, false
	}
}

// leastEnd returns the end up to which every answer is complete.
func leastEnd(heads []cursor) bound {
	e := bound{none: true}
	for i := range heads {
		if !heads[i].whole {
			e.lower(heads[i].end)
		}
	}
	return e
}

// least returns the least sort key at a head, nil if there is none up to b.
func least(heads []cursor, b bound) (k []byte) {
	for i := range heads {
		h := &heads[i]
		if h.at < len(h.rows) && (k == nil || bytes.Compare(h.rows[h.at].sort, k) < 0) {
			k = h.rows[h.at].sort
		}
	}
	if k != nil && !b.none && bytes.Compare(k, b.key) > 0 {
		return nil
	}
	return k
}

// within reports whether a head is still inside the current group.
func within(heads []cursor) bool {
	for i := range heads {
		if heads[i].at < heads[i].stop {
			return true
		}
	}
	return false
}

package table

import (
	"bytes"
	"slices"

	"granary/core/lib/hlc"
	"granary/core/lib/kv"
	"granary/core/store/table/replica"
)

// Limits applied by the coordinator of a listing.
const (
	// groupLiveInitial is the number of live rows that the first follow-up query requests for an unresolved
	// group; the original page had one. Each further query requests groupLiveGrowth times as many, up to
	// groupLiveMax.
	groupLiveInitial = 8
	groupLiveGrowth  = 8
	groupLiveMax     = 512
	// divergedRowsMax limits the length of ListResult.Diverged.
	divergedRowsMax = 256
)

// listMerger merges the pages of several replicas into one page. It is a state machine without I/O: nextQueries
// returns the queries to send to every replica, mergeAnswers consumes the answers of a read quorum, and the
// page is finished when nextQueries returns nil. After any round, truncate finishes it early.
//
// A group is the set of rows that share a prefix up to the delimiter. Invariants:
//
//  1. The answers are complete up to the lowest of their end keys. Within a group they are complete up to m:
//     the lowest of each replica's first live row in the group, or of its end key if it stopped inside the
//     group. Rows beyond these bounds are never used.
//  2. A common prefix is listed if a row of its group up to m is live in the join. It is dropped only if
//     every answer covers the whole group. Otherwise the group is unresolved, and is queried again from m.
//  3. Items are emitted in order, and never ahead of a preceding unresolved group.
//  4. A run of dead rows is skipped only if every answer has it. Otherwise its answer ends before the run.
//  5. The first round decides at least one row, and the continuation point never passes an undecided row.
type listMerger struct {
	schema    replica.ListSchema
	lo, hi    []byte // sort key range [lo, hi); a nil hi means no bound
	prefixLen int    // length of ListRequest.Prefix
	delim     []byte
	all       bool
	max       int
	runRows   int                // see ScanLimits
	originals *replica.Originals // nil unless the listing includes them
	judge     *rowJudge          // that of the current round; nil unless the listing is monotonic
	confirmed map[string][]byte  // see ListRequest
	// queriesMax and divergedMax are the values in effect of pageQueriesMax and divergedRowsMax.
	queriesMax, divergedMax int

	// disputed is set if the answers of the last round had different runs. rangeDisputed is its value after the
	// last round that queried the whole range.
	disputed, rangeDisputed bool

	stale     int // number of rows that were live in some answer, but dead in the join
	deadLimit int // number of hidden rows, such as tombstones, that the next query may scan
	rounds    int
	items     []listEntry
	queried   []int        // indexes of the groups in the last queries; empty if the whole range was queried
	next      ListPosition // position after the last item and any dead rows that follow it
	more      bool         // rows may follow the last item
	done      bool
	// diverged becomes ListResult.Diverged.
	diverged []DivergedRow
	// states is a buffer for joinRowsAt.
	states []pageRow
	// unfinished becomes ListResult.Unfinished.
	unfinished [][]byte
}

// listEntry is a candidate item of a page: a row, a group with a live row, or an unresolved group.
type listEntry struct {
	sort       []byte // the row's sort key, or the group's common prefix
	row        []byte // joined row; nil for a group
	group      bool
	unresolved bool   // the group may have live rows after deadUpTo
	deadUpTo   []byte // every row of the group up to this key is dead; set only if unresolved
	liveLimit  int    // number of live rows to request in the next query
	absent     bool   // the row is dead, or the group has no live row
}

// startAfter positions the listing after from.
func (l *listMerger) startAfter(from ListPosition) {
	start, ok := from.startKey()
	if bytes.Compare(start, l.lo) > 0 {
		l.lo = start
	}
	if !ok || (l.hi != nil && bytes.Compare(l.lo, l.hi) >= 0) {
		l.more, l.done = false, true
	}
}

// nextQueries returns the queries to send to every replica in the next round, or nil if the page is finished.
func (l *listMerger) nextQueries() []pageQuery {
	if l.done {
		return nil
	}
	l.queried = l.queried[:0]
	for i := range l.items {
		if l.items[i].unresolved && len(l.queried) < l.queriesMax {
			l.queried = append(l.queried, i)
		}
	}

	if len(l.queried) == 0 {
		// A replica that missed deletions spends its limit on rows that turn out to be dead.
		live := l.max + 1 - len(l.items) + groupLiveGrowth*l.stale
		return []pageQuery{{
			Start:     l.lo,
			End:       l.hi,
			PrefixLen: l.prefixLen,
			Delimiter: l.delim,
			LiveLimit: live,
			DeadLimit: l.deadLimit,
			Runs:      newRunPolicy(l.runRows, l.rangeDisputed),
		}}
	}

	asks := make([]pageQuery, len(l.queried))
	for n, i := range l.queried {
		it := &l.items[i]
		start, _ := AfterKey(it.deadUpTo).startKey()
		asks[n] = pageQuery{
			Start:     start,
			End:       l.groupEnd(it.sort),
			LiveLimit: it.liveLimit,
			DeadLimit: l.deadLimit,
			Runs:      newRunPolicy(l.runRows, l.disputed),
		}
	}
	return asks
}

// groupEnd returns the exclusive end key of a group, clamped to the range of the listing.
func (l *listMerger) groupEnd(group []byte) []byte {
	end := kv.PrefixEnd(group)
	if end == nil || (l.hi != nil && bytes.Compare(l.hi, end) < 0) {
		return l.hi
	}
	return end
}

// mergeAnswers merges one round of answers. answers[i][j] is the answer of replica i to query j of
// nextQueries.
func (l *listMerger) mergeAnswers(answers [][]replicaPage) error {
	l.rounds++
	l.disputed = false
	heads, runs := make([]pageCursor, len(answers)), make([][]deadRun, len(answers))
	cursors := func(j int) []pageCursor {
		for i := range answers {
			heads[i], runs[i] = pageCursor{replicaPage: answers[i][j]}, answers[i][j].runs
		}
		findDisputes(runs, func(i int, after []byte) {
			heads[i].cutAfter(after)
			l.disputed = true
		})

		// The rows of a run cannot be judged one by one.
		for i := range heads {
			if l.judge != nil && !l.judge.isQuorum && len(runs[i]) > 0 {
				heads[i].cutAfter(runs[i][0].After)
				l.disputed = true
			}
		}
		return heads
	}

	// A round queries either the rest of the range or the unresolved groups, never both.
	if len(l.queried) == 0 {
		if err := l.mergeRange(cursors(0)); err != nil {
			return err
		}
		l.rangeDisputed = l.disputed
	}
	for j, i := range l.queried {
		if err := l.resolveGroup(&l.items[i], cursors(j)); err != nil {
			return err
		}
	}
	l.finishRound()
	return nil
}

// mergeRange converts the replicas' answers for the whole range into list entries.
func (l *listMerger) mergeRange(heads []pageCursor) error {
	// Beyond the end of the shortest answer, that replica may hold a row or a tombstone that the others lack.
	e := minEndKey(heads)
	l.items = slices.Grow(l.items, len(heads[0].rows))
	certain := len(l.items) // the range is queried only while no group is unresolved

	// Collect one entry more than fits, which shows whether the page is truncated. Unresolved groups do not
	// count, because they may turn out to be empty.
	for certain <= l.max {
		k := minCursorKey(heads, e)
		if k == nil {
			break
		}
		var it listEntry
		var err error
		if n := commonPrefixLen(l.schema, l.prefixLen, l.delim, k); n > 0 {
			it, err = l.mergeGroup(k[:n], heads)
		} else {
			it, err = l.mergeRow(k, heads)
		}
		if err != nil {
			return err
		}
		if it.absent {
			continue
		}
		l.items = append(l.items, it)
		if !it.unresolved {
			certain++
		}
	}

	l.more = certain > l.max || e.cut
	if e.cut {
		l.setContinuation(e.edge)
	}
	return nil
}

// setContinuation sets the continuation point to e, the key up to which all answers are complete. If e lies
// inside the last group, the listing continues after that group, because follow-up queries cover its remainder.
func (l *listMerger) setContinuation(e []byte) {
	l.next = AfterKey(e)
	if n := len(l.items); n > 0 && l.items[n-1].group && bytes.HasPrefix(e, l.items[n-1].sort) {
		l.next = AfterPrefix(l.items[n-1].sort)
	}
}

// mergeRow returns the list entry for the joined row at k. Every answer must cover k.
func (l *listMerger) mergeRow(k []byte, heads []pageCursor) (listEntry, error) {
	row, live, err := l.joinRowsAt(k, heads)
	return listEntry{sort: k, row: row, absent: !live}, err
}

// mergeGroup returns the list entry for the group with prefix g. The cursors must be at the group's first
// row.
func (l *listMerger) mergeGroup(g []byte, heads []pageCursor) (listEntry, error) {
	// Find m, up to which all answers cover the group. A replica skips the rest of a group after its first
	// live row, or may have reached a limit inside it.
	var m rangeCutoff
	for i := range heads {
		h := &heads[i]
		h.stop = h.at
		for h.stop < len(h.rows) && bytes.HasPrefix(h.rows[h.stop].sort, g) {
			h.stop++
		}
		switch {
		case h.stop > h.at && h.rows[h.stop-1].live:
			m.lowerTo(h.rows[h.stop-1].sort)
		case !h.whole && bytes.HasPrefix(h.end, g):
			m.lowerTo(h.end)
		}
	}

	// A row that is live on one replica may be deleted on another. If no row up to m survives the join, the
	// group is absent only if no replica has left rows out.
	live, err := l.groupHasLiveRow(heads, m)
	for i := range heads {
		heads[i].at = max(heads[i].at, heads[i].stop)
	}
	open, absent := !live && m.cut, !live && !m.cut
	return listEntry{
		sort:       g,
		group:      true,
		unresolved: open,
		deadUpTo:   m.edge,
		liveLimit:  groupLiveInitial,
		absent:     absent,
	}, err
}

// resolveGroup uses the answers to a follow-up query to decide whether a common prefix contains a live row,
// and so belongs in the listing. If the answers end too early to tell, the entry stays unresolved.
func (l *listMerger) resolveGroup(it *listEntry, heads []pageCursor) error {
	var m rangeCutoff
	for i := range heads {
		h := &heads[i]
		h.stop = len(h.rows)
		switch {
		case h.whole:
		case h.end == nil:
			m.lowerTo(it.deadUpTo)
		default:
			m.lowerTo(h.end)
		}
	}
	live, err := l.groupHasLiveRow(heads, m)
	it.unresolved, it.absent = !live && m.cut, !live && !m.cut
	it.deadUpTo, it.liveLimit = m.edge, min(it.liveLimit*groupLiveGrowth, groupLiveMax)
	return err
}

// groupHasLiveRow reports whether the current common prefix has a row up to m that is still visible in
// listings after merging the replicas' copies. It advances the cursors.
func (l *listMerger) groupHasLiveRow(heads []pageCursor, m rangeCutoff) (live bool, err error) {
	for !live && err == nil {
		k := minCursorKey(heads, m)
		if k == nil || !anyInGroup(heads) {
			return false, nil
		}
		_, live, err = l.joinRowsAt(k, heads)
	}
	return live, err
}

// joinRowsAt joins the replicas' rows at sort key k and advances the cursors past k.
func (l *listMerger) joinRowsAt(k []byte, heads []pageCursor) (row []byte, live bool, err error) {
	have := 0
	differ := false
	anyLive := false
	purged := hlc.Stamp(0)
	l.states = l.states[:0]
	for i := range heads {
		h := &heads[i]
		purged = max(purged, h.purged)
		if h.at == len(h.rows) || !bytes.Equal(h.rows[h.at].sort, k) {
			l.states = append(l.states, pageRow{})
			continue
		}
		r := &h.rows[h.at]
		l.states = append(l.states, *r)
		h.at++
		have++
		anyLive = anyLive || r.live
		if have == 1 {
			row, live = r.row, r.live
		} else if !bytes.Equal(row, r.row) {
			differ = true
			if row, err = l.schema.Join(row, r.row); err != nil {
				return nil, false, err
			}
		}
	}

	// Each replica has judged only its own copy, so a join of different copies must be judged again.
	if differ && !l.all {
		live, err = l.schema.Visible(row)
	}
	isSettled := !differ && have == len(heads)
	if l.judge != nil && isSettled && l.judge.isQuorum {
		l.judge.noteAgreement(l.states)
	} else if l.judge != nil {
		var chosen pageRow
		chosen, isSettled = l.judge.chooseRow(pageRow{row: row, live: live}, l.states, heads)
		row, live = chosen.row, chosen.live
	}
	if confirmed := l.confirmed[string(k)]; confirmed != nil && !isSettled {
		row, isSettled = confirmed, true
		live, err = l.schema.Visible(row)
	}
	if anyLive && !live {
		l.stale++
	}

	// Replicas purge tombstones independently, and a row with the zero head holds no write. Repairing either
	// would not change what any reader sees.
	if !isSettled && !l.schema.BelowPurgeMark(row, purged) && !l.schema.HasZeroHead(row) {
		l.recordDiverged(DivergedRow{Sort: k, Row: row})
	}
	if !live && row != nil && l.schema.IsUnfinished(row) {
		l.unfinished = append(l.unfinished, k)
	}
	return row, live, err
}

// recordDiverged keeps the lowest l.divergedMax rows in order. Follow-up queries find them out of order.
func (l *listMerger) recordDiverged(row DivergedRow) {
	if i, _ := slices.BinarySearchFunc(l.diverged, row.Sort, DivergedRow.compare); i < l.divergedMax {
		l.diverged = slices.Insert(l.diverged[:min(len(l.diverged), l.divergedMax-1)], i, row)
	}
}

// initialDeadLimit returns the number of dead rows that the first round covers. With originals, a deleted key can have
// a dead row in each of two tables, so the round covers twice as many.
func initialDeadLimit(runRows int, withOriginals bool) int {
	if withOriginals {
		return 2 * pageRunsInitial * runRows
	}
	return pageRunsInitial * runRows
}

// finishRound drops absent entries, and either completes the page or prepares the next round.
func (l *listMerger) finishRound() {
	l.queried = l.queried[:0]
	l.items = slices.DeleteFunc(l.items, func(it listEntry) bool { return it.absent })

	// Scan further ahead as long as the replicas agree. The rows behind a disputed run were read in vain.
	l.deadLimit = min(4*l.deadLimit, pageRunsMax*l.runRows)
	if l.disputed {
		l.deadLimit = initialDeadLimit(l.runRows, l.originals != nil)
	}

	resolved := l.countResolved()
	switch {
	case resolved >= l.max && len(l.items) > l.max:
		l.items = l.items[:l.max]
		l.more = true
		l.done = true
		l.next = l.items[l.max-1].resumeAfter()
	case resolved < len(l.items): // the next round queries the unresolved groups
	case l.more:
		l.done = len(l.items) == l.max
		l.startAfter(l.next)
	default:
		l.done = true
	}
}

// countResolved returns the number of entries before the first unresolved group.
func (l *listMerger) countResolved() int {
	if i := slices.IndexFunc(l.items, func(it listEntry) bool { return it.unresolved }); i >= 0 {
		return i
	}
	return len(l.items)
}

// truncate ends an unfinished page before its first undecided row. At least one round must have been merged.
func (l *listMerger) truncate() {
	if n := l.countResolved(); n < len(l.items) {
		l.next, l.items = AfterKey(l.items[n].deadUpTo), l.items[:n]
	}
	l.more, l.done = true, true
}

// resumeAfter returns the listing position that follows the entry.
func (e *listEntry) resumeAfter() ListPosition {
	if e.group {
		return AfterPrefix(e.sort)
	}
	return AfterKey(e.sort)
}

// pageCursor is a read position in one replica's page.
type pageCursor struct {
	replicaPage
	at   int
	stop int // index of the first row after the current group
}

// minEndKey returns the sort key up to which every replica's answer is complete.
func minEndKey(heads []pageCursor) rangeCutoff {
	var e rangeCutoff
	for i := range heads {
		if !heads[i].whole {
			e.lowerTo(heads[i].end)
		}
	}
	return e
}

// minCursorKey returns the lowest sort key at any cursor, or nil if there is no key up to b.
func minCursorKey(heads []pageCursor, b rangeCutoff) (k []byte) {
	for i := range heads {
		h := &heads[i]
		if h.at < len(h.rows) && (k == nil || bytes.Compare(h.rows[h.at].sort, k) < 0) {
			k = h.rows[h.at].sort
		}
	}
	if k != nil && b.cut && bytes.Compare(k, b.edge) > 0 {
		return nil
	}
	return k
}

// anyInGroup reports whether any cursor is still inside the current group.
func anyInGroup(heads []pageCursor) bool {
	return slices.ContainsFunc(heads, func(h pageCursor) bool { return h.at < h.stop })
}

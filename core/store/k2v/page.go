package k2v

import (
	"bytes"
	"cmp"
	"math"
	"slices"

	"granary/core/lib/crdt"
	"granary/core/store/table/replica"
)

// changesBytesMax limits the total size of the rows in a replica's answer to a poll. A single larger row is
// still sent.
const changesBytesMax = 1 << 20

// changesPage selects the rows of a replica's size-limited answer to a poll, oldest writes first. Each page
// can therefore advance the replica's time in the client's marker, which then need not list the rows
// individually.
type changesPage struct {
	actor uint64
	seen  uint64 // the actor's time in the marker
	max   int    // size limit in bytes
	rows  []pageRow
	size  int
	// upto is the time up to which every write of the actor is in rows or already seen. It is MaxUint64
	// unless the page is truncated. Rows whose newest write is at or after omitFrom are omitted.
	truncated      bool
	upto, omitFrom uint64
}

type pageRow struct {
	replica.Row
	newest, own uint64 // times of the row's newest write overall and by the actor
}

func newChangesPage(actor uint64, m pollMarker, max int) *changesPage {
	return &changesPage{
		actor:    actor,
		seen:     m.Clock.TimeOf(actor),
		max:      max,
		upto:     math.MaxUint64,
		omitFrom: math.MaxUint64,
	}
}

// addRow considers a row that is new to the marker for inclusion in the page. It copies the row if it keeps
// it.
func (p *changesPage) addRow(row replica.Row, context crdt.Context) {
	r := pageRow{Row: row, own: context.WithoutAllNodes().TimeOf(p.actor)}
	for _, d := range context.WithoutAllNodes() {
		r.newest = max(r.newest, d.Time)
	}
	if r.newest >= p.omitFrom {
		p.omitRow(r)
		return
	}
	r.Sort, r.Value = slices.Clone(r.Sort), slices.Clone(r.Value)
	p.rows, p.size = append(p.rows, r), p.size+r.size()
	if p.size > 2*p.max {
		p.trimToLimit()
	}
}

func (r pageRow) size() int { return len(r.Sort) + len(r.Value) }

// omitRow records that a row is left out of the page, and lowers the page's bounds accordingly.
func (p *changesPage) omitRow(r pageRow) {
	p.truncated, p.omitFrom = true, min(p.omitFrom, r.newest)
	if r.own > p.seen {
		p.upto = min(p.upto, r.own-1)
	}
}

// trimToLimit omits the newest rows until the page fits its size limit.
func (p *changesPage) trimToLimit() {
	slices.SortStableFunc(p.rows, func(a, b pageRow) int { return cmp.Compare(a.newest, b.newest) })
	for n := len(p.rows) - 1; n > 0 && p.size > p.max; n-- {
		p.omitRow(p.rows[n])
		p.rows, p.size = p.rows[:n], p.size-p.rows[n].size()
	}
}

// sortedRows trims the page and returns its rows, sorted by sort key.
func (p *changesPage) sortedRows() (rows []replica.Row) {
	p.trimToLimit()
	for _, r := range p.rows {
		rows = append(rows, r.Row)
	}
	slices.SortFunc(rows, func(a, b replica.Row) int { return bytes.Compare(a.Sort, b.Sort) })
	return rows
}

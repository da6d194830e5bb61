package k2v

import (
	"bytes"
	"cmp"
	"math"
	"slices"

	"granary/core/lib/crdt"
	"granary/core/store/table/replica"
)

// newsMax bounds the rows of one answer, in bytes. A single longer one is still sent.
const newsMax = 1 << 20

// page chooses the rows of a replica's answer to a poll: those that were written first. So each page moves
// the marker's time of the replica, and the marker need not name the rows one by one.
type page struct {
	actor uint64
	seen  uint64 // the marker's time of the actor
	max   int    // bytes
	rows  []pageRow
	size  int
	// upto is the time up to which all writes of the actor are in rows, or seen. It is less than MaxUint64
	// only if cut. A row from beyond on would be left out again.
	cut          bool
	upto, beyond uint64
}

type pageRow struct {
	replica.Row
	newest, own uint64 // the times of its newest write, and of the actor's
}

func newPage(actor uint64, m marker, max int) *page {
	return &page{actor: actor, seen: m.Clock.At(actor), max: max, upto: math.MaxUint64,
		beyond: math.MaxUint64}
}

// add offers a row that is new to the marker. It keeps no reference to the row.
func (p *page) add(row replica.Row, context crdt.Context) {
	r := pageRow{Row: row, own: context.Named().At(p.actor)}
	for _, d := range context.Named() {
		r.newest = max(r.newest, d.Time)
	}
	if r.newest >= p.beyond {
		p.leave(r)
		return
	}
	r.Sort, r.Value = slices.Clone(r.Sort), slices.Clone(r.Value)
	if p.rows, p.size = append(p.rows, r), p.size+r.size(); p.size > 2*p.max {
		p.trim()
	}
}

func (r pageRow) size() int { return len(r.Sort) + len(r.Value) }

// leave notes a row that the page does not have.
func (p *page) leave(r pageRow) {
	if p.cut, p.beyond = true, min(p.beyond, r.newest); r.own > p.seen {
		p.upto = min(p.upto, r.own-1)
	}
}

// trim leaves out the newest rows until the rest fits.
func (p *page) trim() {
	slices.SortStableFunc(p.rows, func(a, b pageRow) int { return cmp.Compare(a.newest, b.newest) })
	for n := len(p.rows) - 1; n > 0 && p.size > p.max; n-- {
		p.leave(p.rows[n])
		p.rows, p.size = p.rows[:n], p.size-p.rows[n].size()
	}
}

// close returns the rows of the page, ordered by sort key.
func (p *page) close() (rows []replica.Row) {
	p.trim()
	for _, r := range p.rows {
		rows = append(rows, r.Row)
	}
	slices.SortFunc(rows, func(a, b replica.Row) int { return bytes.Compare(a.Sort, b.Sort) })
	return rows
}

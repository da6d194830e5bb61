package table

import (
	"bytes"
	"slices"

	"granary/core/lib/kv"
	"granary/core/store/table/replica"
)

// This file lets a replica list the rows of one table together with their originals: the rows of another table that it
// has not converted yet. Replicas convert a row at different times, so two separate listings could both miss it.
// Source: DESIGN.md, "Listings with originals".

// originalsBatchMax is the maximum number of rows that a scan reads ahead in the table of the originals.
const originalsBatchMax = 256

// originalsOf returns the originals of a table, or nil if it has none or the listing does not want them.
func originalsOf(s replica.Schema, isWanted bool) *replica.Originals {
	if !isWanted {
		return nil
	}
	return s.Originals()
}

// originalRange returns the table and the range of sort keys of the originals whose place is in [start, end).
func originalRange(o *replica.Originals, start, end []byte) (id replica.TableID, from, to []byte) {
	id, _, _ = o.Table.Describe()
	if end != nil {
		to = o.FirstSortFrom(end)
	}
	return id, o.FirstSortFrom(start), to
}

// originalRow is an original that a scan has read ahead.
type originalRow struct {
	key  []byte // the local key of the row into which it would be converted
	row  []byte // projected
	live bool
	err  error // set if the row is unreadable, which fails the scan only if that gets so far

	standing replica.Standing
}

// ascendWithOriginals visits the remaining rows and their originals in order, until a visit returns false. The first
// batches of originals are small, because the first row may end the page or a common prefix.
func (p *pageScan) ascendWithOriginals(r kv.Reader) {
	var batch []originalRow
	more := true
	visitOriginalsBefore := func(key []byte) {
		for ; more && len(batch) > 0 && bytes.Compare(batch[0].key, key) < 0; batch = batch[1:] {
			more = p.visitOriginal(batch[0], nil)
		}
	}
	visit := func(key, stored []byte) bool {
		visitOriginalsBefore(key)
		if more && len(batch) > 0 && bytes.Equal(batch[0].key, key) {
			more, batch = p.visitOriginal(batch[0], stored), batch[1:]
		} else if more {
			more = p.visitRow(key, stored)
		}
		return more
	}

	for from, size := p.from, 1; more && bytes.Compare(from, p.to) < 0; size = min(4*size, originalsBatchMax) {
		var to []byte
		batch, to = p.readOriginals(r, from, size)
		r.Ascend(from, to, visit)
		visitOriginalsBefore(to)
		from = to
	}
}

// readOriginals examines up to n rows in the table of the originals. It returns all originals whose place is among the
// local keys [from, to).
func (p *pageScan) readOriginals(r kv.Reader, from []byte, n int) (batch []originalRow, to []byte) {
	o, to := p.originals, p.to
	placeOf := func(k []byte) []byte { return slices.Concat(from[:p.sortOffset], o.ConvertedSort(k[p.sortOffset:])) }
	lo, hi := replica.NewReader(nil, p.pk).KeyBounds(originalRange(o, from[p.sortOffset:], p.query.End))
	r.Ascend(lo, hi, func(k, stored []byte) bool {
		if n == 0 {
			to = placeOf(k)
			return false
		}
		n--
		row, live, err := o.Table.ProjectForListing(p.row[:0], stored)
		if err != nil || o.IsOriginal(row) {
			batch = append(batch, originalRow{
				key:      placeOf(k),
				row:      bytes.Clone(row),
				live:     live,
				err:      replica.WrapUnreadable(k, err),
				standing: p.standingOf(o.Table, stored),
			})
		}
		p.row = row
		return true
	})
	return batch, to
}

// visitOriginal is like visitRow for an original. stored is the row that is already in its place, or nil.
func (p *pageScan) visitOriginal(o originalRow, stored []byte) bool {
	p.seen++
	if o.err == nil && stored != nil {
		o.row, o.live, o.err = p.joinWithStored(o, stored)
		o.standing = replica.Unconfirmed
	}
	p.err = o.err
	return p.err == nil && p.addRow(o.key, o.row, o.live, o.standing)
}

func (p *pageScan) joinWithStored(o originalRow, stored []byte) (row []byte, live bool, err error) {
	if p.row, _, err = p.schema.ProjectForListing(p.row[:0], stored); err != nil {
		return nil, false, replica.WrapUnreadable(o.key, err)
	}
	if row, err = p.schema.Join(p.row, o.row); err != nil {
		return nil, false, err
	}
	live, err = p.schema.Visible(row)
	return row, live, err
}

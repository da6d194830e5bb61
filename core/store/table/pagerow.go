package table

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math"

	"granary/core/lib/hlc"
	"granary/core/rt"
	"granary/core/store/table/replica"
)

// packOverheadMax is the maximum number of bytes that packRow adds to a row and its sort key.
const packOverheadMax = 2 * binary.MaxVarintLen64

// pageRow is one row of a replica's listing answer. Its slices alias the answer's buffer.
type pageRow struct {
	sort []byte
	row  []byte // encoded projection of the row
	live bool

	standing replica.Standing
}

// packStanding appends the standing of row n to those of the rows before it. Each takes two bits.
func packStanding(packed []byte, n int, s replica.Standing) []byte {
	if n%4 == 0 {
		packed = append(packed, 0)
	}
	packed[n/4] |= byte(s) << (n % 4 * 2)
	return packed
}

// unpackStanding returns the standing of row n, which is Unconfirmed if the answer has none.
func unpackStanding(packed []byte, n int) replica.Standing {
	if n/4 >= len(packed) {
		return replica.Unconfirmed
	}
	return replica.Standing(packed[n/4] >> (n % 4 * 2) & 3)
}

// packRow appends a row to a listing answer. All rows share one byte string, which avoids an allocation and a
// decoding step per row:
//
//	length of sort, varint | sort | length of row × 2, + 1 if live, varint | row
func packRow(dst, sort, row []byte, live bool) []byte {
	dst = binary.AppendUvarint(dst, uint64(len(sort)))
	dst = append(dst, sort...)
	n := uint64(len(row)) << 1
	if live {
		n |= 1
	}
	dst = binary.AppendUvarint(dst, n)
	return append(dst, row...)
}

// unpackRows parses count rows written by packRow. They must be in ascending order and consume the whole
// input.
//
// Errors: ErrMalformedRow.
func unpackRows(packed []byte, count int) ([]pageRow, error) {
	if count < 0 || count > len(packed)/2 {
		return nil, fmt.Errorf("page of %d rows in %d bytes: %w", count, len(packed), replica.ErrMalformedRow)
	}
	rows := make([]pageRow, count)
	rest := packed
	for i := range rows {
		r := &rows[i]
		var n uint64
		var ok bool
		if r.sort, _, rest, ok = cutVarintField(rest, 0); ok {
			r.row, n, rest, ok = cutVarintField(rest, 1)
		}
		r.live = n&1 == 1
		if !ok || (i > 0 && bytes.Compare(rows[i-1].sort, r.sort) >= 0) {
			at := len(packed) - len(rest)
			return nil, fmt.Errorf("page row %d of %d, at byte %d: %w", i, count, at, replica.ErrMalformedRow)
		}
	}

	if len(rest) > 0 {
		return nil, fmt.Errorf("page of %d rows: %d bytes left over: %w", count, len(rest), replica.ErrMalformedRow)
	}
	return rows, nil
}

// cutVarintField reads a varint n from b, followed by a field of n >> shift bytes.
func cutVarintField(b []byte, shift uint) (field []byte, n uint64, rest []byte, ok bool) {
	n, w := binary.Uvarint(b)
	if w <= 0 || n>>shift > uint64(len(b)-w) || n > math.MaxInt {
		return nil, 0, b, false
	}
	end := w + int(n>>shift)
	return b[w:end:end], n, b[end:], true
}

// replicaPage is the unpacked form of a replica's pageAnswer.
type replicaPage struct {
	node   rt.NodeID
	rows   []pageRow
	runs   []deadRun
	end    []byte // last examined sort key; nil if whole is set or no row was examined
	whole  bool
	purged hlc.Stamp // the replica's purge mark
}

// cutAfter shortens the page as if the replica had stopped at the given sort key.
func (p *replicaPage) cutAfter(sort []byte) {
	for len(p.rows) > 0 && bytes.Compare(p.rows[len(p.rows)-1].sort, sort) > 0 {
		p.rows = p.rows[:len(p.rows)-1]
	}
	p.end, p.whole = sort, false
}

// unpackAndCheck unpacks a replica's answer and verifies that its rows lie within the queried range.
func (a pageAnswer) unpackAndCheck(ask pageQuery) (replicaPage, error) {
	rows, err := unpackRows(a.Rows, a.Count)
	if err != nil {
		return replicaPage{}, err
	}

	for i := range rows {
		rows[i].standing = unpackStanding(a.Standings, i)
	}

	// The answer comes from another node, and the merge relies on its bounds.
	inside := func(sort []byte) bool {
		return bytes.Compare(sort, ask.Start) >= 0 && (ask.End == nil || bytes.Compare(sort, ask.End) < 0)
	}
	out := replicaPage{rows: rows, runs: a.Runs, end: a.End, whole: a.Whole}
	if out.whole {
		out.end = nil
	}

	ok := out.end == nil || inside(out.end)
	if n := len(rows); ok && n > 0 {
		last := rows[n-1].sort
		ok = inside(rows[0].sort) && inside(last) && (out.whole || bytes.Compare(last, out.end) <= 0)
	}

	for _, run := range a.Runs {
		ok = ok && len(run.After) > 0 && inside(run.After) && (out.whole || bytes.Compare(run.After, out.end) < 0)
	}
	if !ok {
		return replicaPage{}, fmt.Errorf("page of %d rows up to %x is not inside [%x, %x): %w",
			len(rows), out.end, ask.Start, ask.End, replica.ErrMalformedRow)
	}
	return out, nil
}

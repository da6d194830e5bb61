package table

import (
	"bytes"
	"context"
	"errors"
	"slices"

	"granary/core/lib/kv"
	"granary/core/store/table/replica"
)

// FindLostRow returns the sort key of the first lost row at or after start, or nil if there is none. It uses only q.PK
// and q.WithOriginals, and returns a lost original's place in the listing. The error of a replica does not carry that
// key, so it is found bit by bit, from the ranges that can be read.
//
// Errors: *quorum.Error. Cost: a read of the rows before it, and 10 round trips for each byte of the key.
func FindLostRow[T any](ctx context.Context, t *Tables, tab replica.Table[T], q ListRequest, start []byte) (sort []byte,
	err error) {
	scan := ListRequest{Subject: "rows before a lost one", PK: q.PK, WithOriginals: q.WithOriginals, RoundsMax: 1}
	isLostBefore := func(end []byte) bool {
		for err == nil && (end == nil || bytes.Compare(start, end) < 0) {
			scan.From, scan.End = ListPosition{atKey, start}, end
			page, failure := ScanRows(ctx, t, tab, scan, ReadOptions{})
			switch {
			case errors.Is(failure, replica.ErrLost):
				return true
			case failure != nil:
				err = failure
			case !page.More:
				start = end
				return false
			default:
				start, _ = page.Next.startKey()
			}
		}
		return false
	}

	extend := func(b byte) []byte { return append(slices.Clip(sort), b) }
	for isLostBefore(kv.PrefixEnd(sort)) { // fails if the row has been replaced meanwhile
		if isLostBefore(extend(0)) {
			return sort, nil
		}
		var next byte
		for bit := byte(0x80); bit > 0; bit >>= 1 {
			if !isLostBefore(extend(next | bit)) {
				next |= bit
			}
		}
		sort = extend(next)
	}
	return nil, err
}

// ListUpToLostRow returns list(q). If that fails on a lost row, it returns the rows before that one instead. A page
// that reaches the lost row ends with an additional item for it. q must not have a delimiter.
func ListUpToLostRow[T any](ctx context.Context, t *Tables, tab replica.Table[T], q ListRequest,
	list func(ListRequest) (ListResult[T], error)) (ListResult[T], error) {
	page, err := list(q)
	if !errors.Is(err, replica.ErrLost) {
		return page, err
	}
	start, _ := q.From.startKey()
	if bytes.Compare(start, q.Prefix) < 0 {
		start = q.Prefix
	}
	lost, err := FindLostRow(ctx, t, tab, q, start)
	if err != nil {
		return page, err
	}
	if lost == nil || !bytes.HasPrefix(lost, q.Prefix) || (q.End != nil && bytes.Compare(lost, q.End) >= 0) {
		return list(q)
	}

	q.End = lost
	page, err = list(q)
	if err == nil && !page.More {
		page.Items = append(page.Items, ListItem[T]{Sort: lost, Lost: true})
		page.More, page.Next = true, AfterKey(lost)
	}
	return page, err
}

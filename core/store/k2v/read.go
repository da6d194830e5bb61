package k2v

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"granary/core/lib/kv"
	"granary/core/store/bucket"
	"granary/core/store/table"
)

// KeyRange selects an ordered range of keys. The zero value selects all keys in ascending order.
type KeyRange struct {
	Prefix string
	Start  string // inclusive; if empty, the first key with the prefix, or the last if Reverse is set
	End    string // exclusive; if empty, only Prefix bounds the range
	Limit  int    // maximum number of keys; if 0, only AnswerMax limits the result
	// Reverse selects descending order, from Start down to End.
	Reverse bool
}

// limitReached reports whether n keys reach the range's Limit.
func (r KeyRange) limitReached(n int) bool { return r.Limit > 0 && n >= r.Limit }

// readLimit returns the number of rows to request: Limit plus one, to detect further results, or 0 if there
// is no limit.
func (r KeyRange) readLimit() int { return r.Limit + min(r.Limit, 1) }

// Validate returns ErrInvalid if a key of the range is too long or not UTF-8, if Start does not begin with
// Prefix, or if Limit is negative.
func (r KeyRange) Validate() error {
	for _, f := range []struct{ name, value string }{{"prefix", r.Prefix}, {"start", r.Start},
		{"end", r.End}} {
		if f.value != "" {
			if err := CheckKey(f.name, f.value); err != nil {
				return err
			}
		}
	}
	if r.Start != "" && !strings.HasPrefix(r.Start, r.Prefix) {
		return invalidf("start: %.80q does not begin with the prefix %.80q", r.Start, r.Prefix)
	}
	if r.Limit < 0 {
		return invalidf("limit: %d; want a whole number from 1", r.Limit)
	}
	return nil
}

// keyBounds returns the range as the half-open sort key interval [start, end). A nil end means no bound.
func (r KeyRange) keyBounds() (start, end []byte) {
	start, end = []byte(r.Prefix), kv.PrefixEnd([]byte(r.Prefix))
	switch {
	case !r.Reverse && r.Start != "":
		start = []byte(r.Start)
	case r.Reverse && r.Start != "":
		end = append([]byte(r.Start), 0)
	}
	switch {
	case r.End == "":
	case !r.Reverse && (end == nil || r.End < string(end)):
		end = []byte(r.End)
	case r.Reverse && r.End+"\x00" > string(start):
		start = append([]byte(r.End), 0)
	}
	return start, end
}

// containsKey reports whether a sort key lies in the range.
func (r KeyRange) containsKey(sk string) bool {
	start, end := r.keyBounds()
	return sk >= string(start) && (end == nil || sk < string(end))
}

// rangeScan tracks the progress of a range read over several round trips.
//
// A client continues a truncated result at an inclusive start key. The neighbor of a key need not be a valid
// key, so a scan that runs out of budget continues at the last key that it covered, and leaves that key to the
// next page.
type rangeScan struct {
	rest  table.RangeRequest
	start string // the client's start key
	last  string // the last key covered so far
}

// hasAdvanced reports whether a client that continues at r.last would make progress.
func (r *rangeScan) hasAdvanced() bool { return r.last != "" && r.last != r.start }

// advance records a round that did not complete the result. Filters or a stale replica may have used up its
// row limit, so the next round requests more rows.
func (r *rangeScan) advance(rest table.RangeRequest, last []byte) {
	r.rest = rest
	if last != nil {
		r.last, r.rest.Max = string(last), min(4*rest.Max, table.RangeMax)
	}
}

// walkIndex reads a range of a bucket's index from a quorum and calls f for each row, in order, until f returns
// false. With skipEmpty, it may omit partition keys without live items. If the budget runs out first, next is the
// key at which to continue. f may already have been called for that key.
func (s *Store) walkIndex(ctx context.Context, b bucket.BucketID, r KeyRange, skipEmpty bool,
	budget *table.ScanBudget, f func(sort []byte, row indexRow) (bool, error)) (next string, err error) {
	if err := r.Validate(); err != nil {
		return "", err
	}
	q := table.RangeRequest{
		Subject:  "k2v index of bucket " + b.String(),
		PK:       b[:],
		Reverse:  r.Reverse,
		Max:      r.readLimit(),
		SkipDead: skipEmpty,
	}
	q.Start, q.End = r.keyBounds()
	if q.End != nil && string(q.Start) >= string(q.End) {
		return "", nil
	}

	scan := rangeScan{rest: q, start: r.Start}
	for rounds := 0; ; rounds++ {
		var page table.RangeResult[indexRow]
		scan.rest.Bytes = table.RoundBytes(rounds)
		completed, err := budget.RunRound(ctx, scan.hasAdvanced(), func(ctx context.Context) (err error) {
			page, err = table.ReadRange(ctx, s.Tables, s.Rows.index, scan.rest)
			return err
		})
		if !completed {
			return scan.last, err
		}

		for i, sort := range page.Sorts {
			if more, err := f(sort, page.Rows[i]); err != nil || !more {
				return "", err
			}
		}

		if page.Whole {
			return "", nil
		}
		scan.advance(page.Rest, page.Last)
	}
}

// Read returns an item, joined over a read quorum.
func (s *Store) Read(ctx context.Context, k Key) (Item, error) {
	if err := errors.Join(CheckKey("partition key", k.PK), CheckKey("sort key", k.SK)); err != nil {
		return Item{}, err
	}
	f, err := s.Tables.Fetch(ctx, fetchItem, itemPK(k.Bucket, k.PK), []byte(k.SK), k.String(), table.ReadOptions{})
	if err != nil {
		return Item{}, err
	}
	defer f.Close()
	row, ok, err := table.DecodeRow(f, s.Rows.items, []byte(k.SK))
	if err != nil {
		return Item{}, err
	}
	if !ok || row.isEmpty() {
		return Item{}, fmt.Errorf("%v: %w", k, ErrNoSuchItem)
	}
	return itemOf([]byte(k.SK), row.State), nil
}

// fetchItem is the name of the table.Fetcher that reads a single item.
const fetchItem = "k2v_item"

package k2v

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"granary/core/lib/codec"
	"granary/core/lib/crdt"
	"granary/core/lib/kv"
	"granary/core/store/table"
	"granary/core/store/table/replica"
)

// Range selects keys in order. Zero selects all, ascending.
type Range struct {
	Prefix string
	Start  string // inclusive; empty: the first key of the prefix, or the last with Reverse
	End    string // exclusive; empty: no bound but the prefix
	Limit  int    // maximum number of keys; 0: only AnswerMax bounds the result
	// Reverse selects in descending order, from Start to End.
	Reverse bool
}

// full reports whether n keys reach the limit.
func (r Range) full(n int) bool { return r.Limit > 0 && n >= r.Limit }

// look is how many rows to read first: one more than Limit, to know whether there are more; 0 for no limit.
func (r Range) look() int { return r.Limit + min(r.Limit, 1) }

// Check validates a range.
func (r Range) Check() error {
	for _, f := range []struct{ name, value string }{{"prefix", r.Prefix}, {"start", r.Start},
		{"end", r.End}} {
		if f.value != "" {
			if err := CheckKey(f.name, f.value); err != nil {
				return err
			}
		}
	}
	if r.Start != "" && !strings.HasPrefix(r.Start, r.Prefix) {
		return invalid("start: %.80q does not begin with the prefix %.80q", r.Start, r.Prefix)
	}
	if r.Limit < 0 {
		return invalid("limit: %d; want a whole number from 1", r.Limit)
	}
	return nil
}

// bounds returns the range as [start, end) of sort keys; end nil for no bound.
func (r Range) bounds() (start, end []byte) {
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

// holds reports whether a sort key is in the range.
func (r Range) holds(sk string) bool {
	start, end := r.bounds()
	return sk >= string(start) && (end == nil || sk < string(end))
}

// walk calls f for the rows of a range in order, until it returns false.
func walk[T any](ctx context.Context, s *Store, t *replica.Table[T], pk []byte, subject string, r Range,
	f func(sort []byte, row T) (bool, error)) error {
	if err := r.Check(); err != nil {
		return err
	}
	q := table.RangeRequest{Subject: subject, PK: pk, Reverse: r.Reverse, Max: r.look()}
	if q.Start, q.End = r.bounds(); q.End != nil && string(q.Start) >= string(q.End) {
		return nil
	}
	for {
		part, err := table.RangeRows(ctx, s.tables, t, q)
		if err != nil {
			return err
		}
		for i, sort := range part.Sorts {
			if more, err := f(sort, part.Rows[i]); err != nil || !more {
				return err
			}
		}
		if part.Whole {
			return nil
		}
		q = part.Rest
	}
}

// Read returns an item as the join of a read quorum.
func (s *Store) Read(ctx context.Context, k Key) (Item, error) {
	if err := errors.Join(CheckKey("partition key", k.PK), CheckKey("sort key", k.SK)); err != nil {
		return Item{}, err
	}
	f, err := s.tables.Fetch(ctx, fetchItem, itemPK(k.Bucket, k.PK), []byte(k.SK), k.String())
	if err != nil {
		return Item{}, err
	}
	defer f.Close()
	row, ok, err := table.Joined(f, s.rows.items, []byte(k.SK))
	if err != nil {
		return Item{}, err
	}
	if !ok || row.empty() {
		return Item{}, fmt.Errorf("%v: %w", k, ErrNoSuchItem)
	}
	return itemOf([]byte(k.SK), row.State), nil
}

// fetchItem is the name of the query for one item.
const fetchItem = "k2v item"

// readers registers the query for single items.
func (s *Store) readers() {
	s.tables.RegisterFetch(fetchItem, func(r *replica.Reader, sk []byte) ([]replica.Row, error) {
		row, ok, err := s.rows.items.GetRow(r, sk)
		if !ok || err != nil {
			return nil, err
		}
		return []replica.Row{row}, nil
	})
}

// stateOf decodes the state in an item's row.
func stateOf(row replica.Row) (crdt.DVVS, error) {
	var r itemRow
	err := codec.Unmarshal(row.Value, &r)
	return r.State, err
}

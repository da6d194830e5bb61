package k2v

import (
	"context"
	"fmt"

	"granary/core/cluster/quorum"
	"granary/core/store/bucket"
	"granary/core/store/table"
)

// Search selects items of one partition key.
type Search struct {
	PK string
	Range
	// Single selects the item Start alone.
	Single        bool
	ConflictsOnly bool // only items with more than one value
	Tombstones    bool // also deleted items
	// Nearest reads one replica, and no quorum. It suits items that never change: what it finds is right.
	Nearest bool
}

// Found is the result of a search, in order. More says that there are more items; Next is the first of them.
type Found struct {
	Items []Item
	More  bool
	Next  string
}

func (q Search) wants(i Item) bool {
	return (q.Tombstones || i.Live()) && (!q.ConflictsOnly || len(i.Values) > 1) && len(i.Values) > 0
}

// check validates a search.
func (q Search) check() error {
	if err := CheckKey("partitionKey", q.PK); err != nil {
		return err
	}
	if q.Single {
		return CheckKey("start", q.Start)
	}
	return q.Range.Check()
}

// rows returns the range of rows of a search; ok is false if it is empty.
func (q Search) rows(b bucket.BucketID) (r table.RangeRequest, ok bool) {
	r = table.RangeRequest{Subject: fmt.Sprintf("items of partition %.80q", q.PK), PK: itemPK(b, q.PK),
		Reverse: q.Reverse, Max: q.look(), Nearest: q.Nearest}
	if q.Single {
		r.Start, r.End, r.Max, r.Reverse = []byte(q.Start), append([]byte(q.Start), 0), 1, false
		return r, true
	}
	r.Start, r.End = q.bounds()
	return r, r.End == nil || string(r.Start) < string(r.End)
}

// searching is an unfinished search.
type searching struct {
	Search
	rest table.RangeRequest
	out  *Found
}

// itemOverhead is the approximate size of an item in an answer besides its key, token and values.
const itemOverhead = 64

// add appends the items of a part, up to the search's limit. After the first item it also stops at left, the
// bytes that all answers may still have. It reports whether the search is done.
func (q *searching) add(part table.RangeResult[itemRow], left *int) (done bool) {
	for i, sk := range part.Sorts {
		item := itemOf(sk, part.Rows[i].State)
		if !q.wants(item) {
			continue
		}
		size := itemOverhead + len(sk) + 16*len(item.Context)
		for _, v := range item.Values {
			size += len(v.Bytes)
		}
		*left -= size
		if n := len(q.out.Items); q.full(n) || n > 0 && *left < 0 {
			q.out.More, q.out.Next = true, string(sk)
			return true
		}
		q.out.Items = append(q.out.Items, item)
	}
	q.rest = part.Rest
	return part.Whole
}

type holdKey struct{}

// WithHold returns a context under which searches tell hold how many bytes they have found so far. Its error
// ends them.
func WithHold(ctx context.Context, hold func(bytes int) error) context.Context {
	return context.WithValue(ctx, holdKey{}, hold)
}

// ReadBatch makes several searches in parallel.
//
// Errors: ErrInvalid, *quorum.Error; of the whole batch. Cost: one round for every 2 MiB of rows read, with
// one message to each replica for all searches of its replica set.
func (s *Store) ReadBatch(ctx context.Context, b bucket.BucketID, searches []Search) ([]Found, error) {
	if len(searches) > BatchMax {
		return nil, invalid("%d searches; at most %d", len(searches), BatchMax)
	}
	found, left := make([]Found, len(searches)), AnswerMax
	var open []*searching
	for i, q := range searches {
		if err := q.check(); err != nil {
			return nil, err
		}
		if rows, ok := q.rows(b); ok {
			open = append(open, &searching{Search: q, rest: rows, out: &found[i]})
		}
	}
	for len(open) > 0 {
		asks := make([]table.RangeRequest, len(open))
		for i, q := range open {
			asks[i] = q.rest
		}
		parts, err := table.Ranges(ctx, s.tables, s.rows.items, asks)
		if err != nil {
			return nil, err
		}
		var rest []*searching
		for i, q := range open {
			if !q.add(parts[i], &left) {
				rest = append(rest, q)
			}
		}
		if open = rest; left < AnswerMax-AnswerLimit {
			return nil, invalid("searches: they find more than %d bytes; make fewer at a time", AnswerLimit)
		}
		if hold, ok := ctx.Value(holdKey{}).(func(int) error); ok {
			if err := hold(AnswerMax - left); err != nil {
				return nil, err
			}
		}
	}
	return found, nil
}

// DeleteBatch deletes the items that searches find, with the contexts that it read: concurrent writes
// survive. It returns how many items each search deleted.
//
// Errors: those of ReadBatch and InsertBatch. Some deletions may have happened then.
func (s *Store) DeleteBatch(ctx context.Context, b bucket.BucketID, searches []Search) ([]int, error) {
	ctx = context.WithValue(ctx, holdKey{}, nil) // what it finds is no answer, and must not end it halfway
	deleted := make([]int, len(searches))
	wrote := false
	index := make([]int, len(searches))
	for i := range index {
		index[i] = i
	}
	for open := searches; len(open) > 0; {
		found, err := s.ReadBatch(ctx, b, open)
		var writes []Write
		for i, f := range found {
			for _, item := range f.Items {
				writes = append(writes, Write{Key: Key{b, open[i].PK, item.SortKey}, Seen: item.Context,
					Value: Value{Deleted: true}})
			}
		}
		for len(writes) > 0 && err == nil {
			n := min(len(writes), BatchMax)
			wrote, err = true, s.InsertBatch(ctx, writes[:n])
			writes = writes[n:]
		}
		if err != nil {
			if wrote {
				err = quorum.Incomplete("deletions of a batch", err)
			}
			return deleted, err
		}
		var rest []Search
		var at []int
		for i, f := range found {
			if deleted[index[i]] += len(f.Items); f.More {
				q := open[i]
				q.Start = f.Next
				rest, at = append(rest, q), append(at, index[i])
			}
		}
		open, index = rest, at
	}
	return deleted, nil
}

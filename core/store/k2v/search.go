package k2v

import (
	"context"
	"fmt"
	"slices"

	"granary/core/cluster/quorum"
	"granary/core/store/bucket"
	"granary/core/store/table"
)

// Search selects items of one partition key.
type Search struct {
	PK string
	KeyRange
	// Single selects only the item with the sort key Start.
	Single        bool
	ConflictsOnly bool // only items with more than one value
	Tombstones    bool // include deleted items
	OriginalTimes bool // set Item.OriginalTime
	// Nearest reads from the nearest replica instead of a quorum. It suits immutable items, for which any
	// result that is found is current.
	Nearest bool
}

// SearchResult holds the items that a Search found, in order. If More is set, Next is the sort key at which
// the following page starts, and Items may be empty. The result of a Single search is always complete.
type SearchResult struct {
	Items []Item
	More  bool
	Next  string
}

func (s Search) matchesItem(i Item) bool {
	return (s.Tombstones || i.Live()) && (!s.ConflictsOnly || len(i.Values) > 1) && len(i.Values) > 0
}

// validate checks the keys and the range of a search.
func (s Search) validate() error {
	if err := CheckKey("partitionKey", s.PK); err != nil {
		return err
	}
	if s.Single {
		return CheckKey("start", s.Start)
	}
	return s.KeyRange.Validate()
}

// rangeRequest returns the table range to read for a search. ok is false if the range is empty.
func (s Search) rangeRequest(b bucket.BucketID) (r table.RangeRequest, ok bool) {
	r = table.RangeRequest{
		Subject: fmt.Sprintf("items of partition %.80q", s.PK),
		PK:      itemPK(b, s.PK),
		Reverse: s.Reverse,
		Max:     s.readLimit(),
		Nearest: s.Nearest,
	}
	if s.Single {
		r.Start = []byte(s.Start)
		r.End = append([]byte(s.Start), 0)
		r.Max = 1
		r.Reverse = false
		return r, true
	}
	r.SkipDead = !s.Tombstones
	r.Start, r.End = s.keyBounds()
	return r, r.End == nil || string(r.Start) < string(r.End)
}

// searchState tracks a search in progress.
type searchState struct {
	Search
	rangeScan
	out *SearchResult
}

// itemOverhead is the approximate size of an item in a response, excluding its key, token and values.
const itemOverhead = 64

// addPage appends the matching items of a page to the result, and reports whether the search is complete. It
// stops at the search's limit or, after the first item, when the byte budget left, which all searches of the
// batch share, is exhausted.
func (s *searchState) addPage(page table.RangeResult[itemRow], left *int) (done bool) {
	for i, sk := range page.Sorts {
		item := itemOf(sk, page.Rows[i].State)
		if !s.matchesItem(item) {
			continue
		}
		for _, v := range page.Rows[i].State.AllValues {
			if s.OriginalTimes && !v.Deleted && string(v.ID[:len(copyIDPrefix)]) != copyIDPrefix {
				item.OriginalTime = max(item.OriginalTime, v.Time)
			}
		}
		size := itemOverhead + len(sk) + 16*len(item.Context)
		for _, v := range item.Values {
			size += len(v.Bytes)
		}
		*left -= size
		if n := len(s.out.Items); s.limitReached(n) || (n > 0 && *left < 0) {
			s.out.More, s.out.Next = true, string(sk)
			return true
		}
		s.out.Items = append(s.out.Items, item)
	}
	s.advance(page.Rest, page.Last)
	return page.Whole
}

// truncate ends the result at the last key covered, and reports whether the search has advanced enough for that.
func (s *searchState) truncate() bool {
	if !s.hasAdvanced() {
		return false
	}
	s.out.More, s.out.Next = true, s.last
	s.out.Items = slices.DeleteFunc(s.out.Items, func(i Item) bool { return i.SortKey == s.last })
	return true
}

// readSearchRound reads the next rows of each search. It returns nil if the budget ran out, in which case all
// searches can be truncated. rounds is the number of earlier rounds.
func (s *Store) readSearchRound(ctx context.Context, open []*searchState, budget *table.ScanBudget, rounds int) (
	pages []table.RangeResult[itemRow], err error) {
	asks := make([]table.RangeRequest, len(open))
	optional := true
	exhausted := budget.Exhausted()
	for i, q := range open {
		asks[i], optional = q.rest, optional && q.hasAdvanced()
		if !q.Single {
			asks[i].Bytes = table.RoundBytes(rounds)
		}
		if exhausted { // the search only has to get past its start key
			asks[i].Max, asks[i].SkipDead = 2, false
		}
	}
	_, err = budget.RunRound(ctx, optional, func(ctx context.Context) (err error) {
		pages, err = table.ReadRanges(ctx, s.Tables, s.Rows.items, asks)
		return err
	})
	return pages, err
}

type reserveKey struct{}

// WithMemoryReservation returns a context in which ReadBatch calls reserve after each round with the total
// size of the results so far. An error from reserve aborts the batch.
func WithMemoryReservation(ctx context.Context, reserve func(bytes int) error) context.Context {
	return context.WithValue(ctx, reserveKey{}, reserve)
}

// ReadBatch runs several searches in parallel. They share one table.ScanBudget, and are truncated when it
// runs out.
//
// Errors: ErrInvalid, *quorum.Error. An error fails the whole batch.
// Cost: one round trip for the first 512 KiB of rows, rising to 2 MiB per round trip. Each sends one message per
// replica for all searches of its replica set.
func (s *Store) ReadBatch(ctx context.Context, b bucket.BucketID, searches []Search) ([]SearchResult, error) {
	if len(searches) > BatchMax {
		return nil, invalidf("%d searches; at most %d", len(searches), BatchMax)
	}
	for _, q := range searches {
		if err := q.validate(); err != nil {
			return nil, err
		}
	}
	return s.runSearches(ctx, b, searches)
}

// runSearches is ReadBatch without validation, so that a range can start right after a key of the maximum length.
func (s *Store) runSearches(ctx context.Context, b bucket.BucketID, searches []Search) ([]SearchResult, error) {
	answerMax := s.Env.BatchLimit("k2v: bytes per batch of searches", AnswerMax)
	found, left := make([]SearchResult, len(searches)), answerMax
	var open []*searchState
	for i, q := range searches {
		if rows, ok := q.rangeRequest(b); ok {
			open = append(open, &searchState{
				Search:    q,
				rangeScan: rangeScan{rest: rows, start: q.Start},
				out:       &found[i],
			})
		}
	}

	budget := s.Tables.NewScanBudget()
	for rounds := 0; len(open) > 0; rounds++ {
		pages, err := s.readSearchRound(ctx, open, budget, rounds)
		if err != nil {
			return nil, err
		}

		var rest []*searchState
		for i, q := range open {
			if pages == nil || !q.addPage(pages[i], &left) {
				rest = append(rest, q)
			}
		}

		if pages == nil || budget.Exhausted() {
			rest = slices.DeleteFunc(rest, (*searchState).truncate)
		}
		open = rest
		if left < answerMax-AnswerLimit {
			return nil, invalidf("searches: the results exceed %d bytes; send fewer searches per request", AnswerLimit)
		}
		if reserve, ok := ctx.Value(reserveKey{}).(func(int) error); ok {
			if err := reserve(answerMax - left); err != nil {
				return nil, err
			}
		}
	}
	return found, nil
}

// DeleteBatch deletes the items that the searches find, and returns the number deleted per search. Each
// deletion uses the causal context that was read, so concurrent writes survive.
//
// An item's causal context identifies the values that a read has returned, and a write supersedes only those.
//
// Errors: the same as ReadBatch and InsertBatch. Some items may have been deleted despite an error.
func (s *Store) DeleteBatch(ctx context.Context, b bucket.BucketID, searches []Search) ([]int, error) {
	// The results are not returned, so the caller's memory reservation must not abort the deletion halfway.
	ctx = context.WithValue(ctx, reserveKey{}, nil)

	// index maps each open search to its position in the request, since finished searches drop out.
	deleted := make([]int, len(searches))
	wrote := false
	index := make([]int, len(searches))
	for i := range index {
		index[i] = i
	}

	// Each round reads one page of every open search, and deletes its items before it reads on, which bounds
	// the memory. A failed read finds nothing, and shares the error handling of the writes.
	for open := searches; len(open) > 0; {
		found, err := s.ReadBatch(ctx, b, open)
		var writes []Write
		for i, f := range found {
			for _, item := range f.Items {
				writes = append(writes, Write{
					Key:   Key{b, open[i].PK, item.SortKey},
					Seen:  item.Context,
					Value: Value{Deleted: true},
				})
			}
		}

		for len(writes) > 0 && err == nil {
			n := min(len(writes), s.Env.BatchLimit("k2v: deletions per batch", BatchMax))
			wrote = true // even a batch that fails may take effect
			err = s.InsertBatch(ctx, writes[:n])
			writes = writes[n:]
		}

		// Once any deletion has been sent, the error must not claim that nothing has changed.
		if err != nil {
			if wrote {
				err = quorum.WrapPartialFailure("deletions of a batch", err)
			}
			return deleted, err
		}

		// A page is counted only now that all of its deletions are acknowledged.
		var rest []Search
		var at []int
		for i, f := range found {
			deleted[index[i]] += len(f.Items)
			if f.More {
				q := open[i]
				q.Start = f.Next
				rest = append(rest, q)
				at = append(at, index[i])
			}
		}
		open = rest
		index = at
	}
	return deleted, nil
}

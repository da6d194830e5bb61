package table

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"granary/core/cluster/migration"
	"granary/core/cluster/quorum"
	"granary/core/layout"
	"granary/core/lib/kv"
	"granary/core/rt"
	"granary/core/store/table/replica"
)

// ListMax is the most items of one page.
const ListMax = 1000

// ErrBadResume is the kind of error for a malformed continuation of a listing.
var ErrBadResume = errors.New("malformed resume point")

// ListRequest asks for a page of the rows of one partition key.
type ListRequest struct {
	Subject string // names the listing in errors
	PK      []byte
	// Prefix is the common prefix of the sort keys; empty: any.
	Prefix []byte
	// Delimiter folds rows into one item: those whose sort keys are equal up to the first delimiter after
	// Prefix. The item is that common prefix, with the delimiter. Def.Foldable limits where delimiters count.
	// Empty folds nothing.
	Delimiter []byte
	// End bounds the sort keys from above, exclusively; nil: no bound.
	End []byte
	// From is where the page begins: Next of the page before, AfterKey, AfterPrefix, or zero for the
	// beginning. After an AfterKey inside a group, the rest of the group still gives its prefix.
	From Resume
	// Max bounds the number of items, rows and prefixes together. 0 and larger values mean ListMax.
	Max int
	// Observe, if not nil, is called for each joined row that the listing examines, shown or not. The row is
	// projected and encoded.
	Observe func(sort, row []byte)
}

// ListItem is a row, or the prefix of a group of rows.
type ListItem[T any] struct {
	Sort   []byte // the row's sort key, or the prefix
	Prefix bool
	Value  T // the row as Def.Project left it; zero for a prefix
}

// ListResult is a page. Items are in ascending order of Sort, rows and prefixes mixed.
type ListResult[T any] struct {
	Items []ListItem[T]
	// More says that there may be further items. Next is then where they begin.
	More bool
	Next Resume
	// Rounds is how many quorum rounds the page took.
	Rounds int
	// Diverged has the sort keys of rows in the page's range, shown or not, that differ between the replicas
	// that answered; at most a few hundred. A Fetch of a row repairs it.
	Diverged [][]byte
}

// CutDiverged ends the page before the first item that differs between replicas, or contains such a row. It
// reports whether any item is left.
func (r *ListResult[T]) CutDiverged() bool {
	k := slices.MinFunc(r.Diverged, bytes.Compare)
	n := slices.IndexFunc(r.Items, func(it ListItem[T]) bool {
		return bytes.Compare(it.Sort, k) >= 0 || it.Prefix && bytes.HasPrefix(k, it.Sort)
	})
	if n < 0 {
		n = len(r.Items)
	}
	if n == 0 {
		return false
	}
	r.Items, r.More, r.Diverged = r.Items[:n], true, nil
	if last := r.Items[n-1]; last.Prefix {
		r.Next = AfterPrefix(last.Sort)
	} else {
		r.Next = AfterKey(last.Sort)
	}
	return true
}

// ListRows returns a page of the live rows of a partition key, in order, from the join of a read quorum. A
// page with More has at least one item, but may have fewer than Max.
//
// The page has every row that was acknowledged before the call and not replaced since. It is not a snapshot.
// Sort keys and values keep the memory of the whole page alive.
//
// Errors: *quorum.Error, ErrMalformedRow.
// Cost: one round if the replicas agree. Another one if a replica missed the deletion of a group's first live
// row, or if thousands of tombstones come before a live row.
func ListRows[T any](ctx context.Context, t *Tables, tab *replica.Table[T], q ListRequest) (ListResult[T], error) {
	return listRows(ctx, t, tab, q, false, tab.Decode)
}

// ListAs is ListRows for a caller that reads the encoded rows itself, since it needs only some fields.
func ListAs[V any](ctx context.Context, t *Tables, tab replica.Schema, q ListRequest,
	decode func(row []byte) (V, error)) (ListResult[V], error) {
	return listRows(ctx, t, tab, q, false, decode)
}

// ScanRows is ListRows for every row of the range, without folding. It ignores Def.Live and Def.Skip. Rows
// are projected as for a listing.
func ScanRows[T any](ctx context.Context, t *Tables, tab *replica.Table[T], q ListRequest) (ListResult[T], error) {
	q.Delimiter = nil
	return listRows(ctx, t, tab, q, true, tab.Decode)
}

func listRows[T any](ctx context.Context, t *Tables, tab replica.Schema, q ListRequest, all bool,
	decode func([]byte) (T, error)) (ListResult[T], error) {
	id, _, _ := tab.Describe()
	l := newListing(tab, q, all)
	ctx, cancel := t.env.WithTimeout(ctx, replica.ReadTimeout)
	defer cancel()
	req := pageRequest{Table: id, PK: q.PK, All: all}
	for req.Asks = l.asks(); req.Asks != nil; req.Asks = l.asks() {
		asked := req
		answers, err := t.askPages(ctx, &asked, q.Subject)
		if err != nil {
			return ListResult[T]{}, err
		}
		if err := l.merge(answers); err != nil {
			return ListResult[T]{}, err
		}
	}
	t.env.Sometimes("listing took a second round", l.rounds > 1)
	return pageOf(l, decode)
}

func newListing(s replica.ListSchema, q ListRequest, all bool) *listing {
	l := &listing{schema: s, lo: q.Prefix, hi: kv.PrefixEnd(q.Prefix), base: len(q.Prefix),
		delim: q.Delimiter, all: all, max: q.Max, dead: pageDeadMax, observe: q.Observe}
	if q.End != nil && (l.hi == nil || string(q.End) < string(l.hi)) {
		l.hi = q.End
	}
	if l.max <= 0 || l.max > ListMax {
		l.max = ListMax
	}
	l.begin(q.From)
	return l
}

// pageOf decodes the rows of a finished listing.
func pageOf[T any](l *listing, decode func([]byte) (T, error)) (page ListResult[T], err error) {
	page = ListResult[T]{More: l.more, Rounds: l.rounds, Diverged: l.diverged}
	page.Items = make([]ListItem[T], len(l.items))
	for i, it := range l.items {
		item := &page.Items[i]
		item.Sort, item.Prefix = it.sort, it.group
		if !it.group {
			if item.Value, err = decode(it.row); err != nil {
				return ListResult[T]{}, err
			}
		}
	}
	if page.More {
		page.Next = l.next
	}
	return page, nil
}

// askPages sends req to the replicas of the read set, and returns the first R answers, unpacked. A monotonic
// listing takes W, so that rows on which they agree are at a write quorum. An eventual one takes the answer
// of the nearest replica.
func (t *Tables) askPages(ctx context.Context, req *pageRequest, subject string) (answers [][]answer,
	err error) {
	view := func() (migration.View, error) { return t.topology.View(layout.PrefixOf(req.PK)) }
	err = t.planned(ctx, view, func(v migration.View) (fails []quorum.Failure, err error) {
		req.Plan = v.Plan()
		var open map[string]replica.RowQuery
		answers, open, fails, err = t.askPagesOf(ctx, v, *req, subject)
		if err == nil && len(open) > 0 && ConsistencyOf(ctx) != Eventual {
			t.env.Sometimes("a listing had conditional writes finished", true)
			rows := make([]replica.RowQuery, 0, len(open))
			for _, key := range slices.Sorted(maps.Keys(open)) {
				rows = append(rows, open[key])
			}
			if err = t.settleRows(ctx, rows, func() {}); err == nil { // their rows are at a write quorum now
				answers, _, fails, err = t.askPagesOf(ctx, v, *req, subject)
			}
		}
		return fails, err
	})
	return answers, err
}

func (t *Tables) askPagesOf(ctx context.Context, view migration.View, req pageRequest, subject string) (
	answers [][]answer, open map[string]replica.RowQuery, fails []quorum.Failure, err error) {
	open = map[string]replica.RowQuery{}
	set, first, hedgeDelay := view.ReadSet(), 0, time.Duration(0)
	nodes := t.topology.Nearest(set.Nodes)
	switch ConsistencyOf(ctx) {
	case Monotonic:
		set.Write = max(set.Read, set.Write)
	case Eventual:
		set.Write, first, hedgeDelay = 1, 1, t.topology.HedgeDelay(nodes)
	default:
		set.Write = set.Read
	}
	round := quorum.Start(t.quorum, nodes, first, replica.ReadTimeout,
		func(ctx context.Context, to rt.NodeID) (*pageResponse, error) {
			return methodPage.Call(ctx, t.endpoint, to, &req)
		})
	tally, size := quorum.NewReadTally(set), 0
	for reply := range round.Gather(ctx, hedgeDelay, tally) {
		var got []answer
		if reply.Err == nil {
			got, reply.Err = reply.Value.open(req.Asks)
		}
		if reply.Err == nil {
			answers, size = append(answers, got), max(size, reply.Value.size())
			for _, row := range reply.Value.Open {
				open[string(row.Sort)] = row
			}
		}
		tally.Add(reply.Node, reply.Answer(quorum.Stored))
	}
	if tally.Verdict(false) != quorum.Acked {
		round.Close()
		return nil, nil, tally.Failures(), t.missed("list", subject, tally, round.Err())
	}
	round.Detach(int64(size)) // a cancellation would send a packet before the next request
	return answers, open, nil, nil
}

// size is the approximate size of the answers in bytes.
func (r *pageResponse) size() (n int) {
	for i := range r.Answers {
		n += len(r.Answers[i].Rows)
	}
	return n
}

// open unpacks the answers to asks. The first answer must have examined at least one row.
func (r *pageResponse) open(asks []pageAsk) ([]answer, error) {
	if len(r.Answers) != len(asks) {
		return nil, fmt.Errorf("%d answers to %d ranges: %w", len(r.Answers), len(asks), replica.ErrMalformedRow)
	}
	if a := &r.Answers[0]; !a.Whole && a.End == nil && a.Count == 0 {
		return nil, fmt.Errorf("nothing examined: %w", replica.ErrMalformedRow)
	}
	answers := make([]answer, len(asks))
	for i := range asks {
		a, err := r.Answers[i].open(asks[i])
		if err != nil {
			return nil, err
		}
		answers[i], answers[i].purged = a, r.Purged
	}
	return answers, nil
}

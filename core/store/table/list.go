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
	"granary/core/store/table/internal/conditional"
	"granary/core/store/table/replica"
)

// ListMax is the maximum number of items in a page of a listing.
const ListMax = 1000

// ErrBadListPosition means that the continuation token of a listing is malformed.
var ErrBadListPosition = errors.New("malformed resume point")

// ListRequest describes one page of a listing of the rows of a partition key.
type ListRequest struct {
	Subject string // describes the listing in error messages
	PK      []byte
	// Prefix restricts the listing to sort keys that start with it. An empty prefix matches all keys.
	Prefix []byte
	// Delimiter groups rows as in S3: sort keys that are equal up to the first delimiter after Prefix are
	// folded into one item, their common prefix including the delimiter. The table's Foldable hook limits
	// where delimiters are recognized. An empty delimiter disables folding.
	Delimiter []byte
	// End is the exclusive upper bound of the sort keys. Nil means no bound.
	End []byte
	// From is the position at which the page starts: the previous page's Next, an AfterKey or AfterPrefix
	// value, or zero for the beginning. If an AfterKey position lies inside a group, the rest of the group
	// still yields the common prefix.
	From ListPosition
	// Max limits the number of items, counting both rows and common prefixes. It may be ListMax+1, for a caller that
	// needs to see the item after a full page. Zero and higher values mean ListMax.
	Max int
	// Budget truncates the page when it is exhausted, even if the page has no items yet. Without a budget, the
	// listing continues until the page is full or the range ends, however long that takes.
	Budget *ScanBudget
	// RoundsMax, if not zero, likewise truncates the page after this many round trips.
	RoundsMax int
	// After, if not nil, restricts the read quorum to replicas that have stored the barrier's rows.
	After *Barrier
	// FromWriteQuorum joins the answers of a write quorum, if that is larger than a read quorum.
	FromWriteQuorum bool
	// WithOriginals includes the table's replica.Originals.
	WithOriginals bool
	// Confirmed has the states that monotonic reads have returned during this request, by sort key. They replace rows
	// that would otherwise count as diverged.
	Confirmed map[string][]byte

	// awaitsMarks makes a monotonic listing wait for the marks that it adds.
	awaitsMarks bool
}

// ListItem is an entry of a listing: a row, or the common prefix of a group of rows.
type ListItem[T any] struct {
	Sort   []byte // the row's sort key, or the common prefix
	Prefix bool
	Lost   bool // see ListUpToLostRow
	Value  T    // the projected row; zero for a common prefix
}

// ListResult is one page of a listing. Items holds rows and common prefixes, interleaved in ascending order
// of Sort.
type ListResult[T any] struct {
	Items []ListItem[T]
	// More is set if further items may follow. Next is then the position at which to continue. It is always
	// beyond the request's From, and may lie inside a group in which no live row has been found yet.
	More bool
	Next ListPosition
	// Rounds is the number of quorum round trips that the page took.
	Rounds int
	// Diverged lists up to a few hundred rows in the page's range, live or not, that a later read may miss, in
	// ascending order. Fetching such a row repairs it. MoreDiverged is set if there may be further ones.
	Diverged     []DivergedRow
	MoreDiverged bool
	// Unfinished lists the sort keys of the examined dead rows that the table's Unfinished hook selects.
	Unfinished [][]byte
}

// DivergedRow is a row on which the replicas of a listing have disagreed.
type DivergedRow struct {
	Sort []byte
	Row  []byte // the projection that the listing has used
}

func (r DivergedRow) compare(sort []byte) int { return bytes.Compare(r.Sort, sort) }

// TruncateAtDiverged truncates the page before the first item that is, or contains, a row on which the
// replicas disagreed. If no item would remain, it leaves the page unchanged and returns false. r.Diverged
// must not be empty.
func (r *ListResult[T]) TruncateAtDiverged() bool {
	k := r.Diverged[0].Sort
	n := slices.IndexFunc(r.Items, func(it ListItem[T]) bool {
		return bytes.Compare(it.Sort, k) >= 0 || (it.Prefix && bytes.HasPrefix(k, it.Sort))
	})
	if n < 0 {
		n = len(r.Items)
	}
	if n == 0 {
		return false
	}
	r.Items = r.Items[:n]
	r.More = true
	r.Diverged = nil
	if last := r.Items[n-1]; last.Prefix {
		r.Next = AfterPrefix(last.Sort)
	} else {
		r.Next = AfterKey(last.Sort)
	}
	return true
}

// ListRows returns a page of the live rows of a partition key in ascending order, joined over a read quorum.
// A page with More set has q.Max items, unless q.Budget or q.RoundsMax truncated it. It may then be empty.
//
// The page includes every row in its range that was acknowledged before the call and has not been replaced
// since, but it is not a snapshot. The returned sort keys and values keep the memory of the whole page alive.
//
// Errors: *quorum.Error, replica.ErrMalformedRow, replica.ErrUnsupportedRow.
// Cost: one round trip if the replicas agree. More are needed if a replica missed deletions, if the page spans
// thousands of dead rows, or if its rows exceed 512 KiB.
func ListRows[T any](ctx context.Context, t *Tables, tab replica.Table[T], q ListRequest,
	opts ReadOptions) (ListResult[T], error) {
	return listRows(ctx, t, tab.Schema(), q, opts, false, tab.Decode)
}

// ListRowsAs is like ListRows, but decodes rows with the given function, for callers that need only some fields.
func ListRowsAs[V any](ctx context.Context, t *Tables, tab replica.Schema, q ListRequest, opts ReadOptions,
	decode func(row []byte) (V, error)) (ListResult[V], error) {
	return listRows(ctx, t, tab, q, opts, false, func(row []byte) (v V, err error) {
		if err := tab.CheckFormat(row); err != nil {
			return v, err
		}
		return decode(row)
	})
}

// ScanRows is like ListRows, but returns every row in the range, including tombstones. It ignores the
// delimiter and the table's Live and Skip hooks. Rows are projected as in a listing.
func ScanRows[T any](ctx context.Context, t *Tables, tab replica.Table[T], q ListRequest,
	opts ReadOptions) (ListResult[T], error) {
	q.Delimiter = nil
	return listRows(ctx, t, tab.Schema(), q, opts, true, tab.Decode)
}

func listRows[T any](ctx context.Context, t *Tables, tab replica.Schema, q ListRequest, opts ReadOptions, all bool,
	decode func([]byte) (T, error)) (ListResult[T], error) {
	if err := opts.check(q.Subject); err != nil {
		return ListResult[T]{}, err
	}
	id, _, _ := tab.Describe()
	l := newListMerger(tab, q, all, t.scan.RunRows)
	l.originals = originalsOf(tab, q.WithOriginals)
	l.queriesMax = t.env.BatchLimit("listing: ranges per request", l.queriesMax)
	l.divergedMax = t.env.BatchLimit("listing: diverged rows per page", l.divergedMax)

	for queries := l.nextQueries(); queries != nil; queries = l.nextQueries() {
		req := &pageRequest{Table: id, PK: q.PK, All: all, Queries: queries, Bytes: RoundBytes(l.rounds)}
		req.WithOriginals = q.WithOriginals
		var answers [][]replicaPage
		completed, err := q.Budget.RunRound(ctx, l.rounds > 0, func(ctx context.Context) (err error) {
			ctx, cancel := t.env.WithTimeout(ctx, replica.ReadTimeout)
			defer cancel()
			answers, l.judge, err = t.fetchPages(ctx, req, q, opts)
			return err
		})

		if completed {
			err = l.mergeAnswers(answers)
			t.env.Sometimes("a listing skipped dead rows by digest", !l.disputed && len(answers[0][0].runs) > 0)
			t.env.Sometimes("replicas disagreed on a run of dead rows", l.disputed)
		}
		switch {
		case err != nil || l.judge == nil || l.judge.unmarked == nil:
		case q.awaitsMarks:
			err = t.awaitMarks(ctx, q.PK, l.judge.unmarked)
		default:
			t.MarkRows(q.PK, l.judge.unmarked)
		}
		if err != nil {
			return ListResult[T]{}, err
		}

		// The caller has to repair these rows before it returns the page, which takes time too.
		repairs := len(l.unfinished)
		if opts.Consistency == Monotonic {
			repairs += len(l.diverged)
		}
		if !l.done && (!completed || l.rounds == q.RoundsMax || (q.Budget != nil && repairs >= l.divergedMax)) {
			l.truncate()
		}
	}

	t.env.Sometimes("listing took a second round", l.rounds > 1)
	t.env.Sometimes("a truncated page was empty", l.more && len(l.items) == 0)
	return decodePage(l, decode)
}

func newListMerger(s replica.ListSchema, q ListRequest, all bool, runRows int) *listMerger {
	l := &listMerger{
		schema:      s,
		lo:          q.Prefix,
		hi:          kv.PrefixEnd(q.Prefix),
		prefixLen:   len(q.Prefix),
		delim:       q.Delimiter,
		all:         all,
		max:         q.Max,
		runRows:     runRows,
		confirmed:   q.Confirmed,
		deadLimit:   initialDeadLimit(runRows, q.WithOriginals),
		queriesMax:  pageQueriesMax,
		divergedMax: divergedRowsMax,
	}
	if q.End != nil && (l.hi == nil || string(q.End) < string(l.hi)) {
		l.hi = q.End
	}
	if l.max <= 0 || l.max > ListMax+1 {
		l.max = ListMax
	}
	l.startAfter(q.From)
	return l
}

// decodePage converts a finished listing into a ListResult, decoding its rows.
func decodePage[T any](l *listMerger, decode func([]byte) (T, error)) (page ListResult[T], err error) {
	page = ListResult[T]{More: l.more, Rounds: l.rounds, Diverged: l.diverged, Unfinished: l.unfinished}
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
		if start, ok := l.next.startKey(); ok {
			n, _ := slices.BinarySearchFunc(page.Diverged, start, DivergedRow.compare)
			page.Diverged = page.Diverged[:n]
		}
	}
	page.MoreDiverged = len(page.Diverged) == l.divergedMax
	return page, nil
}

// fetchPages sends req to the read set and returns the unpacked answers of a read quorum. An eventual listing uses only
// the nearest replica. A monotonic one may use further answers, and has a judge for them.
func (t *Tables) fetchPages(ctx context.Context, req *pageRequest, q ListRequest,
	opts ReadOptions) (answers [][]replicaPage, judge *rowJudge, err error) {
	schema, err := t.Store.Registry().Schema(req.Table)
	if err != nil {
		return nil, nil, err
	}

	// A write that was promised a ballot before the barrier may have its proposal on a replica that lacks the barrier.
	resolve := t.coordinator.Resolve
	if q.After != nil && schema.Voted() {
		resolve, req.Promises = t.coordinator.ResolveAndClose, true
	}

	view := func() (migration.View, error) { return t.topology.View(layout.PrefixOf(req.PK)) }
	err = t.withLayoutRetry(ctx, view, func(v migration.View) (fails []quorum.ReplicaFailure, err error) {
		judge = t.newRowJudge(schema, v, opts)
		req.Plan, req.WithStandings = v.Plan(), judge != nil && t.features.Has(replica.FeatureLinearizable)
		var open map[string]replica.RowQuery
		answers, open, fails, err = t.fetchPagesOnce(ctx, v, *req, q, opts, judge)

		// A pending proposal may be a decided write that the pages do not show yet. One repetition is
		// enough: a write that was decided before the first listing is among its rows or its proposals,
		// unless a replica had too many proposals to name them all.
		for truncated := true; truncated && err == nil && len(open) > 0 && opts.Consistency != Eventual; {
			truncated = len(open) > conditional.PendingLimit(t.env)
			t.env.Sometimes("a listing had conditional writes finished", true)
			rows := make([]replica.RowQuery, 0, len(open))
			for _, key := range slices.Sorted(maps.Keys(open)) {
				rows = append(rows, open[key])
			}
			// the decided rows are now on a write quorum
			if err = resolve(ctx, rows, func() {}); err == nil {
				first := answers
				answers, open, fails, err = t.fetchPagesOnce(ctx, v, *req, q, opts, judge)

				// Other replicas may have answered this time, and have only the proposal of a write that the first had
				// learned.
				if len(open) > 0 {
					answers = append(answers, first...)
				}
			}
		}
		if judge != nil {
			judge.mustJoin = len(open) > 0
		}
		return fails, err
	})
	return answers, judge, err
}

func (t *Tables) fetchPagesOnce(ctx context.Context, view migration.View, req pageRequest, q ListRequest,
	opts ReadOptions, judge *rowJudge) (answers [][]replicaPage, open map[string]replica.RowQuery,
	fails []quorum.ReplicaFailure, err error) {
	open = map[string]replica.RowQuery{}
	set := view.ReadSet()
	first := 0
	hedgeDelay := time.Duration(0)
	if opts.Offline {
		set = t.onlySelf(set)
	}

	// A read tally waits for set.Write replies, so that field selects the consistency.
	nodes := t.topology.Nearest(set.Nodes)
	switch {
	case opts.Consistency == Eventual:
		if !set.Emergency {
			set.Write = 1
			first = 1
			hedgeDelay = t.topology.HedgeDelay(nodes)
		}
	case q.FromWriteQuorum:
		set.Write = max(set.Read, set.Write)
	default:
		set.Write = set.Read
	}

	began := t.env.Now()
	round := startDigestRound(t, nodes, first,
		func(ctx context.Context, to rt.NodeID, knownDigest []byte) (*pageResponse, error) {
			if opts.Offline {
				return t.listLocalPage(ctx, &req, true)
			}
			if err := q.After.Await(ctx, to); err != nil {
				return nil, err
			}
			asked := req
			asked.KnownDigest = knownDigest
			return methodListPage.Call(ctx, t.endpoint, to, &asked)
		})

	tally, size := quorum.NewReadTally(set), 0
	addReply := func(reply quorum.Reply[*pageResponse]) {
		var got []replicaPage
		if reply.Err == nil {
			got, reply.Err = reply.Value.unpackAnswers(req.Queries)
		}
		if reply.Err == nil {
			for i := range got {
				got[i].node = reply.Node
			}
			answers, size = append(answers, got), max(size, reply.Value.size())
			for _, row := range reply.Value.Pending {
				open[pendingKey(row)] = row
			}
		}
		tally.Add(reply.Node, reply.ToAnswer(quorum.Stored))
	}
	for reply := range round.Gather(ctx, hedgeDelay, tally) {
		addReply(reply)
	}
	if tally.Verdict(false) != quorum.Acked {
		round.Close()
		return nil, nil, tally.Failures(), t.readQuorumError("list", q.Subject, tally, round.Err())
	}

	// Another answer is cheaper than a write-back, unless it takes longer than those of a write quorum have.
	for judge != nil && judge.needsFurtherAnswer(answers) {
		wait := t.expectedDelay(nodes, tally.Answered)
		if judge.isQuorum {
			wait = min(wait, max(t.env.Now()-began, time.Millisecond))
		}
		if wait == 0 {
			break
		}
		reply, err := round.Next(ctx, wait)
		if err != nil {
			break
		}
		addReply(reply)
	}
	round.FinishInBackground(int64(size)) // cancelling instead would send a packet ahead of the next request
	return answers, open, nil, nil
}

// size returns the approximate size of the response in bytes.
func (r *pageResponse) size() (n int) {
	for i := range r.Answers {
		n += len(r.Answers[i].Rows)
	}
	return n
}

// unpackAnswers unpacks and validates a replica's answer for each requested range. The first answer must have
// examined at least one row.
func (r *pageResponse) unpackAnswers(asks []pageQuery) ([]replicaPage, error) {
	if len(r.Answers) != len(asks) {
		return nil, fmt.Errorf("%d answers to %d ranges: %w", len(r.Answers), len(asks), replica.ErrMalformedRow)
	}
	if a := &r.Answers[0]; !a.Whole && a.End == nil && a.Count == 0 {
		return nil, fmt.Errorf("replica examined no rows: %w", replica.ErrMalformedRow)
	}
	answers := make([]replicaPage, len(asks))
	for i := range asks {
		a, err := r.Answers[i].unpackAndCheck(asks[i])
		if err != nil {
			return nil, err
		}
		answers[i], answers[i].purged = a, r.Purged
	}
	return answers, nil
}

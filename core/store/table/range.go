package table

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"granary/core/cluster/migration"
	"granary/core/cluster/quorum"
	"granary/core/layout"
	"granary/core/lib/hlc"
	"granary/core/lib/kv"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/table/replica"
	"granary/core/store/table/rowkey"
)

// RangeMax is the maximum number of rows in a RangeResult.
const RangeMax = 10_000

// RangeRequest describes an ascending or descending read of a sort key range within one partition key.
type RangeRequest struct {
	Subject string // describes the read in error messages
	PK      []byte
	// Start and End delimit the sort keys as [Start, End). Nil means no bound.
	Start, End []byte
	// Reverse returns the rows in descending order of sort key.
	Reverse bool
	// Max limits the number of rows. Zero and values above RangeMax mean RangeMax.
	Max int
	// Nearest reads from the nearest responsive replica instead of a quorum. The result may miss acknowledged
	// writes.
	Nearest bool
	// SkipDead allows the result to omit rows that the table's Live hook rejects, and does not count them toward
	// Max. Long runs of such rows then cause little traffic.
	SkipDead bool
	// Bytes, if not zero, lowers the size limit of the responses; see RoundBytes. Ranges that are read together
	// share the highest of their limits.
	Bytes int

	disputed bool // the range starts at a run of dead rows on which the replicas disagreed
}

// RangeResult holds one page of the rows requested by a RangeRequest.
type RangeResult[T any] struct {
	Sorts [][]byte // in the requested order
	Rows  []T
	// Whole is set if the range is exhausted. Otherwise Rest is the request for the remaining rows.
	Whole bool
	Rest  RangeRequest
	// Last is the last sort key that the page covers, or nil if it is Whole or covers none.
	Last []byte
}

type rangesRequest struct {
	Ranges []rangeRequest `cbor:"1,keyasint"`
	// Bytes limits the total size of the rows in the response. A single larger row is still sent.
	Bytes int            `cbor:"2,keyasint"`
	Plan  migration.Plan `cbor:"3,keyasint,omitzero"`
	// KnownDigest, if not nil, is the digest of rows that the coordinator has already; see startDigestRound.
	KnownDigest []byte `cbor:"4,keyasint,omitempty"`
}

type rangeRequest struct {
	Table   replica.TableID `cbor:"1,keyasint"`
	PK      []byte          `cbor:"2,keyasint"`
	Start   []byte          `cbor:"3,keyasint,omitempty"`
	End     []byte          `cbor:"4,keyasint,omitempty"`
	Reverse bool            `cbor:"5,keyasint,omitempty"`
	Max     int             `cbor:"6,keyasint"`
	Runs    runPolicy       `cbor:"7,keyasint,omitzero"`
}

func (r *rangeRequest) size() int { return len(r.PK) + len(r.Start) + len(r.End) + rangeOverhead }

// rangesResponse holds one page for each of the leading ranges of the request: as many as fit, and at least
// one.
type rangesResponse struct {
	Pages []rangeRows `cbor:"1,keyasint,omitempty"`
	// MatchesDigest is set if the pages lack their Rows and Runs, because these have the request's KnownDigest.
	MatchesDigest bool `cbor:"2,keyasint,omitempty"`
}

type rangeRows struct {
	Rows  []replica.Row `cbor:"1,keyasint,omitempty"` // in the requested order
	Whole bool          `cbor:"2,keyasint,omitempty"`
	// Purged is the replica's purge mark for the range's partition key.
	Purged hlc.Stamp `cbor:"3,keyasint,omitempty"`
	// Runs stands for the dead rows that Rows omits. If there are any, End is the last examined sort key.
	Runs []deadRun `cbor:"4,keyasint,omitempty"`
	End  []byte    `cbor:"5,keyasint,omitempty"`
}

// methodRanges asks a replica for the rows in several sort key ranges.
var methodRanges = rpc.NewMethod[rangesRequest, rangesResponse]("table.ranges", rpc.Meta)

const (
	// rangesMax limits the number of ranges in one request, and rangesBytesMax their total size in bytes.
	rangesMax      = 10_000
	rangesBytesMax = 1 << 20
	// rangesBytesMin is the minimum byte budget of a response, however many requests share pageBytesMax.
	rangesBytesMin = 64 << 10
	// rangeOverhead is the maximum encoding overhead of a range or a page in bytes, excluding keys and rows.
	rangeOverhead = 48
	// deadRowCharge is deducted from a response's byte budget for each row of a run. It bounds the scanning that
	// the ranges of one request cause together.
	deadRowCharge = pageBytesMax / pageDeadLimit
	// nearestHedgeDelay is how long a read from the nearest replica waits before also querying the next
	// replica.
	nearestHedgeDelay = 20 * time.Millisecond
)

// handleRanges returns as many local rows of the requested ranges as fit into one response.
func (t *Tables) handleRanges(ctx context.Context, _ rt.NodeID, req *rangesRequest) (*rangesResponse, error) {
	return answerDespiteLoss(ctx, t, func() (*rangesResponse, error) { return t.readLocalRanges(req) })
}

func (t *Tables) readLocalRanges(req *rangesRequest) (*rangesResponse, error) {
	if n := len(req.Ranges); n < 1 || n > rangesMax {
		return nil, fmt.Errorf("%d ranges: %w", n, rpc.ErrMalformed)
	}
	resp := &rangesResponse{}
	err := t.store.View(func(r kv.Reader) error {
		if err := migration.AdmitRead(t.env, r, req.Plan); err != nil {
			return err
		}
		room := clampLimit(req.Bytes, t.env.BatchLimit("range read: bytes per response", pageBytesMax))
		for i := range req.Ranges {
			page, err := t.readLocalRange(r, &req.Ranges[i], &room, i == 0)
			if err != nil {
				return err
			}
			if !page.Whole && len(page.Rows) == 0 {
				break
			}
			resp.Pages = append(resp.Pages, page)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	omitKnownPage(resp, req.KnownDigest)
	return resp, nil
}

// readLocalRange returns the leading rows of a range that fit into the byte budget, and deducts their size from
// it. The first range of a request returns at least one row, if it has any.
func (t *Tables) readLocalRange(r kv.Reader, req *rangeRequest, budget *int, first bool) (page rangeRows, err error) {
	s, err := t.Store.Registry().Schema(req.Table)
	if err != nil {
		return page, err
	}
	id, name, pkLen := s.Describe()
	if len(req.PK) != pkLen {
		return page, fmt.Errorf("table %s: range of partition key %x: %w", name, req.PK, replica.ErrMalformedRow)
	}

	*budget -= rangeOverhead
	if *budget < 0 && !first {
		return page, nil
	}

	lo, hi := replica.NewReader(nil, req.PK).KeyBounds(id, req.Start, req.End)
	runs := runBuilder{policy: req.Runs}
	var last []byte
	full := false
	counted := 0
	skipped := 0

	visit := func(k, stored []byte) bool {
		var row []byte
		live := true
		if row, err = s.Unseal(stored); err == nil && req.Runs.Rows > 0 {
			live, err = s.Visible(row)
		}
		if err != nil {
			err = replica.WrapUnreadable(k, err)
			return false
		}

		sort, size := k[rowkey.GroupLen+pkLen:], len(k)+len(row)
		full = (size+runs.size > *budget && (len(page.Rows) > 0 || !first)) ||
			counted >= clampLimit(req.Max, RangeMax) || skipped > pageRunsMax*req.Runs.Rows
		if full {
			return false
		}

		if runs.absorbRow(last, sort, row, !live) {
			size, skipped = deadRowCharge, skipped+1
		} else {
			both, n := slices.Concat(sort, row), len(sort)
			page.Rows = append(page.Rows, replica.Row{Table: id, Sort: both[:n:n], Value: both[n:]})
		}
		if live {
			counted++
		}
		*budget, last = *budget-size, append(last[:0], sort...)
		return true
	}

	if req.Reverse {
		r.Descend(lo, hi, visit)
	} else {
		r.Ascend(lo, hi, visit)
	}

	page.Runs = runs.finish()
	if page.Runs != nil {
		page.End, *budget = last, *budget-runs.size-len(last)
	}
	page.Whole = !full
	if err == nil && s.Collectable() {
		page.Purged, err = replica.NewReader(r, req.PK).PurgeMark()
	}
	return page, err
}

// ReadRange is like Ranges, but reads a single range.
func ReadRange[T any](ctx context.Context, t *Tables, tab replica.Table[T], q RangeRequest) (RangeResult[T], error) {
	out, err := ReadRanges(ctx, t, tab, []RangeRequest{q})
	if err != nil {
		return RangeResult[T]{Rest: q}, err
	}
	return out[0], nil
}

// ReadRanges returns the next rows of each range, by default with tombstones, joined over a read quorum. If the
// responses fill up before reaching a range, its result has no rows and its Rest is the original request. At
// least one result has rows or is Whole. Stale replicas are repaired in the background.
//
// Errors: *quorum.Error; replica.ErrMalformedRow; errors from Topology.View.
// Cost: one round trip, in which each replica receives one message for all ranges of its replica set. The
// rows total up to 2 MiB, or 64 KiB per replica set if that is more.
func ReadRanges[T any](ctx context.Context, t *Tables, tab replica.Table[T], qs []RangeRequest) ([]RangeResult[T],
	error) {
	for len(qs) > 0 {
		out := make([]RangeResult[T], len(qs))
		for i, q := range qs {
			out[i].Rest = q
		}

		asks, err := t.batchRanges(tab.ID(), qs)
		if err != nil {
			return nil, err
		}

		fails, err := readRangesOnce(ctx, t, tab, asks, out)
		if err == nil {
			return out, nil
		}
		if !quorum.RefreshLayout(ctx, t.topology, fails, func() bool { return t.rangePlansChanged(qs, asks) }) {
			return nil, err
		}
		t.env.Sometimes("planned again with a newer layout", true)
	}
	return nil, nil
}

// rangePlansChanged reports whether the layout plan of any range has changed since its batch was built.
func (t *Tables) rangePlansChanged(qs []RangeRequest, asks []*rangesBatch) bool {
	for _, a := range asks {
		for _, i := range a.index {
			if now, err := t.viewOfPK(qs[i].PK); err == nil && now.Plan() != a.req.Plan {
				return true
			}
		}
	}
	return false
}

// readRangesOnce sends all batches of a Ranges call in parallel and fills in out. fails lists the replicas
// that failed.
func readRangesOnce[T any](ctx context.Context, t *Tables, tab replica.Table[T], asks []*rangesBatch,
	out []RangeResult[T]) (fails []quorum.ReplicaFailure, err error) {
	if len(asks) == 1 {
		return readRangesBatch(ctx, t, tab, asks[0], out)
	}
	failed, errs := make([][]quorum.ReplicaFailure, len(asks)), make([]error, len(asks))
	g := rt.NewGroup(t.env, t.env.Background())
	for i, a := range asks {
		g.Go("ranges", func(context.Context) error {
			failed[i], errs[i] = readRangesBatch(ctx, t, tab, a, out)
			return nil
		})
	}
	err = g.Wait()
	return slices.Concat(failed...), errors.Join(err, errors.Join(errs...))
}

// rangesBatch is a request for several ranges that share a replica set.
type rangesBatch struct {
	view    migration.View
	nearest bool
	subject string
	index   []int // positions of the ranges in the caller's list
	req     rangesRequest
	size    int
}

// batchRanges groups range requests by replica set into batches of limited size.
func (t *Tables) batchRanges(id replica.TableID, qs []RangeRequest) (asks []*rangesBatch, err error) {
	open := map[string]*rangesBatch{}
	for i, q := range qs {
		view, err := t.viewOfPK(q.PK)
		if err != nil {
			return nil, err
		}

		// Ranges can share a message only if they agree in the plan, the Nearest option and the replicas.
		set := fmt.Append(nil, view.Plan(), q.Nearest)
		for _, n := range view.ReadSet().Nodes {
			set = append(set, n[:]...)
		}

		req := rangeRequest{
			Table:   id,
			PK:      q.PK,
			Start:   q.Start,
			End:     q.End,
			Reverse: q.Reverse,
			Max:     RangeMax,
		}
		if q.Max > 0 {
			req.Max = min(q.Max, RangeMax)
		}
		if q.SkipDead {
			req.Runs = newRunPolicy(t.scan.RunRows, q.disputed)
		}

		a, limit := open[string(set)], t.env.BatchLimit("range read: ranges per request", rangesMax)
		if a == nil || a.size+req.size() > rangesBytesMax || len(a.index) == limit {
			a = &rangesBatch{view: view, nearest: q.Nearest, subject: q.Subject}
			open[string(set)], asks = a, append(asks, a)
		}

		a.index, a.size = append(a.index, i), a.size+req.size()
		a.req.Ranges = append(a.req.Ranges, req)
		a.req.Bytes = max(a.req.Bytes, cmp.Or(q.Bytes, pageBytesMax))
	}

	// The batches share the byte budget, so that the total does not grow with the number of replica sets.
	for _, a := range asks {
		a.req.Plan = a.view.Plan()
		a.req.Bytes = max(a.req.Bytes/len(asks), rangesBytesMin)
		if more := len(a.index) - 1; more > 0 {
			a.subject = fmt.Sprintf("%s and %d more", a.subject, more)
		}
	}
	return asks, nil
}

// readRangesBatch sends a batch to its replicas and stores the joined results of its ranges in out.
func readRangesBatch[T any](ctx context.Context, t *Tables, tab replica.Table[T], a *rangesBatch,
	out []RangeResult[T]) ([]quorum.ReplicaFailure, error) {
	replies, fails, err := t.gatherRangeReplies(ctx, a)
	if err != nil {
		return fails, err
	}

	runs := make([][]deadRun, len(replies))
	for n, at := range a.index {
		pages := make([]quorum.Reply[*replica.FetchResponse], 0, len(replies))
		cut := &rangeCutoff{reverse: a.req.Ranges[n].Reverse}
		for i, reply := range replies {
			if n >= len(reply.Value.Pages) {
				return nil, nil // a response filled up before this range
			}
			page := reply.Value.Pages[n]
			cut.lowerToPageEnd(page)
			runs[i] = page.Runs
			pages = append(pages, quorum.Reply[*replica.FetchResponse]{
				Node:  reply.Node,
				Value: &replica.FetchResponse{Rows: page.Rows, Purged: page.Purged},
			})
		}

		rest := out[at].Rest
		rest.disputed = false
		findDisputes(runs, func(_ int, after []byte) {
			cut.lowerTo(after)
			rest.disputed = true
		})

		t.env.Sometimes("a range read skipped dead rows by digest", !rest.disputed && len(runs[0]) > 0)
		f := &FetchResult{
			tables:        t,
			view:          a.view,
			pk:            a.req.Ranges[n].PK,
			subject:       a.subject,
			replies:       pages,
			round:         emptyRound(t),
			stampsChecked: true,
		}
		if out[at], err = joinRange(f, tab, cut, rest); err != nil {
			return nil, err
		}
	}
	return nil, nil
}

// gatherRangeReplies returns the replies to a batch from a read quorum, or from the nearest replica.
func (t *Tables) gatherRangeReplies(ctx context.Context, a *rangesBatch) ([]quorum.Reply[*rangesResponse],
	[]quorum.ReplicaFailure, error) {
	ctx, cancel := t.env.WithTimeout(ctx, replica.ReadTimeout)
	defer cancel()
	set := a.view.ReadSet().ForReads()
	first := 0
	hedgeDelay := time.Duration(0)
	if a.nearest && !set.Emergency {
		set = layout.QuorumSet{Nodes: set.Nodes, Write: 1}
		first = 1
		hedgeDelay = nearestHedgeDelay
	}

	round := startDigestRound(t, t.topology.Nearest(set.Nodes), first,
		func(ctx context.Context, to rt.NodeID, knownDigest []byte) (*rangesResponse, error) {
			asked := a.req
			asked.KnownDigest = knownDigest
			return methodRanges.Call(ctx, t.endpoint, to, &asked)
		})
	defer round.Close()

	var replies []quorum.Reply[*rangesResponse]
	tally := quorum.NewReadTally(set)
	for reply := range round.Gather(ctx, hedgeDelay, tally) {
		if reply.Err == nil && (len(reply.Value.Pages) == 0 || len(reply.Value.Pages) > len(a.index)) {
			reply.Err = fmt.Errorf("%d parts of %d ranges: %w", len(reply.Value.Pages), len(a.index), rpc.ErrMalformed)
		}
		if reply.Err == nil {
			reply.Err = t.Repairer.ReportFutureStamp(reply.Node, t.checkRangeStamps(reply.Value, replies))
		}
		if reply.Err == nil {
			replies = append(replies, reply)
		}
		tally.Add(reply.Node, reply.ToAnswer(quorum.Stored))
	}

	if tally.Verdict(false) != quorum.Acked {
		return nil, tally.Failures(), t.readQuorumError("read", a.subject, tally, round.Err())
	}
	return replies, nil, nil
}

// checkRangeStamps applies Store.CheckStamp to the rows of a response. Replicas usually agree, so it omits the rows
// that the first accepted reply has in the same position.
func (t *Tables) checkRangeStamps(resp *rangesResponse, accepted []quorum.Reply[*rangesResponse]) error {
	for n, page := range resp.Pages {
		var checked []replica.Row
		if len(accepted) > 0 && n < len(accepted[0].Value.Pages) {
			checked = accepted[0].Value.Pages[n].Rows
		}
		unchecked := page.Rows[min(len(checked), len(page.Rows)):]
		for i, row := range page.Rows[:len(page.Rows)-len(unchecked)] {
			if row.Table == checked[i].Table && bytes.Equal(row.Value, checked[i].Value) {
				continue
			}
			if err := t.Store.CheckStamp(row); err != nil {
				return err
			}
		}
		if err := t.Store.CheckStamps(unchecked); err != nil {
			return err
		}
	}
	return nil
}

// rangeCutoff tracks the last sort key of a range up to which every replica's reply is complete. Rows beyond
// that key are discarded, because a truncated reply may hide newer versions of them.
type rangeCutoff struct {
	reverse bool
	cut     bool
	edge    []byte // last usable sort key; valid only if cut is set
}

// sortsAfter reports whether a follows b in the requested order.
func (c *rangeCutoff) sortsAfter(a, b []byte) bool {
	return bytes.Compare(a, b) > 0 != c.reverse && !bytes.Equal(a, b)
}

func (c *rangeCutoff) lowerToPageEnd(p rangeRows) {
	switch {
	case p.Whole:
	case p.End != nil:
		c.lowerTo(p.End)
	case len(p.Rows) > 0:
		c.lowerTo(p.Rows[len(p.Rows)-1].Sort)
	}
}

func (c *rangeCutoff) lowerTo(sort []byte) {
	if !c.cut || c.sortsAfter(c.edge, sort) {
		c.cut, c.edge = true, sort
	}
}

// joinRange joins the replicas' rows of a range up to the cut, and computes the request for the remaining
// rows.
func joinRange[T any](f *FetchResult, tab replica.Table[T], c *rangeCutoff, q RangeRequest) (out RangeResult[T],
	err error) {
	out.Rest, out.Last = q, c.edge
	defer f.Close()
	isBeyondCut := func(r replica.Row) bool { return c.cut && c.sortsAfter(r.Sort, c.edge) }
	for _, reply := range f.replies {
		v := reply.Value
		if end := slices.IndexFunc(v.Rows, isBeyondCut); end >= 0 {
			v.Rows = v.Rows[:end]
		}
		f.purged = max(f.purged, v.Purged)
	}

	rows, err := f.joinPages(q.Reverse)
	if err != nil {
		return out, err
	}
	if out.Sorts, out.Rows, err = decodeRows(rows, tab); err != nil {
		return out, err
	}
	out.Whole = !c.cut
	if c.cut && q.Reverse {
		out.Rest.End = c.edge
	} else if c.cut {
		out.Rest.Start = append(bytes.Clone(c.edge), 0)
	}
	return out, nil
}

// joinPages returns the joined rows of replies that are in the requested order. If the replies are equal, f.rows stays
// empty, so there is nothing to repair.
func (f *FetchResult) joinPages(reverse bool) ([]replica.Row, error) {
	rows := f.replies[0].Value.Rows
	differs := func(other quorum.Reply[*replica.FetchResponse]) bool {
		return !slices.EqualFunc(rows, other.Value.Rows, func(a, b replica.Row) bool {
			return bytes.Equal(a.Sort, b.Sort) && bytes.Equal(a.Value, b.Value)
		})
	}
	if !slices.ContainsFunc(f.replies[1:], differs) {
		return rows, nil
	}

	f.rows = make(map[rowKey]replica.Row, len(rows))
	for _, reply := range f.replies {
		if err := f.joinAll(reply.Value.Rows); err != nil {
			return nil, err
		}
	}
	rows = f.sortedRows()
	if reverse {
		slices.Reverse(rows)
	}
	return rows, nil
}

// emptyRound returns a quorum round without any calls, for a FetchResult that already has all its replies.
func emptyRound(t *Tables) *quorum.Round[*replica.FetchResponse] {
	return quorum.StartRound(t.quorum, nil, 0, 0,
		func(context.Context, rt.NodeID) (*replica.FetchResponse, error) { return nil, nil })
}

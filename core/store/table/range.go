package table

import (
	"bytes"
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

// RangeMax is the most rows of one range in a result.
const RangeMax = 10_000

// RangeRequest asks for rows of one partition key in order, upwards or downwards.
type RangeRequest struct {
	Subject string // names the read in errors
	PK      []byte
	// Start and End bound the sort keys, [Start, End); nil: no bound.
	Start, End []byte
	// Reverse reads from the greatest sort key down.
	Reverse bool
	// Max bounds the number of rows. 0 and larger values mean RangeMax.
	Max int
	// Nearest reads one replica, the nearest that answers, and no quorum. It may lack acknowledged writes.
	Nearest bool
}

// RangeResult has the next rows of a range.
type RangeResult[T any] struct {
	Sorts [][]byte // in the order of the request
	Rows  []T
	// Whole says that no rows are left. Else Rest asks for them.
	Whole bool
	Rest  RangeRequest
}

type rangesRequest struct {
	Ranges []rangeRequest `cbor:"1,keyasint"`
	// Bytes bounds the rows of the answer. A single longer row is still sent.
	Bytes int            `cbor:"2,keyasint"`
	Plan  migration.Plan `cbor:"3,keyasint,omitzero"`
}

type rangeRequest struct {
	Table   replica.ID `cbor:"1,keyasint"`
	PK      []byte     `cbor:"2,keyasint"`
	Start   []byte     `cbor:"3,keyasint,omitempty"`
	End     []byte     `cbor:"4,keyasint,omitempty"`
	Reverse bool       `cbor:"5,keyasint,omitempty"`
	Max     int        `cbor:"6,keyasint"`
}

func (q *rangeRequest) size() int { return len(q.PK) + len(q.Start) + len(q.End) + rangeOverhead }

// rangesResponse has parts for the first ranges of the request: one at least, and as many as fit.
type rangesResponse struct {
	Parts []rangePart `cbor:"1,keyasint,omitempty"`
}

type rangePart struct {
	Rows  []replica.Row `cbor:"1,keyasint,omitempty"` // in the order of the request
	Whole bool          `cbor:"2,keyasint,omitempty"`
	// Purged is as in pageResponse.
	Purged hlc.Stamp `cbor:"3,keyasint,omitempty"`
}

// methodRanges goes from a coordinator to a replica: it returns rows of several ranges of sort keys.
var methodRanges = rpc.NewMethod[rangesRequest, rangesResponse]("table.ranges", rpc.Meta)

const (
	// rangesMax bounds the ranges of one message, and rangesBytesMax their bytes.
	rangesMax      = 10_000
	rangesBytesMax = 1 << 20
	// rangesBytesMin is the least limit of an answer in bytes, however many messages share pageBytesMax.
	rangesBytesMin = 64 << 10
	// rangeOverhead is the most bytes that a range or a part needs besides keys and rows.
	rangeOverhead = 32
	// nearestWait is how long a read of one replica waits before it also asks the next.
	nearestWait = 20 * time.Millisecond
)

// handleRanges returns this node's rows of the ranges, as many as fit into an answer.
func (t *Tables) handleRanges(_ context.Context, _ rt.NodeID, req *rangesRequest) (*rangesResponse, error) {
	if n := len(req.Ranges); n < 1 || n > rangesMax {
		return nil, fmt.Errorf("%d ranges: %w", n, rpc.ErrMalformed)
	}
	resp := &rangesResponse{}
	err := t.store.View(func(r kv.Reader) error {
		if err := migration.AdmitRead(t.env, r, req.Plan); err != nil {
			return err
		}
		room := clamp(req.Bytes, pageBytesMax)
		for i := range req.Ranges {
			part, err := t.answerRange(r, &req.Ranges[i], &room, i == 0)
			if err != nil {
				return err
			}
			if !part.Whole && len(part.Rows) == 0 {
				break
			}
			resp.Parts = append(resp.Parts, part)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return resp, nil
}

// answerRange returns the first rows of a range that fit into room, and at least one if this is the first
// range.
func (t *Tables) answerRange(r kv.Reader, req *rangeRequest, room *int, first bool) (part rangePart,
	err error) {
	s, err := t.Registry().Schema(req.Table)
	if err != nil {
		return part, err
	}
	id, name, pkLen := s.Describe()
	if len(req.PK) != pkLen {
		return part, fmt.Errorf("table %s: range of partition key %x: %w", name, req.PK, replica.ErrMalformedRow)
	}
	if *room -= rangeOverhead; *room < 0 && !first {
		return part, nil
	}
	lo, hi := replica.NewReader(nil, req.PK).Bounds(id, req.Start, req.End)
	full := false
	visit := func(k, stored []byte) bool {
		var row []byte
		if row, err = s.Unseal(stored); err != nil {
			err = replica.AtKey(k, err)
			return false
		}
		n, size := len(part.Rows), len(k)+len(row)
		if full = size > *room && (n > 0 || !first) || n >= clamp(req.Max, RangeMax); full {
			return false
		}
		*room -= size
		part.Rows = append(part.Rows, replica.Row{Table: id, Sort: bytes.Clone(k[rowkey.GroupLen+pkLen:]),
			Value: bytes.Clone(row)})
		return true
	}
	if req.Reverse {
		r.Descend(lo, hi, visit)
	} else {
		r.Ascend(lo, hi, visit)
	}
	if part.Whole = !full; err == nil && s.Ages() {
		part.Purged, err = replica.NewReader(r, req.PK).Purged()
	}
	return part, err
}

// RangeRows is Ranges for one range.
func RangeRows[T any](ctx context.Context, t *Tables, tab *replica.Table[T], q RangeRequest) (RangeResult[T], error) {
	out, err := Ranges(ctx, t, tab, []RangeRequest{q})
	if err != nil {
		return RangeResult[T]{Rest: q}, err
	}
	return out[0], nil
}

// Ranges returns the next rows of each range, in any state, from the join of a read quorum. If the answers
// end before a range, it has no rows and its Rest is all of it. At least one range has rows or is Whole.
// Ranges sends missing rows to replicas in the background.
//
// Errors: *quorum.Error, ErrMalformedRow, those of Topology.View.
// Cost: one round, in which each replica gets one message for all ranges of its replica set. The rows have up
// to 2 MiB together, or 64 KiB for each replica set if that is more.
func Ranges[T any](ctx context.Context, t *Tables, tab *replica.Table[T], qs []RangeRequest) ([]RangeResult[T],
	error) {
	for len(qs) > 0 {
		out := make([]RangeResult[T], len(qs))
		for i, q := range qs {
			out[i].Rest = q
		}
		asks, err := t.rangesAsks(tab.ID(), qs)
		if err != nil {
			return nil, err
		}
		fails, err := rangesOnce(ctx, t, tab, asks, out)
		if err == nil {
			return out, nil
		}
		if !quorum.Learn(ctx, t.topology, fails, func() bool { return t.rangesReplanned(qs, asks) }) {
			return nil, err
		}
		t.env.Sometimes("planned again with a newer layout", true)
	}
	return nil, nil
}

// rangesReplanned reports whether a range has another plan now than in its message.
func (t *Tables) rangesReplanned(qs []RangeRequest, asks []*rangesAsk) bool {
	for _, a := range asks {
		for _, i := range a.index {
			if now, err := t.view(qs[i].PK); err == nil && now.Plan() != a.req.Plan {
				return true
			}
		}
	}
	return false
}

// rangesOnce sends the messages of Ranges. fails are the replicas that failed.
func rangesOnce[T any](ctx context.Context, t *Tables, tab *replica.Table[T], asks []*rangesAsk,
	out []RangeResult[T]) (fails []quorum.Failure, err error) {
	if len(asks) == 1 {
		return askRanges(ctx, t, tab, asks[0], out)
	}
	failed, errs := make([][]quorum.Failure, len(asks)), make([]error, len(asks))
	g := rt.NewGroup(t.env, t.env.Background())
	for i, a := range asks {
		g.Go("ranges", func(context.Context) error {
			failed[i], errs[i] = askRanges(ctx, t, tab, a, out)
			return nil
		})
	}
	err = g.Wait()
	return slices.Concat(failed...), errors.Join(err, errors.Join(errs...))
}

// rangesAsk is a message about ranges of one replica set.
type rangesAsk struct {
	view    migration.View
	nearest bool
	subject string
	index   []int // of the ranges
	req     rangesRequest
	size    int
}

// rangesAsks distributes ranges over messages.
func (t *Tables) rangesAsks(id replica.ID, qs []RangeRequest) (asks []*rangesAsk, err error) {
	open := map[string]*rangesAsk{}
	for i, q := range qs {
		view, err := t.view(q.PK)
		if err != nil {
			return nil, err
		}
		set := fmt.Append(nil, view.Plan(), q.Nearest)
		for _, n := range view.ReadSet().Nodes {
			set = append(set, n[:]...)
		}
		req := rangeRequest{Table: id, PK: q.PK, Start: q.Start, End: q.End, Reverse: q.Reverse,
			Max: RangeMax}
		if q.Max > 0 {
			req.Max = min(q.Max, RangeMax)
		}
		a := open[string(set)]
		if a == nil || a.size+req.size() > rangesBytesMax || len(a.index) == rangesMax {
			a = &rangesAsk{view: view, nearest: q.Nearest, subject: q.Subject}
			open[string(set)], asks = a, append(asks, a)
		}
		a.index, a.size = append(a.index, i), a.size+req.size()
		a.req.Ranges = append(a.req.Ranges, req)
	}
	for _, a := range asks {
		a.req.Plan = a.view.Plan()
		a.req.Bytes = max(pageBytesMax/len(asks), rangesBytesMin)
		if more := len(a.index) - 1; more > 0 {
			a.subject = fmt.Sprintf("%s and %d more", a.subject, more)
		}
	}
	return asks, nil
}

// askRanges sends a message to its replicas, and fills in the results of its ranges.
func askRanges[T any](ctx context.Context, t *Tables, tab *replica.Table[T], a *rangesAsk,
	out []RangeResult[T]) ([]quorum.Failure, error) {
	replies, fails, err := t.rangesReplies(ctx, a)
	if err != nil {
		return fails, err
	}
	for n, at := range a.index {
		parts := make([]quorum.Reply[*fetchResponse], 0, len(replies))
		cut := &rangeCut{reverse: a.req.Ranges[n].Reverse}
		for _, reply := range replies {
			if n >= len(reply.Value.Parts) {
				return nil, nil // the answers end before this range
			}
			part := reply.Value.Parts[n]
			cut.add(part)
			parts = append(parts, quorum.Reply[*fetchResponse]{Node: reply.Node,
				Value: &fetchResponse{Rows: part.Rows, Purged: part.Purged}})
		}
		f := &Fetched{tables: t, view: a.view, pk: a.req.Ranges[n].PK, subject: a.subject,
			rows: map[rowKey]replica.Row{}, replies: parts, round: emptyRound(t)}
		if out[at], err = joinRange(f, tab, cut, out[at].Rest); err != nil {
			return nil, err
		}
	}
	return nil, nil
}

// rangesReplies returns the answers of a read quorum, or of the nearest replica.
func (t *Tables) rangesReplies(ctx context.Context, a *rangesAsk) ([]quorum.Reply[*rangesResponse],
	[]quorum.Failure, error) {
	ctx, cancel := t.env.WithTimeout(ctx, replica.ReadTimeout)
	defer cancel()
	set, first, hedgeDelay := a.view.ReadSet().Reading(), 0, time.Duration(0)
	if a.nearest {
		set, first, hedgeDelay = layout.Set{Nodes: set.Nodes, Write: 1}, 1, nearestWait
	}
	round := quorum.Start(t.quorum, t.topology.Nearest(set.Nodes), first, replica.ReadTimeout,
		func(ctx context.Context, to rt.NodeID) (*rangesResponse, error) {
			return methodRanges.Call(ctx, t.endpoint, to, &a.req)
		})
	defer round.Close()
	var replies []quorum.Reply[*rangesResponse]
	tally := quorum.NewReadTally(set)
	for reply := range round.Gather(ctx, hedgeDelay, tally) {
		if reply.Err == nil && (len(reply.Value.Parts) == 0 || len(reply.Value.Parts) > len(a.index)) {
			reply.Err = fmt.Errorf("%d parts of %d ranges: %w", len(reply.Value.Parts), len(a.index),
				rpc.ErrMalformed)
		}
		if reply.Err == nil {
			replies = append(replies, reply)
		}
		tally.Add(reply.Node, reply.Answer(quorum.Stored))
	}
	if tally.Verdict(false) != quorum.Acked {
		return nil, tally.Failures(), t.missed("read", a.subject, tally, round.Err())
	}
	return replies, nil, nil
}

// rangeCut is the last sort key up to which all parts of a range are complete.
type rangeCut struct {
	reverse bool
	cut     bool
	edge    []byte // the last sort key that counts, if cut
}

// after reports whether a comes after b in the order of the request.
func (c *rangeCut) after(a, b []byte) bool {
	return bytes.Compare(a, b) > 0 != c.reverse && !bytes.Equal(a, b)
}

func (c *rangeCut) add(p rangePart) {
	if n := len(p.Rows); !p.Whole && n > 0 && (!c.cut || c.after(c.edge, p.Rows[n-1].Sort)) {
		c.cut, c.edge = true, p.Rows[n-1].Sort
	}
}

// joinRange joins the parts of a range up to the cut, and fills in the rest of the range.
func joinRange[T any](f *Fetched, tab *replica.Table[T], c *rangeCut, q RangeRequest) (out RangeResult[T],
	err error) {
	out.Rest = q
	defer f.Close()
	for i := range f.replies {
		v := f.replies[i].Value
		v.Rows = slices.DeleteFunc(v.Rows, func(r replica.Row) bool { return c.cut && c.after(r.Sort, c.edge) })
		if err := f.joinAll(v.Rows); err != nil {
			return out, err
		}
		f.purged = max(f.purged, v.Purged)
	}
	if out.Sorts, out.Rows, err = JoinedAll(f, tab); err != nil {
		return out, err
	}
	if q.Reverse {
		slices.Reverse(out.Sorts)
		slices.Reverse(out.Rows)
	}
	if out.Whole = !c.cut; c.cut && q.Reverse {
		out.Rest.End = c.edge
	} else if c.cut {
		out.Rest.Start = append(bytes.Clone(c.edge), 0)
	}
	return out, nil
}

// emptyRound returns a round without nodes.
func emptyRound(t *Tables) *quorum.Round[*fetchResponse] {
	return quorum.Start(t.quorum, nil, 0, 0,
		func(context.Context, rt.NodeID) (*fetchResponse, error) { return nil, nil })
}

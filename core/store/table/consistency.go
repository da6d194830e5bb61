package table

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"granary/core/cluster/migration"
	"granary/core/cluster/quorum"
	"granary/core/lib/hlc"
	"granary/core/rt"
	"granary/core/store/table/replica"
)

// Consistency is what a request is promised about the rows that it reads.
type Consistency uint8

// The levels of consistency, and what each costs.
const (
	// ReadAfterWrite: a read returns the newest write that was acknowledged before it began, or a newer one.
	// One read may see an unacknowledged write, and the next one miss it. One round.
	ReadAfterWrite Consistency = iota
	// Monotonic: no read returns an older state than an earlier read, of any client. Each row is one
	// linearizable register (ABD), if all its reads and writes have this level. One round while replicas
	// agree. Else a second one writes the row back to a write quorum before it is returned.
	Monotonic
	// Eventual: a read returns what the nearest replica has. One round trip to it.
	Eventual
)

var consistencyNames = [...]string{"read-after-write", "monotonic", "eventual"}

// String returns the name that ParseConsistency reads.
func (c Consistency) String() string {
	if int(c) < len(consistencyNames) {
		return consistencyNames[c]
	}
	return fmt.Sprintf("consistency %d of a later version", c)
}

// ErrBadConsistency is the kind of error for an unknown name of a level.
var ErrBadConsistency = errors.New("unknown consistency")

// ParseConsistency returns the level with a name.
//
// Errors: ErrBadConsistency, naming the levels.
func ParseConsistency(name string) (Consistency, error) {
	for c, n := range consistencyNames {
		if n == name {
			return Consistency(c), nil
		}
	}
	return 0, fmt.Errorf("%w %.40q: want read-after-write, monotonic or eventual", ErrBadConsistency, name)
}

type consistencyKey struct{}

// WithConsistency returns a context whose reads and writes of rows have level c. The level belongs to the
// request, and applies to all work done for it. Global tables have no levels.
func WithConsistency(ctx context.Context, c Consistency) context.Context {
	return context.WithValue(ctx, consistencyKey{}, c)
}

// ConsistencyOf returns the level of a context, ReadAfterWrite if none was set.
func ConsistencyOf(ctx context.Context) Consistency {
	c, _ := ctx.Value(consistencyKey{}).(Consistency)
	return c
}

// fetchMonotonic repeats a read, of which f is the first result, until a write quorum of every live set holds
// what it returned. Then that never gets a higher stamp, and no later read misses it.
// Source: DESIGN.md, "Monotonic reads"; the write-back of reads is that of ABD (Attiya, Bar-Noy and Dolev).
func (t *Tables) fetchMonotonic(ctx context.Context, f *Fetched, again func() (*Fetched, error)) (*Fetched,
	error) {
	ctx, cancel := t.env.WithTimeout(ctx, replica.ReadTimeout)
	defer cancel()
	for {
		held, err := f.writeBack(ctx)
		if held {
			return f, nil
		}
		f.round.Close()
		if err != nil {
			return nil, err
		}
		t.env.Sometimes("monotonic read met a newer write", true)
		if f, err = again(); err != nil {
			return nil, err
		}
	}
}

// writeBack sends the join to the replicas that may lack it. held is false, without an error, if one of them
// knows something newer, a row or a layout.
func (f *Fetched) writeBack(ctx context.Context) (held bool, err error) {
	t := f.tables
	if f.decided {
		return true, f.bring()
	}
	voted, newest, err := f.heads()
	if err != nil {
		return false, err
	}
	tally, rest, err := f.holders(voted)
	if err != nil {
		return false, err
	}
	if tally.Verdict(false) == quorum.Acked {
		return true, nil
	}
	brought := f.pruned()
	if len(brought.rows) == 0 {
		return true, nil
	}
	t.env.Sometimes("monotonic read wrote back", true)
	t.env.Count("table_writebacks_total", 1)
	req := &writeRequest{PK: f.pk, Items: [][]replica.Row{brought.batch(brought.ordered())}, Over: newest,
		Back: true, Plan: f.view.Plan()}
	round := quorum.Start(t.quorum, t.topology.Nearest(rest), 0, replica.WriteTimeout,
		func(ctx context.Context, to rt.NodeID) (*writeResponse, error) {
			return methodWrite.Call(ctx, t.endpoint, to, req)
		})
	defer round.Detach(req.size())
	refused := false
	for reply := range round.Gather(ctx, 0, tally) {
		answer := answerOf(reply, 0)
		if answer.Vote == quorum.TooOld {
			refused = true
			if err := f.offer(ctx, reply.Node); err != nil {
				answer = quorum.Answer{Vote: quorum.Failed, Err: err}
			}
		}
		if tally.Add(reply.Node, answer); tally.Verdict(true) == quorum.RetryNewer {
			return false, nil
		}
	}
	if tally.Verdict(true) == quorum.Acked {
		return true, nil
	}
	current := func() (migration.View, error) { return t.view(f.pk) }
	if refused || quorum.Learn(ctx, t.topology, tally.Failures(), quorum.Replanned(f.view.Plan(), current)) {
		return false, nil
	}
	return false, tally.Missed(f.subject, t.topology.Describe, false)
}

// bring has the replicas that replied without a decided row pull it. The read does not wait for that, but
// later listings find equal rows.
func (f *Fetched) bring() error {
	_, rest, err := f.holders(true)
	if err != nil || len(rest) == len(f.view.Targets()) { // none has merged it yet
		return err
	}
	t, pk, replies := f.tables, f.pk, f.replies // the tasks must not read f, which gets further replies
	for _, reply := range replies {
		if !slices.Contains(rest, reply.Node) || !t.compares.TryAcquire(1) {
			continue
		}
		t.group.Go("bring decided row", func(ctx context.Context) error {
			defer t.compares.Release(1)
			if err := t.offerReplies(ctx, pk, replies, reply.Node); err != nil {
				t.env.Debug("a replica did not pull a decided row", "err", err)
			}
			return nil
		})
	}
	return nil
}

// offer has a replica pull the rows from the replicas that replied. It takes rows up to its closed timestamp
// from no reader. The replica may be this node, so the reader does not wait for its commit beyond ctx.
func (f *Fetched) offer(ctx context.Context, to rt.NodeID) error {
	t, pk, replies := f.tables, f.pk, f.replies
	_, err := rt.Await(ctx, t.group, "offer rows", func() (struct{}, error) {
		return struct{}{}, t.offerReplies(ctx, pk, replies, to)
	})
	return err
}

// offerReplies has the replica to pull the rows of each reply from the replica that sent it.
func (t *Tables) offerReplies(ctx context.Context, pk []byte, replies []quorum.Reply[*fetchResponse],
	to rt.NodeID) error {
	t.env.Sometimes("a reader offered old rows", true)
	for _, reply := range replies {
		var keys [][]byte
		for _, row := range reply.Value.Rows {
			s, err := t.Registry().Schema(row.Table)
			if err != nil {
				return err
			}
			if !s.Derived() {
				keys = append(keys, replica.NewReader(nil, pk).KeyOf(row.Table, row.Sort))
			}
		}
		if reply.Node == to || len(keys) == 0 {
			continue
		}
		if err := t.Offer(ctx, to, reply.Node, keys); err != nil {
			return err
		}
	}
	return nil
}

// heads returns whether the join has a voted row, and the newest stamp of one.
func (f *Fetched) heads() (voted bool, newest hlc.Stamp, err error) {
	for _, row := range f.ordered() {
		s, err := f.tables.Registry().Schema(row.Table)
		if err != nil {
			return false, 0, err
		}
		if !s.Voted() {
			continue
		}
		head, err := s.Head(row.Value)
		if err != nil {
			return false, 0, err
		}
		voted, newest = true, max(newest, head.Stamp)
	}
	return voted, newest, nil
}

// holders counts the replicas that replied with the whole join, and returns the others.
func (f *Fetched) holders(voted bool) (*quorum.Tally, []rt.NodeID, error) {
	tally := quorum.NewTally(f.view, voted)
	holds := map[rt.NodeID]bool{}
	for _, reply := range f.replies {
		all, err := f.heldBy(reply.Value.Rows)
		if err != nil {
			return nil, nil, err
		}
		if all {
			holds[reply.Node] = true
			tally.Add(reply.Node, quorum.Answer{Vote: quorum.Newest})
		}
	}
	var rest []rt.NodeID
	for _, node := range f.view.Targets() {
		if !holds[node] {
			rest = append(rest, node)
		}
	}
	return tally, rest, nil
}

// heldBy reports whether a replica with these rows holds the join. Of a voted row only the head counts: the
// replica voted Newest for it, since it still is the newest there. The rest of the row follows later, so a
// row with a zero head is held where there is none. Derived rows count through the rows that they belong to.
func (f *Fetched) heldBy(have []replica.Row) (bool, error) {
	values := map[rowKey][]byte{}
	for _, row := range have {
		values[rowKey{row.Table, string(row.Sort)}] = row.Value
	}
	for _, row := range f.ordered() {
		s, err := f.tables.Registry().Schema(row.Table)
		if err != nil {
			return false, err
		}
		value, ok := values[rowKey{row.Table, string(row.Sort)}]
		switch {
		case s.Derived() || s.Settled(row.Value, f.purged):
			continue
		case !s.Voted():
			ok = ok && string(value) == string(row.Value)
		default:
			var a, b replica.Head
			if ok {
				a, err = s.Head(value)
			}
			if err == nil {
				b, err = s.Head(row.Value)
			}
			if err != nil {
				return false, err
			}
			ok = a == b
		}
		if !ok {
			return false, nil
		}
	}
	return true, nil
}

package table

import (
	"bytes"
	"cmp"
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

// Consistency is the consistency level of a request's reads.
type Consistency uint8

// The consistency levels and their costs.
const (
	// ReadAfterWrite guarantees that a read returns the latest write acknowledged before the
	// read began, or a newer write. An unacknowledged write may be visible to one read and not to the next. A
	// read costs one round trip.
	ReadAfterWrite Consistency = iota
	// Monotonic guarantees that no read returns an older state than an earlier read by any client. A row is a
	// linearizable register (ABD) for the reads at this level, which is the default of buckets. A read costs one
	// round trip if the replicas agree, and otherwise a second round trip to write the row back to a write quorum.
	Monotonic
	// Eventual reads from the nearest replica only, and may return stale data. A read costs one round trip to
	// that replica.
	Eventual
)

var consistencyNames = [...]string{"read-after-write", "monotonic", "eventual"}

// String returns the name of the level, as accepted by ParseConsistency.
func (c Consistency) String() string {
	if int(c) < len(consistencyNames) {
		return consistencyNames[c]
	}
	return fmt.Sprintf("unknown consistency level %d", c)
}

// ErrBadConsistency means that the name of a consistency level is not recognized.
var ErrBadConsistency = errors.New("unknown consistency")

// ParseConsistency returns the consistency level with the given name.
//
// Errors: ErrBadConsistency, with a message that lists the valid names.
func ParseConsistency(name string) (Consistency, error) {
	if c := slices.Index(consistencyNames[:], name); c >= 0 {
		return Consistency(c), nil
	}
	return 0, fmt.Errorf("%w %.40q: want read-after-write, monotonic or eventual", ErrBadConsistency, name)
}

// ReadOptions select the guarantee of a read or listing. The zero value reads from a quorum.
type ReadOptions struct {
	Consistency Consistency
	// Offline reads only this node's copy, even if the node has had no contact with its peers since it started.
	// The caller must bound the staleness with Tables.LeaseAge. At any level but Eventual, the read fails with
	// ErrOffline.
	Offline bool

	// forWrite marks the monotonic read of a conditional write; see conditional.WriteBackAll.
	forWrite bool
	// withDependents marks a read whose replies can be large enough to make a digest read worthwhile.
	withDependents bool
	// avoided, if not nil, lists replicas that the read must not ask.
	avoided *[]rt.NodeID
}

// check refuses a guarantee that an offline read cannot give.
func (o ReadOptions) check(subject string) error {
	if o.Offline && o.Consistency != Eventual {
		return fmt.Errorf("%v read of %s: %w", o.Consistency, subject, ErrOffline)
	}
	return nil
}

// makeReadMonotonic writes the read result f back to the replicas, and repeats the read if necessary, until a
// write quorum of every live replica set holds the result. From then on no later read can miss the returned
// write, and its coordinator cannot retry it with a higher timestamp.
// Source: DESIGN.md, "Monotonic reads"; the write-back phase of ABD (Attiya, Bar-Noy and Dolev).
//
// again repeats the read without asking the given replicas.
func (t *Tables) makeReadMonotonic(ctx context.Context, f *FetchResult,
	again func(avoided []rt.NodeID) (*FetchResult, error)) (*FetchResult, error) {
	ctx, cancel := t.env.WithTimeout(ctx, replica.ReadTimeout)
	defer cancel()
	var avoided []rt.NodeID
	var refusal error // the reason for avoiding them
	for {
		held, err := f.writeBack(ctx)
		if held {
			f.avoided = avoided
			return f, nil
		}
		f.round.Close()

		// Full replicas will never hold a write that they have refused. If they are a quorum, their own state is valid.
		if refusal == nil && quorum.BlockedBy(err, replica.ErrFull) {
			t.env.Sometimes("a monotonic read passed over a write that full replicas refuse", true)
			avoided, refusal = f.holdingNodes(), err
		} else if err != nil {
			return nil, err
		}
		t.env.Sometimes("monotonic read met a newer write", !f.isRowOnly)
		if f, err = again(avoided); err != nil {
			return nil, cmp.Or(refusal, err)
		}
	}
}

// HasPassedOverWrite reports whether a monotonic read has left out a write that full replicas refuse.
func (f *FetchResult) HasPassedOverWrite() bool { return len(f.avoided) > 0 }

// ReadAfterWriteOptions returns the options for a ReadAfterWrite read that passes over the same refused write as f.
func (f *FetchResult) ReadAfterWriteOptions() ReadOptions { return ReadOptions{avoided: &f.avoided} }

// writeBack sends the joined rows to the replicas that may lack them, and reports whether a write quorum now
// holds them. It returns false without an error if the read must be repeated, because a replica has a newer
// row or layout, or because the read has left out the dependents.
func (f *FetchResult) writeBack(ctx context.Context) (held bool, err error) {
	t := f.tables
	if f.decided {
		return true, f.propagateDecidedRow()
	}

	// If a write quorum already holds the rows, every later read will find them, and nothing needs to be sent.
	voted, newest, err := f.newestVotedStamp()
	if err != nil {
		return false, err
	}
	tally, rest, err := f.tallyHolders(voted)
	if err != nil {
		return false, err
	}
	isHeld := tally.Verdict(false) == quorum.Acked
	if (isHeld && !needsMarks(f.view)) || f.isVouchedFor(false) {
		return true, nil
	}
	if isHeld {
		f.markIfNeeded()
		return true, nil
	}

	repairable := f.prunedCopy()
	if len(repairable.rows) == 0 {
		return true, nil
	}

	// The replies that are still on their way may complete a write quorum, which is faster than another round trip.
	if (f.isRowOnly || len(f.replies) < f.view.ReadSet().Write) && f.AwaitExpectedReply(ctx) {
		return f.writeBack(ctx)
	}
	if f.isRowOnly {
		return false, nil
	}

	t.env.Sometimes("monotonic read wrote back", true)
	t.env.Count("table_writebacks_total", 1)
	req := &writeRequest{
		PK:         f.pk,
		Items:      [][]replica.Row{repairable.buildRepairBatch(repairable.sortedRows())},
		StampFloor: newest,
		WriteBack:  true,
		Plan:       f.view.Plan(),
	}
	round := quorum.StartRound(t.quorum, t.topology.Nearest(rest), 0, replica.WriteTimeout,
		func(ctx context.Context, to rt.NodeID) (*writeResponse, error) {
			return methodWrite.Call(ctx, t.endpoint, to, req)
		})
	defer round.FinishInBackground(req.size())

	refused := false
	for reply := range round.Gather(ctx, 0, tally) {
		answer := writeVoteOf(reply, 0)

		// A replica accepts no write below its closed timestamp, so it has to pull such rows itself.
		if answer.Vote == quorum.TooOld {
			refused = true
			if err := f.requestPull(ctx, reply.Node); err != nil {
				answer = quorum.WriteAnswer{Vote: quorum.Failed, Err: err}
			}
		}

		tally.Add(reply.Node, answer)
		if tally.Verdict(true) == quorum.RetryNewer {
			return false, nil
		}
	}
	if tally.Verdict(true) == quorum.Acked {
		f.markIfNeeded()
		return true, nil
	}

	// A pull or a newer layout may let the next read succeed, so neither is reported as a failure.
	current := func() (migration.View, error) { return t.viewOfPK(f.pk) }
	if refused || quorum.RefreshLayout(ctx, t.topology, tally.Failures(), quorum.PlanChanged(f.view.Plan(), current)) {
		return false, nil
	}
	if f.isVouchedFor(true) {
		return true, nil
	}
	return false, tally.QuorumError(f.subject, t.topology.Describe, false)
}

// holders returns the replicas whose replies contain the whole result.
func (f *FetchResult) holders() (holders []holder) {
	for _, reply := range f.replies {
		if all, _ := f.isContainedIn(reply.Value.Rows); all {
			holders = append(holders, holder{reply.Node, reply.Value.Standing})
		}
	}
	return holders
}

func (f *FetchResult) holdingNodes() (nodes []rt.NodeID) {
	for _, h := range f.holders() {
		nodes = append(nodes, h.node)
	}
	return nodes
}

// isVouchedFor reports whether the standings in the replies show that no later read can miss the result. If the
// replies differ, an inherited result counts only after its write-back has failed.
func (f *FetchResult) isVouchedFor(hasWriteBackFailed bool) bool {
	row, ok := f.rows[rowKey{f.standingOf.Table, string(f.standingOf.Sort)}]
	if !ok {
		return false
	}
	marks, holders := f.tables.Store.Registry().MarksOf([]replica.Row{row}), f.holders()
	mayTrustAge := hasWriteBackFailed || len(holders) == len(f.replies)
	return len(marks) > 0 && f.tables.isVouchedFor(f.view, holders, mayTrustAge, marks[0].Head)
}

// markIfNeeded spares later reads the replies or the write-back that have shown the result to be on a write quorum.
func (f *FetchResult) markIfNeeded() {
	if row, ok := f.rows[rowKey{f.standingOf.Table, string(f.standingOf.Sort)}]; ok && needsMarks(f.view) {
		f.tables.MarkRows(f.pk, []replica.Row{row})
	}
}

// propagateDecidedRow asks the replicas that replied without a decided conditional write to pull it. This runs in
// the background, so that later listings find identical rows.
func (f *FetchResult) propagateDecidedRow() error {
	_, rest, err := f.tallyHolders(true)
	if err != nil {
		return err
	}
	if len(rest) == len(f.view.Targets()) {
		return nil // no replica has merged the decided row yet
	}

	// The tasks must not read f, which continues to receive replies.
	t := f.tables
	pk := f.pk
	replies := f.replies

	for _, reply := range replies {
		if !slices.Contains(rest, reply.Node) || !t.backgroundReads.TryAcquire(1) {
			continue
		}
		t.group.Go("bring decided row", func(ctx context.Context) error {
			defer t.backgroundReads.Release(1)
			if err := t.offerRepliedRows(ctx, pk, replies, reply.Node); err != nil {
				t.env.Debug("replica failed to pull a decided row", "err", err)
			}
			return nil
		})
	}
	return nil
}

// requestPull asks a replica to pull the rows from the replicas that replied, because it does not accept rows
// below its closed timestamp from a reader. The replica may be this node, so the call runs in a separate task
// and does not wait for the commit after ctx ends.
func (f *FetchResult) requestPull(ctx context.Context, to rt.NodeID) error {
	t := f.tables
	pk := f.pk
	replies := f.replies
	_, err := rt.Await(ctx, t.group, "offer rows", func() (struct{}, error) {
		return struct{}{}, t.offerRepliedRows(ctx, pk, replies, to)
	})
	return err
}

// offerRepliedRows asks the target replica to pull the rows of each reply from the replica that sent the reply.
func (t *Tables) offerRepliedRows(ctx context.Context, pk []byte, replies []quorum.Reply[*replica.FetchResponse],
	to rt.NodeID) error {
	t.env.Sometimes("a reader offered old rows", true)
	for _, reply := range replies {
		var keys [][]byte
		for _, row := range reply.Value.Rows {
			s, err := t.Store.Registry().Schema(row.Table)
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
		if err := t.Repairer.OfferRows(ctx, to, reply.Node, keys); err != nil {
			return err
		}
	}
	return nil
}

// newestVotedStamp reports whether the result contains rows of voted tables, in which the newest write wins,
// and returns the newest version timestamp among these rows.
func (f *FetchResult) newestVotedStamp() (voted bool, newest hlc.Stamp, err error) {
	for _, row := range f.sortedRows() {
		s, err := f.tables.Store.Registry().Schema(row.Table)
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
		if head != (replica.Head{}) { // replicas do not vote on a row that holds only a ballot or upload markers
			voted, newest = true, max(newest, head.Stamp)
		}
	}
	return voted, newest, nil
}

// tallyHolders returns a quorum tally of the replicas whose replies already contained every row of the merged
// result, and a list of the remaining replicas.
func (f *FetchResult) tallyHolders(voted bool) (*quorum.Tally, []rt.NodeID, error) {
	tally := quorum.NewTally(f.view, voted)
	holds := map[rt.NodeID]bool{}
	for _, reply := range f.replies {
		all, err := f.isContainedIn(reply.Value.Rows)
		if err != nil {
			return nil, nil, err
		}

		// A replica with a newer layout may have received the rows after the new replicas had copied it. It is sent the
		// write-back like one that lacks them, and its rejection makes this node fetch the layout.
		if all && !reply.Value.NewerLayout {
			holds[reply.Node] = true
			tally.Add(reply.Node, quorum.WriteAnswer{Vote: quorum.Newest})
		}
	}

	rest := slices.DeleteFunc(slices.Clone(f.view.Targets()), func(node rt.NodeID) bool { return holds[node] })
	return tally, rest, nil
}

// isContainedIn reports whether have, the rows that one replica returned, already include the merged result.
// For a voted row only the version (head) is compared, because the rest of the row may arrive later; a
// missing row therefore matches a row with the zero head. Derived rows and tombstones that may have been
// purged are ignored.
func (f *FetchResult) isContainedIn(have []replica.Row) (bool, error) {
	values := map[rowKey][]byte{}
	for _, row := range have {
		values[rowKey{row.Table, string(row.Sort)}] = row.Value
	}

	for _, row := range f.sortedRows() {
		s, err := f.tables.Store.Registry().Schema(row.Table)
		if err != nil {
			return false, err
		}

		value, ok := values[rowKey{row.Table, string(row.Sort)}]
		switch {
		case ok && bytes.Equal(value, row.Value): // the usual case, which needs no decoding
			continue
		case s.Derived() || s.BelowPurgeMark(row.Value, f.purged):
			continue
		case !s.Voted():
			return false, nil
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

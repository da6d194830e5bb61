package table

import (
	"context"
	"errors"
	"slices"

	"granary/core/cluster/migration"
	"granary/core/cluster/quorum"
	"granary/core/lib/hlc"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/table/replica"
)

// A write whose timestamp a reader may have returned must not get another. With one vote Newest, one vote Superseded
// and a silent replica, it could thus be neither acknowledged nor retried. This file avoids that state.
//
// Source: DESIGN.md, "Writes that take effect once".

// writeMode is the way in which an attempt finds a timestamp above those of all earlier writes. Every mode is safe
// whichever replicas are silent, so a wrong guess costs only time or availability.
type writeMode uint8

const (
	modeVote  writeMode = iota // all replicas vote when they store the rows
	modeHold                   // this node's replica is read first, and stores last; see admissionGate.holdVote
	modeQuery                  // a write quorum is read first, and no replica can supersede the write
)

// MayRepeatWrites reports whether a write at the given level may start over with a new timestamp although a read may
// have returned it. That ends with replica.FeatureLinearizable.
func (t *Tables) MayRepeatWrites(level Consistency) bool {
	return level != Monotonic && !t.features.Has(replica.FeatureLinearizable)
}

// chooseMode plans an attempt to write the pending items. It sets the attempt's view and mode, and returns the
// timestamp that each item must exceed, or nil if it has read none.
//
// Errors: *quorum.Error if a query has shown that no write quorum would accept the items. Nothing is then stored.
func (t *Tables) chooseMode(ctx context.Context, a *writeAttempt, pending []int) (floors []hlc.Stamp, err error) {
	view := func() (migration.View, error) { return t.viewOfWrite(a.Write) }
	if !a.Items[pending[0]].isVoted() || !t.features.Has(replica.FeatureLinearizable) {
		a.view, err = view()
		return nil, err
	}

	rows := make([]replica.RowID, len(pending))
	for n, i := range pending {
		rows[n] = a.Items[i].Target
	}
	err = t.withLayoutRetry(ctx, view, func(v migration.View) (fails []quorum.ReplicaFailure, err error) {
		q := &replica.FloorQuery{PK: a.PK, Rows: rows, Plan: v.Plan(), Space: a.Space}
		a.view, a.mode = v, modeQuery
		if !a.ReadsFirst {
			a.mode, floors = t.findSingleRoundMode(v, q)
		}
		if a.mode != modeQuery {
			return nil, nil
		}
		floors, fails, err = t.queryFloor(ctx, a, q)

		// A client may overwrite a row that is beyond repair, whose timestamp nobody can tell.
		if errors.Is(err, replica.ErrLost) {
			a.mode, a.stampFixed = modeVote, len(v.Live) > 1
			return nil, nil
		}
		return fails, err
	})
	return floors, err
}

// postponeFutureItems returns the items that an attempt sends, and the timestamp that they must exceed. They share one
// timestamp, so items whose rows are from the future are left to a later attempt, unless there are no others.
func (t *Tables) postponeFutureItems(a *writeAttempt, pending []int, floors []hlc.Stamp) (sent []int, floor hlc.Stamp) {
	if floors == nil {
		return pending, 0
	}
	limit := t.clock.Wall().Add(hlc.SkewMax)
	if slices.Min(floors) > limit {
		return pending, slices.Max(floors)
	}
	for n, i := range pending {
		if floors[n] > limit {
			a.postponed = append(a.postponed, i)
		} else {
			sent, floor = append(sent, i), max(floor, floors[n])
		}
	}
	return sent, floor
}

// findSingleRoundMode returns the mode in which a write is expected to be decided without a query, and otherwise
// modeQuery.
func (t *Tables) findSingleRoundMode(view migration.View, q *replica.FloorQuery) (writeMode, []hlc.Stamp) {
	set := view.ReadSet()
	switch {
	case len(view.Live) > 1: // a reader may count the votes of another set than the writer, so no retry is safe
		return modeQuery, nil
	case len(set.Nodes) == 1:
		return modeVote, nil
	}

	silent := t.voters.countSilent(set.Nodes)
	if slices.Contains(set.Nodes, t.env.Self()) && silent <= 1 {
		if floors, err := t.readOwnFloor(q); err == nil {
			return modeHold, floors
		}
		silent++ // this node's replica is full, damaged or not in sync
	}
	if silent > 0 {
		return modeQuery, nil
	}
	return modeVote, nil
}

func (t *Tables) readOwnFloor(q *replica.FloorQuery) ([]hlc.Stamp, error) {
	floors, err := t.Store.ReadFloor(q)
	if err == nil && slices.Max(floors) > t.clock.Horizon() {
		err = hlc.ErrAhead
	}
	return floors, err
}

type floorResponse struct {
	Floors []hlc.Stamp `cbor:"1,keyasint,omitempty"` // one for each row of the query
}

// methodFloor asks a replica for the timestamps that a write of some rows must exceed.
var methodFloor = rpc.NewMethod[replica.FloorQuery, floorResponse]("table.floor", rpc.Meta)

func (t *Tables) handleFloor(ctx context.Context, _ rt.NodeID, q *replica.FloorQuery) (*floorResponse, error) {
	t.noteRequest(ctx)
	floors, err := answerDespiteLoss(ctx, t, func() ([]hlc.Stamp, error) { return t.Store.ReadFloor(q) })
	return &floorResponse{floors}, err
}

// queryFloor is the first phase of an ABD write. It waits for a write quorum, so that a write which cannot succeed
// leaves no row behind that readers would have to write back.
func (t *Tables) queryFloor(ctx context.Context, a *writeAttempt, q *replica.FloorQuery) (floors []hlc.Stamp,
	fails []quorum.ReplicaFailure, err error) {
	t.env.Sometimes("a write read the timestamps first", true)
	floors = make([]hlc.Stamp, len(q.Rows))
	set, priority := a.view.ReadSet(), rpc.PriorityOf(ctx)
	round := quorum.StartRound(t.quorum, t.topology.Nearest(set.Nodes), 0, replica.ReadTimeout,
		func(ctx context.Context, to rt.NodeID) (*floorResponse, error) {
			return methodFloor.Call(rpc.WithPriority(ctx, priority), t.endpoint, to, q)
		})
	defer round.FinishInBackground(0) // cancelling instead would send a packet ahead of the write

	tally := quorum.NewReadTally(set)
	for reply := range round.Gather(ctx, 0, tally) {
		if reply.Err == nil && len(reply.Value.Floors) != len(floors) {
			reply.Err = replica.ErrMalformedRow
		}
		if reply.Err == nil && slices.Max(reply.Value.Floors) > t.clock.Horizon() {
			reply.Err = t.Repairer.ReportFutureStamp(reply.Node, hlc.ErrAhead)
		}
		if reply.Err == nil {
			for n, floor := range reply.Value.Floors {
				floors[n] = max(floors[n], floor)
			}
		}
		tally.Add(reply.Node, reply.ToAnswer(quorum.Stored))
	}
	if tally.Verdict(false) != quorum.Acked {
		return nil, tally.Failures(), t.readQuorumError("write", a.Subject, tally, round.Err())
	}
	return floors, nil, nil
}

package table

import (
	"cmp"
	"context"
	"slices"
	"sync/atomic"
	"time"

	"granary/core/cluster/migration"
	"granary/core/cluster/quorum"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/table/replica"
)

// A mark tells a replica that the state of its row has reached a write quorum, so that a monotonic read can return it
// without a write-back. A missing mark is always safe.
//
// Source: DESIGN.md, "Marks".

// inheritedAgeMin is the age from which a state that predates the marks counts as marked. Anti-entropy has long since
// spread it, even if its write has failed.
const inheritedAgeMin = time.Hour

// holder is a replica that has replied with a certain state of a row.
type holder struct {
	node     rt.NodeID
	standing replica.Standing
}

// isVouchedFor reports whether the standings of a state's holders show that no later read can miss it. The age of an
// inherited state is weaker evidence, and counts only if mayTrustAge is set.
func (t *Tables) isVouchedFor(view migration.View, holders []holder, mayTrustAge bool, head replica.Head) bool {
	has := func(s replica.Standing) bool {
		return slices.ContainsFunc(holders, func(h holder) bool { return h.standing == s })
	}
	isEstablished := func(id rt.NodeID) bool { return slices.Contains(holders, holder{id, replica.Established}) }
	switch {
	case !t.features.Has(replica.FeatureLinearizable):
		return false
	case has(replica.Marked):
		return true
	case has(replica.Inherited):
		return mayTrustAge && t.isInheritedLongAgo(head)
	}

	// Such a state is like a write that was acknowledged before the migration, which therefore copies it.
	return len(view.Live) == 2 && view.Read == 0 && view.Live[0].HasWriteQuorum(isEstablished)
}

func (t *Tables) isInheritedLongAgo(head replica.Head) bool {
	return head.Stamp.Add(inheritedAgeMin) < t.clock.Wall()
}

// needsMarks reports whether a read quorum cannot prove by itself that a state has reached a write quorum.
func needsMarks(view migration.View) bool {
	set := view.ReadSet()
	return set.Read < set.Write || len(view.Live) > 1
}

type markRequest struct {
	PK    []byte         `cbor:"1,keyasint"`
	Marks []replica.Mark `cbor:"2,keyasint"`
}

type markResponse struct{}

// methodMark tells a replica that states of its rows have reached a write quorum.
var methodMark = rpc.NewMethod[markRequest, markResponse]("table.mark", rpc.Meta)

func (t *Tables) handleMark(ctx context.Context, _ rt.NodeID, req *markRequest) (*markResponse, error) {
	return &markResponse{}, t.Store.StoreMarks(ctx, req.PK, req.Marks)
}

// MarkRows sends the marks of rows that have reached a write quorum of every live replica set. It does not wait.
func (t *Tables) MarkRows(pk []byte, rows []replica.Row) {
	if round := t.sendMarks(pk, t.Store.Registry().MarksOf(rows)); round != nil {
		round.FinishInBackground(0)
	}
}

// awaitMarks is like MarkRows, but waits until the replicas that are online have stored the marks.
func (t *Tables) awaitMarks(ctx context.Context, pk []byte, rows []replica.Row) error {
	round := t.sendMarks(pk, t.Store.Registry().MarksOf(rows))
	if round == nil {
		return nil
	}
	defer round.Close()
	for round.Outstanding() > 0 {
		if reply, err := round.Next(ctx, 0); err != nil || reply.Err != nil {
			return cmp.Or(err, reply.Err)
		}
	}
	return nil
}

// sendMarks returns nil if there is nothing to send.
func (t *Tables) sendMarks(pk []byte, marks []replica.Mark) *quorum.Round[*markResponse] {
	view, err := t.viewOfPK(pk)
	req := &markRequest{PK: pk, Marks: marks}
	if err != nil || len(req.Marks) == 0 || !t.features.Has(replica.FeatureLinearizable) {
		return nil
	}
	isOffline := func(id rt.NodeID) bool { return id != t.env.Self() && !t.endpoint.Connected(id) }
	online := slices.DeleteFunc(slices.Clone(view.Targets()), isOffline)
	return quorum.StartRound(t.quorum, online, 0, replica.WriteTimeout,
		func(ctx context.Context, to rt.NodeID) (*markResponse, error) {
			return methodMark.Call(ctx, t.endpoint, to, req)
		})
}

// writeMarker sends the marks of an attempt once it is acknowledged and a replica may have missed it, in whichever
// order that becomes known. A healthy cluster with an odd number of replicas thus sends none.
type writeMarker struct {
	isNeeded     atomic.Bool
	acknowledged atomic.Pointer[[]replica.Row] // nil before the acknowledgement, and after the marks were sent
}

// noteMiss records that a replica may lack the write.
func (m *writeMarker) noteMiss(t *Tables, pk []byte) {
	m.isNeeded.Store(true)
	if rows := m.acknowledged.Swap(nil); rows != nil {
		t.markQueue.add(t, pk, t.Store.Registry().MarksOf(*rows))
	}
}

// markAcknowledged passes the rows of an attempt's acknowledged items to its marker.
func (t *Tables) markAcknowledged(a *writeAttempt, rows []replica.Row) {
	if needsMarks(a.view) { // reads depend on these marks as soon as one replica fails, so they are not delayed
		t.MarkRows(a.PK, rows)
		return
	}
	a.marker.acknowledged.Store(&rows)
	if a.marker.isNeeded.Load() || t.voters.countSilent(a.view.ReadSet().Nodes) > 0 {
		a.marker.noteMiss(t, a.PK)
	}
}

package k2v

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/lib/codec"
	"granary/core/lib/crdt"
	"granary/core/lib/hlc"
	"granary/core/lib/limit"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/bucket"
	"granary/core/store/table/replica"
)

// pollGrace is how long PollRange waits for replicas beyond the read quorum once it has found items. Their
// answers keep the marker small.
const pollGrace = 50 * time.Millisecond

// PollItem waits until an item has a write that the context seen does not cover, and returns the item. With
// an empty context it waits for the item to be created. limit is the timeout; 0 means PollDefault.
//
// Errors: ErrNoChanges on timeout; ErrNoSuchItem if the item was deleted and its tombstone has been purged;
// ErrTooManyPolls; ErrInvalid; *quorum.Error if the last read missed its quorum.
// Cost: two round trips initially, and one after each change that reaches a replica.
func (s *Store) PollItem(ctx context.Context, k Key, seen crdt.Context, limit time.Duration) (item Item, err error) {
	if err := errors.Join(CheckKey("partition key", k.PK), CheckKey("sort key", k.SK)); err != nil {
		return item, err
	}
	p := &waitingPoll{matches: func(sk string) bool { return sk == k.SK }}
	err = s.runPoll(ctx, itemPK(k.Bucket, k.PK), p, limit, func(ctx context.Context) (bool, error) {
		if item, err = s.Read(ctx, k); errors.Is(err, ErrNoSuchItem) {
			if len(seen) == 0 {
				return false, nil
			}
			return true, err // the seen item was deleted, and its tombstone collected
		}
		return err == nil && item.Context.WithoutAllNodes().HasWritesNotIn(seen), err
	})
	return item, err
}

// runPoll calls check until it reports done or the timeout expires: immediately, whenever a sort key that p
// matches changes, and every watchRenewInterval. A transient error from check is returned only if it occurred
// in the last call.
func (s *Store) runPoll(ctx context.Context, pk []byte, p *waitingPoll, timeout time.Duration,
	check func(context.Context) (done bool, err error)) error {
	timeout = cmp.Or(timeout, PollDefault)
	if timeout < PollMin || timeout > PollMax {
		return invalidf("timeout: %v; want %v to %v", timeout, PollMin, PollMax)
	}

	p.wake, p.client = s.Env.NewWaiter(), limit.ClientFrom(ctx)
	at, err := s.watchers.addPoll(pk, p)
	if err != nil {
		return err
	}
	defer s.watchers.removePoll(pk, p)

	// The poll is registered before the first check, so that a change between a check and the wait is not
	// missed.
	for ends := s.Env.Now() + timeout; ; {
		done, err := false, s.renewSubscriptions(ctx, pk, at)
		if err == nil {
			done, err = check(ctx)
		}

		left := ends - s.Env.Now()
		switch {
		case done || errors.Is(err, ErrInvalid) || errors.Is(err, ErrMarkerExpired):
			return err
		case ctx.Err() != nil:
			return ctx.Err()
		case left <= 0 && err == nil:
			return ErrNoChanges
		case left <= 0:
			return err
		}

		wctx, cancel := s.Env.WithTimeout(ctx, min(left, watchRenewInterval))
		if p.wake.Park(wctx) == nil {
			s.Env.Sometimes("k2v poll woken", true)
		}
		cancel()
	}
}

// PollResult is the result of PollRange: the changed items, and a marker that covers them. If More is set,
// further items are available, and the client should poll again with the marker.
type PollResult struct {
	Items  []Item
	Marker string
	More   bool
}

type changesRequest struct {
	PK     []byte         `cbor:"1,keyasint"`
	Prefix string         `cbor:"2,keyasint,omitempty"`
	Start  string         `cbor:"3,keyasint,omitempty"`
	End    string         `cbor:"4,keyasint,omitempty"`
	Marker pollMarker     `cbor:"5,keyasint"`
	Plan   migration.Plan `cbor:"6,keyasint,omitzero"`
}

type changesResponse struct {
	Actor     uint64        `cbor:"1,keyasint"` // actor ID of the answering replica
	Rows      []replica.Row `cbor:"2,keyasint,omitempty"`
	Truncated bool          `cbor:"3,keyasint,omitempty"` // the answer is incomplete
	// Floor is the timestamp up to which the replica has all deletions. Expired is set if tombstones that the
	// marker does not cover may have been purged.
	Floor   hlc.Stamp `cbor:"4,keyasint,omitempty"`
	Expired bool      `cbor:"5,keyasint,omitempty"`
	// A truncated answer includes all of the actor's writes up to the time Upto. A complete answer has a
	// Cursor instead.
	Upto   uint64        `cbor:"6,keyasint,omitempty"`
	Cursor journalCursor `cbor:"7,keyasint,omitzero"`
}

// methodChanges asks a replica for the items of a range that have changed since a poll's marker.
var methodChanges = rpc.NewMethod[changesRequest, changesResponse]("k2v.changes", rpc.Meta)

// handleChanges returns the local items of a range that have changed since the request's marker.
func (s *Store) handleChanges(_ context.Context, _ rt.NodeID, req *changesRequest) (*changesResponse, error) {
	if len(req.PK) != itemPKLen {
		return nil, fmt.Errorf("partition key of %d bytes: %w", len(req.PK), rpc.ErrMalformed)
	}
	pageBytes := s.Env.BatchLimit("k2v: bytes per poll response", changesBytesMax)
	resp, page := &changesResponse{Actor: s.actor}, newChangesPage(s.actor, req.Marker, pageBytes)
	var failed error
	err := s.Tables.Store.ViewLocal(req.PK, func(r *replica.Reader) error {
		if err := migration.AdmitRead(s.Env, r.Records(), req.Plan); err != nil {
			return err
		}
		gc, err := r.GCState()
		if err != nil {
			return err
		}

		resp.Floor = gc.Watermark
		resp.Expired = !req.Marker.isInitial() && gc.Purged > req.Marker.Floor
		if resp.Expired {
			return nil
		}

		resp.Cursor = s.currentCursor(r, req)
		return s.eachPossiblyChangedRow(r, req, resp.Cursor, func(row replica.Row) bool {
			var item itemRow
			failed = codec.Unmarshal(row.Value, &item)
			if failed == nil && req.Marker.hasUnseenWrites(string(row.Sort), polledContext(item.State)) {
				page.addRow(row, item.State.Context())
			}
			return failed == nil
		})
	})

	resp.Rows, resp.Truncated = page.sortedRows(), page.truncated
	if resp.Truncated {
		resp.Upto, resp.Cursor = page.upto, journalCursor{}
	}
	return resp, errors.Join(err, failed)
}

// PollRange waits until items in a range have changed since the marker seen, and returns them with a new
// marker. Without a marker it immediately returns all items. limit is the timeout; 0 means PollDefault. With
// PollNow it checks once and returns the changes so far, if any.
//
// Delivery is at least once, and a slow client receives only the current state of each item. A client whose
// marker is older than purged tombstones must start over without a marker.
//
// Errors: the same as PollItem, and ErrMarkerExpired.
// Cost: the same as PollItem, and up to two more round trips if the replicas differ on the changed items.
// Replicas scan the range for the first request, and afterwards read only the changed items.
func (s *Store) PollRange(ctx context.Context, b bucket.BucketID, pk string, r KeyRange, seen string,
	limit time.Duration) (changes PollResult, err error) {
	var m pollMarker
	if err := errors.Join(CheckKey("partition key", pk), r.Validate()); err != nil {
		return changes, err
	}
	if seen != "" {
		if m, err = parsePollMarker(seen); err != nil {
			return changes, err
		}
	}

	m.Items = slices.DeleteFunc(m.Items, func(item seenItem) bool { return !r.containsKey(item.SK) })
	floor := m.Floor

	check := func(ctx context.Context) (bool, error) {
		var next pollMarker
		if changes.Items, next, changes.More, err = s.fetchChanges(ctx, itemPK(b, pk), r, m); err != nil {
			return false, err
		}
		// Advance the marker even without changes, so that the next check does not cover the same writes
		// again.
		if len(changes.Items) == 0 && seen != "" && limit != PollNow {
			m = next
			return false, nil
		}
		changes.Marker, err = next.encode()
		return err == nil, err
	}

	if limit == PollNow {
		_, err = check(ctx)
		return changes, err
	}

	err = s.runPoll(ctx, itemPK(b, pk), &waitingPoll{matches: r.containsKey}, limit, check)
	// Return a new marker even without changes, so that it keeps up with the GC watermark.
	if errors.Is(err, ErrNoChanges) && m.Floor > floor {
		changes.Marker, err = m.encode()
	}
	return changes, err
}

// polledChanges holds the answers of the replicas to one poll request.
type polledChanges struct {
	answers []changesAnswer
	items   map[string]*polledItem // by sort key
}

// changesAnswer is the answer of one replica, with the causal context of each of its rows.
type changesAnswer struct {
	*changesResponse
	node rt.NodeID
	seen []seenItem
}

// sortedItems returns the items in the order of their sort keys.
func (c *polledChanges) sortedItems() (items []*polledItem) {
	for _, sk := range slices.Sorted(maps.Keys(c.items)) {
		items = append(items, c.items[sk])
	}
	return items
}

// highestWatermark returns the highest GC watermark in the answers. All replicas had identical items up to it,
// including replicas that have not raised theirs yet.
func (c *polledChanges) highestWatermark() (watermark hlc.Stamp) {
	for _, a := range c.answers {
		watermark = max(watermark, a.Floor)
	}
	return watermark
}

// hasWriteQuorum reports whether a write quorum of in-sync replicas of the set has answered.
func (c *polledChanges) hasWriteQuorum(set layout.QuorumSet) bool {
	return !set.Emergency && set.HasWriteQuorum(func(n rt.NodeID) bool {
		return slices.ContainsFunc(c.answers, func(a changesAnswer) bool { return a.node == n })
	})
}

// fetchChanges asks the replicas for the items that have changed since a marker, and returns them with the
// next marker.
func (s *Store) fetchChanges(ctx context.Context, pk []byte, r KeyRange, m pollMarker) (items []Item,
	next pollMarker, more bool, err error) {
	view, err := s.Topology.View(layout.PrefixOf(pk))
	if err != nil {
		return nil, m, false, err
	}

	req := &changesRequest{PK: pk, Prefix: r.Prefix, Start: r.Start, End: r.End, Marker: m, Plan: view.Plan()}
	changes, err := s.gatherChanges(ctx, view, req)
	if err != nil {
		return nil, m, false, err
	}
	if slices.ContainsFunc(changes.answers, func(a changesAnswer) bool { return a.Expired }) {
		return nil, m, false, ErrMarkerExpired
	}

	if err := s.reconcileItems(ctx, pk, view, changes); err != nil {
		return nil, m, false, err
	}

	for _, item := range changes.sortedItems() {
		if !item.deferred {
			items = append(items, itemOf(item.row.Sort, item.value.State))
		}
	}
	next, more = changes.advanceMarker(m)

	// Without a write-back, a later poll could return the superseded value, and never the write that has replaced it.
	if s.Features.Has(featureShortMarkers) && changes.hasWriteQuorum(view.ReadSet()) {
		next.Items = changes.forgetSupersededWrites(next.Items)
	}
	return items, next, more, nil
}

// forgetSupersededWrites removes from a marker's list the conditional writes that the returned items have superseded.
func (c *polledChanges) forgetSupersededWrites(listed []seenItem) (kept []seenItem) {
	for _, entry := range listed {
		item := c.items[entry.SK]
		if item != nil && !item.deferred && !item.isConditional && !hasConditionalValue(item.value.State) {
			entry.Seen = withoutConditionalWrites(entry.Seen)
		}
		if len(entry.Seen) > 0 {
			kept = append(kept, entry)
		}
	}
	return kept
}

// gatherChanges sends a poll request to the replicas, and returns the answers of at least a read quorum.
func (s *Store) gatherChanges(ctx context.Context, view migration.View, req *changesRequest) (*polledChanges, error) {
	c, set := &polledChanges{items: map[string]*polledItem{}}, view.ReadSet()
	grace := func() time.Duration {
		switch {
		case len(c.items) == 0:
			return 0
		case c.hasWriteQuorum(set):
			return pollGrace
		}
		// With an even number of replicas, a read quorum cannot show that a write quorum has the items.
		return pollGrace + s.Topology.HedgeDelay(set.Nodes)
	}

	err := callReadQuorum(ctx, s, view, grace, fmt.Sprintf("changes of partition %x", req.PK),
		func(ctx context.Context, to rt.NodeID) (*changesResponse, error) {
			return methodChanges.Call(ctx, s.Endpoint, to, req)
		}, func(from rt.NodeID, resp *changesResponse) error {
			answer := changesAnswer{changesResponse: resp, node: from}
			for _, row := range resp.Rows {
				value, err := s.addPolledRow(c.items, from, row)
				if err != nil {
					return err
				}
				answer.seen = append(answer.seen, seenItemOf(string(row.Sort), value.State.Context()))
			}
			c.answers = append(c.answers, answer)
			return nil
		})
	return c, err
}

// advanceMarker returns the marker that follows m once the client has the items that are not deferred. more
// reports whether further items are available.
func (c *polledChanges) advanceMarker(m pollMarker) (next pollMarker, more bool) {
	cursors, floor := m.Cursors, c.highestWatermark()
	for _, a := range c.answers {
		complete, upto := !a.Truncated, a.Upto
		if complete {
			upto = math.MaxUint64
		}

		// A deferred item counts like one that the replica has left out of a truncated answer.
		returned := make([]seenItem, 0, len(a.seen))
		for _, item := range a.seen {
			if !c.items[item.SK].deferred {
				returned = append(returned, item)
				continue
			}
			complete = false
			if own := item.Seen.TimeOf(a.Actor); own > m.Clock.TimeOf(a.Actor) {
				upto = min(upto, own-1)
			}
		}

		next = next.join(m.afterReplicaAnswer(a.Actor, returned, upto))
		if complete {
			cursors = withCursor(cursors, a.Cursor)
		} else {
			more = true
		}
	}

	if m.isInitial() || !more { // otherwise the remaining items may include older deletions
		next.Floor = max(m.Floor, floor)
	}
	if !more && len(next.Items) > 0 { // every replica has all writes up to the GC watermark
		next = next.join(pollMarker{Clock: crdt.Context{{Node: crdt.AllNodes, Time: stampToDotTime(floor)}}})
	}
	next.Cursors = cursors
	return next, more
}

package k2v

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/lib/crdt"
	"granary/core/lib/hlc"
	"granary/core/lib/limit"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/bucket"
	"granary/core/store/table/replica"
)

// pollGrace is how long PollRange waits for replicas beyond a read quorum, if it has found items. Their
// answers keep its marker short.
const pollGrace = 50 * time.Millisecond

// PollItem waits until an item is newer than seen, and returns it. With an empty context it waits for the
// item's creation. It waits for at most limit; 0 means PollDefault.
//
// Errors: ErrNothingNew at the time limit; ErrNoSuchItem if an item was seen whose tombstone is collected by
// now; ErrTooManyPolls, ErrInvalid; *quorum.Error if too few replicas answered at the end. Cost: two rounds
// to begin, and one after each change that reaches a replica.
func (s *Store) PollItem(ctx context.Context, k Key, seen crdt.Context, limit time.Duration) (item Item,
	err error) {
	if err := errors.Join(CheckKey("partition key", k.PK), CheckKey("sort key", k.SK)); err != nil {
		return item, err
	}
	p := &poll{holds: func(sk string) bool { return sk == k.SK }}
	err = s.poll(ctx, itemPK(k.Bucket, k.PK), p, limit, func(ctx context.Context) (bool, error) {
		if item, err = s.Read(ctx, k); errors.Is(err, ErrNoSuchItem) {
			if len(seen) == 0 {
				return false, nil
			}
			return true, err // the seen item was deleted, and its tombstone collected
		}
		return err == nil && item.Context.Named().Newer(seen), err
	})
	return item, err
}

// poll calls look until it reports that it is done: first at once, then whenever a sort key changes that p
// holds, and every watchRenew; for at most timeout. It returns a failure of look only if the last call failed.
func (s *Store) poll(ctx context.Context, pk []byte, p *poll, timeout time.Duration,
	look func(context.Context) (done bool, err error)) error {
	if timeout == 0 {
		timeout = PollDefault
	}
	if timeout < PollMin || timeout > PollMax {
		return invalid("timeout: %v; want %v to %v", timeout, PollMin, PollMax)
	}
	p.wake, p.client = s.env.NewWaiter(), limit.Of(ctx)
	at, err := s.watchers.join(pk, p)
	if err != nil {
		return err
	}
	defer s.watchers.leave(pk, p)
	for ends := s.env.Now() + timeout; ; {
		done, err := false, s.watch(ctx, pk, at)
		if err == nil {
			done, err = look(ctx)
		}
		left := ends - s.env.Now()
		switch {
		case done || errors.Is(err, ErrInvalid) || errors.Is(err, ErrForgotten):
			return err
		case ctx.Err() != nil:
			return ctx.Err()
		case left <= 0 && err == nil:
			return ErrNothingNew
		case left <= 0:
			return err
		}
		wctx, cancel := s.env.WithTimeout(ctx, min(left, watchRenew))
		if p.wake.Park(wctx) == nil {
			s.env.Sometimes("k2v poll woken", true)
		}
		cancel()
	}
}

// News is the result of PollRange: the new items, and the marker that covers them. More says that there are
// more items: poll again with the marker.
type News struct {
	Items  []Item
	Marker string
	More   bool
}

type newsRequest struct {
	PK     []byte         `cbor:"1,keyasint"`
	Prefix string         `cbor:"2,keyasint,omitempty"`
	Start  string         `cbor:"3,keyasint,omitempty"`
	End    string         `cbor:"4,keyasint,omitempty"`
	Marker marker         `cbor:"5,keyasint"`
	Plan   migration.Plan `cbor:"6,keyasint,omitzero"`
}

type newsResponse struct {
	Actor uint64        `cbor:"1,keyasint"` // of the replica that answers
	Rows  []replica.Row `cbor:"2,keyasint,omitempty"`
	Cut   bool          `cbor:"3,keyasint,omitempty"` // the answer is incomplete
	// Floor is up to which timestamp this replica has all deletions. Forgot says that tombstones which are
	// new to the marker may have been collected.
	Floor  hlc.Stamp `cbor:"4,keyasint,omitempty"`
	Forgot bool      `cbor:"5,keyasint,omitempty"`
	// An incomplete answer has all writes of the actor up to the time Upto. A complete one has a Cursor.
	Upto   uint64 `cbor:"6,keyasint,omitempty"`
	Cursor cursor `cbor:"7,keyasint,omitzero"`
}

// methodNews goes from the node that a client polls at to a replica: it returns the items of a range that
// are new since a marker.
var methodNews = rpc.NewMethod[newsRequest, newsResponse]("k2v.news", rpc.Meta)

// handleNews returns the items of a range in this node's store that are new to a marker.
func (s *Store) handleNews(_ context.Context, _ rt.NodeID, req *newsRequest) (*newsResponse, error) {
	if len(req.PK) != itemPKLen {
		return nil, fmt.Errorf("partition key of %d bytes: %w", len(req.PK), rpc.ErrMalformed)
	}
	resp, page := &newsResponse{Actor: s.actor}, newPage(s.actor, req.Marker, newsMax)
	var failed error
	err := s.tables.Local(req.PK, func(r *replica.Reader) error {
		if err := migration.AdmitRead(s.env, r.Records(), req.Plan); err != nil {
			return err
		}
		gc, err := r.GCState()
		if err != nil {
			return err
		}
		resp.Floor = gc.Watermark
		if resp.Forgot = !req.Marker.fresh() && gc.Purged > req.Marker.Floor; resp.Forgot {
			return nil
		}
		resp.Cursor = s.cursorOf(r, req)
		return s.eachCandidate(r, req, resp.Cursor, func(row replica.Row) bool {
			var state crdt.DVVS
			if state, failed = stateOf(row); failed == nil &&
				req.Marker.isNew(string(row.Sort), state.Context()) {
				page.add(row, state.Context())
			}
			return failed == nil
		})
	})
	if resp.Rows, resp.Cut = page.close(), page.cut; resp.Cut {
		resp.Upto, resp.Cursor = page.upto, cursor{}
	}
	return resp, errors.Join(err, failed)
}

// PollRange waits until items of a range are new to a marker, and returns them with the next marker. Without
// a marker it returns all items at once. It waits for at most limit; 0 means PollDefault. With PollNow it
// takes one round, and returns what is new by then, maybe nothing.
//
// Each state of an item is returned at least once, and maybe again. A slow client gets the present states. A
// client that was away while tombstones were collected must begin again.
//
// Errors: those of PollItem, ErrForgotten. Cost: as PollItem. The replicas read the range for the first look,
// and then the items that have changed.
func (s *Store) PollRange(ctx context.Context, b bucket.BucketID, pk string, r Range, seen string,
	limit time.Duration) (news News, err error) {
	var m marker
	if err := errors.Join(CheckKey("partition key", pk), r.Check()); err != nil {
		return news, err
	}
	if seen != "" {
		if m, err = parseMarker(seen); err != nil {
			return news, err
		}
	}
	m = m.restrict(r.holds)
	floor := m.Floor
	look := func(ctx context.Context) (bool, error) {
		var next marker
		if news.Items, next, news.More, err = s.news(ctx, itemPK(b, pk), r, m); err != nil {
			return false, err
		}
		if len(news.Items) == 0 && seen != "" && limit != PollNow {
			m = next
			return false, nil
		}
		news.Marker, err = next.encode()
		return err == nil, err
	}
	if limit == PollNow {
		_, err = look(ctx)
		return news, err
	}
	err = s.poll(ctx, itemPK(b, pk), &poll{holds: r.holds}, limit, look)
	// so that the client's marker keeps up with the GC watermark
	if errors.Is(err, ErrNothingNew) && m.Floor > floor {
		news.Marker, err = m.encode()
	}
	return news, err
}

// news asks the replicas for the items that are new to a marker.
func (s *Store) news(ctx context.Context, pk []byte, r Range, m marker) (items []Item, next marker, more bool,
	err error) {
	view, err := s.topology.View(layout.PrefixOf(pk))
	if err != nil {
		return nil, m, false, err
	}
	req := &newsRequest{PK: pk, Prefix: r.Prefix, Start: r.Start, End: r.End, Marker: m, Plan: view.Plan()}
	found, forgot, floor := map[string]crdt.DVVS{}, false, hlc.Stamp(0)
	cursors := m.Cursors
	anyNew := func() bool { return len(found) > 0 }
	err = askReplicas(ctx, s, view, anyNew, fmt.Sprintf("news of partition %x", pk),
		func(ctx context.Context, to rt.NodeID) (*newsResponse, error) {
			return methodNews.Call(ctx, s.endpoint, to, req)
		}, func(_ rt.NodeID, resp *newsResponse) error {
			// All replicas had the same items up to the newest GC watermark, also those that missed its rise.
			forgot, floor = forgot || resp.Forgot, max(floor, resp.Floor)
			fresh := make([]seenItem, 0, len(resp.Rows))
			for _, row := range resp.Rows {
				state, err := stateOf(row)
				if err != nil {
					return err
				}
				fresh = append(fresh, seenItemOf(string(row.Sort), state.Context()))
				found[string(row.Sort)] = found[string(row.Sort)].Join(state)
			}
			if !resp.Cut {
				resp.Upto = math.MaxUint64
			}
			next = next.join(m.mark(resp.Actor, fresh, resp.Upto))
			more, cursors = more || resp.Cut, withCursor(cursors, resp.Cursor)
			return nil
		})
	if forgot && err == nil {
		err = ErrForgotten
	}
	if err != nil {
		return nil, m, false, err
	}
	if m.fresh() || !more { // else the remaining items may include older deletions
		next.Floor = max(m.Floor, floor)
	}
	if !more && len(next.Items) > 0 { // each replica has all writes up to the GC watermark
		next = next.join(marker{Clock: crdt.Context{{Node: crdt.AllNodes, Time: timeOf(floor)}}})
	}
	next.Cursors = cursors
	for _, sk := range sortedKeys(found) {
		items = append(items, itemOf([]byte(sk), found[sk]))
	}
	return items, next, more, nil
}

package repair

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/lib/hlc"
	"granary/core/lib/kv"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/table/replica"
)

// offerRequest asks a replica to pull rows by their local keys. It pulls as many as fit into one message.
type offerRequest struct {
	Keys [][]byte `cbor:"1,keyasint"`
	// Skip and Source are as in pullRequest.
	Skip   int              `cbor:"2,keyasint,omitempty"`
	Source migration.Source `cbor:"3,keyasint,omitzero"`
	// From is the replica that has the rows; zero: the sender.
	From rt.NodeID `cbor:"4,keyasint,omitzero"`
}

// offerResponse says how far the receiver came, as batches.progress does.
type offerResponse struct {
	Whole int  `cbor:"1,keyasint,omitempty"`
	Next  int  `cbor:"2,keyasint,omitempty"`
	Size  int  `cbor:"3,keyasint,omitempty"` // of the rows in bytes
	Full  bool `cbor:"4,keyasint,omitempty"` // some rows had no room
	// Purged are the purge marks by which the receiver left out tombstones.
	Purged []purgeMark `cbor:"5,keyasint,omitempty"`
}

// purgeMark says that a replica may have removed the tombstones up to a stamp.
type purgeMark struct {
	Prefix layout.Prefix `cbor:"1,keyasint"`
	At     hlc.Stamp     `cbor:"2,keyasint"`
}

// methodOffer goes from a replica to another one: it asks to pull rows that differ (anti-entropy).
var methodOffer = rpc.NewMethod[offerRequest, offerResponse]("table.offer", rpc.Bulk)

// flush transfers the rows that differ. It pulls and joins them first, then offers those that still differ
// from the peer's.
func (x *session) flush(ctx context.Context) error {
	keys := make([][]byte, len(x.toPull))
	for i, l := range x.toPull {
		keys[i] = l.Key
	}
	if err := x.pull(ctx, keys); err != nil {
		return err
	}
	onlyHere := len(x.toOffer)
	err := x.r.store.View(func(snap kv.Reader) error {
		for _, l := range x.toPull {
			if x.r.rows.Digests(snap).Sum(l.Key) != l.Sum {
				x.toOffer = append(x.toOffer, l.Key)
			}
		}
		return nil
	})
	if err == nil && x.marks != nil {
		missing, differ := x.toOffer[:onlyHere], x.toOffer[onlyHere:]
		if x.toOffer, err = x.r.rows.Mirror(ctx, missing, differ, x.marks); err == nil {
			err = x.pull(ctx, differ) // what was hidden by rows that went
		}
	}
	if err == nil {
		err = x.offer(ctx, x.toOffer)
	}
	x.toPull, x.toOffer = nil, nil
	return err
}

// pull fetches rows with their parts, and merges them here.
func (x *session) pull(ctx context.Context, keys [][]byte) error {
	for skip := 0; len(keys) > 0; {
		got, err := x.pullSome(ctx, keys, skip)
		if err != nil {
			return err
		}
		if err := x.account(ctx, keysSize(keys)+got.Size); err != nil {
			return err
		}
		x.done.Received += got.Whole
		keys, skip = keys[got.Whole:], got.Next
	}
	return nil
}

// pullSome fetches as many rows as fit into one message, and merges them here. If this replica closes a
// timestamp meanwhile, it fetches them again.
func (x *session) pullSome(ctx context.Context, keys [][]byte, skip int) (p offerResponse, err error) {
	for {
		closings := x.r.rows.Closings()
		cctx, cancel := x.r.env.WithTimeout(ctx, syncTimeout)
		got, err := methodPull.Call(cctx, x.r.endpoint, x.peer, &pullRequest{keys, skip, x.source})
		cancel()
		if err != nil {
			return p, err
		}
		if len(got.Batches) == 0 || len(got.Batches) > len(keys) {
			return p, fmt.Errorf("%d batches of %d: %w", len(got.Batches), len(keys), replica.ErrMalformedRow)
		}
		origin := replica.AntiEntropy
		if x.marks != nil {
			origin = replica.Bootstrap
		}
		p.Purged, err = x.r.mergeBatches(ctx, got, origin, closings)
		if errors.Is(err, errClosedSince) {
			x.r.env.Sometimes("a pull began before a timestamp was closed", true)
			continue
		}
		if errors.Is(err, replica.ErrFull) || errors.Is(err, hlc.ErrAhead) {
			x.left, p.Full, err = x.r.Suspect(x.peer, err), errors.Is(err, replica.ErrFull), nil
		}
		if err != nil {
			return p, err
		}
		p.Size = got.size()
		p.Whole, p.Next, err = got.progress(skip)
		return p, err
	}
}

// offer asks the peer to pull rows. A replica may take old rows only by pulls that it began itself.
func (x *session) offer(ctx context.Context, keys [][]byte) error {
	source := x.source
	if x.marks != nil { // it is what the peer has to be, not this node
		source = migration.Source{}
	}
	for skip := 0; len(keys) > 0; {
		got, err := x.r.offer(ctx, x.peer, &offerRequest{Keys: keys, Skip: skip, Source: source})
		if err != nil {
			return err
		}
		if got.Full {
			x.left = fmt.Errorf("%s: %w", x.r.topology.Describe(x.peer), replica.ErrFull)
		}
		if x.marks == nil {
			for _, p := range got.Purged {
				if err := x.r.rows.AdoptPurge(ctx, p.Prefix, p.At); err != nil {
					return err
				}
			}
		}
		if err := x.account(ctx, keysSize(keys)+got.Size); err != nil {
			return err
		}
		x.done.Sent += got.Whole
		keys, skip = keys[got.Whole:], got.Next
	}
	return nil
}

func (r *Repairer) offer(ctx context.Context, to rt.NodeID, req *offerRequest) (*offerResponse, error) {
	ctx, cancel := r.env.WithTimeout(ctx, syncTimeout)
	defer cancel()
	got, err := methodOffer.Call(ctx, r.endpoint, to, req)
	if err == nil && (got.Whole < 0 || got.Whole > len(req.Keys) || got.Whole == 0 && got.Next <= req.Skip) {
		err = fmt.Errorf("%d rows of %d, part %d: %w", got.Whole, len(req.Keys), got.Next,
			replica.ErrMalformedRow)
	}
	return got, err
}

// Offer asks a replica to pull rows from another one, by their local keys.
//
// Errors: those of the calls.
func (r *Repairer) Offer(ctx context.Context, to, from rt.NodeID, keys [][]byte) error {
	for skip := 0; len(keys) > 0; {
		got, err := r.offer(ctx, to, &offerRequest{Keys: keys, Skip: skip, From: from})
		if err != nil {
			return err
		}
		keys, skip = keys[got.Whole:], got.Next
	}
	return nil
}

// handleOffer pulls rows that another replica has.
func (r *Repairer) handleOffer(ctx context.Context, from rt.NodeID, req *offerRequest) (*offerResponse,
	error) {
	if len(req.Keys) == 0 {
		return nil, fmt.Errorf("no rows offered: %w", replica.ErrMalformedRow)
	}
	x := &session{r: r, peer: cmp.Or(req.From, from), source: req.Source}
	got, err := x.pullSome(ctx, req.Keys, req.Skip)
	return &got, err
}

func keysSize(keys [][]byte) (n int) {
	for _, k := range keys {
		n += len(k)
	}
	return n
}

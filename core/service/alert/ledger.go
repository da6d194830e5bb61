package alert

import (
	"context"
	"fmt"
	"slices"
	"time"

	"granary/core/lib/codec"
	"granary/core/lib/crdt"
	"granary/core/lib/hlc"
	"granary/core/lib/kv/keyspace"
	kvrecord "granary/core/lib/kv/record"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/service/health"
	"granary/core/service/warning"
)

const (
	// retention is how long the ledger keeps a cleared warning, and thus how long its delivery is retried.
	retention = 7 * 24 * time.Hour
	// recordsMax limits the records of the ledger, and textMax the bytes of a warning's text.
	recordsMax = 1024
	textMax    = 600
	// syncTimeout limits the time for storing the ledger, and for sending it to the peers.
	syncTimeout = 3 * time.Second
	syncTasks   = 64
)

var ledgerRecord = kvrecord.Declare[ledger](keyspace.AlertLedger, codec.Register(0xa0, 1, "alert ledger"), nil)

// ledger holds a record for each current or recent warning, by health.Warning.Key.
type ledger = crdt.Map[crdt.StringKey, record]

// record is the latest change of one warning, and its deliveries.
type record struct {
	// Change is stamped with the time of the change, which also identifies it.
	Change crdt.LWW[change] `cbor:"1,keyasint"`
	// Delivered holds, by deliveryKey, the stamp of the change that was delivered last. That need not be
	// the latest change if both sides of a partition have sent messages.
	Delivered crdt.Map[crdt.StringKey, crdt.LWW[hlc.Stamp]] `cbor:"2,keyasint"`
}

// change is the state of a warning after it has appeared or cleared.
type change struct {
	Warning  health.Warning `cbor:"1,keyasint"`
	Active   bool           `cbor:"2,keyasint,omitempty"`
	Observer string         `cbor:"3,keyasint"` // name of the node that raised the warning
	Raised   hlc.Stamp      `cbor:"4,keyasint"`
	// Flaps counts how often in a row the warning came back within flapWindow.
	Flaps uint8 `cbor:"5,keyasint,omitempty"`
}

// Join implements crdt.Lattice.
func (r record) Join(o record) record {
	return record{Change: r.Change.Join(o.Change), Delivered: r.Delivered.Join(o.Delivered)}
}

// isPendingFor reports whether a recipient has yet to receive the record's latest change. The end of a warning
// is pending even if its start is not known to have been delivered, since the sender may have crashed in between.
func (r record) isPendingFor(d recipient) bool {
	if w := r.Change.Value.Warning; w.Kind == warning.AlertsUndelivered && w.Subject == d.Name {
		return false
	}

	last, ok := r.Delivered.Get(deliveryKey(d))
	if !ok && d.number > 0 { // before feature level 5, deliveries were recorded for the whole destination
		last, ok = r.Delivered.Get(deliveryKey(recipient{Destination: d.Destination}))
	}
	if ok {
		return last.Value != r.Change.Stamp
	}
	return r.Change.Value.Active || r.Change.Stamp >= d.Added
}

// deliveryKey identifies a recipient together with its URL. The name is not enough, because a node may still
// deliver to the old URL after the new one was set.
func deliveryKey(d recipient) crdt.StringKey {
	key := fmt.Sprintf("%s/%d", d.Name, uint64(d.Added))
	if d.number > 0 {
		key += fmt.Sprintf("/%d", d.number)
	}
	return crdt.StringKey(key)
}

// markDelivered returns the record with its latest change noted as delivered to d at the time now.
func (r record) markDelivered(d recipient, now hlc.Stamp) record {
	last, _ := r.Delivered.Get(deliveryKey(d))
	r.Delivered = r.Delivered.JoinKey(deliveryKey(d),
		crdt.LWW[hlc.Stamp]{Stamp: max(now, last.Stamp+1), Value: r.Change.Stamp})
	return r
}

// stampAfter returns the current time, or the successor of previous if that is later. It does not use the hybrid
// logical clock, which stops when the metadata disk fails.
func (w *Worker) stampAfter(previous hlc.Stamp) hlc.Stamp {
	return max(hlc.At(w.Env.Wall()), previous+1)
}

// mergeLocked joins records into the ledger, and drops the expired ones. It adds no records beyond recordsMax.
func (w *Worker) mergeLocked(other ledger) {
	now := hlc.At(w.Env.Wall())
	room := recordsMax - w.ledger.Len()
	other = other.FilterMap(func(key crdt.StringKey, r record) (record, bool) {
		if _, known := w.ledger.Get(key); known {
			return r, true
		}
		room--
		return r, room >= 0
	})
	w.ledger = w.ledger.Join(other).FilterMap(func(_ crdt.StringKey, r record) (record, bool) {
		return r, r.Change.Value.Active || now.Sub(r.Change.Stamp) < retention
	})
	w.unsaved = true
}

// currentLedger returns this node's copy of the ledger.
func (w *Worker) currentLedger() ledger {
	w.lock.Lock()
	defer w.lock.Unlock()
	return w.ledger
}

// loadLedger merges the stored ledger. If it is unreadable, the peers' copies have to do.
func (w *Worker) loadLedger() {
	stored, _, err := ledgerRecord.Load(w.KV)
	if err != nil {
		w.Env.Warn("cannot read the record of sent alerts; some may be repeated", "err", err)
		return
	}
	w.lock.Lock()
	defer w.lock.Unlock()
	w.mergeLocked(stored)
}

// saveLedger stores the ledger if it has changed. A failure does not hold back alerts, because it may be the
// very failure that they report.
func (w *Worker) saveLedger(ctx context.Context) {
	w.lock.Lock()
	current, unsaved := w.ledger, w.unsaved
	w.unsaved = false
	w.lock.Unlock()

	if !unsaved {
		return
	}
	limited, cancel := w.Env.WithTimeout(ctx, syncTimeout)
	defer cancel()

	// An update that has begun ignores its context, and the disk may hang.
	_, err := rt.Await(limited, w.Group, "save alerts", func() (struct{}, error) {
		return struct{}{}, ledgerRecord.Save(limited, w.KV, current)
	})
	if err != nil && ctx.Err() == nil {
		w.Env.Warn("cannot store the record of sent alerts; some may be repeated", "err", err)
		w.lock.Lock()
		defer w.lock.Unlock()
		w.unsaved = true
	}
}

// syncMessage carries a node's ledger.
type syncMessage struct {
	Ledger ledger `cbor:"1,keyasint"`
	// Pull asks for the receiver's ledger in the response.
	Pull bool `cbor:"2,keyasint,omitempty"`
}

// methodSync sends a node's ledger of alerts to a peer, and optionally fetches the peer's.
var methodSync = rpc.NewMethod[syncMessage, syncMessage]("alert.sync", rpc.Meta)

func (w *Worker) handleSync(_ context.Context, _ rt.NodeID, in *syncMessage) (*syncMessage, error) {
	w.lock.Lock()
	defer w.lock.Unlock()
	w.mergeLocked(in.Ledger)
	if in.Pull {
		return &syncMessage{Ledger: w.ledger}, nil
	}
	return &syncMessage{}, nil
}

// peer is the replication state of a connected member.
type peer struct {
	id   rt.NodeID
	push bool // the peer lacks a change that this node made
	pull bool // the peer may have changes that this node lacks
}

// syncLedger exchanges the ledger with the peers that need it. A failed exchange is repeated at the next call.
func (w *Worker) syncLedger(ctx context.Context, peers []peer) {
	w.lock.Lock()
	current, unpublished := w.ledger, w.unpublished
	w.unpublished = false
	w.lock.Unlock()

	for i := range peers {
		peers[i].push = peers[i].push || unpublished
	}
	if !slices.ContainsFunc(peers, func(p peer) bool { return p.push || p.pull }) {
		return
	}

	ctx, cancel := w.Endpoint.WithTimeout(ctx, syncTimeout)
	defer cancel()
	_ = rt.Each(ctx, w.Env, "sync alerts", syncTasks, len(peers), func(ctx context.Context, i int) error {
		p := &peers[i]
		if !p.push && !p.pull {
			return nil
		}
		out, err := methodSync.Call(ctx, w.Endpoint, p.id, &syncMessage{Ledger: current, Pull: p.pull})
		if err == nil && p.pull {
			w.lock.Lock()
			w.mergeLocked(out.Ledger)
			w.lock.Unlock()
		}
		if err == nil {
			p.push, p.pull = false, false
		}
		return nil
	})
}

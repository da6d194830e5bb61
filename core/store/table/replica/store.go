package replica

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"granary/core/cluster/feature"
	"granary/core/cluster/migration"
	"granary/core/lib/hlc"
	"granary/core/lib/kv"
	"granary/core/rt"
	"granary/core/store/space"
	"granary/core/store/table/merkle"
)

// StoreConfig holds the dependencies and settings of a Store.
type StoreConfig struct {
	Env      rt.Env
	KV       kv.Store
	Clock    *hlc.Clock
	Registry *Registry
	Space    *space.Admission
	// MinAge is the minimum age at which a tombstone may be collected. Zero disables collection.
	MinAge time.Duration
	// PurgeDelay is the time between raising the GC watermark and purging the tombstones below it, measured
	// by ComplianceClock. A nil ComplianceClock defaults to the time since the process started.
	PurgeDelay      time.Duration
	ComplianceClock func() time.Duration
	// OnUnreadable is called with the local key of each unreadable row that a transaction encounters. It returns
	// what is known about the row's other replicas, and must not block.
	// cause matches codec.ErrCorrupt or codec.ErrReadFailed.
	OnUnreadable func(key []byte, cause error) Loss
	// IsAnyCongested reports whether the metadata disk of this node or of a connected one cannot keep up. It must not
	// block. Nil means never.
	IsAnyCongested func() bool
	// Features reports which fields may be stored.
	Features feature.Gates
}

// Store holds one node's local copy of the table rows.
type Store struct {
	env      rt.Env
	kv       kv.Store
	clock    *hlc.Clock
	registry *Registry
	features feature.Gates
	space    *spaceAdmission
	minAge   time.Duration
	closed   *closedStampSummary
	// purgeDelay is the time between raising the GC watermark and purging, as measured by complianceClock.
	complianceClock func() time.Duration
	purgeDelay      time.Duration
	expeditedUntil  atomic.Int64 // Env.Now reading at which expedited garbage collection ends
	onExpedite      []func()
	digestChanges   atomic.Uint64 // see DigestChanges

	isAnyCongested func() bool
	sliceTurn      *rt.Mutex // see updateInTurn

	onUnreadable     func(key []byte, cause error) Loss
	firstUnsupported atomic.Pointer[error]
	hasBreakdown     atomic.Bool // ExtendBreakdown has reached the end of the store
}

// ExpeditedRequestMax is the maximum duration of a request while garbage collection is expedited.
const ExpeditedRequestMax = time.Minute

// ExpediteGC caps the purge delay at ExpeditedRequestMax for the duration d, and renews the allowances of a
// full node.
func (s *Store) ExpediteGC(d time.Duration) {
	s.space.renewAllowances()
	s.expeditedUntil.Store(int64(s.env.Now() + d))
	for _, f := range s.onExpedite {
		f()
	}
}

// OnExpediteGC adds a function that ExpediteGC calls, and that must not block. Call it before the node starts.
func (s *Store) OnExpediteGC(f func()) { s.onExpedite = append(s.onExpedite, f) }

// GCExpedited reports whether garbage collection is currently expedited.
func (s *Store) GCExpedited() bool { return int64(s.env.Now()) < s.expeditedUntil.Load() }

// currentPurgeDelay returns the purge delay, which is shorter while garbage collection is expedited.
func (s *Store) currentPurgeDelay() time.Duration {
	if s.GCExpedited() {
		return min(s.purgeDelay, ExpeditedRequestMax)
	}
	return s.purgeDelay
}

// NewStore returns a Store backed by the node's kv store.
func NewStore(c StoreConfig) *Store {
	if c.ComplianceClock == nil {
		c.ComplianceClock = c.Env.Now
	}
	s := &Store{
		env:             c.Env,
		onUnreadable:    c.OnUnreadable,
		clock:           c.Clock,
		registry:        c.Registry,
		features:        c.Features,
		space:           &spaceAdmission{node: c.Space},
		minAge:          c.MinAge,
		closed:          newClosedStampSummary(c.Env, c.Clock, c.MinAge),
		complianceClock: c.ComplianceClock,
		purgeDelay:      c.PurgeDelay,
		isAnyCongested:  c.IsAnyCongested,
		sliceTurn:       rt.NewMutex(c.Env),
	}
	s.kv = reportingStore{c.KV, s}
	return s
}

// Registry returns the node's table registry.
func (s *Store) Registry() *Registry { return s.registry }

// KV returns the node's kv store, wrapped so that its transactions report unreadable rows.
func (s *Store) KV() kv.Store { return s.kv }

// UpdateLocal runs f in one local write transaction and returns once the transaction is durable. f calls rows
// to obtain a Tx for a partition key. The changes are not sent to other replicas. f must follow the rules of
// kv.Store.Update.
func (s *Store) UpdateLocal(ctx context.Context, f func(rows func(pk []byte) *Tx) error) error {
	var after []func()
	err := s.kv.Update(ctx, func(w kv.Writer) error {
		return f(func(pk []byte) *Tx {
			return s.newTx(w, pk, &after)
		})
	})
	return runAfterCommit(after, err)
}

// newTx returns a Tx for a partition key in a local write transaction.
func (s *Store) newTx(w kv.Writer, pk []byte, after *[]func()) *Tx {
	return &Tx{
		Reader:      *NewReader(w, pk),
		w:           w,
		registry:    s.registry,
		origin:      Local,
		space:       s.space,
		afterCommit: after,
		closed:      s.closed,
		store:       s,
	}
}

// runAfterCommit runs the callbacks registered with Tx.AfterCommit if err is nil, and returns err.
func runAfterCommit(after []func(), err error) error {
	if err == nil {
		for _, f := range after {
			f()
		}
	}
	return err
}

// Records returns a writer for node-local records in the same transaction. These records are not replicated,
// and their keys sort below all row keys.
func (tx *Tx) Records() kv.Writer { return tx.w }

// AfterCommit registers f to run once the transaction is durable. f does not run if the transaction fails,
// and must not block.
func (tx *Tx) AfterCommit(f func()) {
	if tx.afterCommit != nil {
		*tx.afterCommit = append(*tx.afterCommit, f)
	}
}

// ApplyRows merges rows of this transaction's partition key that were received from another replica. The rows
// are not validated, and no vote is returned.
func (tx *Tx) ApplyRows(rows []Row) error {
	sent := *tx
	sent.origin = AntiEntropy
	_, err := sent.applyItem(rows)
	return err
}

// ViewLocal calls f with a reader for the local rows of a partition key, without contacting other replicas. f
// must not block.
func (s *Store) ViewLocal(pk []byte, f func(*Reader) error) error {
	return s.kv.View(func(r kv.Reader) error { return f(NewReader(r, pk)) })
}

// Apply durably merges rows into the local store. The caller must have established that they are valid, for
// example because a Paxos register decided them.
func (s *Store) Apply(ctx context.Context, pk []byte, rows []Row) error {
	return s.kv.Update(ctx, func(w kv.Writer) error { return s.ApplyInTx(w, pk, rows) })
}

// ApplyInTx merges a coordinator's unvoted rows into the local store, in a transaction that the caller
// supplies.
func (s *Store) ApplyInTx(w kv.Writer, pk []byte, rows []Row) error {
	return s.MergeUnvoted(s.newTx(w, pk, nil), rows)
}

// MergeUnvoted merges a coordinator's unvoted rows, which must have the partition key of tx.
//
// Errors: *Refusal; quorum.ErrTooOld if the rows are too old.
func (s *Store) MergeUnvoted(tx *Tx, rows []Row) error {
	sent := *tx
	sent.origin, sent.stampMax = Coordinator, hlc.StampMax
	if !migration.InSync(s.env, tx.w) {
		sent.unsyncedFloor = s.unsyncedFloor(tx.w)
	}
	_, err := sent.applyItem(rows)
	return err
}

// CheckDigests recomputes the Merkle digests of all local rows and compares them with the stored digests.
//
// Cost: a full scan of the rows in one transaction.
func (s *Store) CheckDigests() error {
	return s.kv.View(func(r kv.Reader) error { return merkle.Check(r, s.registry.rowDigest) })
}

// Prepare loads the store's in-memory state and builds the Merkle tree if the store has none. It must be
// called before the first write.
func (s *Store) Prepare(ctx context.Context) error {
	if err := s.closed.loadUpperBound(s.kv); err != nil {
		return err
	}
	if err := merkle.Build(ctx, s.kv, s.registry.rowDigest); err != nil {
		return fmt.Errorf("build the Merkle tree of the rows: %w", err)
	}
	return nil
}

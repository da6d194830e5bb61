package migration

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"

	"granary/core/layout"
	"granary/core/lib/errcode"
	"granary/core/lib/kv"
	"granary/core/lib/kv/keyspace"
	"granary/core/rt"
)

// Errors with which a replica rejects a request, for use with errors.Is.
var (
	// ErrOldLayout indicates that the coordinator planned a request with an older layout than the replica's.
	// The coordinator should fetch the newer layout and resend the request with the same timestamp.
	ErrOldLayout = errcode.Register("cluster.old_layout", errors.New("planned with an old layout"))
	// ErrSyncing indicates that the replica is missing acknowledged data, so its response cannot count toward
	// a quorum.
	ErrSyncing = errcode.Register("cluster.syncing", errors.New("the replica is not in sync yet"))
	// ErrNoWriteFence is the ErrSyncing of a store with Guard.LacksWriteFence.
	ErrNoWriteFence = fmt.Errorf("%w: its store is new, and too few nodes have confirmed its layout", ErrSyncing)
)

// Plan identifies the layout versions that a coordinator used to route a request.
type Plan struct {
	// Newest is the newest version known to the coordinator. The request is sent to the replica sets of all
	// versions that are live with it.
	Newest uint64 `cbor:"1,keyasint,omitempty"`
	// Anchor is the version whose replica set is authoritative: it serves reads, and its votes decide writes.
	Anchor uint64 `cbor:"2,keyasint,omitempty"`
	// Step is the partition's step in the migration to Newest, or 0 if the coordinator knows of no migration.
	Step int `cbor:"3,keyasint,omitempty"`
	// Emergency asks the replica to serve the request even if it is not in sync; see layout.QuorumSet.Emergency.
	Emergency bool `cbor:"4,keyasint,omitempty"`
}

// Min returns a plan that is rejected by every replica that would reject p or o.
func (p Plan) Min(o Plan) Plan {
	least := Plan{min(p.Newest, o.Newest), min(p.Anchor, o.Anchor), p.Step, p.Emergency && o.Emergency}
	if o.Anchor < p.Anchor || (o.Anchor == p.Anchor && o.Step < p.Step) {
		least.Step = o.Step
	}
	return least
}

// Guard is the record in a replica's store against which each request is checked, inside the request's
// transaction. It is updated in the same transaction as the cluster document.
type Guard struct {
	// Newest is the write fence: the newest version known to this replica. Writes from coordinators that do
	// not know this version are rejected, because they may miss its replica sets.
	Newest uint64
	// ReadFence is the read fence: a request is rejected if its Plan.Anchor is lower.
	ReadFence uint64
	// Since and Synced are the inclusive range of versions for which the store holds all acknowledged data
	// assigned to it.
	Since, Synced uint64
	// SyncedStep and ReadFenceStep track the migration to Newest. The store holds all acknowledged data of
	// Newest for the steps up to SyncedStep. For the steps up to ReadFenceStep, requests with Anchor < Newest
	// are rejected.
	SyncedStep, ReadFenceStep int
	// Unverified is set from startup until peers confirm that the store was not rolled back. An unverified
	// store serves no requests.
	Unverified bool
	// Replacement is set while a store that replaces a lost one is not yet in sync. The lost store may have
	// cast votes that this one does not know.
	Replacement bool
	// LacksWriteFence is set on a replacement store until it knows every version that the lost store can have
	// known. Newest may be too low until then, so the store admits no writes.
	LacksWriteFence bool
}

// guardLen is the length of an encoded guard:
//
//	newest, 8 bytes | read fence, 8 | since, 8 | synced, 8 |
//	flags, 1 (1 replacement, 2 unverified, 4 lacks write fence) | synced step, 1 | read fence step, 1
const guardLen = 35

// keyGuard is the guard's key in the local store.
var keyGuard = []byte(keyspace.MigrationGuard)

// Put writes g as the store's guard.
func (g Guard) Put(w kv.Writer) { w.Put(keyGuard, g.encode()) }

func (g Guard) encode() []byte {
	raw := make([]byte, 0, guardLen)
	for _, n := range []uint64{g.Newest, g.ReadFence, g.Since, g.Synced} {
		raw = binary.BigEndian.AppendUint64(raw, n)
	}
	var flags byte
	if g.Replacement {
		flags |= flagReplacement
	}
	if g.Unverified {
		flags |= flagUnverified
	}
	if g.LacksWriteFence {
		flags |= flagLacksWriteFence
	}
	return append(raw, flags, byte(g.SyncedStep), byte(g.ReadFenceStep))
}

const (
	flagReplacement = 1 << iota
	flagUnverified
	flagLacksWriteFence
)

// ReadGuard returns the store's guard. ok is false if the node belongs to no cluster, in which case no peer
// can send it requests.
func ReadGuard(r kv.Reader) (g Guard, ok bool) {
	raw := r.Get(keyGuard)
	if len(raw) != guardLen {
		return g, false
	}
	g.Newest, g.ReadFence = binary.BigEndian.Uint64(raw), binary.BigEndian.Uint64(raw[8:])
	g.Since, g.Synced = binary.BigEndian.Uint64(raw[16:]), binary.BigEndian.Uint64(raw[24:])
	g.Replacement, g.Unverified = raw[32]&flagReplacement != 0, raw[32]&flagUnverified != 0
	g.LacksWriteFence = raw[32]&flagLacksWriteFence != 0
	g.SyncedStep, g.ReadFenceStep = int(raw[33]), int(raw[34])
	return g, true
}

// AdmitWrite rejects a write that was planned with an outdated layout. It must be called in the write's
// transaction. inSync reports whether this replica's vote counts.
//
// Errors: ErrOldLayout; otherwise ErrNoWriteFence.
func AdmitWrite(env rt.Env, r kv.Reader, p Plan) (inSync bool, err error) {
	g, ok := ReadGuard(r)
	if !ok {
		return true, nil
	}
	if p.Newest < g.Newest {
		env.Sometimes("fence refused a write", true)
		return false, fmt.Errorf("%w: version %d, but this replica has version %d", ErrOldLayout, p.Newest, g.Newest)
	}

	inSync, err = g.checkAnchor(env, p)
	if err == nil && g.LacksWriteFence && !p.Emergency {
		return false, ErrNoWriteFence
	}
	return inSync, err
}

// AdmitRead rejects a read that is based on a layout version that this replica no longer serves, or for which
// it does not yet hold all data. It must be called in the read's transaction, because the guard can change
// between transactions.
//
// Errors: ErrOldLayout, ErrSyncing.
func AdmitRead(env rt.Env, r kv.Reader, p Plan) error {
	g, ok := ReadGuard(r)
	if !ok {
		return nil
	}
	return g.admitRead(env, p)
}

// AdmitOfflineRead is like AdmitRead, but also admits a store that restarted without contact to its peers, and
// so cannot rule out a rollback. The reader must accept stale data.
func AdmitOfflineRead(env rt.Env, r kv.Reader, p Plan) error {
	g, ok := ReadGuard(r)
	if !ok {
		return nil
	}
	g.Unverified, p.Emergency = false, false
	return g.admitRead(env, p)
}

func (g Guard) admitRead(env rt.Env, p Plan) error {
	inSync, err := g.checkAnchor(env, p)
	if err == nil && !inSync {
		return fmt.Errorf("%w: with version %d", ErrSyncing, p.Anchor)
	}
	return err
}

func (g Guard) checkAnchor(env rt.Env, p Plan) (inSync bool, err error) {
	if err := g.checkReadFence(p); err != nil {
		env.Sometimes("read fence refused a request", true)
		return false, err
	}
	return g.isInSync(env, p), nil
}

// checkReadFence rejects a request whose anchor is read-fenced on this replica. If the coordinator's newest
// version differs from the replica's, its step refers to a different migration, so any fenced step rejects
// the request.
//
// Errors: ErrOldLayout.
func (g Guard) checkReadFence(p Plan) error {
	step := p.Step
	if p.Newest != g.Newest {
		step = 0
	}
	switch {
	case p.Anchor < g.ReadFence:
		return fmt.Errorf("%w: version %d, and the read fence is at %d", ErrOldLayout, p.Anchor, g.ReadFence)
	case p.Anchor < g.Newest && step <= g.ReadFenceStep && g.ReadFenceStep > 0:
		return fmt.Errorf("%w: version %d, and the read fence is at %d up to step %d", ErrOldLayout,
			p.Anchor, g.Newest, g.ReadFenceStep)
	}
	return nil
}

// isInSync reports whether the store holds all acknowledged data for a plan's anchor. A store that is in sync
// with a later version may still lack data of an earlier one.
func (g Guard) isInSync(env rt.Env, p Plan) bool {
	s := NodeProgress{Since: g.Since, Synced: g.Synced}
	if p.Newest == g.Newest {
		s.SyncedSteps = StepsDone{g.Newest, g.SyncedStep}
	}
	inSync := !g.Unverified && (p.Emergency || s.holdsData(p.Anchor, p.Step))
	env.Sometimes("replica was not in sync", !inSync)
	return inSync
}

// GlobalSyncRange returns the range of versions for which the store holds all acknowledged data of the global
// tables. last is 0 if there are none or the store is unverified.
func (g Guard) GlobalSyncRange() (first, last uint64) {
	s := NodeProgress{Since: g.Since, Synced: g.Synced}
	switch {
	case g.Unverified:
		return 0, 0
	case layout.GlobalStep <= g.SyncedStep:
		s = s.WithSynced(g.Newest)
	}
	return s.Since, s.Synced
}

// SourceRequirement states the conditions that a replica must meet before another node copies its rows. The
// replica must know version Fenced, so that it rejects writes planned without that version. It must also be
// in sync with version Synced, the version in whose replica set it is being asked.
type SourceRequirement struct {
	Fenced uint64 `cbor:"1,keyasint"`
	Synced uint64 `cbor:"2,keyasint"`
	// Step is the step of the requested partitions in the migration to Fenced; see Plan.Step.
	Step int `cbor:"3,keyasint,omitempty"`
	// Emergency waives the requirement to be in sync; see Plan.Emergency.
	Emergency bool `cbor:"4,keyasint,omitempty"`
}

// asPlan converts the requirement to the Plan that a read from the source's replica set would carry, so that
// the same guard checks apply.
func (s SourceRequirement) asPlan() Plan {
	return Plan{Newest: s.Fenced, Anchor: s.Synced, Step: s.Step, Emergency: s.Emergency}
}

// AdmitSyncSource checks that this store may serve as a source for a node that must acquire its rows. It must be
// called in the transaction that reads the rows. A zero SourceRequirement is always admitted, because
// replicas in any state may run anti-entropy. A replica that has read-fenced the requested set is not a valid
// source, since it may lack writes acknowledged by newer sets.
//
// Errors: ErrOldLayout if the write fence is missing or the set is read-fenced; ErrSyncing.
func AdmitSyncSource(env rt.Env, r kv.Reader, s SourceRequirement) error {
	g, ok := ReadGuard(r)
	switch {
	case !ok, s == SourceRequirement{}:
		return nil
	case g.Newest < s.Fenced:
		// This replica still accepts writes that bypass the new replicas, and a copy made now would miss
		// them.
		return fmt.Errorf("%w: this replica does not have version %d yet", ErrOldLayout, s.Fenced)
	case g.checkReadFence(s.asPlan()) != nil:
		return g.checkReadFence(s.asPlan())
	case !g.isInSync(env, s.asPlan()):
		return fmt.Errorf("%w: with version %d", ErrSyncing, s.Synced)
	}
	return nil
}

// InSync reports whether a store holds all acknowledged data of the newest version known to it.
func InSync(env rt.Env, r kv.Reader) bool {
	g, ok := ReadGuard(r)
	return !ok || g.isInSync(env, Plan{Newest: g.Newest, Anchor: g.Newest})
}

// AdmitIfNotMigrating guards operations that need every replica of the only live set. It succeeds only if this
// replica is in sync with version, knows no newer version, and knows that all older ones are retired.
//
// Errors: ErrOldLayout, ErrSyncing.
func AdmitIfNotMigrating(env rt.Env, r kv.Reader, version uint64) error {
	g, ok := ReadGuard(r)
	switch {
	case !ok:
		return nil
	case g.Newest != version || g.ReadFence < version:
		return fmt.Errorf("%w: version %d, but this replica has version %d, and %d is stable", ErrOldLayout,
			version, g.Newest, g.ReadFence)
	case !g.isInSync(env, Plan{Newest: version, Anchor: version}):
		return fmt.Errorf("%w: with version %d", ErrSyncing, version)
	}
	return nil
}

// CheckRecord validates one of this package's records during an offline check of a store. known is false if
// the record belongs to another package.
func CheckRecord(key, value []byte) (known bool, err error) {
	if !bytes.Equal(key, keyGuard) {
		return false, nil
	}
	if len(value) != guardLen {
		return true, fmt.Errorf("guard of %d bytes, want %d", len(value), guardLen)
	}
	return true, nil
}

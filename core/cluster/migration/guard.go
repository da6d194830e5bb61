package migration

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"

	"granary/core/layout"
	"granary/core/lib/kv"
	"granary/core/lib/rpc"
	"granary/core/rt"
)

// Kinds of refusals of what was planned with an old layout, for errors.Is.
var (
	// ErrOldLayout means that the coordinator planned a request with a layout that is older than the
	// replica's. The coordinator learns the newer layout and sends the request again, with the same stamp.
	ErrOldLayout = rpc.RegisterError("cluster.old_layout", errors.New("planned with an old layout"))
	// ErrSyncing means that the replica lacks acknowledged data, so its answer does not count.
	ErrSyncing = rpc.RegisterError("cluster.syncing", errors.New("the replica is not in sync yet"))
)

// Plan says with which layouts a coordinator planned a request.
type Plan struct {
	// Newest is the newest version that the coordinator knows. It sends the request to the sets of all
	// versions that are live then.
	Newest uint64 `cbor:"1,keyasint,omitempty"`
	// Anchor is the version whose set decides: reads ask it, and its votes count for writes.
	Anchor uint64 `cbor:"2,keyasint,omitempty"`
	// Step is the migration step of the partition in the change to Newest; 0 if the coordinator knows of no
	// migration.
	Step int `cbor:"3,keyasint,omitempty"`
}

// Least returns a plan that every replica refuses which would refuse p or o.
func (p Plan) Least(o Plan) Plan {
	least := Plan{min(p.Newest, o.Newest), min(p.Anchor, o.Anchor), p.Step}
	if o.Anchor < p.Anchor || o.Anchor == p.Anchor && o.Step < p.Step {
		least.Step = o.Step
	}
	return least
}

// Guard is the record against which a replica checks requests, in the transaction of each request. It is part
// of the store, and changes in one transaction with the cluster document.
type Guard struct {
	// Newest is the write fence: the newest version that this replica knows. It refuses writes of
	// coordinators that do not know that version, since they may miss its sets.
	Newest uint64
	// ReadFence is the read fence: a request is refused if Anchor < ReadFence.
	ReadFence uint64
	// Since and Synced are a range of versions. The store holds all acknowledged data that these versions
	// give it.
	Since, Synced uint64
	// SyncedStep and ReadFenceStep belong to the migration to Newest. Up to SyncedStep the store holds all
	// acknowledged data of Newest. Up to ReadFenceStep requests are refused if Anchor < Newest.
	SyncedStep, ReadFenceStep int
	// Unverified says that the node has started, and not yet compared the store with what peers last heard of
	// it. The store may be rolled back, so it answers nothing.
	Unverified bool
	// Replacement says that the store replaces a lost one, and is not in sync yet. The lost store may have
	// voted, and its votes are unknown here.
	Replacement bool
}

// guardLen is the length of a guard's record:
//
//	newest, 8 bytes | read fence, 8 | since, 8 | synced, 8 | flags, 1 (1 replacement, 2 unverified) |
//	synced step, 1 | read fence step, 1
const guardLen = 35

// keyGuard is the local key of the guard.
var keyGuard = []byte("\x01cluster/guard")

// Put stores g as the guard of a store.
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
	return append(raw, flags, byte(g.SyncedStep), byte(g.ReadFenceStep))
}

const (
	flagReplacement = 1 << iota
	flagUnverified
)

// ReadGuard returns the guard of a store. ok is false if the node belongs to no cluster; then no peer may
// send it requests.
func ReadGuard(r kv.Reader) (g Guard, ok bool) {
	raw := r.Get(keyGuard)
	if len(raw) != guardLen {
		return g, false
	}
	g.Newest, g.ReadFence = binary.BigEndian.Uint64(raw), binary.BigEndian.Uint64(raw[8:])
	g.Since, g.Synced = binary.BigEndian.Uint64(raw[16:]), binary.BigEndian.Uint64(raw[24:])
	g.Replacement, g.Unverified = raw[32]&flagReplacement != 0, raw[32]&flagUnverified != 0
	g.SyncedStep, g.ReadFenceStep = int(raw[33]), int(raw[34])
	return g, true
}

// AdmitWrite refuses a write that was planned with an old layout. Call it in the transaction of the write.
// inSync says whether this replica's vote counts.
//
// Errors: ErrOldLayout.
func AdmitWrite(env rt.Env, r kv.Reader, p Plan) (inSync bool, err error) {
	g, ok := ReadGuard(r)
	if !ok {
		return true, nil
	}
	if p.Newest < g.Newest {
		env.Sometimes("fence refused a write", true)
		return false, fmt.Errorf("%w: version %d, and %d is here", ErrOldLayout, p.Newest, g.Newest)
	}
	return g.admit(env, p)
}

// AdmitRead refuses a read whose set is read-fenced, or for which this replica is not in sync. Call it in the
// transaction that reads, since the guard may change between two transactions.
//
// Errors: ErrOldLayout, ErrSyncing.
func AdmitRead(env rt.Env, r kv.Reader, p Plan) error {
	g, ok := ReadGuard(r)
	if !ok {
		return nil
	}
	inSync, err := g.admit(env, p)
	if err == nil && !inSync {
		return fmt.Errorf("%w: with version %d", ErrSyncing, p.Anchor)
	}
	return err
}

func (g Guard) admit(env rt.Env, p Plan) (inSync bool, err error) {
	if err := g.checkReadFence(p); err != nil {
		env.Sometimes("read fence refused a request", true)
		return false, err
	}
	return g.holds(env, p), nil
}

// checkReadFence refuses a request whose anchor is read-fenced here. If the coordinator knows another newest
// version, its step is of another migration: then any fenced step refuses the request.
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

// holds reports whether the store can answer for a plan's anchor. A store that is in sync with a later
// version may lack data of an earlier one.
func (g Guard) holds(env rt.Env, p Plan) bool {
	s := NodeProgress{Since: g.Since, Synced: g.Synced}
	if p.Newest == g.Newest {
		s.Partly = StepsDone{g.Newest, g.SyncedStep}
	}
	inSync := !g.Unverified && s.holds(p.Anchor, p.Step)
	env.Sometimes("replica was not in sync", !inSync)
	return inSync
}

// FullSync returns the range of versions of whose global tables the store holds all acknowledged data. last
// is 0 if there is none, or if the store is unverified.
func (g Guard) FullSync() (first, last uint64) {
	s := NodeProgress{Since: g.Since, Synced: g.Synced}
	switch {
	case g.Unverified:
		return 0, 0
	case layout.GlobalStep <= g.SyncedStep:
		s = s.WithSynced(g.Newest)
	}
	return s.Since, s.Synced
}

// Source is what a replica must be, so that another one may copy its rows. It must know version Fenced, so
// that it refuses writes that were planned without that. It must be in sync with version Synced, as a member
// of whose set it is asked.
type Source struct {
	Fenced uint64 `cbor:"1,keyasint"`
	Synced uint64 `cbor:"2,keyasint"`
	// Step is the migration step of the requested partitions in the change to Fenced, as in a Plan.
	Step int `cbor:"3,keyasint,omitempty"`
}

// plan returns the plan of a request that is anchored in the source's set.
func (s Source) plan() Plan { return Plan{Newest: s.Fenced, Anchor: s.Synced, Step: s.Step} }

// AdmitSync refuses a copy of this store's rows to a node that has to hold them. Call it in the transaction
// that reads the rows. A zero Source is always admitted: replicas that compare their rows may be in any
// state. A replica that has read-fenced its set is no source, since it may lack what newer sets acknowledged.
//
// Errors: ErrOldLayout if the fence is missing, or the set is read-fenced here; ErrSyncing.
func AdmitSync(env rt.Env, r kv.Reader, s Source) error {
	g, ok := ReadGuard(r)
	switch {
	case !ok, s == Source{}:
		return nil
	case g.Newest < s.Fenced:
		return fmt.Errorf("%w: version %d is not here yet", ErrOldLayout, s.Fenced)
	case g.checkReadFence(s.plan()) != nil:
		return g.checkReadFence(s.plan())
	case !g.holds(env, s.plan()):
		return fmt.Errorf("%w: with version %d", ErrSyncing, s.Synced)
	}
	return nil
}

// InSync reports whether a store holds all acknowledged data of the newest version that it knows.
func InSync(env rt.Env, r kv.Reader) bool {
	g, ok := ReadGuard(r)
	return !ok || g.holds(env, Plan{Newest: g.Newest, Anchor: g.Newest})
}

// AdmitStable refuses what needs all replicas of the only live set. It admits a replica that is in sync with
// version, knows no newer one, and knows that all older ones are retired.
//
// Errors: ErrOldLayout, ErrSyncing.
func AdmitStable(env rt.Env, r kv.Reader, version uint64) error {
	g, ok := ReadGuard(r)
	switch {
	case !ok:
		return nil
	case g.Newest != version || g.ReadFence < version:
		return fmt.Errorf("%w: version %d, and %d is here, %d is stable", ErrOldLayout, version, g.Newest,
			g.ReadFence)
	case !g.holds(env, Plan{Newest: version, Anchor: version}):
		return fmt.Errorf("%w: with version %d", ErrSyncing, version)
	}
	return nil
}

// CheckRecord checks a record of this package in a store at rest. known is false if another package wrote it.
func CheckRecord(key, value []byte) (known bool, err error) {
	if !bytes.Equal(key, keyGuard) {
		return false, nil
	}
	if len(value) != guardLen {
		return true, fmt.Errorf("guard of %d bytes, want %d", len(value), guardLen)
	}
	return true, nil
}

package merge

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"

	"granary/core/cluster/membership"
	"granary/core/lib/codec"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/service/pause"
)

// Sentinel errors for use with errors.Is.
var (
	// ErrNotNeeded means that there is no deadlock to resolve.
	ErrNotNeeded = errors.New("no merge is needed")
	// ErrBlocked means that a member is not ready for a merge. The call can be repeated once it is.
	ErrBlocked = errors.New("the replicas cannot be merged yet")
	// ErrLayoutConflict means that members have different layouts with the same version number.
	ErrLayoutConflict = errors.New("the nodes have conflicting layouts")
	// ErrSnapshot means that a member could not take its snapshot.
	ErrSnapshot = errors.New("a snapshot before the merge failed")
)

// memberConcurrency is the number of members that are contacted at a time.
const memberConcurrency = 64

// approval identifies the state of the cluster in which an operator approved a merge.
type approval struct {
	Layout uint64   `cbor:"1,keyasint"` // number of the newest layout version
	Stores [][]byte `cbor:"2,keyasint"` // see membership.Cluster.StoreIDs
}

// covers reports whether no layout was applied and no store was replaced between a and now. Nodes may have been
// declared lost.
func (a approval) covers(now approval) bool {
	return a.Layout == now.Layout && !slices.ContainsFunc(now.Stores, func(id []byte) bool {
		return !slices.ContainsFunc(a.Stores, func(approved []byte) bool { return bytes.Equal(approved, id) })
	})
}

// Config holds the dependencies of a Merger. All fields are required.
type Config struct {
	Env      rt.Env
	Cluster  *membership.Cluster
	Pause    *pause.Gate // stores the approval
	Endpoint *rpc.Endpoint
	Group    *rt.Group // the node's task group, which runs the snapshot
	// EndSessions is identity.Store.EndSessionsAfterRollback.
	EndSessions func(context.Context) error
}

// Merger is one node's part in the approval of a merge. It is safe for concurrent use.
type Merger struct {
	config Config

	lock         rt.Locker
	takeSnapshot func(context.Context) (string, error) // nil if snapshots are disabled
	snapshot     *rt.Future[string]                    // the snapshot for snapshotOf; nil if none was started
	snapshotOf   approval
}

// New returns a node's Merger and registers its RPC handler.
func New(c Config) *Merger {
	m := &Merger{config: c, lock: c.Env.NewLock()}
	rpc.Handle(c.Endpoint, methodInspect, m.handleInspect)
	rpc.Handle(c.Endpoint, methodSnapshot, m.handleSnapshot)
	return m
}

func (m *Merger) currentState() approval {
	return approval{Layout: m.config.Cluster.LayoutNumber(), Stores: m.config.Cluster.StoreIDs()}
}

// IsApproved reports whether an operator has approved a merge of the cluster's current stores, according to this
// node's copy of the global tables.
func (m *Merger) IsApproved() bool {
	var a approval
	raw, err := m.config.Pause.MergeApproval()
	return err == nil && raw != nil && codec.Unmarshal(raw, &a) == nil && a.covers(m.currentState())
}

// BeforeServing must succeed after a node has merged rows, and before it reports that it is in sync. It ends the
// sessions and invitations that the rollback may have revived, and makes sure that all members know of the merge.
//
// Errors: ErrBlocked; store errors.
func (m *Merger) BeforeServing(ctx context.Context) error {
	if err := m.config.EndSessions(ctx); err != nil {
		return err
	}
	return m.syncGlobalTables(ctx)
}

// syncGlobalTables exchanges the rows of the global tables with every other member. It needs no quorum.
func (m *Merger) syncGlobalTables(ctx context.Context) error {
	return m.callMembers(ctx, m.config.Pause.Announce)
}

// callMembers calls f for every member that is not lost, including this node.
//
// Errors: ErrBlocked, with the first member for which f failed.
func (m *Merger) callMembers(ctx context.Context, f func(context.Context, rt.NodeID) error) error {
	members := m.config.Cluster.DataHolders()
	return rt.Each(ctx, m.config.Env, "merge", memberConcurrency, len(members), func(ctx context.Context, i int) error {
		id := members[i]
		switch err, name := f(ctx, id), m.config.Cluster.Describe(id); {
		case err == nil:
			return nil
		case !m.config.Cluster.Reaches(id):
			return fmt.Errorf("%w: node %s is offline: bring it back online or, if it is permanently lost, run "+
				"granary node accept-loss %s", ErrBlocked, name, id.Short())
		default:
			return fmt.Errorf("%w: node %s: %v; try again", ErrBlocked, name, err)
		}
	})
}

package merge

import (
	"context"
	"fmt"
	"slices"
	"time"

	"granary/core/lib/rpc"
	"granary/core/rt"
)

// snapshotWait is how long one request waits for a snapshot, which takes minutes for a large store.
const snapshotWait = 10 * time.Second

type snapshotResponse struct {
	Running bool   `cbor:"1,keyasint,omitempty"` // the request must be repeated
	Failure string `cbor:"2,keyasint,omitempty"`
}

// methodSnapshot has a member take a snapshot of its metadata, once for each state of the cluster.
var methodSnapshot = rpc.NewMethod[approval, snapshotResponse]("merge.snapshot", rpc.Meta)

// EnableSnapshots sets the function that takes a snapshot of this node's metadata store and returns its name.
func (m *Merger) EnableSnapshots(take func(context.Context) (string, error)) {
	m.lock.Lock()
	defer m.lock.Unlock()
	m.takeSnapshot = take
}

func (m *Merger) handleSnapshot(ctx context.Context, _ rt.NodeID, state *approval) (*snapshotResponse, error) {
	snapshot := m.startSnapshot(*state)
	if snapshot == nil {
		return &snapshotResponse{Failure: "snapshots are disabled: set metadata.snapshots to 1 or more"}, nil
	}
	wait, cancel := m.config.Env.WithTimeout(ctx, snapshotWait)
	defer cancel()
	_, err := snapshot.Get(wait)
	switch {
	case err == nil:
		return &snapshotResponse{}, nil
	case wait.Err() != nil:
		return &snapshotResponse{Running: true}, nil
	}

	// The operator is told of this failure, so the next request is another attempt.
	m.lock.Lock()
	defer m.lock.Unlock()
	m.snapshot = nil
	return &snapshotResponse{Failure: err.Error()}, nil
}

// startSnapshot returns the snapshot for a state of the cluster, and starts it if necessary. It returns nil if
// snapshots are disabled.
func (m *Merger) startSnapshot(state approval) *rt.Future[string] {
	snapshot := rt.NewFuture[string](m.config.Env)
	m.lock.Lock()
	take, earlier := m.takeSnapshot, m.snapshot
	if take == nil || (earlier != nil && m.snapshotOf.covers(state)) {
		m.lock.Unlock()
		return earlier
	}
	m.snapshot, m.snapshotOf = snapshot, state
	m.lock.Unlock()

	m.config.Group.Go("snapshot before merge", func(ctx context.Context) error {
		name, err := take(ctx)
		if err == nil {
			m.config.Env.Info("took a snapshot before merging the replicas", "name", name)
		}
		snapshot.Set(name, err)
		return nil
	})
	return snapshot
}

// takeSnapshots has every member take a snapshot, and returns the sorted members that have not finished yet.
func (m *Merger) takeSnapshots(ctx context.Context, state approval) (running []rt.NodeID, err error) {
	var failure error
	err = m.callMembers(ctx, func(ctx context.Context, id rt.NodeID) error {
		resp, err := methodSnapshot.Call(ctx, m.config.Endpoint, id, &state)
		if err != nil {
			return err
		}
		name := m.config.Cluster.Describe(id)
		m.lock.Lock()
		defer m.lock.Unlock()
		if resp.Running {
			running = append(running, id)
		} else if resp.Failure != "" {
			failure = fmt.Errorf("%w: node %s: %.500s", ErrSnapshot, name, resp.Failure)
		}
		return nil
	})

	slices.SortFunc(running, rt.NodeID.Compare)
	if err == nil {
		err = failure
	}
	return running, err
}

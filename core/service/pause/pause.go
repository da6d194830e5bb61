package pause

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"granary/core/cluster/membership"
	"granary/core/cluster/migration"
	"granary/core/lib/codec"
	"granary/core/rt"
	"granary/core/store/bucket"
	"granary/core/store/object/changefeed"
	"granary/core/store/object/expiry"
	"granary/core/store/table"
	"granary/core/store/table/repair"
)

// Sentinel errors for use with errors.Is.
var (
	// ErrPaused means that a job must wait for an operator's confirmation.
	ErrPaused = errors.New("paused")
	// ErrNotPaused means that there is nothing to confirm.
	ErrNotPaused = errors.New("no recovery awaits confirmation")
	// ErrDeadlocked means that a recovery cannot be confirmed, because partitions are still deadlocked.
	ErrDeadlocked = errors.New("the merge has not finished: see granary status")
)

const (
	// recordFile is the replicated file that exists from a merge or a restore until the confirmation.
	recordFile = "merge/approval"
	// restoreRecord is the content of recordFile after a restore: an empty CBOR map.
	restoreRecord = "\xa0"
	// confirmedLossesFile is the replicated file that lists the lost nodes whose loss has been confirmed, in the format
	// of bucket.ReplicationTarget.DepartedNodes.
	confirmedLossesFile = "merge/confirmed-losses"
	// memberConcurrency is the number of members that are contacted at a time.
	memberConcurrency = 64
)

// Config holds the dependencies of a Gate. All fields are required.
type Config struct {
	Env       rt.Env // its wall clock is the date for previews of lifecycle rules
	Cluster   *membership.Cluster
	Tables    *table.Tables
	Buckets   *bucket.Store
	Changes   *changefeed.Feed
	Lifecycle *expiry.Expirer
}

// Gate decides on one node whether destructive jobs may run. It is safe for concurrent use.
type Gate struct {
	config Config

	lock   rt.Locker
	cached cachedPreview
}

// New returns a node's Gate.
func New(c Config) *Gate { return &Gate{config: c, lock: c.Env.NewLock()} }

// Causes holds the events that await an operator's confirmation.
type Causes struct {
	// Merged and Restored describe the latest merge or restore. At most one of them is set.
	Merged, Restored bool
	// Lost holds the short IDs of the nodes that were declared lost.
	Lost []string
	// FromBackup is set if the cluster was created from a backup.
	FromBackup bool
}

// Any reports whether there is a cause, so that the jobs are paused.
func (c Causes) Any() bool { return c.Merged || c.Restored || c.FromBackup || len(c.Lost) > 0 }

// String describes the causes as a clause, such as "the replicas were merged".
func (c Causes) String() string {
	var events []string
	if c.FromBackup {
		events = append(events, "the cluster was created from a backup")
	}
	if c.Merged {
		events = append(events, "the replicas were merged")
	}
	if c.Restored {
		events = append(events, "a node without a complete replica elsewhere was restored or emptied")
	}
	for _, id := range c.Lost {
		events = append(events, "node "+id+" was declared lost")
	}
	return strings.Join(events, " and ")
}

// forTarget returns the causes that apply to a replication target. Setting a target confirms the losses up to that time
// for its bucket.
func (c Causes) forTarget(to bucket.ReplicationTarget) Causes {
	c.Lost = withoutListed(c.Lost, to.DepartedNodes)
	return c
}

// withoutListed returns the node IDs that are not in a space-separated list.
func withoutListed(ids []string, list string) []string {
	return slices.DeleteFunc(slices.Clone(ids), func(id string) bool { return strings.Contains(list, id) })
}

func (c Causes) toError() error {
	if !c.Any() {
		return nil
	}
	return fmt.Errorf("%w because %v, which may have undone recent changes: see granary status, and resume with "+
		"granary node confirm-recovery", ErrPaused, c)
}

// Causes returns the causes of the current pause, according to this node's copy of the global tables.
//
// Errors: store errors.
func (g *Gate) Causes() (Causes, error) {
	record, err := g.config.Buckets.Cluster().LocalFile(recordFile)
	if err != nil {
		return Causes{}, err
	}
	c := Causes{Restored: string(record) == restoreRecord}
	c.Merged = record != nil && !c.Restored

	c.FromBackup = g.MayBeRehearsal()
	lost := g.lostNodes()
	if len(lost) == 0 {
		return c, nil
	}
	confirmed, err := g.config.Buckets.Cluster().LocalFile(confirmedLossesFile)
	c.Lost = withoutListed(lost, string(confirmed))
	return c, err
}

// MayBeRehearsal reports whether the cluster was created from a backup, and is not yet confirmed. That also pauses
// event notifications and alerts.
func (g *Gate) MayBeRehearsal() bool { return g.config.Cluster.Origin().IsUnconfirmed() }

// lostNodes returns the short IDs of all nodes that were ever declared lost.
func (g *Gate) lostNodes() (ids []string) {
	lost, _ := g.config.Cluster.DepartedNodes()
	for _, id := range lost {
		ids = append(ids, id.Short())
	}
	return ids
}

// Check returns nil unless the jobs are paused. A job must call it before each destructive step, and its node must hold
// the lease on the global tables.
//
// Errors: ErrPaused; store errors.
func (g *Gate) Check() error {
	c, err := g.Causes()
	if err != nil {
		return err
	}
	return c.toError()
}

// CheckReplication is like Check for a request to a replication target. It waits for the lease, because a node that
// has been cut off may otherwise read from a restored store before it has learned of the pause.
//
// Errors: ErrPaused; those of table.Tables.AwaitLease; store errors.
func (g *Gate) CheckReplication(ctx context.Context, to bucket.ReplicationTarget) error {
	if err := g.config.Tables.AwaitLease(ctx); err != nil {
		return err
	}
	c, err := g.Causes()
	if err != nil {
		return err
	}
	return c.forTarget(to).toError()
}

// BeginMerge pauses the jobs by storing the approval of a merge on this node. It needs no quorum.
func (g *Gate) BeginMerge(ctx context.Context, approval []byte) error {
	return g.config.Buckets.Cluster().WriteLocalFile(ctx, recordFile, approval)
}

// MergeApproval returns the argument of the latest BeginMerge on any node, or nil if a confirmation or a restore has
// followed it.
func (g *Gate) MergeApproval() ([]byte, error) {
	record, err := g.config.Buckets.Cluster().LocalFile(recordFile)
	if string(record) == restoreRecord {
		return nil, err
	}
	return record, err
}

// BeginAfterRestore pauses the jobs because this node's store has lost writes for good. It must succeed before the
// store serves requests. It needs no quorum, and waits at most one lease for members that it cannot inform.
//
// Errors: store and context errors, after which it must be called again.
func (g *Gate) BeginAfterRestore(ctx context.Context) error {
	// A record that the snapshot already has is written again, because another node may know of its confirmation.
	err := g.config.Buckets.Cluster().WriteLocalFile(ctx, recordFile, []byte(restoreRecord))
	if errors.Is(err, codec.ErrCorrupt) {
		return nil // the unreadable record makes Check fail, and must not keep the node from serving
	} else if err != nil {
		return fmt.Errorf("pause lifecycle rules and bucket replication: %w", err)
	}
	g.config.Env.Warn("this node may have lost writes that no replica has; lifecycle rules and bucket replication " +
		"are paused until granary node confirm-recovery")

	// The node that replicates a bucket also reads K2V items from other nodes, so every member must know.
	members := g.config.Cluster.DataHolders()
	failures := make([]error, len(members))
	err = rt.Each(ctx, g.config.Env, "announce pause", memberConcurrency, len(members),
		func(ctx context.Context, i int) error {
			failures[i] = g.Announce(ctx, members[i])
			return nil
		})
	if err != nil {
		return err
	}
	if errors.Join(failures...) == nil {
		return nil // all members know of the pause
	}
	return g.config.Env.Sleep(ctx, table.LeaseDuration)
}

// Announce makes sure that a member knows of the pause, by exchanging the rows of the global tables with it. It needs
// no quorum.
func (g *Gate) Announce(ctx context.Context, member rt.NodeID) error {
	if member == g.config.Env.Self() {
		return nil
	}
	t := g.config.Tables
	_, err := t.Repairer.Sync(ctx, member, t.Store.GlobalRanges(), migration.SourceRequirement{},
		func(context.Context, int) error { return nil })
	if _, damaged := errors.AsType[*repair.SkippedRowsError](err); damaged {
		return nil // rows are repaired only once their replicas are in sync
	}
	return err
}

// Confirm ends the pause, whatever its causes. Other nodes follow within table.LeaseDuration. After an error, some
// causes may remain, and the call can be repeated.
//
// Errors: ErrNotPaused, ErrDeadlocked, membership.ErrRestoring; *quorum.Error.
func (g *Gate) Confirm(ctx context.Context) error {
	c, err := g.Causes()
	switch {
	case err != nil:
		return err
	case !c.Any():
		return ErrNotPaused
	case g.config.Cluster.Routing().HasDeadlock():
		return ErrDeadlocked
	}

	if c.FromBackup {
		if err := g.config.Cluster.ConfirmRestore(ctx); err != nil {
			return err
		}
	}
	if len(c.Lost) > 0 {
		if err := g.confirmLosses(ctx, c.Lost); err != nil {
			return err
		}
	}
	if !c.Merged && !c.Restored {
		return nil
	}
	return g.config.Buckets.Cluster().WriteFile(ctx, recordFile, nil)
}

// confirmLosses adds nodes to the list of confirmed losses. The earlier entries stay, because this node may know one of
// them only as removed while other members know it as lost.
func (g *Gate) confirmLosses(ctx context.Context, lost []string) error {
	confirmed, err := g.config.Buckets.Cluster().LocalFile(confirmedLossesFile)
	if err != nil {
		return err
	}
	all := append(strings.Fields(string(confirmed)), lost...)
	return g.config.Buckets.Cluster().WriteFile(ctx, confirmedLossesFile, []byte(strings.Join(all, " ")))
}

package rebalance

import (
	"context"
	"errors"
	"fmt"
	"time"

	"granary/core/cluster/membership"
	"granary/core/cluster/migration"
	"granary/core/cluster/paxos"
	"granary/core/layout"
	"granary/core/lib/job"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/table"
	"granary/core/store/table/replica"
)

const (
	// retryInterval is the mean delay before a failed step or a busy source is retried.
	retryInterval = 2 * time.Second
	// fullRetryInterval replaces it after rows were transferred in vain, because this node had no room for them.
	fullRetryInterval = 30 * time.Second
)

// JobName is the name of the layout migration job.
const JobName = "rebalance"

var jobSpec = job.Declare(job.Spec{
	Name:        JobName,
	Unit:        "partitions reviewed or copied for the newest layout",
	CanThrottle: true,
	Speed:       64 << 20,
})

// Merger is the part of a *merge.Merger that a Migrator needs.
type Merger interface {
	// IsApproved reports whether an operator has approved a merge of the deadlocked partitions.
	IsApproved() bool
	// BeforeServing must succeed between the merge and the report that this node is in sync.
	BeforeServing(context.Context) error
}

// Config holds the dependencies of a Migrator. All fields are required.
type Config struct {
	Env       rt.Env
	Cluster   *membership.Cluster
	Tables    *table.Tables
	Registers *paxos.Registers
	Blocks    Blocks
	Merger    Merger
	Endpoint  *rpc.Endpoint
	Group     *rt.Group // the node's task group, which runs background work
	Jobs      *job.Registry
	// EndSessions is identity.Store.EndSessionsAfterRollback.
	EndSessions func(context.Context) error
	// PauseJobs is pause.Gate.BeginAfterRestore.
	PauseJobs func(context.Context) error
	// RestoreReferences is node.Node.RestoreReferences.
	RestoreReferences func()
	// WithdrawCounts is k2v.Store.WithdrawLostCounts.
	WithdrawCounts func()
}

// Migrator copies the data that a new layout assigns to one node, and deletes the rows that it assigns
// elsewhere.
type Migrator struct {
	Config
	job          *job.Job
	started      time.Duration
	pending      migration.PendingWork
	transferPlan map[layout.Partition]layout.Transfer // planned transfers to this node, by partition
	planVersion  uint64                               // layout version that transferPlan was computed for
	reviewed     uint64                               // newest layout version for which the blocks were reviewed
	begun        time.Duration                        // when this node learned of the newest version
	reportAt     time.Duration                        // earliest time of the next progress report
	dropped      unassignedPartitions                 // the partitions whose rows were deleted last
	dropAt       time.Duration                        // when to check those partitions for late rows
	dropAborted  bool                                 // whether a deletion may have left dependents without their rows
	signedOut    bool                                 // whether EndSessions has succeeded
	pausedJobs   bool                                 // whether PauseJobs has succeeded
	searched     bool                                 // whether findKeptBlocksWithoutRole has started a search
	mayMerge     bool                                 // whether the current attempt may merge deadlocked partitions
	merged       bool                                 // whether an attempt has done so since the node was last in sync
	lock         rt.Locker                            // guards the fields below
	// copied records the finished copies. Their sources already reject writes from coordinators that do not
	// know the newest layout version.
	copied map[partitionSource]bool
	slots  transferSlots
}

// New returns a node's Migrator and registers its job and RPC handler.
func New(c Config) *Migrator {
	m := &Migrator{
		Config: c,
		lock:   c.Env.NewLock(),
		copied: map[partitionSource]bool{},
		slots:  newTransferSlots(layout.TransfersPerNode),
		job:    c.Jobs.NewJob(jobSpec),
	}
	rpc.Handle(c.Endpoint, methodSlot, m.handleSlot)
	c.Cluster.OnChange(m.job.Wake)
	return m
}

// Start starts the migration task.
func (m *Migrator) Start() {
	m.started = m.Env.Now()
	m.job.Start(m.Group, m.runStep)
}

// runStep advances a pending layout migration as far as currently possible. If there is none, it deletes rows
// that now belong to other nodes.
func (m *Migrator) runStep(ctx context.Context) (rest time.Duration, err error) {
	if pending, ok := m.Cluster.PendingMigration(); ok {
		err = m.advanceMigration(ctx, pending)
	} else {
		err = errors.Join(m.findKeptBlocksWithoutRole(ctx, pending), m.dropUnassignedRows(ctx))
	}
	if errors.Is(err, replica.ErrFull) {
		return rt.Jitter(m.Env.Rand("transition"), fullRetryInterval), err
	}
	if err != nil {
		return rt.Jitter(m.Env.Rand("transition"), retryInterval), err
	}
	return dropInterval, nil
}

// advanceMigration transfers the registers and copies the rows of a pending migration; a failure of one does
// not block the other. A non-nil error explains why work remains.
func (m *Migrator) advanceMigration(ctx context.Context, pending migration.PendingWork) (err error) {
	// the sources of earlier copies may have accepted more writes under the previous version
	if pending.Newest != m.pending.Newest {
		clear(m.copied)
		m.begun, m.reportAt = m.Env.Now(), 0
	}
	// the sources of earlier copies know this store under an older generation
	if pending.Generation != m.pending.Generation {
		clear(m.copied)
	}
	m.pending = pending
	if pending.TransferRegisters {
		err = m.transferRegisters(ctx, pending.Newest)
	}
	if pending.Sync && ctx.Err() == nil {
		err = errors.Join(err, m.syncWithLayout(ctx, pending))
	}
	return err
}

// transferRegisters ensures that the values of this node's Paxos registers are also decided among the
// acceptors of the new layout version, and reports that to the cluster.
func (m *Migrator) transferRegisters(ctx context.Context, version uint64) error {
	if err := m.Registers.TransferToNewVoters(ctx); err != nil {
		return fmt.Errorf("transfer the registers to the new voters: %w", err)
	}
	return m.Cluster.SetRegistersTransferred(ctx, version)
}

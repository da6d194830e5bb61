package world

import (
	"fmt"
	"time"

	"granary/sim/check"
)

const (
	// replicaCheckInterval is the virtual time between two checks of the replicas. replicaChecksMax repetitions allow
	// for many rounds of anti-entropy, and for the recovery of an abandoned change of a bucket.
	replicaCheckInterval = 10 * time.Second
	replicaChecksMax     = 48
	// leakCheckInterval is the interval between leak checks. Garbage that remains after leakChecksMax checks
	// counts as leaked, which allows for several GC rounds and all reference lookups.
	leakCheckInterval = 20 * time.Second
	leakChecksMax     = 60
	// checksPerScrub is the number of leak checks between two scrubs of all disks.
	checksPerScrub = 15
)

// CheckAtRest checks the stores and disks of a cluster that has no faults and no unfinished work. It sends no request,
// so no read repair can hide a defect. It requires that:
//
//   - all nodes are in sync with one layout, and the replicas of each partition have the same rows;
//   - each replica of a bucket has a row of every held version, and the content rows of every version and part;
//   - each replica of their blocks has the reference, the presence record and an intact file;
//   - each object row is a copy of its key's newest version row, and no Paxos proposal is pending;
//   - each bucket's register, bucket row and write lock row agree, and no bucket is locked for deletion;
//   - each node's digests, indexes and counters match its rows (CheckIntegrity);
//   - unless garbage collection is disabled, every reference, file and content row is needed (check.Leaks).
//
// Errors: read errors of the metadata stores, or a node whose digests do not match its rows.
func (w *World) CheckAtRest(held []HeldVersion) ([]check.Violation, error) {
	all, err := w.checkReplicas(held)
	if err != nil {
		return nil, err
	}
	faults, err := w.CheckIntegrity()
	if all = append(all, faults...); err != nil || !w.collectsGarbage() {
		return all, err
	}
	leaks, err := w.checkLeaks()
	return append(all, leaks...), err
}

// AwaitRest runs a healed cluster without clients until CheckAtRest finds nothing, for at most half an hour of virtual
// time, and returns the remaining violations. held is called before each check, because lifecycle rules may still run.
//
// The replicas must become complete without a scrub, which would repair some defects. After a fault that corrupts data
// silently, the caller must therefore have started one.
//
// Errors: those of CheckAtRest and of the simulation.
func (w *World) AwaitRest(held func() []HeldVersion) ([]check.Violation, error) {
	left, err := w.AwaitReplicas(held)
	if len(left) == 0 && err == nil && w.collectsGarbage() {
		left, err = w.AwaitNoLeaks()
	}
	if len(left) > 0 || err != nil {
		return left, err
	}

	// A lifecycle rule may have created new work in the meantime, so a single call of CheckAtRest would not do.
	return w.awaitClean(func() ([]check.Violation, error) { return w.CheckAtRest(held()) })
}

// AwaitReplicas is the first stage of AwaitRest. It waits up to eight minutes for all conditions of CheckAtRest except
// the last two, and so does not wait for garbage collection. The counts of the block queues must be right too. held may
// be nil.
func (w *World) AwaitReplicas(held func() []HeldVersion) ([]check.Violation, error) {
	return w.awaitClean(func() ([]check.Violation, error) {
		var versions []HeldVersion
		if held != nil {
			versions = held()
		}
		left, err := w.checkReplicas(versions)
		return append(left, w.checkQueueCounts()...), err
	})
}

// awaitClean runs the simulation until a check finds nothing, or has been repeated replicaChecksMax times.
func (w *World) awaitClean(find func() ([]check.Violation, error)) ([]check.Violation, error) {
	for attempt := 0; ; attempt++ {
		left, err := find()
		if len(left) == 0 || err != nil || attempt == replicaChecksMax {
			return left, err
		}
		if err := w.Sched.Run(replicaCheckInterval); err != nil {
			return nil, err
		}
	}
}

// AwaitNoLeaks is the second stage of AwaitRest. It runs a healed, idle cluster until its garbage is collected, for up
// to twenty minutes, and returns any remaining leaks or missing data. It starts scrubs, which find some of the garbage.
func (w *World) AwaitNoLeaks() ([]check.Violation, error) {
	for attempt := 0; ; attempt++ {
		if attempt%checksPerScrub == 0 {
			w.StartScrubs()
		}
		left, err := w.checkLeaks()
		if len(left) == 0 || err != nil || attempt == leakChecksMax {
			return left, err
		}
		if err := w.Sched.Run(leakCheckInterval); err != nil {
			return nil, err
		}
	}
}

// StartScrubs starts a scrub of blocks and rows on every running node, to detect corruption caused by faults.
func (w *World) StartScrubs() {
	for _, m := range w.Machines {
		if !m.Down() {
			m.Node.BlockRepair().StartScrub()
			m.Node.Tables().Repairer.StartScrub()
		}
	}
}

func (w *World) collectsGarbage() bool { return w.opts.GC.WriteMax > 0 }

func (w *World) checkLeaks() ([]check.Violation, error) {
	all, err := w.Inventories()
	if err != nil {
		return nil, fmt.Errorf("take the inventory: %w", err)
	}
	return check.Leaks(all), nil
}

// checkReplicas checks those conditions of CheckAtRest that do not depend on garbage collection or on a scrub.
func (w *World) checkReplicas(held []HeldVersion) ([]check.Violation, error) {
	snapshots, err := w.ReplicaSnapshots()
	if err != nil {
		return nil, err
	}
	all := check.ReplicasConverged(snapshots)
	if !w.LayoutSettled() {
		return append(all, check.Violation{
			Kind: check.Incomplete,
			Op:   -1,
			By:   -1,
			Key:  "layout",
			Text: "some node is down or not in sync:" + w.DescribeMigration(),
		}), nil
	}

	a := newReplicaAudit(w)
	for _, m := range a.machines {
		a.checkObjects(m)
		a.checkParts(m)
		a.checkHeldVersions(m, held)
		if err := a.checkNoProposals(m); err != nil {
			return nil, fmt.Errorf("machine %s: %w", m.Name, err)
		}
	}
	if err := a.checkBuckets(); err != nil {
		return nil, err
	}
	return append(all, a.violations...), nil
}

package datadir

import (
	"bytes"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"granary/core/node"
	"granary/core/service/health"
	"granary/core/service/warning"
	"granary/prod/internal/config"
	"granary/prod/internal/storage/bolt"
	"granary/prod/internal/storage/diskfs"
)

// diskSnapshotEntry stands for the snapshot on a block disk among the names of held snapshots. Any hold keeps it
// from being evicted, but only this entry keeps it from being replaced.
const diskSnapshotEntry = "disk"

// recoveryHold keeps what could still be recovered after damage, a restore or a reset: the snapshots of that moment,
// and all unreferenced blocks. They are kept even on a full disk.
//
// The hold lasts as long as the file HOLD exists. ReleaseHold removes it, and so does a node that is intact and in sync
// with other replicas that have had the data all along. It is safe for concurrent use.
type recoveryHold struct {
	data config.Data

	mu        sync.Mutex
	active    bool
	unsaved   bool   // the file could not be written yet
	cluster   string // whose replicas have the data, in hexadecimal; empty if only an operator may end the hold
	snapshots []string
}

func (h *recoveryHold) path() string { return filepath.Join(h.data.Dir, holdName) }

// loadHold reads the hold of a data directory. If the file is damaged, all snapshots are held.
func loadHold(c config.Data) *recoveryHold {
	h := &recoveryHold{data: c, active: hasAnyEntry(c.Dir, holdName)}
	text, intact := readChecksummedFile(h.path())
	if h.active && !intact {
		h.addSnapshots(true)
		h.unsaved = true
	}
	for line := range strings.Lines(text) {
		switch name, value, _ := strings.Cut(strings.TrimSuffix(line, "\n"), " "); name {
		case "cluster":
			h.cluster = value
		case "snapshot":
			h.snapshots = append(h.snapshots, value)
		}
	}
	return h
}

func (h *recoveryHold) addSnapshots(withDiskSnapshot bool) {
	add := func(name string) {
		if !slices.Contains(h.snapshots, name) {
			h.snapshots = append(h.snapshots, name)
		}
	}
	for _, s := range listCandidateSnapshots(h.data) {
		if s.disk == "" {
			add(s.Name)
		}
	}
	if withDiskSnapshot && slices.ContainsFunc(listBlockDirs(h.data), mayHaveDiskSnapshot) {
		add(diskSnapshotEntry)
	}
}

// mayHaveDiskSnapshot reports whether a block directory has a snapshot, or may be the mount point of a disk with one.
func mayHaveDiskSnapshot(root string) bool {
	id := findDiskID(root)
	return id == diskfs.ID{} || diskSnapshot(root).exists()
}

// begin holds the present snapshots of a cluster, in addition to those that are held already. After an error, the hold
// is in force for this process.
func (h *recoveryHold) begin(cluster []byte, withDiskSnapshot bool) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	id := hex.EncodeToString(cluster)
	if !h.active {
		h.cluster = id
	} else if h.cluster != id {
		h.cluster = "" // the replicas of neither cluster have all of the data
	}
	h.active = true
	h.addSnapshots(withDiskSnapshot)
	return h.save()
}

func (h *recoveryHold) save() error {
	text := "cluster " + h.cluster + "\n"
	for _, name := range h.snapshots {
		text += "snapshot " + name + "\n"
	}
	err := writeChecksummedFile(h.path(), text)
	h.unsaved = err != nil
	if h.unsaved {
		// An empty file needs no space, and holds everything. The previous content would hold too little.
		if f, err := os.OpenFile(h.path(), os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600); err == nil {
			f.Close()
			h.unsaved = false
		}
	}
	return err
}

// requireOperator records that no replica is known to have the data, so that the hold will not end by itself.
func (h *recoveryHold) requireOperator() error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !h.active || h.cluster == "" {
		return nil
	}
	h.cluster = ""
	return h.save()
}

// refresh notices that an operator has released the hold, and retries a failed write.
func (h *recoveryHold) refresh() error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.unsaved {
		return h.save()
	}
	// The files of a directory that has been unmounted are missing too.
	if _, err := os.Lstat(h.path()); errors.Is(err, os.ErrNotExist) && hasAnyEntry(h.data.Dir, lockName) {
		h.active, h.snapshots = false, nil
	}
	return nil
}

func (h *recoveryHold) release() error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if err := os.RemoveAll(h.path()); err != nil {
		return err
	}
	h.active = false
	h.unsaved = false
	h.snapshots = nil
	return nil // not synced, since a hold that returns after a power failure does no harm
}

func (h *recoveryHold) isActive() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.active
}

// protects reports whether a snapshot must be neither deleted nor replaced.
func (h *recoveryHold) protects(name string) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Contains(h.snapshots, name)
}

// isCoveredByReplicas reports whether the other replicas of a store have the data that the hold is about.
func (h *recoveryHold) isCoveredByReplicas(s node.StoreSummary) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return s.HasReplicas && h.cluster == hex.EncodeToString(s.Cluster)
}

// ReleaseHold ends the recovery hold of a node, which may be running, and reports whether there was one. Old snapshots
// then expire, and unreferenced blocks are deleted. The depth RecordsOnly is enough.
//
// Errors: ErrNotConfirmed unless confirmed is set; ErrNotDataDir and file system errors.
func (in *Inspection) ReleaseHold(ctx context.Context, confirmed bool) (released bool, err error) {
	defer func() { err = explainError(ctx, in.opts, err) }()
	if _, err := os.Lstat(in.filePath(formatName)); errors.Is(err, os.ErrNotExist) {
		return false, fmt.Errorf("%w: %s has no %s file", ErrNotDataDir, in.path, formatName)
	} else if err != nil {
		return false, err
	}
	if !in.isHeld {
		return false, nil
	}
	if !confirmed {
		return false, fmt.Errorf("the held snapshots would expire and unreferenced blocks would be deleted, after "+
			"which granary salvage can no longer recover the objects that the metadata has lost: %w", ErrNotConfirmed)
	}
	return true, loadHold(in.opts.Config.Data).release()
}

// holdIfStoreWasSwapped begins a hold if another store has run here since the present one, as when metadata.db is
// copied back from before a restore or a reset. The node would otherwise free the blocks of all later objects.
//
// The store that those commands install is not in sync before it has run. This is no reason to refuse the start,
// because a LASTRUN that lags behind a new store looks the same.
func (st *Storage) holdIfStoreWasSwapped() {
	store, last := st.dir.store, st.dir.lastRun
	if store == nil || !store.InSync || !last.isInCluster() || bytes.Equal(store.Store, last.store) {
		return
	}
	st.log.Warn("the metadata store is not the one that ran last, and may be an old copy; keeping the present " +
		"snapshots and all unreferenced blocks")
	st.holdAtStart()
}

// holdAtStart begins a hold because the store may lack objects that the node has had. It would otherwise free their
// blocks.
func (st *Storage) holdAtStart() {
	if err := st.hold.begin(st.dir.findLastCluster(), true); err != nil {
		st.log.Warn("cannot record the recovery hold", "err", err)
	}
}

// damageLevel grades the damage to a metadata store. A single node can keep unreadable rows for months and still take
// snapshots, so a hold must be extended whenever the damage gets worse.
type damageLevel int

const (
	noDamage damageLevel = iota
	damageInRows
	damagePreventsSnapshots
	damageStopsNode
)

// assessDamage returns the level of the known damage to the metadata that has not been repaired.
func (st *Storage) assessDamage(s node.StoreSummary) damageLevel {
	corrupt, _ := st.node.Tables().Repairer.CorruptRows() // includes repaired rows, of which a single replica has none
	if corrupt > 0 || st.countMetadataFaults() > 0 {
		st.kv.DisableKeyFilter() // the store itself cannot recognize a damaged row
	}
	failure := st.snapshotFailure.Get()
	switch {
	case st.rowsMissing.Load():
		return damageStopsNode
	case errors.Is(failure, ErrSnapshotDamaged), errors.Is(failure, bolt.ErrValueFileMissing):
		return damagePreventsSnapshots
	case st.metadataFaults.Load() > 0, corrupt > 0 && !s.HasReplicas:
		return damageInRows
	}
	return noDamage
}

// mayHaveOnlyCopy reports whether the other replicas may lack data that this node has lost. The node can still get in
// sync with them later, through a merge or because the cluster grows, but that brings none of this data back.
func (st *Storage) mayHaveOnlyCopy(s node.StoreSummary) bool {
	if len(s.Cluster) == 0 {
		return false // a node that has been reset may yet rejoin
	}
	routing := st.node.Cluster().Routing()
	lost, _ := st.node.Cluster().DepartedNodes()
	hasLostReplica := routing.Layout != nil && slices.ContainsFunc(lost, routing.Layout.IsStorageNode)
	paused, err := st.node.Pause().Causes()
	lacksCompleteReplica := routing.HasDeadlock() || paused.Merged || paused.Restored
	if err != nil {
		return true // without evidence, the data must be kept
	}
	return !s.HasReplicas || hasLostReplica || lacksCompleteReplica
}

// updateHold begins or extends the hold when damage appears or gets worse, and ends it when other replicas have made up
// for the damage. After an operator's release, the same level of damage begins no other hold until the next start. The
// caller holds st.watchMu.
func (st *Storage) updateHold(s node.StoreSummary) error {
	err, previous := st.hold.refresh(), st.damage
	st.damage = st.assessDamage(s)
	if st.damage > previous {
		st.log.Warn("the metadata is damaged; keeping the present snapshots and all unreferenced blocks")
		err = st.hold.begin(s.Cluster, false) // only a snapshot without faults replaces that on a block disk
	}
	if st.hold.isActive() && st.mayHaveOnlyCopy(s) {
		err = errors.Join(err, st.hold.requireOperator())
	}

	endsByItself := st.hold.isCoveredByReplicas(s) && st.damage == noDamage
	if st.hold.isActive() && endsByItself && s.InSync {
		st.log.Info("the node is in sync with the other replicas; old snapshots and unreferenced blocks may be deleted")
		err = st.hold.release()
	}

	// The node searches for lost references when it gets in sync, but only the hold outlasts a restart.
	needsOperator := st.hold.isActive() && !endsByItself && len(s.Cluster) > 0
	neededOperator := st.holdNeedsOperator.Swap(needsOperator)
	if needsOperator && !neededOperator && st.mayHaveOnlyCopy(s) {
		st.node.RestoreReferences()
	}
	return err
}

// holdWarnings reports a hold that will not end by itself.
func (st *Storage) holdWarnings() (list health.Warnings) {
	if st.holdNeedsOperator.Load() && hasAnyEntry(st.dir.path, holdName) {
		list.Add(health.Warning{
			Kind:  warning.RecoveryHold,
			Title: "this node keeps its snapshots and frees no blocks",
			Cause: "It does so after damage or a recovery, because they may hold data that you still need.",
			Remedy: "Check that no data is missing (see docs/how-to/last-resorts.md). Then run `granary snapshot " +
				"release` on this node.",
		})
	}
	return list
}

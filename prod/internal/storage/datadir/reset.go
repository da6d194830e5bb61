package datadir

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"

	"granary/prod/internal/storage/bolt"
	"granary/prod/internal/storage/datadir/internal/formatfile"
	"granary/prod/internal/storage/diskfs"
	"granary/prod/internal/system/sched"
)

// ErrNotConfirmed means that a command has changed nothing, because it needs the operator's confirmation.
var ErrNotConfirmed = errors.New("confirm with --yes")

// ResetResult describes a completed reset.
type ResetResult struct {
	Replaced    string // path of the preserved previous store; empty if nothing was left of it
	NewIdentity bool   // the node key is lost, so the next start creates one
}

// ResetNode gives a stopped node an empty metadata store, with which it can join a cluster or create one. It is the
// only way to a new store beside the remains of an old one. It preserves that store like RestoreSnapshot, takes over
// the configured block disks, and begins a recovery hold. After a crash it can be repeated.
//
// Errors: ErrNotConfirmed unless confirmed is set; those of RestoreSnapshot that concern the directory.
func (in *Inspection) ResetNode(ctx context.Context, confirmed bool) (result ResetResult, err error) {
	defer func() { err = explainError(ctx, in.opts, err) }()
	if in.kind == "" && in.problem == nil {
		return result, fmt.Errorf("%w: %s holds nothing to reset, and is ready for granary init or granary join",
			ErrNotDataDir, in.path)
	}
	if !confirmed && in.findRedundancy(in.store, nil).isSingleNode() {
		return result, fmt.Errorf("this is a single node, so it would forget all of its objects and could not get "+
			"them back. To recover it, follow the advice of granary check instead; to start over, %w", ErrNotConfirmed)
	}
	if !confirmed {
		return result, fmt.Errorf("this node would forget its cluster and all of its objects, and could get them back "+
			"only from other nodes; its blocks, snapshots and present metadata would be kept: %w", ErrNotConfirmed)
	}

	if err := in.claim(ctx); err != nil {
		return result, err
	}
	if err := in.checkKeyForReset(); err != nil {
		return result, err
	}

	result.NewIdentity = len(in.nodeKeys) == 0
	if err := in.prepareReset(); err != nil {
		return result, err
	}

	// Prepare the empty store under another name, so that it replaces the old one in a single rename.
	env := sched.New([32]byte{}, sched.Options{})
	defer env.Stop(taskTimeout)
	fresh := in.filePath(restoredName)
	defer removeRestoreLeftovers(in.path)
	if err := bolt.RemoveFiles(fresh); err != nil {
		return result, err
	}
	store, err := bolt.Open(env, fresh, bolt.DefaultOptions())
	if err == nil {
		err = store.Close()
	}
	if err != nil {
		return result, err
	}
	result.Replaced, err = in.replaceMetadataStore(fresh)
	return result, err
}

// checkKeyForReset refuses to create an unencrypted store for a node that is meant to be encrypted. If the data
// directory has lost its data key, only the configuration and the block disks can show that.
func (in *Inspection) checkKeyForReset() error {
	if in.key != nil {
		return nil
	}
	if in.opts.Config.Encryption.KeyFile != "" {
		return fmt.Errorf("%w: neither %s nor a block disk has a data key for encryption.key_file",
			ErrWrongEncryptionKey, in.path)
	}
	for _, root := range slices.DeleteFunc(listBlockDirs(in.opts.Config.Data), isHungDir) {
		if wrapped, _ := diskfs.ReadWrappedKey(root); wrapped != nil { // the next start reports an unreadable disk
			return fmt.Errorf("%w: the block disk %s is encrypted: set encryption.key_file to its key file",
				ErrWrongEncryptionKey, root)
		}
	}
	return nil
}

// prepareReset completes the small files of the directory, and begins the hold.
func (in *Inspection) prepareReset() error {
	if err := errors.Join(in.initialize(formatfile.KindNode, false), in.rebuildFiles(),
		in.recordConfiguredDisks()); err != nil {
		return err
	}
	if len(in.nodeKeys) == 0 {
		path := in.filePath(keyName)
		if err := os.Rename(path, path+damagedSuffix); err != nil && !errors.Is(err, os.ErrNotExist) {
			return err
		}
	}
	return loadHold(in.opts.Config.Data).begin(in.findLastCluster(), true)
}

// findLastCluster returns the ID of the cluster that the node's data belongs to, or nil if that is unknown. The
// snapshots come last, because they may be from a cluster that the node has left.
func (in *Inspection) findLastCluster() []byte {
	if in.lastRun.isInCluster() {
		return in.lastRun.cluster
	}
	if in.store != nil {
		return in.store.Cluster
	}
	for _, s := range listCandidateSnapshots(in.opts.Config.Data) {
		if summary := in.peekAtStore(s.path(in.path)); summary != nil {
			return summary.Cluster
		}
	}
	return nil
}

// recordConfiguredDisks makes the configured block disks this node's, unless the directory still knows its disks.
func (in *Inspection) recordConfiguredDisks() error {
	if hasAnyEntry(in.path, diskName, disksName) {
		return nil
	}
	name, text := disksName, ""
	for _, root := range slices.Compact(listBlockDirs(in.opts.Config.Data)) {
		switch id, err := diskfs.ReadDiskID(root); {
		case err != nil || id == diskfs.ID{}: // the next start initializes or reports it
		case len(in.opts.Config.Data.Disks) == 0:
			name, text = diskName, id.String()+"\n"
		default:
			text += id.String() + " " + absolutePath(root) + "\n"
		}
	}
	if text == "" {
		return nil
	}
	return writeDurable(in.filePath(name), text)
}

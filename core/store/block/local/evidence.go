package local

import (
	"context"
	"slices"
)

// PresenceTrust is the degree to which a node's presence records are evidence that it has the files.
type PresenceTrust int

const (
	// PresenceConfirmed means that all records have been compared with the disks since the node started, and since a
	// disk last failed.
	PresenceConfirmed PresenceTrust = iota
	// PresenceUnconfirmed means that any record may have outlived its file, because a disk is awaited or the search
	// for missing files has not finished. Reading a recorded block is still worth a try.
	PresenceUnconfirmed
	// PresenceNoDisk means that all disks are offline. The records are kept, because a disk may return.
	PresenceNoDisk
)

// PresenceTrust decides whether the presence records are evidence of their files (invariant 22). Every statement to
// another node or to an operator that rests on these records, or on an empty repair queue, must consult it. Call it
// before reading the records, because a search that ends in between may have deleted them. It does not block.
func (s *Store) PresenceTrust() PresenceTrust {
	switch {
	case !slices.ContainsFunc(s.MemberDisks(), MemberDisk.IsOnline):
		return PresenceNoDisk
	case s.AwaitsDisk() || DiskEpoch(s.searchedEpoch.Load()) != s.DiskEpoch():
		return PresenceUnconfirmed
	}
	return PresenceConfirmed
}

// DiskEpoch counts the events at which files may have vanished unnoticed: the start of the node, the failures of its
// disks, and the calls of SuspectMissingFiles. It is not persistent.
type DiskEpoch int64

// DiskEpoch returns the current epoch, which is positive.
func (s *Store) DiskEpoch() DiskEpoch {
	events := 1 + s.suspectedLosses.Load()
	for _, m := range s.MemberDisks() {
		events += m.Failures()
	}
	return DiskEpoch(events)
}

// SuspectMissingFiles begins a new epoch, because a disk that is still in use has lost an unknown set of files.
func (s *Store) SuspectMissingFiles() { s.suspectedLosses.Add(1) }

// ConfirmPresence records that FileScrubber.FindMissing has covered all records, in a search that began in the given
// epoch. The records remain unconfirmed if a later epoch has begun meanwhile.
func (s *Store) ConfirmPresence(began DiskEpoch) { s.searchedEpoch.Store(int64(began)) }

// IsAdopting reports whether the disks may have files that are about to be recorded, because the scrub that follows a
// change of the disks has not finished.
func (s *Store) IsAdopting() bool { return s.isAdopting.Load() }

// SetAdopting sets the result of IsAdopting.
func (s *Store) SetAdopting(isAdopting bool) { s.isAdopting.Store(isAdopting) }

// canReadSample reads one of the given present blocks for each home disk, and reports whether all of those are intact
// and the epoch is still current. It detects a disk that has failed or begun to hang so recently that PresenceTrust did
// not reflect it yet.
func (s *Store) canReadSample(ctx context.Context, hashes []Hash, epoch DiskEpoch) bool {
	sampled := map[int]bool{}
	for _, h := range hashes {
		disk := s.homeDisk(h)
		if !sampled[disk] && !s.HasIntactFile(ctx, h) {
			return false
		}
		sampled[disk] = true
	}

	// A read can take a disk offline and still succeed, if that block is on another disk.
	return s.DiskEpoch() == epoch
}

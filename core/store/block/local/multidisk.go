package local

import (
	"context"
	"fmt"
	"slices"
	"time"
)

// MemberDisk describes one member disk of a MultiDisk.
type MemberDisk struct {
	ID   string // permanent identifier; empty only for an unknown disk
	Name string // path of the disk, for messages
	Disk Disk   // nil if it could not be opened
	DiskHealth
	// Weight determines the disk's share of the blocks, in bytes. Zero drains the disk: its blocks move to
	// the other disks.
	Weight int64
	// Pressure is NoPressure unless the disk shares scarce space with the metadata store.
	Pressure SpacePressure
}

// SpacePressure is the degree to which the blocks on a disk must give way to metadata, which cannot use another disk.
type SpacePressure int

// The degrees of SpacePressure, in ascending order.
const (
	NoPressure  SpacePressure = iota
	AvoidWrites               // the disk receives only the blocks that fit nowhere else
	Evacuate                  // in addition, its blocks move to other disks
)

// IsDraining reports whether the disk's blocks are to move to other disks.
func (m MemberDisk) IsDraining() bool { return m.Weight == 0 || m.Pressure == Evacuate }

// MultiDisk is a Disk that spans several physical disks. Read finds a block on any disk in use. Write stores
// a block on its home disk and removes it from the others, except from those that are read-only.
type MultiDisk interface {
	Disk
	// MemberDisks returns the current state of the member disks, in a stable order.
	MemberDisks() []MemberDisk
	// HomeDisk returns the index in MemberDisks of the disk on which a block belongs, or -1 if no disk is in
	// use.
	HomeDisk(Hash) int
	// OnDiskChange registers f to be called whenever a disk goes offline or online, or otherwise changes its state.
	// It replaces any earlier function. f must not block.
	OnDiskChange(f func())
	// OnLateReadError registers f to be called for each read that fails with ErrDisk after its caller has left. It must
	// precede all reads. f must not block.
	OnLateReadError(f func(Hash))
	// IsSlow reports whether calls are waiting for a disk, as they do while it spins up. It does not block.
	IsSlow() bool
}

// SoleDisk is the ID and name of a node's disk if it is not a MultiDisk.
const SoleDisk = "the disk"

// MemberDisks returns this node's disks.
func (s *Store) MemberDisks() []MemberDisk {
	if p, ok := s.disk.(MultiDisk); ok {
		return p.MemberDisks()
	}
	return []MemberDisk{{ID: SoleDisk, Name: SoleDisk, Disk: s.disk, Weight: 1}}
}

// AwaitsDisk reports whether a disk hangs or is absent whose blocks do not count as missing, because it may return soon
// or no other disk could take them.
func (s *Store) AwaitsDisk() bool { return remainingDiskGrace(s) > 0 }

// RemainingDiskGrace returns how long Store.AwaitsDisk will at least remain true unless a disk changes, or 0 if it is
// false.
func (fs *FileScrubber) RemainingDiskGrace() time.Duration { return remainingDiskGrace(fs.s) }

func remainingDiskGrace(s *Store) (remaining time.Duration) {
	members := s.MemberDisks()
	hasOnlineDisk := slices.ContainsFunc(members, MemberDisk.IsOnline)
	for _, m := range members {
		switch {
		case m.AwaitedUntil() == 0:
		case !hasOnlineDisk:
			return DiskGrace
		case m.IsLate() && slices.Contains(s.abandonedDisks, m.ID):
		default:
			remaining = max(remaining, m.AwaitedUntil()-s.env.Now())
		}
	}
	return remaining
}

// SetAbandonedDisks names the disks that the node had given up before it started, so that each restart does not begin
// another grace period for them. It must be called before the store is used.
func (fs *FileScrubber) SetAbandonedDisks(ids []string) { fs.s.abandonedDisks = ids }

// homeDisk returns the index in MemberDisks of the disk on which a block belongs.
func (s *Store) homeDisk(h Hash) int {
	if p, ok := s.disk.(MultiDisk); ok {
		return p.HomeDisk(h)
	}
	return 0
}

// OfflineDiskErrors returns one error for each offline disk in members, in order, with the disk's path and the
// cause.
func OfflineDiskErrors(members []MemberDisk) (errs []error) {
	for _, p := range members {
		if !p.IsOnline() {
			errs = append(errs, fmt.Errorf("the disk at %s is not in use: %w", p.Name, p.Cause()))
		}
	}
	return errs
}

// OnDiskChange registers f as described by [MultiDisk], if the node's disk is one.
func (s *Store) OnDiskChange(f func()) {
	if d, ok := s.disk.(MultiDisk); ok {
		d.OnDiskChange(f)
	}
}

// OnBadFile registers f to be called, under the hash lock, for each corrupt or unreadable file of a present
// block before its repair. An error from f postpones the repair. OnBadFile must be called before the node
// starts.
func (s *Store) OnBadFile(f func(ctx context.Context, on MemberDisk, isReadError bool) error) {
	s.onBadFile = f
}

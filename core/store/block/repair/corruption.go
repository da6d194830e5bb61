package repair

import (
	"context"
	"slices"

	"granary/core/store/block/local"
)

// CorruptDisk records that a disk has returned corrupt or unreadable block files. The record outlasts their repair,
// and is dropped when a whole scrub passes without a new one.
type CorruptDisk struct {
	Disk   string `cbor:"1,keyasint"` // MemberDisk.ID
	Name   string `cbor:"2,keyasint"` // MemberDisk.Name; empty if the node has only one disk
	Blocks int64  `cbor:"3,keyasint"` // corrupt ones; may be too low after a restart
	// Recent is set if a block was found since the latest scrub began.
	Recent bool `cbor:"4,keyasint,omitempty"`
	// ReadErrors counts the blocks that the disk has failed to read.
	ReadErrors int64 `cbor:"5,keyasint,omitempty"`
}

// CorruptDisks returns the node's disks on which a scrub, a read or a verification has found corruption or read
// errors.
func (s *Service) CorruptDisks() []CorruptDisk {
	members := s.local.MemberDisks()
	s.scrub.lock.Lock()
	defer s.scrub.lock.Unlock()
	return slices.DeleteFunc(slices.Clone(s.scrub.state.Corrupt), func(d CorruptDisk) bool {
		return !slices.ContainsFunc(members, func(m local.MemberDisk) bool { return m.ID == d.Disk })
	})
}

// recordBadFile counts a corrupt or unreadable file on a disk. It must be called before the repair removes
// the evidence.
func (j *scrubJob) recordBadFile(ctx context.Context, member local.MemberDisk, isReadError bool) error {
	j.lock.Lock()
	i := slices.IndexFunc(j.state.Corrupt, func(d CorruptDisk) bool { return d.Disk == member.ID })
	if i < 0 {
		i, j.state.Corrupt = len(j.state.Corrupt), append(j.state.Corrupt, CorruptDisk{Disk: member.ID})
	}
	d := &j.state.Corrupt[i]
	if member.ID != local.SoleDisk {
		d.Name = member.Name
	}
	counter := &d.Blocks
	if isReadError {
		counter = &d.ReadErrors
	}
	known := d.Recent && *counter > 0
	*counter++
	d.Recent = true
	j.lock.Unlock()

	if known { // a failing disk must not cost one more commit per block
		return nil
	}
	return j.saveState(ctx)
}

// ageCorruption is called when a pass that verifies content begins.
func (s *scrubState) ageCorruption() {
	for i := range s.Corrupt {
		s.Corrupt[i].Recent = false
	}
}

// forgetOldCorruption is called when such a pass ends. It keeps the disks that the pass did not find intact.
func (s *scrubState) forgetOldCorruption() {
	s.Corrupt = slices.DeleteFunc(s.Corrupt, func(d CorruptDisk) bool {
		return !d.Recent && !slices.ContainsFunc(s.Current.Disks, func(r local.ScrubResult) bool {
			return r.Disk == d.Disk && (r.Bad > 0 || r.Failed != "")
		})
	})
}

package repair

import (
	"slices"

	"granary/core/store/block/local"
)

// interruptedPass is the progress of a pass that verifies content, and that a change of the disks has interrupted.
// Such a pass can take weeks, so it might never reach the oldest blocks if it had to start over each time.
type interruptedPass struct {
	Pass     ScrubPass     `cbor:"1,keyasint"`
	Searched int           `cbor:"2,keyasint"`
	Cursors  []scrubCursor `cbor:"3,keyasint"` // for each of Pass.Disks
}

// interruptContentPass sets the current pass aside, if it is running and verifies content.
func (s *scrubState) interruptContentPass() {
	if !s.Current.isRunning() || s.Current.Names {
		return
	}
	pass := s.Current
	pass.Disks = slices.Clone(pass.Disks)
	for i, r := range pass.Disks {
		if s.wasInUse(r.Disk) {
			continue
		}

		// The disk has only been offline, and may be back when the pass resumes. Version 0.4 marks the cursor of such a
		// disk as finished.
		pass.Disks[i].Failed = ""
		if r.Checked == 0 {
			s.Cursors[i] = scrubCursor{}
		}
	}
	s.Interrupted = &interruptedPass{Pass: pass, Searched: s.Searched, Cursors: s.Cursors}
}

// resumeInterrupted makes the interrupted pass the current one. It matches the disks by their IDs. A disk starts from
// the beginning if it is new, or if the pass had to skip a part of it. A block that has moved behind a cursor meanwhile
// was verified by that move.
func (s *scrubState) resumeInterrupted(members []local.MemberDisk) {
	old := s.Interrupted
	s.Current = old.Pass
	s.Searched = old.Searched
	s.Seen = 0
	s.Interrupted = nil
	s.Current.Disks, s.Cursors = newDiskResults(members), make([]scrubCursor, len(members))

	for i, fresh := range s.Current.Disks {
		at := slices.IndexFunc(old.Pass.Disks, func(r local.ScrubResult) bool { return r.Disk == fresh.Disk })
		if at < 0 || old.Pass.Disks[at].Failed != "" {
			continue
		}
		result := old.Pass.Disks[at]
		result.Name, result.Failed = fresh.Name, fresh.Failed
		s.Current.Disks[i], s.Cursors[i] = result, old.Cursors[at]
	}
}

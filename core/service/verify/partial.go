package verify

import (
	"granary/core/store/block"
	"granary/core/store/object"
)

// partialObject is the saved state of an object of which only the first blocks have been verified.
type partialObject struct {
	ID         object.VersionID `json:"id"`
	Verified   int              `json:"verified_blocks"`
	Blocks     int              `json:"blocks"`
	Bytes      int64            `json:"bytes"` // of the verified blocks
	Redundancy Redundancy       `json:"redundancy"`
	// LostBlock is the first block of which no copy was found, if there is one.
	LostBlock *block.Hash `json:"lost_block,omitempty"`
}

// recordPartialObject updates Partial after a batch.
func (vf *verification) recordPartialObject() {
	vf.Partial = nil
	if len(vf.page) == 0 || vf.page[0].From == 0 {
		return
	}
	o := vf.page[0]
	vf.Partial = &partialObject{ID: o.ID, Verified: o.From, Blocks: o.blocks, Bytes: o.bytes, Redundancy: o.redundancy}
	if o.firstLoss != nil {
		vf.Partial.LostBlock = o.firstLoss.Block
	}
}

// resumePartialObject skips the blocks of a newly listed object that were verified before a restart.
func (vf *verification) resumePartialObject(o *pendingObject) {
	p := vf.Partial
	if p == nil || p.ID != o.ID {
		return
	}
	o.From = p.Verified
	o.blocks = p.Blocks
	o.bytes = p.Bytes
	o.redundancy = p.Redundancy
	vf.noteLoss(o, p.LostBlock, nil)
	vf.Report.Bytes += p.Bytes
	vf.resumedBytes += p.Bytes
}

// objectWorkBytes is the fixed cost of verifying an object, expressed in bytes of content.
const objectWorkBytes = 64 << 10

// estimateRemainingWork returns the work that remains, in bytes. The number of objects alone would say little if some
// are huge. It returns 0 if the total size is unknown.
func (vf *verification) estimateRemainingWork() int64 {
	if vf.TotalBytes == 0 {
		return 0
	}
	verified := vf.Counted
	if vf.Partial != nil {
		verified += vf.Partial.Bytes
	}
	return max(vf.TotalBytes-verified, 0) + max(vf.Total-vf.Report.Objects, 0)*objectWorkBytes
}

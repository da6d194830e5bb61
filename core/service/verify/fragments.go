package verify

import (
	"context"
	"errors"
	"slices"

	"granary/core/store/block"
)

// decodeOneIn is the sampling rate at which coded blocks are decoded. A replica checks only the checksum of its
// fragment, which does not prove that the fragments fit together.
const decodeOneIn = 1000

// countDistinct returns the number of intact full copies and distinct fragments among the results for one row or
// block, and how many of them must remain. needed is 0 if any one is enough. Fragments of different codes do not
// combine, so only those of the best code count. Both results are 0 if the block cannot be decoded.
func countDistinct(copies []copyResult) (distinct, needed int) {
	positions, full := map[int]map[int]bool{}, 0
	for _, c := range copies {
		switch {
		case c.State != copyIntact:
		case c.Data == 0:
			full++
		case positions[c.Data] == nil:
			positions[c.Data] = map[int]bool{c.Position: true}
		default:
			positions[c.Data][c.Position] = true
		}
	}

	best := Redundancy{Copies: full}
	for _, c := range copies {
		fragments := len(positions[c.Data])
		r := Redundancy{Copies: full + fragments, Needed: min(fragments+1, c.Data)}
		if fragments > 0 && r.spare() >= 0 && r.compare(best) > 0 {
			best = r
		}
	}
	return best.Copies, best.Needed
}

// limitedBy returns the redundancy of an object that has r so far, after one more of its rows or blocks had o.
func (r Redundancy) limitedBy(o Redundancy) Redundancy {
	out := Redundancy{Copies: min(r.Copies, o.Copies), Zones: min(r.Zones, o.Zones)}
	if out.Copies == 0 {
		return Redundancy{}
	}
	if needed := out.Copies - min(r.spare(), o.spare()); needed > 1 {
		out.Needed = needed
	}
	return out
}

// sampleDecoding decodes the first coded block of a verification and a sample of the others, and compares all
// replicas' fragments with those of the decoded block. A wrong fragment counts against the block's object.
func (vf *verification) sampleDecoding(ctx context.Context, o *pendingObject, h block.Hash, copies []copyResult) {
	if !slices.ContainsFunc(copies, func(c copyResult) bool { return c.Data > 0 }) ||
		slices.ContainsFunc(copies, func(c copyResult) bool { return c.State != copyIntact }) ||
		(vf.Report.Decoded > 0 && vf.Env.Rand("verify").IntN(decodeOneIn) != 0) {
		return
	}

	ctx, cancel := vf.Env.WithTimeout(ctx, inspectTimeout)
	defer cancel()
	switch err := vf.Blocks.Fetcher.VerifyFragments(ctx, h); {
	case err == nil:
		vf.Report.Decoded++
	case errors.Is(err, block.ErrCorrupt):
		vf.Report.Decoded, vf.Report.Inconsistent = vf.Report.Decoded+1, vf.Report.Inconsistent+1
		r := o.redundancy
		r.Copies = max(1, r.Needed, min(r.Copies, vf.Report.Replicas-1))
		o.redundancy = o.redundancy.limitedBy(r)
		vf.Env.Warn("a block has a wrong fragment", "block", h, "bucket", vf.At.Name, "key", o.Key, "err", err)
	default: // a replica went offline, or the object was deleted
		vf.Env.Warn("failed to decode a block for a verification", "block", h, "err", err)
	}
}

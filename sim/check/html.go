package check

import (
	"fmt"
	"slices"

	"github.com/anishathalye/porcupine"

	"granary/sim/check/picture"
)

// Limits of the HTML visualization.
const (
	visualizeOpsMax   = 300 // operations shown around the violation
	visualizeOpsAfter = 20  // at most this many of them follow the violation
)

// RenderKeyHistory renders the operations on a key around its first violation as a self-contained page, showing the
// operations and how far the model could follow them. A key without a violation is rendered from the
// start.
//
// Errors: the history has no operation on the key.
func RenderKeyHistory(h *History, key string) ([]byte, error) {
	b := newKeyedHistory(h)
	violations := b.addListings()
	r := b.registers[key]
	if r == nil {
		return nil, fmt.Errorf("draw key %q: the history has no operation on it", key)
	}
	violations = append(violations, b.checkRegister(r)...)
	sortViolations(violations)
	caption, end := "", int64(Never)
	if at := slices.IndexFunc(violations, func(v Violation) bool { return v.Key == key }); at >= 0 {
		caption, end = violations[at].String(), h.Ops[violations[at].Op].Return
	}
	return b.regularPicture(r, end).Render(caption), nil
}

// regularPicture returns the picture of a key's read-after-write model around event number end.
func (h *keyedHistory) regularPicture(r *keyHistory, end int64) *picture.Picture {
	part := r.excerptBefore(end)
	return &picture.Picture{
		Ops:   h.porcupineOperations(part, displayIntervals),
		Model: func(steps *int) porcupine.Model { return h.regularModel(part, steps) },
	}
}

// addRegularPictures gives the violations of read-after-write consistency one picture for each key, which shows
// the key's first violation.
func addRegularPictures(h *History, violations []Violation) {
	if len(violations) == 0 {
		return
	}
	b := newKeyedHistory(h)
	b.addListings()
	pictures := map[string]*picture.Picture{}
	for i, v := range violations {
		if r := b.registers[v.Key]; r != nil && v.isPerKeyReadViolation() {
			if pictures[v.Key] == nil {
				pictures[v.Key] = b.regularPicture(r, h.Ops[v.Op].Return)
			}
			violations[i].Picture = pictures[v.Key]
		}
	}
}

// excerptBefore returns a copy of the key's history with at most visualizeOpsMax operations around event
// number end, for visualization. Earlier writes are kept if the remaining reads may still return them.
func (kh *keyHistory) excerptBefore(end int64) *keyHistory {
	type point struct {
		call, ret int64
	}
	var all []point
	for _, w := range kh.writes[1:] {
		all = append(all, point{w.call, w.ret})
	}
	for _, s := range kh.observations {
		all = append(all, point{s.call, s.ret})
	}
	slices.SortFunc(all, func(x, y point) int { return int(min(max(x.call-y.call, -1), 1)) })
	last := len(all)
	if n := slices.IndexFunc(all, func(p point) bool { return p.call > end }); n >= 0 {
		last = min(n+visualizeOpsAfter, len(all))
	}
	if last <= visualizeOpsMax && last == len(all) {
		return kh
	}
	first, after := int64(0), int64(Never)
	if last > visualizeOpsMax {
		first = all[last-visualizeOpsMax].call
	}
	if last < len(all) {
		after = all[last].call
	}
	part := &keyHistory{key: kh.key, failed: kh.failed, writes: slices.Clone(kh.writes[:1])}
	bar := kh.lazyWriteIndex().supersedingWrite(kh, first, ReadAfterWrite).call
	for _, w := range kh.writes[1:] {
		if w.ret >= bar && w.call < after {
			part.writes = append(part.writes, w)
		}
	}
	for _, s := range kh.observations {
		if s.call >= first && s.call < after {
			part.observations = append(part.observations, s)
		}
	}
	return part
}

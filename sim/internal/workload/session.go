package workload

import (
	"slices"

	"granary/sim/check"
)

// Follow is like Replace, but requires the ETag of the key's latest put that has not failed, even if that is still in
// progress. Only sessions support it.
const Follow Kind = "follow"

// NewSession returns a function that executes one operation and records it in c.History. It is for callers that choose
// each operation during the run. Replace and Remove use the last ETag that any call has observed, if the key starts
// with "if/". The function must be called from tasks of c.Env, and calls may overlap.
func NewSession(c Config) func(Op) {
	r := newRunner(c)
	return func(op Op) {
		if op.Kind == Follow {
			op.Kind = Replace
			for _, w := range r.h.Ops {
				if w.Key == op.Key && w.Kind == check.Put && w.Outcome != check.Failed {
					r.etags[op.Key] = w.ETag
				}
			}
		}
		r.executeOp(&op)
	}
}

// NewVersionSession is like NewSession, for the operations of RunVersions. RemoveNewest deletes the newest acknowledged
// version of its own key that no earlier call has tried to delete, and does nothing if there is none. CompareVersion
// reads the version of its own key that was last written or deleted.
func NewVersionSession(c Config, h *check.VersionHistory) func(Op) {
	r := &versionRunner{runner: newRunner(c), h: h}
	return func(op Op) {
		if op.Kind == CompareVersion {
			r.removed = versionRef{}
			for _, w := range h.Ops {
				if w.Key == op.Key && w.Version != "" && (w.Kind == check.Put || w.Kind == check.Delete) {
					r.removed = versionRef{w.Key, w.Version}
				}
			}
		}
		if op.Kind != RemoveNewest {
			r.executeOp(&op)
			return
		}
		for i, v := range slices.Backward(r.created) {
			if v.key == op.Key {
				r.created = slices.Delete(r.created, i, i+1)
				r.removeVersion(&op, v)
				return
			}
		}
	}
}

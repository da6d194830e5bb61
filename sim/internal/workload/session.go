package workload

import (
	"slices"

	"granary/sim/check"
)

// NewSession returns a function that executes one operation and records it in c.History. It is for callers that choose
// each operation during the run. Replace and Remove use the last ETag that any call has observed, if the key starts
// with "if/". The function must be called from tasks of c.Env, and calls may overlap.
func NewSession(c Config) func(Op) {
	r := newRunner(c)
	return func(op Op) { r.executeOp(&op) }
}

// NewVersionSession is like NewSession, for the operations of RunVersions. RemoveNewest deletes the newest acknowledged
// version of its own key that no earlier call has tried to delete, and does nothing if there is none.
func NewVersionSession(c Config, h *check.VersionHistory) func(Op) {
	r := &versionRunner{runner: newRunner(c), h: h}
	return func(op Op) {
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

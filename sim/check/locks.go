package check

import (
	"slices"
	"time"
)

// ackedLock is an acknowledged retention or legal hold on a version.
type ackedLock struct {
	key, version string
	from         int64 // event number of the acknowledgement
	until        time.Duration
}

// ObjectLocksHold checks that each version stays readable by its ID until its acknowledged lock expires, regardless of
// deletions. slack is how much earlier, in true time, a lock may expire.
func ObjectLocksHold(h *VersionHistory, slack time.Duration) (all []Violation) {
	var locks []ackedLock
	for i := range h.Ops {
		if op := &h.Ops[i]; op.Outcome == OK && op.Until > 0 {
			locks = append(locks, ackedLock{op.Key, op.Version, op.Return, op.Until - slack})
		}
	}
	for i := range h.Ops {
		for _, l := range locks {
			op := &h.Ops[i]
			early := op.Outcome == OK && op.Call > l.from && op.ReturnedAt < l.until
			if !early || !op.showsDeleted(l.key, l.version) {
				continue
			}
			all = append(all, Violation{
				Kind: LockViolated,
				Key:  l.key,
				Op:   -1,
				By:   -1,
				Text: "version " + l.version + " was locked until " + l.until.String() + ", and is gone at " +
					op.ReturnedAt.String() + ", according to a " + op.Kind.String(),
			})
		}
	}
	return all
}

// showsDeleted reports whether the operation deleted the version or observed that it does not exist.
func (op *VersionOp) showsDeleted(key, version string) bool {
	if op.Kind == List {
		return !slices.ContainsFunc(op.Listed,
			func(v ListedVersion) bool { return v.Key == key && v.Version == version })
	}
	return op.Key == key && op.Version == version &&
		(op.ByID || (op.Kind == Get && op.Value == 0 && !op.Marker))
}

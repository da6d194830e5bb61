package check

import "slices"

// FailedAfterHealing means that an operation failed after all faults had been healed.
const FailedAfterHealing ViolationKind = "operation failed although all was healed"

// FailedOnLivingLink means that all attempts of an operation failed, although the links were only slow or lossy.
const FailedOnLivingLink ViolationKind = "operation kept failing on a bad link"

// NeedlessUnknown means that a conditional write ended with an unknown outcome, although it met no fault and no plain
// write.
const NeedlessUnknown ViolationKind = "unknown outcome without a fault"

// OpsSucceed checks that every operation called after event number since succeeded: reads got a response,
// possibly "not found", and writes were acknowledged.
//
// The one exception is the monotonic level of a store with [History.RepeatsWrites]. If two writes to a key overlap
// while a replica is unresponsive, one may end with an unknown outcome: it cannot be retried with a new timestamp,
// because the unresponsive replica may have stored it.
func OpsSucceed(h *History, since int64) (all []Violation) {
	for i := range h.Ops {
		op := &h.Ops[i]
		if op.Call > since && op.Outcome != OK && !(h.RepeatsWrites && h.isContendedUnknownWrite(op)) {
			all = append(all, Violation{Kind: FailedAfterHealing, Key: op.Key, Op: i, By: -1, Text: op.String()})
		}
	}
	return all
}

// isContendedUnknownWrite reports whether op is a monotonic write with an unknown outcome that overlaps another write
// to its key.
func (h *History) isContendedUnknownWrite(op *Op) bool {
	isUnknownWrite := op.Kind.isWrite() && op.Outcome == Unknown
	return isUnknownWrite && op.Level == Monotonic && slices.ContainsFunc(h.Ops, func(w Op) bool {
		return w.Kind.isWrite() && w.Call != op.Call && w.Key == op.Key && w.Call < op.Return &&
			op.Call < w.Return
	})
}

package checker

import (
	"fmt"
	"math"
	"path"
	"slices"
	"strings"
	"time"

	"granary/sim/check"
	"granary/sim/model"
)

// never is the time at which an operation with an unknown outcome ends.
const never = time.Duration(math.MaxInt64 / 2)

// Outcome classifies the result of a request, from the point of view of its client.
type Outcome string

// The outcomes of a request.
const (
	// Unknown means that any of the request's steps may have been executed, or may still be.
	Unknown Outcome = "unknown"
	// Refused means that the store was unavailable or busy, and has done nothing.
	Refused Outcome = "refused"
	// Answered means that the store has sent a response that the model must explain. It may be an error.
	Answered Outcome = "answered"
)

// EarlyResponse is the reason for the outcome Unknown of a slow copy or completion whose response has no version ID.
const EarlyResponse = "the response began before the version ID was known"

// Operation is one attempt of a request, with its result. Times count from the start of the run.
type Operation struct {
	model.Request
	// Invocation is the same in all attempts of a request, whether a client or a proxy has repeated it.
	Invocation int
	Node       int
	Call       time.Duration
	Sent       time.Duration // when the client sent the end of the body
	Return     time.Duration // when the client had the response or gave up
	Outcome    Outcome
	Response   model.Response // Error also gives the reason for the outcomes Unknown and Refused
	// AtRest is set if all faults had ended, and the cluster had finished all earlier work.
	AtRest bool
	// Basis is the operation on the same item that returned the request's causality token or, in a PollRange, the
	// client's previous poll.
	Basis *Operation

	whole *Operation // the recorded operation, if this is its part for one key
}

// History is the record of a run. It is not safe for concurrent use.
type History struct {
	// Ops are in the order of their calls. An operation in progress has the outcome Unknown.
	Ops []*Operation
	// Revision counts the changes of Ops, so that a caller can cache the result of Held.
	Revision int
	// Level is the consistency level that all requests name: monotonic, read-after-write, or none for the default.
	Level check.ConsistencyLevel
	// RepeatsWrites is set if the cluster may be below feature level 8. The default is then read-after-write, at which
	// a write may take effect twice.
	RepeatsWrites bool
	// Replicas is the replication factor.
	Replicas int
	// PartSizeMin is the store's minimum part size in bytes. 0 means model.PartSizeMin.
	PartSizeMin int
	// Day is the length of a day for lifecycle rules.
	Day time.Duration
	// GCDelay is the time for which garbage collection keeps a tombstone at least.
	GCDelay time.Duration
	// ClockError bounds the error of the nodes' clocks.
	ClockError time.Duration
	// Faultless is set if no fault was injected. The store may then refuse a request only because of another one.
	Faultless bool
	// Events holds the notifications that the webhook has received, by bucket.
	Events check.EventLog
	// Destructive is set if a fault may have destroyed data on some node.
	Destructive bool
	// LosesReplicas is set if a node may have lost its data, or its partitions in a layout change.
	LosesReplicas bool
}

// isMonotonic reports whether every read of an object has had the level monotonic.
func (h *History) isMonotonic() bool {
	return h.Level == check.Monotonic || (h.Level == "" && !h.RepeatsWrites)
}

// mayRepeatWrites reports whether a node may start a write over although another request has seen it.
func (h *History) mayRepeatWrites() bool { return h.RepeatsWrites && !h.isMonotonic() }

// end returns the time by which the operation has had all of its effects.
func (op *Operation) end() time.Duration {
	if op.Outcome == Unknown {
		return never
	}
	return op.Return
}

func (op *Operation) overlaps(o *Operation) bool {
	return op != o && op.Call <= o.end() && o.Call <= op.end()
}

// Succeeded reports whether the store has answered without an error.
func (op *Operation) Succeeded() bool { return op.Outcome == Answered && op.Response.Error == "" }

// mayHaveEffect reports whether the request has succeeded, or may have.
func (op *Operation) mayHaveEffect() bool { return op.Outcome == Unknown || op.Succeeded() }

// createsVersion reports whether the request adds a version or a delete marker to its key if it succeeds.
func (op *Operation) createsVersion() bool {
	switch op.Kind {
	case model.PutObject, model.CopyObject, model.MoveObject, model.CompleteUpload, model.RestoreFromTrash:
		return true
	}
	return op.Kind == model.DeleteObject && op.VersionID == ""
}

// changesVersions reports whether the operation may have added a version to the key, or removed one.
func (op *Operation) changesVersions(key string) bool {
	if op.Kind == model.MoveObject && op.Source == key {
		return op.mayHaveEffect()
	}
	deletes := op.Kind == model.DeleteObject || op.Kind == model.EmptyTrash
	return op.Key == key && op.mayHaveEffect() && (op.createsVersion() || deletes)
}

func (op *Operation) isConditional() bool {
	return op.IfMatch != "" || op.IfNoneMatch || op.Kind == model.MoveObject || op.Kind == model.RestoreFromTrash
}

// Folder returns the part of a key before its last slash. Copies and moves must stay within a folder, so that each
// folder can be checked on its own.
func Folder(key string) string { return path.Dir(key) }

// String describes the operation in one line.
func (op *Operation) String() string {
	result := describe(op.Response)
	if op.Outcome != Answered {
		result = string(op.Outcome) + " " + result
	}
	return fmt.Sprintf("%.3f-%.3f s, step %d at node %d: %s => %s", op.Call.Seconds(), op.Return.Seconds(),
		op.Invocation, op.Node, describe(op.Request), result)
}

// Describe returns the operations that led to a violation, one per line. For one that Check has not found, v.Key is
// taken to be the key of an object.
func (h *History) Describe(v check.Violation) (lines []string) {
	bucket, folder, _ := strings.Cut(v.Key, "/")
	var culprit *Operation
	if v.Op >= 0 {
		culprit = h.Ops[v.Op]
	} else {
		writes := filter(h.Ops, func(op *Operation) bool { return op.Key == v.Key && !isObjectRead(op) })
		if len(writes) == 0 {
			return nil
		}
		culprit = writes[len(writes)-1]
		bucket, folder = culprit.Bucket, Folder(v.Key)
	}

	for i, op := range h.Ops {
		related := (op.Key == "" && (folder == "" || !isSettingRead(op))) || (folder != "" && Folder(op.Key) == folder)
		if culprit.Kind.ConcernsConfig() || op.Kind.ConcernsConfig() {
			related = op == culprit || (culprit.Kind.ConcernsConfig() && changesConfig(op))
		}
		if op.Bucket == bucket && related && op.Call <= culprit.Return && (op.Outcome != Refused || op == culprit) {
			lines = append(lines, fmt.Sprintf("#%d %v", i, op))
		}
	}
	return lines
}

// filter returns the operations that keep accepts, in a new slice.
func filter(ops []*Operation, keep func(*Operation) bool) (kept []*Operation) {
	for _, op := range ops {
		if keep(op) {
			kept = append(kept, op)
		}
	}
	return kept
}

// groupBy divides operations by a name. The groups are in the order of their first operations.
func groupBy(ops []*Operation, name func(*Operation) string) (groups [][]*Operation) {
	index := map[string]int{}
	for _, op := range ops {
		i, ok := index[name(op)]
		if !ok {
			i = len(groups)
			index[name(op)], groups = i, append(groups, nil)
		}
		groups[i] = append(groups[i], op)
	}
	return groups
}

// addOnce appends v unless the list has it.
func addOnce[T comparable](list []T, v T) []T {
	if slices.Contains(list, v) {
		return list
	}
	return append(list, v)
}

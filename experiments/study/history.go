package study

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sort"
	"strings"
	"time"

	"granary/sim/check"
)

// request is one line of requests.csv.
type request struct {
	Clients, Node, Operation, Key string
	Size                          int           // of the value that was sent or received, in bytes
	Start, Latency                time.Duration // Start is relative to the end of the warm-up
	Failure                       string        // empty after a success
	// Stale is set for a read that missed a write which was acknowledged before the read began.
	Stale bool
	// WentBack is set for a read that returned an older value than a read which had ended before it began.
	WentBack bool
	// Value, Call and Return are those of the request's check.Op, and 0 if it has none.
	Value        check.ValueID
	Call, Return int64
}

// period is the time during which a fault was active or data was migrating or being repaired.
type period struct {
	From, To time.Duration
	Label    string
}

// catchUp is the period from the end of the sequence and of the faults until the nodes stored their last block.
type catchUp struct {
	Period      period
	IsComplete  bool  // the nodes then stored nothing for quietTime, and lack no blocks that they had
	StoredBytes int64 // on all nodes, at the end of the run
}

// run is the result of one variant with one seed.
type run struct {
	Requests    []request     // in the order of their starts, including those of the warm-up
	Prefill     []request     // the writes before the warm-up
	End         time.Duration // of the measured period
	Faults      []period
	ZoneBytes   int64
	UplinkBytes map[string]int64 // sent by the zones of each group of clients
	CatchUp     *catchUp         // nil without a sequence
	Migration   time.Duration    // total duration of the migrations after layout changes
	IsMigrating bool             // the last migration did not finish
	// Lateness is the 99th percentile of the delay that the emulator added to packets by mistake.
	Lateness                     time.Duration
	Linearizable, ReadAfterWrite verdict
	Evidence                     *evidence // against the weakest guarantee that is violated, or nil

	seed uint64
}

// verdict is a checker's answer. The verdict of several runs is the greatest of theirs.
type verdict int

const (
	unchecked verdict = iota // no read has succeeded
	holds
	undecided
	violated
)

func (v verdict) String() string { return [...]string{"", "yes", "unknown", "no"}[v] }

func newVerdict(violations, undecidedKeys int) verdict {
	switch {
	case violations > 0:
		return violated
	case undecidedKeys > 0:
		return undecided
	}
	return holds
}

var errWrongContent = errors.New("wrong content")

// describeFailure returns the text of an error for requests.csv.
func describeFailure(err error) string {
	if errors.Is(err, context.DeadlineExceeded) {
		return "timeout"
	}
	firstLine, _, _ := strings.Cut(err.Error(), "\n")
	return firstLine
}

// checkerBudget limits porcupine's steps for one key. Its memory grows with the product of the steps and the
// operations, and a popular key has many more operations here than in a campaign.
const checkerBudget = 200_000

// checkHistory sets the verdicts of the run and their evidence, and marks the anomalies in requests, which correspond
// to h.Ops. origin is the beginning of the measured period.
func (r *run) checkHistory(h *check.History, requests []request, origin time.Duration) error {
	direct := check.ReadAfterWriteDirect(h)
	for _, v := range direct {
		if v.Kind == check.Stale || v.Kind == check.Lost || v.Kind == check.Resurrected {
			requests[v.Op].Stale = true
		} else {
			requests[v.Op].Failure = errWrongContent.Error() // such as the value of another key
		}
	}
	markReadsThatWentBack(h, requests)

	if i := slices.IndexFunc(requests, func(q request) bool { return q.Failure == errWrongContent.Error() }); i >= 0 {
		r.ReadAfterWrite, r.Linearizable = violated, violated
		r.Evidence = &evidence{
			Guarantee:  readAfterWrite,
			Key:        h.Ops[i].Key,
			Text:       "#0 returned bytes that had not been written to this key",
			Operations: []string{"#0 " + describeOperation(h.Ops[i], origin)},
		}
		return nil
	}
	if !slices.ContainsFunc(h.Ops, func(op check.Op) bool { return op.Kind == check.Get && op.Outcome == check.OK }) {
		return nil
	}

	model := check.ReadAfterWriteModel(h, checkerBudget)
	violations, undecidedKeys, err := check.Linearizable(h, checkerBudget)
	r.ReadAfterWrite = newVerdict(len(direct)+len(model.Illegal), len(model.Unknown))
	r.Linearizable = newVerdict(len(direct)+len(violations), undecidedKeys)
	if len(direct) > 0 {
		r.Evidence = new(explainViolation(readAfterWrite, h, direct[0], origin))
	} else if len(violations) > 0 {
		r.Evidence = new(explainViolation(linearizable, h, violations[0], origin))
	}
	return err
}

// markReadsThatWentBack sets request.WentBack. A value counts as older only if its write was acknowledged before the
// other write began, because a store may order concurrent writes as it likes. Reads of absent keys are ignored.
func markReadsThatWentBack(h *check.History, requests []request) {
	readsByKey := map[string][]int{}
	for i, op := range h.Ops {
		if op.Kind == check.Get && !op.Absent && requests[i].Failure == "" {
			readsByKey[op.Key] = append(readsByKey[op.Key], i)
		}
	}
	for _, reads := range readsByKey {
		slices.SortFunc(reads, func(a, b int) int { return cmp.Compare(h.Ops[a].Return, h.Ops[b].Return) })
		newest := []int64{0} // newest[n] is the latest call of a write that one of the first n reads returned
		for n, i := range reads {
			write := &h.Ops[h.Ops[i].Value-1]
			earlier := sort.Search(n, func(k int) bool { return h.Ops[reads[k]].Return > h.Ops[i].Call })
			requests[i].WentBack = write.Outcome == check.OK && write.Return < newest[earlier]
			newest = append(newest, max(newest[n], write.Call))
		}
	}
}

package campaign

import (
	"fmt"
	"strings"
	"time"

	"granary/sim/fault"
)

// Summary aggregates the results of a campaign, which is a simulation of many seeds: totals, failed seeds,
// and the faults and rare states reached.
type Summary struct {
	Seeds     int
	Failed    []uint64
	Ops       int
	Virtual   time.Duration
	Faults    map[fault.Kind]int
	Sometimes map[string]int // number of seeds that reached each state
	Hashes    map[uint64]bool
	Unknown   int
	Mail      bool   // the campaign runs mail plans
	Topic     string // the campaign's Options.Focus
	// Homes counts the seeds on home connections, NAT those with a zone behind NAT, and Calm those without faults.
	Homes, NAT, Calm int

	reachedBy map[uint64][]string // rare states and fault kinds reached, by seed
}

// NewSummary returns an empty summary.
func NewSummary() *Summary {
	return &Summary{Faults: map[fault.Kind]int{}, Sometimes: map[string]int{}, Hashes: map[uint64]bool{},
		reachedBy: map[uint64][]string{}}
}

// Add includes the result of one run in the summary.
func (t *Summary) Add(r *Result) {
	t.Seeds++
	t.Mail, t.Topic = r.Plan.Config.Mail, r.Plan.Config.Topic
	if len(r.Plan.Config.Homes) > 0 {
		t.Homes++
	}
	if r.Plan.Config.hasNAT() {
		t.NAT++
	}
	if r.Plan.isCalm() {
		t.Calm++
	}
	t.Ops += r.Ops
	t.Virtual += r.Virtual
	t.Unknown += r.Unknown
	t.Hashes[r.Hash] = true
	t.reachedBy[r.Seed] = r.reachedGoals()
	for k, n := range r.Faults {
		t.Faults[k] += n
	}
	for name := range r.Sometimes {
		t.Sometimes[name]++
	}
	if r.Failed() {
		t.Failed = append(t.Failed, r.Seed)
	}
}

// String returns the summary on one line.
func (t *Summary) String() string {
	var faults []string
	for _, f := range fault.Kinds() {
		if n := t.Faults[f.Kind]; n > 0 {
			faults = append(faults, fmt.Sprintf("%d %s", n, f.Kind))
		}
	}
	return fmt.Sprintf("%d seeds (%d on home connections, %d with NAT, %d without faults), %d operations, "+
		"%.1f virtual hours, faults: %s; %d distinct hashes, %d keys left unknown by porcupine, %d failed",
		t.Seeds, t.Homes, t.NAT, t.Calm, t.Ops, t.Virtual.Hours(), strings.Join(faults, ", "),
		len(t.Hashes), t.Unknown, len(t.Failed))
}

package campaign

import (
	"fmt"
	"slices"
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
	return &Summary{
		Faults:    map[fault.Kind]int{},
		Sometimes: map[string]int{},
		Hashes:    map[uint64]bool{},
		reachedBy: map[uint64][]string{},
	}
}

// Add includes the result of one run in the summary.
func (s *Summary) Add(r *Result) {
	s.Seeds++
	s.Mail, s.Topic = r.Plan.Config.Mail, r.Plan.Config.Topic
	if len(r.Plan.Config.Homes) > 0 {
		s.Homes++
	}
	if r.Plan.Config.hasNAT() {
		s.NAT++
	}
	if r.Plan.isCalm() {
		s.Calm++
	}
	s.Ops += r.Ops
	s.Virtual += r.Virtual
	s.Unknown += r.Unknown
	s.Hashes[r.Hash] = true
	s.reachedBy[r.Seed] = r.reachedGoals()
	for k, n := range r.Faults {
		s.Faults[k] += n
	}
	for name := range r.Sometimes {
		s.Sometimes[name]++
	}
	if r.Failed() {
		s.Failed = append(s.Failed, r.Seed)
	}
}

// String returns the summary on one line.
func (s *Summary) String() string {
	var faults []string
	for _, f := range slices.Concat(fault.Kinds(), fault.Extras(), fault.Hangs(), fault.OperatorSteps()) {
		if n := s.Faults[f.Kind]; n > 0 {
			faults = append(faults, fmt.Sprintf("%d %s", n, f.Kind))
		}
	}
	return fmt.Sprintf("%d seeds (%d on home connections, %d with NAT, %d without faults), %d operations, "+
		"%.1f virtual hours, faults: %s; %d distinct hashes, %d keys left unknown by porcupine, %d failed",
		s.Seeds, s.Homes, s.NAT, s.Calm, s.Ops, s.Virtual.Hours(), strings.Join(faults, ", "),
		len(s.Hashes), s.Unknown, len(s.Failed))
}

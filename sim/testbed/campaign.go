package testbed

import (
	"cmp"
	"errors"
	"fmt"
	"iter"
	"slices"
	"time"

	"granary/netsim"
	"granary/sim/check"
	"granary/sim/explore"
	"granary/sim/fault"
)

// Campaign describes the search for bugs in a store. Only Open is required.
type Campaign struct {
	Open OpenFunc
	// Topology has one machine per node. If it has no nodes, DefaultTopology is used.
	Topology netsim.Topology
	Workload Workload
	// Check is the guarantee of the store; nil means Linearizable.
	Check Checker
	// Faults are the kinds of faults that the store claims to survive; empty means DefaultFaults. Destructive
	// kinds affect the nodes of one zone per run, or a single node if there are fewer than three zones.
	Faults   []fault.Kind
	NoFaults bool
	// Extension, if not nil, creates the fault.Extension for the cluster of each run.
	Extension func(*Cluster) fault.Extension
	// Mutants are the deliberate bugs to enable in a build of sim/cmd/mutants.
	Mutants []string
}

// Workload describes the requests of a Campaign. Those that neither put nor delete are gets.
type Workload struct {
	Ops           int           // requests during the faults; 0 means 100
	Keys          int           // 0 means 2; fewer keys cause more conflicts
	PutPercent    int           // 0 means 2, 10 or 40, depending on the seed
	DeletePercent int           // requires a Deleter
	ValueSize     int           // values are padded to this many bytes
	Span          time.Duration // period in which requests and faults begin; 0 means 20 s
	Timeout       time.Duration // how long a client waits; 0 means DefaultTimeout
	Recovery      time.Duration // time from the end of all faults to Plan.Late; 0 means 15 s
}

// Checker decides whether a history keeps a guarantee. It returns the violations, and the number of keys for
// which it reached no verdict. An error means that the checker itself has failed.
type Checker func(h *check.History) (violations []check.Violation, undecided int, err error)

// Linearizable is the Checker for atomic registers. It uses porcupine; see check.Linearizable.
func Linearizable(h *check.History) ([]check.Violation, int, error) { return check.Linearizable(h, 0) }

// ReadAfterWrite is the Checker for granary's level read-after-write, under which two reads may see concurrent writes
// in different orders. It uses both a direct rule and porcupine; see package check.
func ReadAfterWrite(h *check.History) ([]check.Violation, int, error) {
	verdict, err := check.CrossCheck(h, 0)
	return verdict.Violations, len(verdict.Report.Unknown), err
}

func (c Campaign) withDefaults() Campaign {
	w := &c.Workload
	w.Ops, w.Keys = cmp.Or(w.Ops, 100), cmp.Or(w.Keys, 2)
	w.Span, w.Timeout = cmp.Or(w.Span, 20*time.Second), cmp.Or(w.Timeout, DefaultTimeout)
	w.Recovery = cmp.Or(w.Recovery, defaultRecovery)
	c.Topology = topologyOrDefault(c.Topology)
	if c.Check == nil {
		c.Check = Linearizable
	}
	if len(c.Faults) == 0 {
		c.Faults = DefaultFaults()
	}
	return c
}

// validate reports all problems of a campaign that has its defaults.
func (c Campaign) validate() error {
	errs := []error{c.Topology.Validate()}
	if c.Open == nil {
		errs = append(errs, errors.New("the campaign has no Open function"))
	}
	w := c.Workload
	if min(w.Ops, w.Keys, w.PutPercent, w.DeletePercent, w.ValueSize) < 0 || min(w.Span, w.Timeout, w.Recovery) < 0 ||
		w.PutPercent+w.DeletePercent > 100 {
		errs = append(errs, fmt.Errorf("workload %+v: want no negative value, and at most 100 percent writes", w))
	}
	kinds := fault.Kinds()
	for _, kind := range c.Faults {
		switch i := slices.IndexFunc(kinds, func(f fault.KindInfo) bool { return f.Kind == kind }); {
		case i < 0:
			errs = append(errs, fmt.Errorf("there is no fault %q; see fault.Kinds", kind))
		case kinds[i].NeedsExtension && c.Extension == nil:
			errs = append(errs, fmt.Errorf("fault %q needs Campaign.Extension", kind))
		}
	}
	return errors.Join(errs...)
}

// Results runs n seeds, starting at first, on all processors. It yields their results in the order of the seeds.
func (c Campaign) Results(first, n uint64) iter.Seq[*Result] {
	runSeed := func(seed uint64) *Result { return c.Run(c.DrawPlan(seed)) }
	return explore.RunSeeds(explore.SeedRange(first, n), 0, runSeed)
}

// Search returns the result of the lowest failing seed among n seeds starting at first, or nil if all pass.
func (c Campaign) Search(first, n uint64) *Result {
	for r := range c.Results(first, n) {
		if r.Failed() {
			return r
		}
	}
	return nil
}

// Limits of Shrink.
const (
	shrinkRuns = 1000 // candidate plans
	// A candidate of up to reseedLinesMax faults and requests is run with up to reseedTries seeds.
	reseedLinesMax, reseedTries = 10, 4
)

// Shrink removes faults, requests and settings from a failing plan for as long as it fails in the same way. It
// tries at most 1,000 plans, and does not modify p. The result may have another seed than p.
//
// Errors: explore.ErrPlanPasses.
func (c Campaign) Shrink(p *Plan) (*Plan, error) {
	return explore.Shrink(p, explore.ShrinkOptions[*Plan]{
		Runs:  shrinkRuns,
		Clone: (*Plan).clone,
		Run: func(candidate *Plan) ([]check.Violation, error) {
			// Removing a line changes the jitter of all later packets, so an irrelevant line can seem necessary.
			// Other seeds give a small candidate more chances.
			r := c.run(candidate, nil)
			small := len(candidate.Faults)+len(candidate.Ops)+len(candidate.Late) <= reseedLinesMax
			for i := 1; i < reseedTries && small && candidate != p && !r.Failed(); i++ {
				candidate.Seed++
				r = c.run(candidate, nil)
			}
			return r.Violations, r.Err
		},
		Reduce: func(s *explore.Shrinker[*Plan]) {
			explore.MinimizeList(s, "late requests", func(p *Plan) *[]Op { return &p.Late }, nil)
			explore.MinimizeList(s, "requests", func(p *Plan) *[]Op { return &p.Ops }, nil)
			explore.MinimizeList(s, "faults", func(p *Plan) *[]fault.Event { return &p.Faults }, nil)
			for _, reset := range []func(*Settings){
				func(s *Settings) { s.Shuffle = false }, func(s *Settings) { s.YieldPerMille = 0 },
				func(s *Settings) { s.Buggify = false }, func(s *Settings) { s.CommitLatency = 0 },
				func(s *Settings) { s.ClockStartMax = 0 },
			} {
				s.Try("settings", func(p *Plan) bool {
					reset(&p.Settings)
					return p.Settings != s.Best().Settings
				})
			}
		},
	})
}

// Report runs a plan again while recording it, and returns the result (report.txt), the plan (failing.plan) and
// the files of explore.Recorder, which include the space-time diagram (space-time.svg).
func (c Campaign) Report(p *Plan) explore.Files {
	recorder := explore.NewRecorder(topologyOrDefault(c.Topology).Nodes)
	r := c.run(p, recorder)
	files := recorder.Files(&r.report)
	files["report.txt"], files["failing.plan"] = []byte(r.String()), []byte(p.String())
	return files
}

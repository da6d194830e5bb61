package campaign

import (
	"fmt"
	"slices"

	"granary/sim/check"
	"granary/sim/explore"
	"granary/sim/fault"
	"granary/sim/internal/workload"
	"granary/sim/internal/workload/items"
	"granary/sim/internal/workload/messages"
	"granary/sim/model/generator"
)

type shrinker = explore.Shrinker[*Plan]

// Shrink returns a smaller plan that fails like p, using explore.Shrink with at most runs simulations. It removes
// faults, operations, nodes and non-default settings. If report is not nil, it receives progress messages.
//
// Errors: explore.ErrPlanPasses.
func Shrink(p *Plan, runs int, report func(string)) (*Plan, error) {
	return explore.Shrink(p, explore.ShrinkOptions[*Plan]{
		Runs:  runs,
		Clone: (*Plan).clone,
		Run: func(p *Plan) ([]check.Violation, error) {
			r := Run(p, Options{})
			return r.Violations, r.Err
		},
		Reduce: func(s *shrinker) {
			explore.MinimizeList(s, "faults", func(p *Plan) *[]fault.Event { return &p.Faults }, nil)
			explore.MinimizeList(s, "code changes",
				func(p *Plan) *[]CodeChange { return &p.Config.Erasure.Changes }, nil)
			explore.MinimizeList(s, "space steps",
				func(p *Plan) *[]SpaceStep { return &p.Config.SmallDisks.Steps }, nil)
			dropOperations(s)
			dropNodes(s)
			simplifyConfig(s)
		},
		Progress: func(part string, p *Plan, runsLeft int) {
			if report != nil {
				report(fmt.Sprintf("without some %s: %d faults, %d operations, %d nodes; %d runs left", part,
					len(p.Faults), p.operationCount(), len(p.Config.Nodes), runsLeft))
			}
		},
	})
}

// operationCount returns the number of operations of all clients.
func (p *Plan) operationCount() int {
	return len(p.Ops) + len(p.Late) + len(p.Items) + len(p.Versions) + len(p.Expiring) + len(p.Mail) +
		len(p.Archive) + len(p.Steps) + len(p.LedgerSteps)
}

// dropOperations removes as many client operations as it can. The pause before a removed operation is added to
// the same client's next operation, which thus keeps its timing.
func dropOperations(s *shrinker) {
	explore.MinimizeList(s, "items", func(p *Plan) *[]items.Step { return &p.Items }, passOnItemPause)
	explore.MinimizeList(s, "operations on versions", func(p *Plan) *[]workload.Op { return &p.Versions }, nil)
	explore.MinimizeList(s, "operations under lifecycle rules",
		func(p *Plan) *[]workload.Op { return &p.Expiring }, nil)
	explore.MinimizeList(s, "operations on the archive", func(p *Plan) *[]workload.Op { return &p.Archive }, nil)
	explore.MinimizeList(s, "steps", func(p *Plan) *[]generator.Step { return &p.Steps }, passOnStepPause)
	explore.MinimizeList(s, "ledger steps", func(p *Plan) *[]LedgerStep { return &p.LedgerSteps }, passOnLedgerPause)
	explore.MinimizeList(s, "mail steps", func(p *Plan) *[]messages.Step { return &p.Mail }, nil)
	explore.MinimizeList(s, "late operations", func(p *Plan) *[]workload.Op { return &p.Late }, nil)
	explore.MinimizeList(s, "operations", func(p *Plan) *[]workload.Op { return &p.Ops }, passOnOpPause)
}

// passOnOpPause adds the pause of a removed operation to the next one of the same client.
func passOnOpPause(removed workload.Op, later []workload.Op) {
	next := slices.IndexFunc(later, func(op workload.Op) bool { return op.Client == removed.Client })
	if next >= 0 {
		later[next].Pause += removed.Pause
	}
}

// passOnItemPause is passOnOpPause for the operations on K2V items.
func passOnItemPause(removed items.Step, later []items.Step) {
	next := slices.IndexFunc(later, func(step items.Step) bool { return step.Client == removed.Client })
	if next >= 0 {
		later[next].Pause += removed.Pause
	}
}

// passOnStepPause adds the pause of a removed step to the next one in its lane, which then races only if both did.
func passOnStepPause(removed generator.Step, later []generator.Step) {
	next := slices.IndexFunc(later, func(step generator.Step) bool { return step.Lane == removed.Lane })
	if next >= 0 {
		later[next].Pause += removed.Pause
		later[next].Races = later[next].Races && removed.Races
	}
}

// passOnLedgerPause adds the pause of a removed step to the next one.
func passOnLedgerPause(removed LedgerStep, later []LedgerStep) {
	if len(later) > 0 {
		later[0].Pause += removed.Pause
	}
}

// dropNodes tries to remove each node, redirecting its operations to the first node and dropping the faults
// that target it.
func dropNodes(s *shrinker) {
	for i := len(s.Best().Config.Nodes) - 1; i >= 0; i-- {
		s.Try("nodes", func(q *Plan) bool {
			name := q.Config.Nodes[i]
			q.Config.Nodes = slices.Delete(q.Config.Nodes, i, i+1)
			named := func(v string) bool { return v == name }
			q.Config.Victims = slices.DeleteFunc(q.Config.Victims, named)
			q.Config.Gateways = slices.DeleteFunc(q.Config.Gateways, named)
			for j := range q.Ops {
				if at := q.Ops[j].Node; at == i {
					q.Ops[j].Node = 0
				} else if at > i {
					q.Ops[j].Node--
				}
			}
			q.Faults = slices.DeleteFunc(q.Faults, func(e fault.Event) bool { return e.On == name })
			x := q.Config.Erasure.Replacement
			return len(q.Config.Nodes) >= 3 && name != x.Lost && name != x.Spare && q.Config.Topic != spaceTopic
		})
	}
}

// configResets each reset one optional cluster setting to its default, in the order in which they are tried.
var configResets = []func(c *Config){
	func(c *Config) { c.Shuffle = false },
	func(c *Config) { c.Yield = 0 },
	func(c *Config) { c.Buggify = false },
	func(c *Config) { c.CommitLatency = 0 },
	func(c *Config) { c.SSD = false },
	func(c *Config) { c.NoSync = false },
	func(c *Config) { c.Compress = false },
	func(c *Config) { c.EncodeSelf = false },
	func(c *Config) { c.Jitter = 0 },
	func(c *Config) { c.Gateways = nil },
	func(c *Config) { c.Level = "" },
	func(c *Config) { c.PauseAntiEntropy = false },
	func(c *Config) { c.GCAge = 0 },
	func(c *Config) { c.MailFaults = 0 },
	func(c *Config) { c.MailRepeats = 0 },
	func(c *Config) { c.WatchDisks = false },
	func(c *Config) {
		c.ClockStart = 0
		c.StartTime = 0
	},
	func(c *Config) { c.Webhook = false },
	func(c *Config) { c.Replication = false },
	func(c *Config) { c.SmallDisks.Capacity = 0 },
	func(c *Config) { c.Erasure.ExtraDisks = 0 },
	func(c *Config) { c.Erasure.Transition = false },
	func(c *Config) {
		c.Erasure.Replacement.Code = ""
		c.Erasure.Replacement.Resized = ""
	},
	func(c *Config) { c.Erasure.Replacement = Replacement{} },
	func(c *Config) { c.Disaster = Disaster{} },
	func(c *Config) { c.Disaster.Resized = "" },
	func(c *Config) { c.AddressChange = "" },
	func(c *Config) { c.TinyLimits = false },
	func(c *Config) { c.BrokenLinks = false },
	func(c *Config) { c.SharedTick = false },
	func(c *Config) {
		c.Disaster.Wiped = ""
		c.Disaster.Offline = ""
	},
	func(c *Config) { c.Rollback.Crashes = nil },
	func(c *Config) {
		c.SlowNode = ""
		c.SlowCommit = 0
	},
	func(c *Config) { c.LateCalls = LateCalls{} },
	func(c *Config) { c.ReferenceDelayMax = 0 },
	func(c *Config) { c.Operators.SecondDisk = false },
	func(c *Config) { c.Operators.PreviousLevel = false },
	func(c *Config) { c.LinkChanges = nil },
	func(c *Config) {
		c.Homes = nil
		c.LinkChanges = nil
	},
	func(c *Config) {
		c.UploadMbit = 0
		c.DownloadMbit = 0
	},
}

// simplifyConfig resets each optional cluster setting of the smallest failing plan to its default, and keeps
// the change if the plan still fails.
func simplifyConfig(s *shrinker) {
	for _, reset := range configResets {
		s.Try("options", func(q *Plan) bool {
			reset(&q.Config)
			return !q.Config.equal(&s.Best().Config)
		})
	}
}

func (c *Config) equal(o *Config) bool { return fmt.Sprint(*c) == fmt.Sprint(*o) }

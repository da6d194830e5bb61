package campaign

import (
	"errors"
	"fmt"
	"slices"

	"granary/sim/check"
	"granary/sim/fault"
)

// ErrPlanPasses is returned by Shrink for a plan that does not fail.
var ErrPlanPasses = errors.New("the plan does not fail")

// shrinkChunksMax bounds the number of chunks into which Shrink splits a list. It exceeds the length of any
// list in a plan.
const shrinkChunksMax = 1 << 20

// shrinker minimizes a failing plan by delta debugging.
type shrinker struct {
	best     *Plan
	kind     check.ViolationKind // kind of the original violation; empty if the run failed with an error
	runsLeft int                 // remaining budget of simulations
	parts    int                 // maximum number of chunks a list is split into; grows with every pass
	report   func(string)
}

// Shrink returns a smaller plan that fails like p: with a violation of the same kind as p's first, or with an
// error. It removes faults, operations, nodes and non-default settings by delta debugging, trying whole lists
// first, then halves, quarters and so on. It uses at most runs simulations and returns the smallest failing
// plan found. If report is not nil, it receives progress messages.
//
// Errors: ErrPlanPasses.
func Shrink(p *Plan, runs int, report func(string)) (*Plan, error) {
	first := Run(p, Options{})
	if !first.Failed() {
		return nil, ErrPlanPasses
	}
	s := &shrinker{best: p.clone(), runsLeft: runs - 1, parts: 4, report: report}
	if len(first.Violations) > 0 {
		s.kind = first.Violations[0].Kind
	}
	for size := -1; s.runsLeft > 0 && (size != s.best.size() || s.parts < shrinkChunksMax); s.parts *= 8 {
		size = s.best.size()
		minimizeList(s, "faults", s.best.Faults, func(q *Plan, part []int) { q.Faults = selectIndexes(q.Faults, part) })
		s.dropOperations()
		s.dropNodes()
		s.simplifyConfig()
	}
	return s.best, nil
}

// size returns the total number of faults, operations and nodes in the plan.
func (p *Plan) size() int { return len(p.Faults) + p.operationCount() + len(p.Config.Nodes) }

// operationCount returns the number of operations of all clients.
func (p *Plan) operationCount() int {
	return len(p.Ops) + len(p.Late) + len(p.Items) + len(p.Versions) + len(p.Expiring) + len(p.Mail)
}

// dropOperations removes as many client operations from the smallest failing plan as it can while the plan
// still fails.
func (s *shrinker) dropOperations() {
	minimizeList(s, "items", s.best.Items, func(q *Plan, part []int) {
		kept := selectIndexes(q.Items, part)
		carryOverPauses(part, func(i, j int) bool { return q.Items[i].Client == q.Items[j].Client },
			func(i, j int) { kept[i].Pause += q.Items[j].Pause })
		q.Items = kept
	})
	minimizeList(s, "operations on versions", s.best.Versions,
		func(q *Plan, part []int) { q.Versions = selectIndexes(q.Versions, part) })
	minimizeList(s, "operations under lifecycle rules", s.best.Expiring,
		func(q *Plan, part []int) { q.Expiring = selectIndexes(q.Expiring, part) })
	minimizeList(s, "mail steps", s.best.Mail, func(q *Plan, part []int) { q.Mail = selectIndexes(q.Mail, part) })
	minimizeList(s, "late operations", s.best.Late, func(q *Plan, part []int) { q.Late = selectIndexes(q.Late, part) })
	minimizeList(s, "operations", s.best.Ops, func(q *Plan, part []int) {
		kept := selectIndexes(q.Ops, part)
		carryOverPauses(part, func(i, j int) bool { return q.Ops[i].Client == q.Ops[j].Client },
			func(i, j int) { kept[i].Pause += q.Ops[j].Pause })
		q.Ops = kept
	})
}

// carryOverPauses preserves the timing of the kept operations by adding each dropped operation's pause to the
// same client's next operation. For the i-th kept line it calls add(i, j) for every dropped line j of that
// client since its previous kept line.
func carryOverPauses(part []int, same func(i, j int) bool, add func(i, j int)) {
	for i, at := range part {
		for j := at - 1; j >= 0; j-- {
			if !same(at, j) {
				continue
			}
			if _, kept := slices.BinarySearch(part, j); kept {
				break
			}
			add(i, j)
		}
	}
}

// dropNodes tries to remove each node, redirecting its operations to the first node and dropping the faults
// that target it.
func (s *shrinker) dropNodes() {
	for i := len(s.best.Config.Nodes) - 1; i >= 0; i-- {
		q := s.best.clone()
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
		if len(q.Config.Nodes) >= 3 && s.stillFails(q) {
			s.setSmallestPlan(q, "a node")
		}
	}
}

// simplifyConfig resets each optional cluster setting of the smallest failing plan to its default, and keeps
// the change if the plan still fails.
func (s *shrinker) simplifyConfig() {
	for _, f := range []func(c *Config){
		func(c *Config) { c.Shuffle = false }, func(c *Config) { c.Yield = 0 },
		func(c *Config) { c.Buggify = false }, func(c *Config) { c.CommitLatency = 0 },
		func(c *Config) { c.SSD = false }, func(c *Config) { c.NoSync = false },
		func(c *Config) { c.Compress = false }, func(c *Config) { c.EncodeSelf = false },
		func(c *Config) { c.Jitter = 0 }, func(c *Config) { c.Gateways = nil },
		func(c *Config) { c.Level = "" }, func(c *Config) { c.PauseAntiEntropy = false },
		func(c *Config) { c.GCAge = 0 }, func(c *Config) { c.MailFaults = 0 },
		func(c *Config) { c.ClockStart, c.StartTime = 0, 0 }, func(c *Config) { c.Webhook = false },
		func(c *Config) { c.Replication = false },
		func(c *Config) { c.Homes = nil }, func(c *Config) { c.UploadMbit, c.DownloadMbit = 0, 0 },
	} {
		q := s.best.clone()
		if f(&q.Config); !q.Config.equal(&s.best.Config) && s.stillFails(q) {
			s.setSmallestPlan(q, "an option")
		}
	}
}

func (c *Config) equal(o *Config) bool { return fmt.Sprint(*c) == fmt.Sprint(*o) }

// minimizeList removes elements from one list of the smallest failing plan for as long as the plan still
// fails. It tries dropping the whole list, then halves, quarters and finally single elements.
func minimizeList[T any](s *shrinker, what string, list []T, cut func(q *Plan, part []int)) {
	kept := make([]int, len(list))
	for i := range kept {
		kept[i] = i
	}
	base := s.best.clone()
	try := func(part []int) bool {
		q := base.clone()
		cut(q, part)
		if len(part) == len(kept) || !s.stillFails(q) {
			return false
		}
		kept = part
		s.setSmallestPlan(q, what)
		return true
	}
	if len(kept) > 0 && try(nil) {
		return
	}
	for parts := 2; len(kept) > 1 && parts <= min(len(kept), s.parts) && s.runsLeft > 0; {
		smaller := false
		for i := 0; i < parts && s.runsLeft > 0; i++ {
			from, to := i*len(kept)/parts, (i+1)*len(kept)/parts
			if part := slices.Delete(slices.Clone(kept), from, to); to > from && try(part) {
				smaller, parts = true, max(parts-1, 2)
				break
			}
		}
		if !smaller {
			if parts == len(kept) || parts == s.parts {
				return
			}
			parts = min(2*parts, len(kept), s.parts)
		}
	}
}

// selectIndexes returns the elements of list at the indexes in part.
func selectIndexes[T any](list []T, part []int) []T {
	var kept []T
	for _, i := range part {
		kept = append(kept, list[i])
	}
	return kept
}

// stillFails runs a plan and reports whether it fails in the same way as the original.
func (s *shrinker) stillFails(p *Plan) bool {
	if s.runsLeft <= 0 {
		return false
	}
	s.runsLeft--
	r := Run(p, Options{})
	if s.kind == "" {
		return r.Err != nil
	}
	return slices.ContainsFunc(r.Violations, func(v check.Violation) bool { return v.Kind == s.kind })
}

func (s *shrinker) setSmallestPlan(p *Plan, what string) {
	s.best = p
	if s.report != nil {
		s.report(fmt.Sprintf("without some %s: %d faults, %d operations, %d nodes; %d runs left", what,
			len(p.Faults), p.operationCount(), len(p.Config.Nodes), s.runsLeft))
	}
}

package report

import (
	"errors"
	"fmt"
)

// Target is a bound on the median of a measurement of the current build.
type Target struct {
	measurement string
	isMinimum   bool
	bound       float64
	relativeTo  System // empty if the bound applies to the value itself
}

// AtMost returns a target with an upper bound.
func AtMost(measurement string, bound float64) Target { return Target{measurement, false, bound, ""} }

// AtLeast returns a target with a lower bound.
func AtLeast(measurement string, bound float64) Target { return Target{measurement, true, bound, ""} }

// Times returns a target whose bound applies to the ratio of the current build to another system.
func (t Target) Times(other System) Target {
	t.relativeTo = other
	return t
}

// The verdicts on a target.
const (
	verdictMet     = "met"
	verdictMissed  = "**missed**"
	verdictUnknown = "not measured"
)

// judgement is the comparison of a result with its target, in words.
type judgement struct{ name, result, bound, verdict string }

func (r *Results) judge(scenario string, t Target) judgement {
	j := judgement{name: t.measurement, bound: fmt.Sprint("at most ", t.bound), verdict: verdictUnknown}
	if t.isMinimum {
		j.bound = fmt.Sprint("at least ", t.bound)
	}
	own, measured := r.Find(scenario, Current, t.measurement)
	value, remark := own.Median, ""
	if t.relativeTo != "" {
		other, ok := r.Find(scenario, t.relativeTo, t.measurement)
		j.name = j.name + ", relative to " + string(t.relativeTo)
		value = value / other.Median
		measured = measured && ok
		if other.Size != own.Size {
			remark = fmt.Sprintf(" (%d %s against %d)", own.Size, r.SizeName, other.Size)
		}
	}
	if !measured {
		return j
	}

	j.result, j.verdict = FormatNumber(value)+remark, verdictMissed // which includes NaN
	if (t.isMinimum && value >= t.bound) || (!t.isMinimum && value <= t.bound) {
		j.verdict = verdictMet
	}
	return j
}

// CheckTargets returns an error for each target that a scenario has missed. It ignores those that were not measured.
func (r *Results) CheckTargets(scenario string, targets []Target) (missed error) {
	for _, t := range targets {
		if j := r.judge(scenario, t); j.verdict == verdictMissed {
			missed = errors.Join(missed, fmt.Errorf("%s: %s: %s, want %s", scenario, j.name, j.result, j.bound))
		}
	}
	return missed
}

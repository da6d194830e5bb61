package explore

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"sync/atomic"
	"testing"

	"granary/sim/check"
)

func TestRunSeedsYieldsInOrder(t *testing.T) {
	secondDone := make(chan struct{})
	got := slices.Collect(RunSeeds(SeedRange(10, 5), 2, func(seed uint64) uint64 {
		switch seed {
		case 10:
			<-secondDone
		case 11:
			close(secondDone)
		}
		return seed
	}))
	if want := []uint64{10, 11, 12, 13, 14}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestRunSeedsStopsWithItsConsumer(t *testing.T) {
	var started, finished atomic.Int64
	for range RunSeeds(SeedRange(0, math.MaxUint64), 2, func(uint64) int64 {
		started.Add(1)
		return finished.Add(1)
	}) {
		break
	}
	if n := started.Load(); n > 2*lookahead+1 || n != finished.Load() {
		t.Errorf("%d runs started and %d finished", n, finished.Load())
	}
}

// listOptions shrinks lists of numbers, and counts the runs.
func listOptions(runs *int, inherit func(int, []int), kindOf func([]int) check.ViolationKind) ShrinkOptions[*[]int] {
	return ShrinkOptions[*[]int]{
		Runs:  1000,
		Clone: func(p *[]int) *[]int { return new(slices.Clone(*p)) },
		Run: func(p *[]int) ([]check.Violation, error) {
			*runs++
			if kind := kindOf(*p); kind != "" {
				return []check.Violation{{Kind: kind}}, nil
			}
			return nil, nil
		},
		Reduce: func(s *Shrinker[*[]int]) { MinimizeList(s, "numbers", func(p *[]int) *[]int { return p }, inherit) },
	}
}

func TestShrinkKeepsTheKindOfViolation(t *testing.T) {
	var plan []int
	for i := range 100 {
		plan = append(plan, i)
	}
	runs := 0
	o := listOptions(&runs, nil, func(p []int) check.ViolationKind {
		switch {
		case slices.Contains(p, 3) && slices.Contains(p, 41) && slices.Contains(p, 97):
			return check.Stale
		case slices.Contains(p, 3):
			return check.Lost
		}
		return ""
	})
	if got, err := Shrink(&plan, o); err != nil || !slices.Equal(*got, []int{3, 41, 97}) || len(plan) != 100 {
		t.Errorf("shrunk to %v, %v; the original has %d elements", got, err, len(plan))
	}
	runs, o.Runs = 0, 10
	if _, err := Shrink(&plan, o); err != nil || runs != o.Runs {
		t.Errorf("%d runs with a budget of %d: %v", runs, o.Runs, err)
	}
	if _, err := Shrink(&[]int{41}, o); !errors.Is(err, ErrPlanPasses) {
		t.Errorf("a plan that passes: %v", err)
	}
}

func TestShrinkKeepsTheError(t *testing.T) {
	o := listOptions(new(int), nil, nil)
	o.Run = func(p *[]int) ([]check.Violation, error) {
		cause := errors.New("a request failed")
		if slices.Contains(*p, 3) {
			cause = errors.New("waited in vain")
		}
		return nil, fmt.Errorf("after %d faults:\n%v\n%w", len(*p), *p, cause)
	}
	if got, err := Shrink(&[]int{1, 2, 3, 4}, o); err != nil || !slices.Equal(*got, []int{3}) {
		t.Errorf("shrunk to %v, %v", got, err)
	}
}

// The elements are pauses, and the plan fails if its last step is at time 15.
func TestShrinkPassesOnRemovedElements(t *testing.T) {
	inherit := func(removed int, later []int) {
		if len(later) > 0 {
			later[0] += removed
		}
	}
	got, err := Shrink(&[]int{1, 2, 3, 4, 5}, listOptions(new(int), inherit, func(p []int) check.ViolationKind {
		sum := 0
		for _, pause := range p {
			sum += pause
		}
		return map[int]check.ViolationKind{15: check.Stale}[sum]
	}))
	if err != nil || !slices.Equal(*got, []int{15}) {
		t.Errorf("shrunk to %v, %v", got, err)
	}
}

package testbed_test

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"

	"granary/sim/testbed"
)

// lockingStore holds a sync.Mutex while it waits.
type lockingStore struct {
	*testbed.Node
	mu sync.Mutex
}

func (s *lockingStore) Get(context.Context, string) ([]byte, error) { return nil, testbed.ErrNotFound }

func (s *lockingStore) Put(ctx context.Context, _ string, _ []byte) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.Env.Sleep(ctx, time.Hour)
}

func TestBlockedTaskEndsTheProgram(t *testing.T) {
	const isChild = "TESTBED_BLOCKING_CHILD"
	if os.Getenv(isChild) != "" {
		testbed.SetSampleIntervalForTest(5 * time.Millisecond)
		open := func(n *testbed.Node) (testbed.Store, error) { return &lockingStore{Node: n}, nil }
		testbed.Campaign{Open: open, Workload: testbed.Workload{PutPercent: 100}, NoFaults: true}.Search(1, 1)
		return
	}
	child := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$", "-test.timeout=1m")
	child.Env = append(os.Environ(), isChild+"=1", "GOTRACEBACK=single")
	out, err := child.CombinedOutput()
	text := string(out)
	isExplained := strings.Contains(text, "blocked outside") && strings.Contains(text, "lockingStore).Put")
	if err == nil || !isExplained || strings.Count(text, "\n") > 60 {
		t.Errorf("got %v, want a short explanation with the task's stack:\n%s", err, text)
	}
}

// countingStore forgets all writes. Its reads take longer with each call of any run.
type countingStore struct {
	*testbed.Node
	calls *time.Duration
}

func (s countingStore) Put(context.Context, string, []byte) error { return nil }

func (s countingStore) Get(ctx context.Context, _ string) ([]byte, error) {
	if s.calls != nil {
		*s.calls++
		s.Env.Sleep(ctx, *s.calls)
	}
	return nil, testbed.ErrNotFound
}

func TestFailingPlanRunsTwice(t *testing.T) {
	for _, calls := range []*time.Duration{nil, new(time.Duration)} {
		open := func(n *testbed.Node) (testbed.Store, error) { return countingStore{n, calls}, nil }
		r := testbed.Campaign{Open: open, Workload: testbed.Workload{PutPercent: 50}, NoFaults: true}.Search(1, 1)
		if r == nil || len(r.Violations) == 0 {
			t.Fatalf("got %v, want a violation", r)
		}
		isReported := errors.Is(r.Err, testbed.ErrNotDeterministic) && strings.Contains(r.String(), "not deterministic")
		if isReported != (calls != nil) {
			t.Errorf("with shared state %t: %v", calls != nil, r)
		}
	}
}

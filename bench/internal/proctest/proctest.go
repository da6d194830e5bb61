// Package proctest supports Go tests that start real granary processes with package cluster. Its helpers fail the test
// instead of returning errors, so they must be called from the test's goroutine.
//
// These tests take minutes, and some need root, so they are skipped unless -granary names the binary. The make targets
// build it and pass that flag, as in:
//
//	go test -v -timeout 0 -run TestOffline ./bench/internal/e2e -granary bin/granary
//
// Paths are relative to the root of the repository. A test that fails keeps its data and logs, and prints where.
package proctest

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"granary/bench/cluster"
	"granary/bench/internal/harness"
)

var (
	binary = flag.String("granary", "", "`path` of the granary binary; without it, tests of real processes are skipped")
	seed   = flag.Uint64("seed", uint64(time.Now().UnixNano()), "seed of the random choices, but not of their timing")

	// untilInterrupt ends at the first SIGINT or SIGTERM, so that tests can still unmount and thaw their disks.
	untilInterrupt = context.Background()
	hasStarted     atomic.Bool
)

// Main runs the tests of a package in the root of the repository, and exits. Call it from TestMain.
func Main(m *testing.M) {
	flag.Parse()
	for _, err := os.Stat("go.mod"); err != nil; _, err = os.Stat("go.mod") {
		if dir, _ := os.Getwd(); dir == filepath.Dir(dir) || os.Chdir("..") != nil {
			fmt.Println("the tests must run in a checkout")
			os.Exit(1)
		}
	}
	if *binary != "" {
		ctx, stop := signal.NotifyContext(untilInterrupt, syscall.SIGINT, syscall.SIGTERM)
		context.AfterFunc(ctx, stop)
		untilInterrupt = ctx
	}

	code := m.Run()
	if code == 0 && *binary != "" && !hasStarted.Load() {
		fmt.Println("no test of real processes was selected; go test -list . shows their names")
		code = 1
	}
	os.Exit(code)
}

// T is a test of real processes. It fails if any of them logs a panic.
type T struct {
	*testing.T
	Binary string // an absolute path
	Seed   uint64
	// Dir is a new directory for data and logs. Unlike that of TempDir, its path is short enough for sockets.
	Dir string

	ctx context.Context
}

// Start begins a test, or skips it if there is no binary.
func Start(t *testing.T) *T {
	if *binary == "" {
		t.Skip("starts real processes; see bench/README.md")
	}
	hasStarted.Store(true)
	t.Log("seed", *seed)
	return newT(t)
}

// StartParallel is like Start, for a test that can run beside others.
func StartParallel(t *testing.T) *T {
	t.Parallel()
	return Start(t)
}

func newT(inner *testing.T) *T {
	ctx, cancel := context.WithCancel(untilInterrupt)
	inner.Cleanup(cancel)
	t := &T{T: inner, Seed: *seed, ctx: ctx}
	t.Must(context.Cause(ctx))
	t.Binary = t.Get(filepath.Abs(*binary))
	t.Dir = t.Get(os.MkdirTemp("", "granary-test-"))
	t.Cleanup(func() {
		t.Check(cluster.CheckPanicsIn(t.Dir))
		if !t.Failed() {
			t.Check(os.RemoveAll(t.Dir))
		} else if os.Remove(t.Dir) != nil {
			t.Log("data and logs are kept in", t.Dir)
		}
	})
	return t
}

// Context returns a context that ends at an interrupt, or after the test's cleanup functions, which can thus use it.
func (t *T) Context() context.Context { return t.ctx }

// Run runs a subtest with a Dir of its own, and reports whether it has passed or was skipped.
func (t *T) Run(name string, f func(*T)) bool {
	return t.T.Run(name, func(inner *testing.T) { f(newT(inner)) })
}

// Check marks the test as failed unless err is nil.
func (t *T) Check(err error) {
	t.Helper()
	if err != nil {
		t.Error(err)
	}
}

// Must ends the test with a failure unless err is nil.
func (t *T) Must(err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// Get is like Must for a function that also returns a value.
func (t *T) Get[V any](value V, err error) V {
	t.Helper()
	t.Must(err)
	return value
}

// Sleep waits for d.
func (t *T) Sleep(d time.Duration) {
	t.Helper()
	t.Must(harness.Sleep(t.ctx, d))
}

// Eventually repeats check until it returns nil. After the timeout, it ends the test with the last error.
func (t *T) Eventually(timeout time.Duration, check func() error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.ctx, timeout)
	defer cancel()
	t.Must(cluster.Poll(ctx, 500*time.Millisecond, check))
}

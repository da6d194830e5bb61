//go:build linux

package kernel

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"time"

	"golang.org/x/sys/unix"

	"granary/bench/cluster"
)

const (
	hostIP  = "10.9.0.1"
	guestIP = "10.9.0.2"

	// stepTimeout limits each command and each wait. It allows for an emulator that gets a fraction of a core.
	stepTimeout = 5 * time.Minute
	// pollInterval is long because answering a poll takes much of the guest's CPU time.
	pollInterval = 2 * time.Second
)

// trial is one run of a scenario on one kernel. As with testing.T, a method that fails ends the scenario, and
// must be called from its goroutine. Only that goroutine and its child processes are in the guest's network.
type trial struct {
	options
	dir      string // for disk images and logs
	guestDir string // the results of guest/build.sh

	ctx        context.Context
	transcript *os.File
	vm         *machine
	node       *cluster.Node     // the node in the guest, for commands and admin requests
	cluster    cluster.Cluster   // node is the first of its nodes
	objects    map[string][]byte // the acknowledged content, by key

	err           error
	kernelVersion string
	guestCPU      time.Duration
}

// run runs a scenario in a new guest, and stops all of its processes.
func (t *trial) run(ctx context.Context, s scenario) (err error) {
	if err := os.MkdirAll(t.dir, 0o700); err != nil {
		return err
	}
	if t.transcript, err = os.Create(filepath.Join(t.dir, "transcript.log")); err != nil {
		return err
	}
	defer t.transcript.Close()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	t.ctx = ctx

	done := make(chan struct{})
	go func() {
		defer close(done)
		t.createNetwork()
		defer t.powerOff()
		t.resumeGuest()
		defer t.cluster.Close()
		defer t.saveNodeLog()
		s.run(t)
	}()
	<-done
	return t.err
}

// createNetwork moves the calling goroutine into a new network namespace, with an interface for the guest.
// Its thread is never unlocked, so the namespace ends with the goroutine.
func (t *trial) createNetwork() {
	runtime.LockOSThread()
	t.must(os.NewSyscallError("unshare", unix.Unshare(unix.CLONE_NEWNET)))
	_, err := runOnHost(t.ctx, `ip link set lo up
		ip tuntap add tap0 mode tap
		ip address add "$1/24" dev tap0
		ip link set tap0 up`, hostIP)
	t.must(err)
}

// goInNetwork runs f in a new goroutine that can reach the guest.
func (t *trial) goInNetwork(f func()) {
	namespace, err := os.Open("/proc/thread-self/ns/net")
	t.must(err)
	defer namespace.Close()

	entered := make(chan error)
	go func() {
		runtime.LockOSThread()
		err := unix.Setns(int(namespace.Fd()), unix.CLONE_NEWNET)
		entered <- os.NewSyscallError("setns", err)
		if err == nil {
			f()
		}
	}()
	t.must(<-entered)
}

// fatalf ends the scenario with an error.
func (t *trial) fatalf(format string, args ...any) {
	t.err = errors.Join(t.err, fmt.Errorf(format, args...))
	runtime.Goexit()
}

// must ends the scenario unless err is nil.
func (t *trial) must(err error) {
	if err != nil {
		t.fatalf("%w", err)
	}
}

// logf adds a line to the transcript.
func (t *trial) logf(format string, args ...any) {
	fmt.Fprintln(t.transcript, time.Now().Format(time.TimeOnly), fmt.Sprintf(format, args...))
}

// await polls check until it returns nil, for at most stepTimeout.
func (t *trial) await(event string, check func() error) { t.awaitWithin(stepTimeout, event, check) }

func (t *trial) awaitWithin(timeout time.Duration, event string, check func() error) {
	t.logf("waiting for %s", event)
	ctx, cancel := context.WithTimeoutCause(t.ctx, timeout, fmt.Errorf("waited %v for %s", timeout, event))
	defer cancel()
	t.must(cluster.Poll(ctx, pollInterval, check))
}

//go:build linux

package kernel

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"time"

	"golang.org/x/sys/unix"

	"granary/bench/cluster"
	"granary/bench/internal/proctest"
)

const (
	hostIP  = "10.9.0.1"
	guestIP = "10.9.0.2"

	// stepTimeout limits each command and each wait. It allows for an emulator that gets a fraction of a core.
	stepTimeout = 5 * time.Minute
	// pollInterval is long because answering a poll takes much of the guest's CPU time.
	pollInterval = 2 * time.Second
)

// trial is one run of a scenario on one kernel. Only the test's goroutine and its child processes are in the guest's
// network.
type trial struct {
	*proctest.T
	guestDir string // the results of guest/build.sh

	transcript *os.File
	vm         *machine
	node       *cluster.Node     // the node in the guest, for commands and admin requests
	cluster    cluster.Cluster   // node is the first of its nodes
	objects    map[string][]byte // the acknowledged content, by key
}

// startTrial starts a new guest, which lasts until the test ends.
func startTrial(test *proctest.T, guestDir string) *trial {
	t := &trial{T: test, guestDir: guestDir}
	t.transcript = t.Own(os.Create(filepath.Join(t.Dir, "transcript.log")))
	t.createNetwork()
	t.Cleanup(t.powerOff)
	t.resumeGuest()
	t.Own(&t.cluster, nil)
	t.Cleanup(t.saveNodeLog)
	return t
}

// createNetwork moves the calling goroutine into a new network namespace, with an interface for the guest.
// Its thread is never unlocked, so the namespace ends with the goroutine.
func (t *trial) createNetwork() {
	runtime.LockOSThread()
	t.Must(os.NewSyscallError("unshare", unix.Unshare(unix.CLONE_NEWNET)))
	_, err := runOnHost(t.Context(), `ip link set lo up
		ip tuntap add tap0 mode tap
		ip address add "$1/24" dev tap0
		ip link set tap0 up`, hostIP)
	t.Must(err)
}

// goInNetwork runs f in a new goroutine that can reach the guest.
func (t *trial) goInNetwork(f func()) {
	namespace := t.Get(os.Open("/proc/thread-self/ns/net"))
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
	t.Must(<-entered)
}

// record adds a line to the transcript.
func (t *trial) record(format string, args ...any) {
	fmt.Fprintln(t.transcript, time.Now().Format(time.TimeOnly), fmt.Sprintf(format, args...))
}

// await polls check until it returns nil, for at most stepTimeout.
func (t *trial) await(event string, check func() error) { t.awaitWithin(stepTimeout, event, check) }

func (t *trial) awaitWithin(timeout time.Duration, event string, check func() error) {
	t.record("waiting for %s", event)
	ctx, cancel := context.WithTimeoutCause(t.Context(), timeout, fmt.Errorf("waited %v for %s", timeout, event))
	defer cancel()
	t.Must(cluster.Poll(ctx, pollInterval, check))
}

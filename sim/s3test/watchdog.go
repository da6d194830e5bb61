package s3test

import (
	"fmt"
	"regexp"
	"runtime"
	"strings"
	"sync/atomic"
	"time"
)

// sampleInterval is the real time between two inspections of a bubble. Only tests change it.
var sampleInterval = time.Second

const (
	// blockedSamplesMax is the number of samples after which a bubble is stuck, if none of its goroutines can run.
	blockedSamplesMax = 10
	// busySamplesMax applies instead if one of them keeps running while the cluster does nothing. It may just be slow.
	busySamplesMax = 120
)

const stuckClockAdvice = `s3test: the clock of the synctest bubble cannot advance.
It stands still while any goroutine runs, or waits for a sync.Mutex, a real socket, another process, or a channel from
outside the bubble. A common cause is a mutex that is held during a request, while another goroutine waits for it.
Replace that mutex with a channel, or test in real time by calling s3test.New outside a bubble.
A loop that waits for something must sleep, and the match function of a scripted fault must not block.
These goroutines stop the clock:`

const deadlockAdvice = `No request or timer can wake these goroutines. The test must stop the goroutines that it has
started, and wait for them, before it returns. The match function of a scripted fault must not use the cluster.`

const timeoutAdvice = `s3test: the -timeout of go test is about to expire, and this seed has not finished.
Look for endless retries, or for a goroutine that waits forever while a ticker keeps the clock moving. If the tests
just need more time, raise -timeout. These are the goroutines of the seed:`

// watchdog observes a bubble from outside, and explains why it cannot finish. The runtime reveals the state of a bubble
// only in stack traces.
type watchdog struct {
	bubble  string // may be read once cluster is set
	cluster atomic.Pointer[Cluster]
	rounds  int64 // of the cluster's driver, when hasClusterAdvanced last read them
}

// attach must be called in the bubble.
func (w *watchdog) attach(c *Cluster) {
	w.bubble = currentBubble()
	w.cluster.Store(c)
}

// await waits until the bubble is stuck, timeout fires, or ended receives nil or the panic of synctest.Test. It returns
// an explanation, or "" if the bubble has ended normally.
func (w *watchdog) await(ended <-chan any, timeout <-chan time.Time) string {
	ticker := time.NewTicker(sampleInterval)
	defer ticker.Stop()
	var previous bubbleSample
	blockedSamples, busySamples := 0, 0
	for {
		select {
		case deadlock := <-ended:
			if deadlock == nil {
				return ""
			}
			return fmt.Sprintf("s3test: %v.\n%s%s", deadlock, deadlockAdvice, w.takeSample().idleStacks)
		case <-timeout:
			sample := w.takeSample()
			return timeoutAdvice + sample.activeStacks + sample.idleStacks
		case <-ticker.C:
		}

		// A sample stops the whole process, and a busy cluster has thousands of goroutines.
		if w.hasClusterAdvanced() {
			blockedSamples, busySamples = 0, 0
			continue
		}

		sample := w.takeSample()
		stopsClock := sample.activeStacks != ""
		blockedSamples++
		if !stopsClock || sample.isRunning || sample.activeStacks != previous.activeStacks {
			blockedSamples = 0
		}
		busySamples++
		if !stopsClock {
			busySamples = 0
		}
		if blockedSamples >= blockedSamplesMax || busySamples >= busySamplesMax {
			return stuckClockAdvice + sample.activeStacks
		}
		previous = sample
	}
}

// hasClusterAdvanced reports whether the cluster is starting, or has done any work since the previous call.
func (w *watchdog) hasClusterAdvanced() bool {
	c := w.cluster.Load()
	if c == nil {
		return true
	}
	previous := w.rounds
	w.rounds = c.driver.rounds.Load()
	isSimulating := c.driver.isWorking.Load() && !c.sim.isMatching.Load()
	return w.rounds != previous || isSimulating
}

// bubbleSample is the state of a bubble at one moment.
type bubbleSample struct {
	isRunning    bool   // a goroutine is not blocked at all
	activeStacks string // of the application's goroutines that stop the clock
	idleStacks   string // of those that are durably blocked, as package synctest calls it
}

var (
	// goroutineHeader matches the first line of a stack trace in a bubble, and captures the state and the bubble's ID.
	goroutineHeader = regexp.MustCompile(`^goroutine .*\[(.*), synctest bubble (\d+)`)
	// infrastructure matches the stack traces of the cluster's goroutines, and of those that manage the bubble.
	infrastructure = regexp.MustCompile(`/sim/sched\.|/s3test\.startDriver|\ntesting/synctest\.Test`)
)

func (w *watchdog) takeSample() (sample bubbleSample) {
	c := w.cluster.Load()
	if c == nil {
		return sample
	}
	for stack := range strings.SplitSeq(allStacks(), "\n\n") {
		header := goroutineHeader.FindStringSubmatch(stack)
		if header == nil || header[2] != w.bubble {
			continue
		}
		state := header[1]
		if strings.HasPrefix(state, "running") || strings.HasPrefix(state, "runnable") {
			sample.isRunning = true
		}
		switch {
		case infrastructure.MatchString(stack):
		case strings.Contains(state, "(durable)"):
			sample.idleStacks += "\n\n" + stack
		default:
			sample.activeStacks += "\n\n" + stack
		}
	}
	return sample
}

func allStacks() string {
	for size := 1 << 20; ; size *= 2 {
		buf := make([]byte, size)
		if n := runtime.Stack(buf, true); n < size {
			return strings.TrimSpace(string(buf[:n]))
		}
	}
}

// currentBubble returns the ID of the caller's synctest bubble, or "" if it is in none.
func currentBubble() string {
	buf := make([]byte, 256)
	if header := goroutineHeader.FindSubmatch(buf[:runtime.Stack(buf, false)]); header != nil {
		return string(header[2])
	}
	return ""
}

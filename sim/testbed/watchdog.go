package testbed

import (
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"granary/sim/sched"
)

// sampleInterval is the real time between two inspections of a simulation. Only tests change it.
var sampleInterval = time.Second

// stuckSamplesMax is the number of inspections after which a task that has not returned control counts as stuck.
const stuckSamplesMax = 10

const blockedAdvice = `testbed: a task of the store is blocked outside the simulator, so no other task can run.
Instead of sync.Mutex, channels, goroutines and time.Sleep, use rt.Mutex, rt.Queue, rt.Future, Node.Go and Env.Sleep.
The command sim/tools/detlint finds such code. This is the task:

`

// watchdog observes a simulation from another goroutine. It panics if a store blocks the scheduler, which cannot then
// return an error.
type watchdog struct {
	outside *sched.Env // of the caller's own tasks, which may wait for anything
	// turn counts the beginnings and the ends of the turns of the stores' tasks, so it is odd during one.
	turn      atomic.Uint64
	isStopped atomic.Bool
}

// noteSwitch is a sched.Options.OnSwitch.
func (w *watchdog) noteSwitch(env *sched.Env) {
	begins := env != nil && env != w.outside
	if begins || w.turn.Load()%2 == 1 {
		w.turn.Add(1)
	}
}

func (w *watchdog) start(outside *sched.Env) {
	w.outside = outside
	w.inspect(0, 0, nil)
}

func (w *watchdog) stop() { w.isStopped.Store(true) }

// inspect gets the turn and the blocked tasks of the previous inspection, and the number of those that saw that turn.
// A task that merely computes for a long time is left alone.
func (w *watchdog) inspect(turn uint64, samples int, blocked []string) {
	if w.isStopped.Load() {
		return
	}
	if now := w.turn.Load(); now != turn || now%2 == 0 {
		turn, samples = now, 0
	}
	var stacks []string
	if samples >= stuckSamplesMax-1 { // listing the stacks stops the whole program
		stacks = listBlockedTasks()
	}
	for _, stack := range stacks {
		if slices.Contains(blocked, stack) {
			panic(blockedAdvice + stack)
		}
	}
	time.AfterFunc(sampleInterval, func() { w.inspect(turn, samples+1, stacks) })
}

// blockedTask matches the stack of a task that waits for a lock, a channel, a real timer or a socket, and captures
// the frames above the scheduler. A task that waits for the scheduler has the state "coroutine".
var blockedTask = regexp.MustCompile(
	`(?s)^(goroutine \d+ \[(?:sync\.|semacquire|chan |select|sleep|IO wait).*)\n\S*/sim/sched\.\(\*Sched\)\.runTask`)

func listBlockedTasks() (stacks []string) {
	all := make([]byte, 64<<20)
	for stack := range strings.SplitSeq(string(all[:runtime.Stack(all, true)]), "\n\n") {
		if match := blockedTask.FindStringSubmatch(stack); match != nil {
			stacks = append(stacks, match[1])
		}
	}
	return stacks
}

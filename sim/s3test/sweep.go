package s3test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"testing"
	"time"
)

// DefaultTimeout is the default time limit for one run of a program in a sweep.
const DefaultTimeout = time.Minute

// Program is the subject of [Sweep]. Its functions are called in order, once for each step, and may share variables.
type Program struct {
	// SetUp prepares the new cluster, without faults. It may be nil.
	SetUp func(t *testing.T, c *Cluster)
	// Run does the work whose requests are disturbed, and returns the error that the application would report. It
	// should send the same requests every time, and must stop when ctx ends.
	Run func(ctx context.Context, t *testing.T, c *Cluster) error
	// Check verifies the result without faults, and fails the test if it is wrong. It gets the error of Run, which is
	// then no failure by itself. If Check is nil, that error fails the step, unless the step is a refusal.
	Check func(t *testing.T, c *Cluster, runErr error)

	// Timeout is the virtual time after which the context of Run ends; 0 means [DefaultTimeout]. Reaching it fails the
	// step, unless the step is a refusal. If a request is never answered, Run must return within another second.
	Timeout time.Duration
	// MaxSteps limits the number of runs with a fault; 0 means no limit.
	MaxSteps int
}

// Sweep runs a program once without faults, which must succeed, and then once for each of its requests and each fault
// that fits the request; see [Step]. It stops at the first step that fails, and logs its history and the command that
// repeats it. Each step has a subtest named "step=NAME", and go test -v shows the progress.
//
// Every run has a [testing/synctest] bubble and a new cluster with the same seed, so the rules of [Run] apply.
// o.Faults must be zero.
func Sweep(t *testing.T, o Options, p Program) {
	t.Helper()
	switch err := o.validate(); {
	case err != nil:
		t.Fatal(err)
	case o.Faults != Faults{}:
		t.Fatal("s3test: a sweep has no random faults; leave Options.Faults zero")
	case p.Run == nil || p.Timeout < 0 || p.MaxSteps < 0:
		t.Fatal("s3test: Program.Run must be set, and Timeout and MaxSteps must not be negative")
	case currentBubble() != "":
		t.Fatal("s3test: Sweep creates its own synctest bubbles; call it outside this one")
	}

	err := SweepSteps(t.Output(), p.MaxSteps, func(step Step, progress string) (*Trace, bool) {
		traces := make(chan *Trace, 1) // a bubble that is stuck may still write after its test has ended
		test := func(t *testing.T) {
			t.Helper()
			fmt.Fprintln(t.Output(), progress)
			runInBubble(t, o, "step", func(t *testing.T, c *Cluster) { p.runStep(t, c, step, traces) })
		}

		// The run without faults is no subtest, because a -run pattern that selects one step depends on it.
		if step == (Step{}) {
			test(t)
		} else {
			t.Run(fmt.Sprint("step=", step), test)
		}
		select {
		case trace := <-traces:
			return trace, !t.Failed()
		default:
			return nil, !t.Failed()
		}
	})
	if err != nil {
		t.Error(err)
	}
}

// runStep sends the trace of the step to traces, and fails the test if the step fails.
func (p Program) runStep(t *testing.T, c *Cluster, step Step, traces chan<- *Trace) {
	if p.SetUp != nil {
		p.SetUp(t, c)
	}

	timeout := cmp.Or(p.Timeout, DefaultTimeout)
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	var err error
	var ignoresContext bool
	traces <- c.RunStep(step, func() {
		// Ending the fault also lets a program finish that ignores its context.
		grace := time.AfterFunc(timeout+time.Second, c.endStep)
		defer func() { ignoresContext = !grace.Stop() }()
		err = p.Run(ctx, t, c)
	})

	mustSucceed := step == Step{} || (p.Check == nil && !step.IsRefusal())
	switch {
	case ignoresContext && step.fault.hangs:
		t.Error("s3test: the program has kept waiting for a response after its context had ended")
	case ctx.Err() != nil && !step.IsRefusal():
		t.Errorf("s3test: the program has not finished within %v; raise Program.Timeout if it needs longer", timeout)
	case err != nil && mustSucceed:
		t.Errorf("s3test: the program has failed: %v", err)
	case p.Check != nil:
		p.Check(t, c, err)
	}
}

// SweepSteps is the loop of [Sweep], for a harness of your own. It calls run with the zero Step, and then with each
// step that the requests of that run yield, until one fails or maxSteps have run; 0 means no limit. It writes a summary
// to log, and a warning if the program's requests differ between runs.
//
// run gets a line to show as progress. It calls [Cluster.RunStep] on a new cluster, and returns the trace, or nil if it
// has skipped the step, and whether the step has passed.
//
// Errors: nothing was tested, because the program has sent no request, or has ended before the request of every step
// that was run. A failed step is not an error.
func SweepSteps(log io.Writer, maxSteps int, run func(step Step, progress string) (trace *Trace, passed bool)) error {
	baseline, passed := run(Step{}, "s3test: running without a fault")
	if baseline == nil || !passed {
		return nil
	}
	steps := baseline.listSteps()
	if len(steps) == 0 {
		return errors.New("s3test: the program has sent no request that a sweep could disturb; " +
			"check that it uses the cluster, and not only its calm address")
	}

	var disturbed, unreached, different int
	for i, step := range steps {
		if maxSteps > 0 && disturbed+unreached == maxSteps {
			break
		}
		request := baseline.requests[step.fault.kind][step.number-1]
		trace, passed := run(step, fmt.Sprintf("s3test: step %d of %d, %v, %s", i+1, len(steps), step, request))
		if trace != nil {
			if difference := trace.compare(baseline); difference != "" {
				different++
				if different == 1 || !passed {
					fmt.Fprintf(log, "s3test: the requests differ between runs: in step %v, %s. A step may "+
						"therefore hit another request each time\n", step, difference)
				}
			}
			if trace.IsReached() {
				disturbed++
			} else {
				unreached++
			}
		}
		if !passed {
			return nil
		}
	}

	summary := fmt.Sprintf("s3test: %d of %d steps have passed", disturbed, len(steps))
	if skipped := len(steps) - disturbed - unreached; skipped > 0 {
		summary += fmt.Sprintf("; %d were not run", skipped)
	}
	if unreached > 0 {
		summary += fmt.Sprintf("; %d never got their request", unreached)
	}
	if different > 0 {
		summary += fmt.Sprintf("; the requests differed in %d, so some may not have been disturbed", different)
	}
	fmt.Fprintln(log, summary)
	if disturbed == 0 && unreached > 0 {
		return errors.New("s3test: no step has disturbed a request; check that the program keeps no state between " +
			"runs, such as a cache or a file")
	}
	return nil
}

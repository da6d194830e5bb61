package s3test

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Step is one run of a sweep: a fault, and the request that suffers it. The zero value is the run without a fault.
//
// Its name has the form FAULT:N. In "reset:N", "close:N" and "503:N", the response to the program's Nth successful
// write is lost with one kind of [Loss]. In "break:N", its Nth successful download ends halfway. In "refuse:N", its Nth
// request gets 503 SlowDown without being executed, and so does every repetition of that request. In "hang:N", its
// Nth request is neither executed nor answered, but a repetition is. The run without a fault is named "none".
type Step struct {
	fault  stepFault
	number int // counts from 1, among the requests that the fault fits
}

// stepFault is a kind of fault that a sweep applies.
type stepFault struct {
	name  string
	kind  requestFault
	loss  Loss // for lostResponse
	hangs bool // for slowDown: the request gets no response at all
}

// stepFaults is in the order of a sweep. The last two take as long as the client's retries and timeouts.
var stepFaults = []stepFault{
	{name: "reset", kind: lostResponse, loss: ConnectionReset},
	{name: "close", kind: lostResponse, loss: ConnectionClosed},
	{name: "503", kind: lostResponse, loss: ServiceUnavailable},
	{name: "break", kind: brokenDownload},
	{name: "refuse", kind: slowDown},
	{name: "hang", kind: slowDown, hangs: true},
}

// ParseStep returns the step that has the given name.
func ParseStep(name string) (Step, error) {
	if name == "none" {
		return Step{}, nil
	}
	fault, digits, _ := strings.Cut(name, ":")
	i := slices.IndexFunc(stepFaults, func(f stepFault) bool { return f.name == fault })
	number, err := strconv.Atoi(digits)
	if i < 0 || err != nil || number < 1 {
		return Step{}, fmt.Errorf("%q is not a step: want none, or reset:N, close:N, 503:N, break:N, refuse:N or "+
			"hang:N, where N is at least 1", name)
	}
	return Step{stepFaults[i], number}, nil
}

// String returns the name of the step.
func (s Step) String() string {
	if s == (Step{}) {
		return "none"
	}
	return fmt.Sprint(s.fault.name, ":", s.number)
}

// IsRefusal reports whether the step refuses a request for good or never answers it, so that a correct program may
// fail, or keep trying until its time is up.
func (s Step) IsRefusal() bool { return s.fault.kind == slowDown }

// Trace holds the requests that a program has sent during one step.
type Trace struct {
	step Step
	// requests holds the outlines of the requests that each kind of fault fits, in order.
	requests map[requestFault][]string
}

// IsReached reports whether the program has sent the request that the step was to disturb.
func (t *Trace) IsReached() bool { return len(t.requests[t.step.fault.kind]) >= t.step.number }

// compare describes the first difference from the run without a fault, up to the disturbed request. It returns "" if
// there is none. Later requests are expected to differ.
func (t *Trace) compare(baseline *Trace) string {
	kind := t.step.fault.kind
	got := t.requests[kind]
	for i, want := range baseline.requests[kind][:t.step.number] {
		if i == len(got) {
			return fmt.Sprintf("the program has ended without sending %s", want)
		}
		if got[i] != want {
			return fmt.Sprintf("the program has sent %s in place of %s", got[i], want)
		}
	}
	return ""
}

// listSteps returns a step for each request of the trace and each fault that fits it.
func (t *Trace) listSteps() (steps []Step) {
	for _, fault := range stepFaults {
		for i := range t.requests[fault.kind] {
			steps = append(steps, Step{fault, i + 1})
		}
	}
	return steps
}

// trial is the state of the step that a cluster is running.
type trial struct {
	Trace
	refused    string        // the description of the request that is refused for good, once it has arrived
	openWrites int           // that have arrived, and have not been answered
	unanswered *request      // that hangs, once it has arrived
	ended      chan struct{} // is closed at the end of the step
}

// takeFault notes a request that a kind of fault fits, and reports whether the step disturbs it.
func (t *trial) takeFault(kind requestFault, r *request) bool {
	t.requests[kind] = append(t.requests[kind], r.outline())
	if kind != t.step.fault.kind {
		return false
	}
	isSelected := len(t.requests[kind]) == t.step.number
	if isSelected && t.step.fault.hangs {
		t.unanswered = r
	}
	if kind != slowDown || t.step.fault.hangs {
		return isSelected
	}
	if isSelected {
		t.refused = r.describeUnsigned()
	}
	return r.describeUnsigned() == t.refused
}

// describeUnsigned identifies a request and its repetitions. It omits the parameters of a presigned URL that change if
// the client signs each attempt anew.
func (r *request) describeUnsigned() string {
	query := r.URL.Query()
	for _, name := range []string{"X-Amz-Credential", "X-Amz-Date", "X-Amz-Signature", "Expires", "Signature"} {
		query.Del(name)
	}
	unsigned := request{Request: r.Clone(r.Context())}
	unsigned.URL.RawQuery = query.Encode()
	return unsigned.describe()
}

// outline identifies a request across runs. It omits the values that the cluster or the time determine, such as upload
// IDs, ETags and signatures.
func (r *request) outline() string {
	text := r.Method + " " + r.hostBucket() + r.URL.EscapedPath()
	query := r.URL.Query()
	separator := "?"
	for _, name := range slices.Sorted(maps.Keys(query)) {
		text += separator + name
		if name == "prefix" || name == "partNumber" {
			text += "=" + query.Get(name)
		}
		separator = "&"
	}
	if byteRange := r.Header.Get("Range"); byteRange != "" {
		text += " Range " + byteRange
	}
	return text
}

// RunStep calls program, and applies the fault of a step to the requests that arrive meanwhile, apart from those of
// calm clients. It returns when the program's writes have ended too. Calls must not overlap.
//
// Most tests use [Sweep] instead. RunStep and [SweepSteps] are for a harness of your own, such as one in real time.
func (c *Cluster) RunStep(step Step, program func()) *Trace {
	t := &trial{Trace: Trace{step, map[requestFault][]string{}}, ended: make(chan struct{})}
	c.control("begin step", func() { c.sim.trial = t })
	defer c.endStep()
	program()
	return &t.Trace
}

// endStep ends the fault of the running step, if there is one. It waits for the writes that the program has abandoned,
// which could otherwise take effect in the middle of the check.
func (c *Cluster) endStep() {
	c.control("end step", func() {
		t := c.sim.trial
		c.sim.trial = nil
		if t != nil {
			close(t.ended)
		}
		for t != nil && t.openWrites > 0 {
			c.sim.sleep(time.Millisecond)
		}
	})
}

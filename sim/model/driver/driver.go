// Package driver sends generated steps to a cluster as HTTP requests, and records them in the terms of the reference
// model. It runs in the simulator and in real time; a [Cluster] supplies the difference.
//
// This package is not public API, and may change at any time.
package driver

import (
	"errors"
	"net/http"
	"slices"
	"time"

	"granary/sim/model"
	"granary/sim/model/checker"
	"granary/sim/model/generator"
)

// Cluster is the store under test, with the clock and the tasks of its clients. Only one task may run at a time: they
// take turns in Send, in Sleep, and in the function that Go returns.
type Cluster interface {
	Nodes() int
	// Send signs a request, sends it and reads the whole response.
	//
	// Errors: ErrNotSent, or any other if the node may have received the request.
	Send(Message) (Reply, error)
	// Now returns the time since the start of the run, and the date of that start.
	Now() (elapsed time.Duration, start time.Time)
	Sleep(time.Duration)
	// Go runs f in a new task, and returns a function that waits for its end.
	Go(f func()) (wait func())
}

// Region is the region that the nodes must have. In us-east-1, as in Amazon S3, the creation of a bucket that exists
// would succeed.
const Region = "sim"

// ErrNotSent reports that a node has certainly not received a request.
var ErrNotSent = errors.New("the request was not sent")

// API selects one of a node's endpoints.
type API string

// The endpoints of a node. The value is also the service name in a signature.
const (
	S3    API = "s3"
	K2V   API = "k2v"
	Admin API = "admin" // with all rights, as on the local socket
)

// Credentials are an access key. The zero value sends a request without a signature.
type Credentials struct{ ID, Secret string }

// Message is an HTTP request.
type Message struct {
	API    API
	Node   int
	Key    Credentials
	Method string
	Target string // the path and the query, escaped
	Header http.Header
	Body   []byte
	// Stall is the time for which the sender pauses before the last byte of the body. If there is no body, it
	// pauses before reading that of the response.
	Stall time.Duration
	// Wait is the time for which the server may hold the request, in addition to the client's timeout.
	Wait time.Duration
}

// Reply is an HTTP response.
type Reply struct {
	Status int
	Header http.Header
	Body   []byte
}

// Driver runs steps, and remembers what the clients have seen.
type Driver struct {
	// WebhookURL is the address of a server that records events in the history. Without one, no bucket gets a webhook.
	WebhookURL string

	cluster Cluster
	owner   Credentials
	history *checker.History

	buckets  []*bucket
	contents map[string]seed // by MD5
	// durations has the time that the latest answered step of each kind took.
	durations map[model.Kind]time.Duration
	// atRest is copied to the operations, and lastID is the invocation of the latest request that is not a step.
	atRest bool
	lastID int
}

// New returns a driver that appends to h. owner must be allowed to create buckets and to enable object lock.
func New(c Cluster, owner Credentials, h *checker.History) *Driver {
	return &Driver{
		cluster:   c,
		owner:     owner,
		history:   h,
		contents:  map[string]seed{},
		durations: map[model.Kind]time.Duration{},
	}
}

// SetUp runs the steps of generator.SetupLane, and waits until their settings have reached all nodes.
func (d *Driver) SetUp(steps []generator.Step) {
	d.runLane(steps, generator.SetupLane, func() bool { return false })
	d.cluster.Sleep(checker.SettingsDelay + time.Second)
}

// Run runs the other lanes, and returns when all requests have ended. No step starts later than limit from now.
func (d *Driver) Run(steps []generator.Step, limit time.Duration) {
	deadline := d.now() + limit
	var lanes []int
	var tasks []func()
	for _, s := range steps {
		if s.Lane != generator.SetupLane && !slices.Contains(lanes, s.Lane) {
			lanes = append(lanes, s.Lane)
			tasks = append(tasks, d.cluster.Go(func() {
				d.runLane(steps, s.Lane, func() bool { return d.now() > deadline })
			}))
		}
	}
	waitAll(tasks)
}

func (d *Driver) runLane(steps []generator.Step, lane int, stop func() bool) {
	var burst, background []func()
	var previous model.Kind
	for _, s := range steps {
		if s.Lane != lane {
			continue
		}
		if !s.Races {
			waitAll(burst)
			burst = nil
		}
		// The minimum keeps the times of consecutive requests apart.
		d.cluster.Sleep(max(s.Pause+d.durations[previous]*time.Duration(s.Progress)/100, time.Microsecond))
		previous = s.Kind
		if stop() {
			break
		}

		send := d.prepare(s)
		if send == nil {
			continue
		}
		task := d.cluster.Go(func() {
			start := d.now()
			answered := d.sendWithRetries(send, s.Node, s.Retries)
			if answered && s.Stall == 0 && s.Wait == 0 {
				d.durations[s.Kind] = d.now() - start
			}
		})
		if s.Stall > 0 || s.Wait > 0 {
			background = append(background, task)
		} else {
			burst = append(burst, task)
		}
		if s.Repeat > 0 {
			background = append(background, d.cluster.Go(func() {
				d.cluster.Sleep(s.Repeat)
				send(s.Node + 1)
			}))
		}
	}
	waitAll(append(burst, background...))
}

func waitAll(tasks []func()) {
	for _, wait := range tasks {
		wait()
	}
}

// attempt sends a request to a node, records it, and reports whether the store has answered.
type attempt func(node int) (answered bool)

// retryPause is the time between two attempts of a client.
const retryPause = 200 * time.Millisecond

func (d *Driver) sendWithRetries(send attempt, node, retries int) (answered bool) {
	for i := 0; !send(node + i); i++ {
		if i == retries {
			return false
		}
		d.cluster.Sleep(retryPause)
	}
	return true
}

// prepare fixes the versions, ETags and uploads that a step refers to, so that all of its attempts are the same. It
// returns nil if the step needs one that nobody has seen.
func (d *Driver) prepare(s generator.Step) attempt {
	b := d.bucket(s.Bucket)
	if s.Kind.ConcernsConfig() {
		r := model.Request{Kind: s.Kind, Bucket: s.Bucket, Access: s.Access}
		return func(node int) bool { return d.sendConfigRequest(s.ID, node, r) }
	}
	if checker.IsItemRequest(s.Kind) {
		return d.prepareItems(b, s)
	}
	switch s.Kind {
	case generator.DeleteObjects:
		first, second := s, s
		first.Kind = model.DeleteObject
		second.Kind = model.DeleteObject
		second.Key = s.Source
		var requests []model.Request
		for _, s := range []generator.Step{first, second} {
			s.Source = ""
			if r, ok := d.resolve(s); ok {
				requests = append(requests, r)
			}
		}
		return func(node int) bool { return d.deleteObjects(s.ID, node, requests) }
	case generator.EmptyBucket:
		return func(node int) bool { return d.emptyBucket(s.ID, node, b) }
	case generator.CreatePlace, model.SetTrash, model.RestoreFromTrash, model.EmptyTrash, model.SetNotification:
		return d.prepareAsOperator(s)
	case model.ListObjects, model.ListVersions:
		b.key(s.Key)
		return func(node int) bool {
			_, answered := d.list(s.ID, node, b, s.Kind, checker.Folder(s.Key)+"/", s.Page)
			return answered
		}
	}

	r, ok := d.resolve(s)
	if !ok {
		return nil
	}
	m := d.encode(&r)
	m.Stall = s.Stall
	if s.ID%formInterval == 0 && fitsForm(&r, m) {
		r.Form, m = true, d.asForm(&r, m)
	}
	return func(node int) bool { return d.send(s.ID, node, r, m).Outcome == checker.Answered }
}

func (d *Driver) now() time.Duration {
	elapsed, _ := d.cluster.Now()
	return elapsed
}

// begin records the call of a request.
func (d *Driver) begin(id, node int, r model.Request) *checker.Operation {
	op := &checker.Operation{
		Request:    r,
		Invocation: id,
		Node:       node % d.cluster.Nodes(),
		Call:       d.now(),
		Sent:       d.now(),
		Outcome:    checker.Unknown,
		AtRest:     d.atRest,
	}
	d.history.Ops = append(d.history.Ops, op)
	d.history.Revision++
	return op
}

// end records the result of a request.
func (d *Driver) end(op *checker.Operation, outcome checker.Outcome, response model.Response) {
	op.Return = d.now()
	op.Outcome = outcome
	op.Response = response
	d.history.Revision++
}

// earlyResponseDelay is the time after which a slow copy or completion sends the status 200. Its response then lacks
// the version ID. Source: docs/how-to/versioning.md.
const earlyResponseDelay = 12 * time.Second

// send sends one request of the model, and records it.
func (d *Driver) send(id, node int, r model.Request, m Message) *checker.Operation {
	op := d.begin(id, node, r)
	if len(m.Body) > 0 {
		op.Sent += m.Stall
	}
	reply, outcome, code := d.exchange(id, node, m)
	response := model.Response{Error: code}
	switch {
	case outcome == checker.Answered && code == "" && d.now()-op.Sent >= earlyResponseDelay &&
		r.Kind.Steps() > 1 && reply.Header.Get("x-amz-version-id") == "":
		outcome, response.Error = checker.Unknown, checker.EarlyResponse
	case outcome == checker.Answered:
		response = d.decode(&r, reply, code)
	case r.Kind == model.MoveObject && reply.Status != 0:
		outcome = checker.Unknown // its first step may have succeeded
	}
	d.end(op, outcome, response)
	d.learn(op)
	return op
}

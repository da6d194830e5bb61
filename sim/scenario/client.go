package scenario

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"granary/core/s3/auth"
	"granary/core/store/identity"
	"granary/sim/check"
	"granary/sim/internal/workload"
	"granary/sim/internal/workload/items"
	"granary/sim/wire"
	"granary/sim/world"
)

// The steps operate on the main key. The setup leaves a tombstone under the other one. The further keys follow.
const (
	mainKey = iota
	otherKey
)

// keys returns the main key and the further ones.
func (s Setup) keys() []int {
	keys := []int{mainKey}
	for i := range s.MoreKeys {
		keys = append(keys, otherKey+1+i)
	}
	return keys
}

// objectKey returns the name of a key, which has the prefix of the keys whose ETags package workload remembers.
func objectKey(key int) string {
	switch key {
	case mainKey:
		return "if/key"
	case otherKey:
		return "if/other"
	}
	return fmt.Sprint("if/key", key)
}

// client sends the requests of one Subject and checks their history. Its methods run in tasks outside the cluster.
type client interface {
	// send sends a request for a key through a node, and waits for its outcome.
	send(request string, node, key int)
	// adapt replaces a conditional write whose condition is probably false by one whose condition is probably true.
	adapt(request string, key int) string
	// failedSince describes the first operation that did not succeed, starting at an index of the history. It returns
	// "" if there is none.
	failedSince(index int) string
	// checkEvents compares the events that the webhook has received so far with the bucket and the history.
	checkEvents() ([]check.Violation, error)
	// verify reads the keys of a cluster that has recovered, requires a conditional write to succeed, and checks the
	// history.
	verify() ([]check.Violation, error)
	describeHistory() []string
}

func (r *run) newClient(key identity.Key) client {
	id := auth.KeyID(key.ID)
	secret := auth.Secret(key.Secret)
	link := wire.Link{Delay: time.Millisecond}
	if r.Subject == Item {
		c := &itemClient{run: r}
		c.session = items.StartSession(items.Config{
			Sched:   r.w.Sched,
			Env:     r.w.Env,
			Serve:   r.w.ServeK2V,
			Nodes:   len(r.w.Machines),
			Bucket:  bucketName,
			Region:  world.Region,
			Key:     id,
			Secret:  secret,
			Link:    link,
			History: &c.history,
		}, otherKey+1+r.MoreKeys)
		return c
	}

	s3 := s3Client{
		run: r,
		config: workload.Config{
			Sched:   r.w.Sched,
			Env:     r.w.Env,
			Serve:   r.w.ServeS3,
			Nodes:   len(r.w.Machines),
			Bucket:  bucketName,
			Level:   r.level(),
			Region:  world.Region,
			Key:     id,
			Secret:  secret,
			Link:    link,
			History: &check.History{},
		},
	}
	if r.listsVersions() {
		c := &versionClient{s3Client: s3}
		c.execute = workload.NewVersionSession(s3.config, &c.history)
		return c
	}
	s3.execute = workload.NewSession(s3.config)
	return &objectClient{s3Client: s3, history: s3.config.History}
}

// requireSuccess returns a violation if an operation has failed since an index of the client's history.
func requireSuccess(c client, index int) []check.Violation {
	if failed := c.failedSince(index); failed != "" {
		return []check.Violation{{Kind: check.FailedAfterHealing, Op: -1, By: -1, Text: failed}}
	}
	return nil
}

// s3Client has the parts that the clients of objects and versions share.
type s3Client struct {
	run     *run
	config  workload.Config
	execute func(workload.Op)
	lastID  uint64
}

// sendOp completes an operation and executes it.
func (c *s3Client) sendOp(op workload.Op, key int) {
	c.lastID++
	op.ID = c.lastID
	op.Client = int(c.lastID)
	op.Key = objectKey(key)
	op.Size = 16
	op.Signed = "hash"
	op.Max = 1000
	c.execute(op)
}

// checkMirror checks the events against a listing of the bucket and the versions in h. undelivered returns the
// acknowledged writes that have no event, and uncertain has the keys with a write of unknown outcome.
func (c *s3Client) checkMirror(h *check.VersionHistory, uncertain map[string]bool,
	undelivered func(*check.BucketContents, []check.NotificationEvent) []check.Violation) ([]check.Violation, error) {
	contents, err := workload.NewBucketInspector(c.config).Contents()
	if err != nil {
		return nil, err
	}
	contents.Versioned = c.run.Subject != Object
	events := c.run.events[bucketName]
	wrong := append(check.EventsReproduceBucket(contents, events), check.PhantomVersions(contents, events, h)...)
	wrong = c.run.exemptLostWrites(uncertain, wrong)
	if n := c.config.Sched.Counter("notifications_dropped_total"); n > 0 {
		wrong = append(wrong, contents.NewViolation(check.Undelivered, "", "the nodes have dropped %v events", n))
	}
	return slices.Concat(wrong, check.DuplicateVersions(contents), undelivered(contents, events)), nil
}

// conditionsBudget limits the search for a linearization of one key's history, in steps. Only a load can exhaust it.
const conditionsBudget = 50_000

// objectClient is the client of the subjects Object and Versioned.
type objectClient struct {
	s3Client
	history *check.History
}

func (c *objectClient) send(request string, node, key int) {
	kind := workload.Kind(request) // the requests have the names of their kinds
	if request == inspect {
		kind = workload.List
	}
	c.sendOp(workload.Op{Kind: kind, Node: node}, key)
}

func (c *objectClient) adapt(request string, key int) string {
	name, absent := objectKey(key), true
	for _, op := range slices.Backward(c.history.Ops) {
		if op.Key == name && op.Outcome == check.OK {
			absent = op.Kind == check.Delete || op.Absent
			break
		}
	}
	switch {
	case absent && (request == replace || request == remove):
		return create
	case !absent && request == create:
		return replace
	}
	return request
}

func (c *objectClient) failedSince(index int) string {
	for _, op := range c.history.Ops[index:] {
		if op.Outcome != check.OK {
			return op.String()
		}
	}
	return ""
}

func (c *objectClient) checkEvents() ([]check.Violation, error) {
	return c.checkMirror(&check.VersionHistory{}, c.history.UncertainKeys(),
		func(contents *check.BucketContents, events []check.NotificationEvent) []check.Violation {
			return check.EventsDelivered(contents, events, c.writesWithEvents())
		})
}

// writesWithEvents returns the history without the writes for which the guide promises no event: the conditional
// writes in an unversioned bucket that a plain write may have overwritten.
func (c *objectClient) writesWithEvents() *check.History {
	ops := slices.Clone(c.history.Ops)
	for i, op := range ops {
		overwrites := func(w check.Op) bool {
			return w.Key == op.Key && isPlainWrite(w) && w.Outcome != check.Failed &&
				(w.Outcome == check.Unknown || w.Return > op.Call)
		}
		if c.run.Subject == Object && op.Condition != "" && slices.ContainsFunc(c.history.Ops, overwrites) {
			ops[i].Outcome = check.Unknown
		}
	}
	return &check.History{Ops: ops}
}

func isPlainWrite(op check.Op) bool {
	return (op.Kind == check.Put || op.Kind == check.Delete) && op.Condition == ""
}

// checkDefiniteOutcomes checks that conditional writes learn their outcome unless a fault or a plain write intervenes.
func (c *objectClient) checkDefiniteOutcomes() (all []check.Violation) {
	if c.run.hasFaults() || slices.ContainsFunc(c.history.Ops, isPlainWrite) {
		return nil
	}
	for i, op := range c.history.Ops {
		if op.Outcome == check.Unknown {
			all = append(all, check.Violation{
				Kind: check.NeedlessUnknown,
				Key:  op.Key,
				Op:   i,
				By:   -1,
				Text: op.String(),
			})
		}
	}
	return all
}

func (c *objectClient) verify() ([]check.Violation, error) {
	h, first := c.history, len(c.history.Ops)
	since, _ := workload.ReadBackAll(c.config)
	durable := check.Durable(h, since)
	c.sendOp(workload.Op{Kind: workload.Get, Node: 1, Level: check.Monotonic}, mainKey)
	if h.Ops[len(h.Ops)-1].Absent {
		c.send(create, 0, mainKey)
	} else {
		c.send(replace, 0, mainKey)
	}
	c.send(get, 1, mainKey)

	verdict, crossErr := check.CrossCheck(h, 0)
	monotonic, _, monotonicErr := check.MonotonicReads(h, 0)
	checkConditions := check.MixedWrites
	if c.run.ReadAfterWrite {
		checkConditions = check.ConditionalWrites
	}
	conditional, _ := checkConditions(h, conditionsBudget)
	return slices.Concat(verdict.Violations, monotonic, conditional, durable, c.checkDefiniteOutcomes(),
		requireSuccess(c, first)), errors.Join(crossErr, monotonicErr)
}

func (c *objectClient) describeHistory() (lines []string) {
	for _, key := range c.run.keys() {
		lines = append(lines, c.history.FormatKeyOps(objectKey(key))...)
	}
	return lines
}

// versionClient is the client of the subjects Version and Locked.
type versionClient struct {
	s3Client
	history check.VersionHistory
}

func (c *versionClient) send(request string, node, key int) {
	op := workload.Op{Kind: workload.Kind(request), Node: node}
	switch request {
	case remove:
		op.Kind = workload.RemoveNewest
	case get:
		op.Kind = workload.List
	case inspect:
		op.Kind = workload.CompareVersion
	case put, create:
		if c.run.Subject == Locked && key != otherKey {
			op.Retain = retentionPeriod
		}
	}
	c.sendOp(op, key)
}

// adapt changes nothing, because whether a key has a current version depends on all its earlier ones.
func (c *versionClient) adapt(request string, _ int) string { return request }

func (c *versionClient) failedSince(index int) string {
	for _, op := range c.history.Ops[index:] {
		if op.Outcome != check.OK {
			return fmt.Sprintf("%+v", op)
		}
	}
	return ""
}

func (c *versionClient) checkEvents() ([]check.Violation, error) {
	return c.checkMirror(&c.history, c.history.UncertainKeys(),
		func(contents *check.BucketContents, events []check.NotificationEvent) []check.Violation {
			return check.VersionEventsDelivered(contents, events, &c.history)
		})
}

func (c *versionClient) verify() ([]check.Violation, error) {
	first := len(c.history.Ops)
	c.sendOp(workload.Op{Kind: workload.Put}, mainKey) // without a retention
	c.send(remove, 1, mainKey)
	since := workload.ReadBackVersions(c.config, &c.history)
	return slices.Concat(check.VersionLifetimes(&c.history, since), check.ObjectLocksHold(&c.history, 0),
		requireSuccess(c, first)), nil
}

func (c *versionClient) describeHistory() (lines []string) {
	for _, op := range c.history.Ops {
		lines = append(lines, fmt.Sprintf("%+v", op))
	}
	return lines
}

// itemClient is the client of the subject Item.
type itemClient struct {
	run     *run
	session *items.Session
	history check.ItemHistory
	values  int
}

func (c *itemClient) send(request string, node, key int) {
	if request == get {
		c.session.Read(node, key)
		return
	}
	w := items.Write{Blind: request == create, Conditional: request != put && request != del}
	if request != del && request != remove {
		c.values++
		w.Value = fmt.Sprint("v", c.values)
	}
	c.session.Write(node, key, w)
}

// adapt relies on a replacement being a creation while there is no token.
func (c *itemClient) adapt(request string, _ int) string {
	if request == create {
		return replace
	}
	return request
}

func (c *itemClient) failedSince(index int) string {
	for _, op := range c.history.Ops[index:] {
		if op.Outcome != check.OK {
			return op.String()
		}
	}
	return ""
}

func (c *itemClient) checkEvents() ([]check.Violation, error) { return nil, nil } // items have none

func (c *itemClient) verify() ([]check.Violation, error) {
	first := len(c.history.Ops)
	c.send(get, 1, mainKey)
	c.send(replace, 0, mainKey)
	index, err := c.session.Verify()
	return slices.Concat(c.checkHistory(first), index, requireSuccess(c, first)), err
}

// checkHistory checks the operations on the items. Those from the index healed on follow the recovery.
//
// Noise makes granary retry plain writes. A second copy of a value can then outlive the write that supersedes it, until
// the replicas meet; see the known limits in core/store/k2v/DESIGN.md.
func (c *itemClient) checkHistory(healed int) []check.Violation {
	all := check.K2VItems(&c.history)
	if !c.run.noise.struck {
		return all
	}

	late := check.ItemHistory{Ops: slices.Clone(c.history.Ops)}
	for i, op := range late.Ops[:healed] {
		if !op.Write {
			late.Ops[i].Outcome = check.Failed
		}
	}
	superseded := func(v check.Violation) bool { return v.Kind == check.ItemSuperseded }
	others := func(v check.Violation) bool { return !superseded(v) }
	return append(slices.DeleteFunc(all, superseded), slices.DeleteFunc(check.K2VItems(&late), others)...)
}

func (c *itemClient) describeHistory() (lines []string) {
	for _, op := range c.history.Ops {
		lines = append(lines, op.String())
	}
	return lines
}

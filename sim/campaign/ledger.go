package campaign

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"time"

	"granary/core/s3/lifecycle"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/sim/check"
	"granary/sim/machine"
	"granary/sim/outside"
)

const (
	// ledgerTopic is the topic whose plans follow a bucket and its replica with a check.Ledger, and ledgerStream is its
	// random stream.
	ledgerTopic  = "ledger"
	ledgerStream = 66
	// ledgerDay is the length of a lifecycle day, except for places, whose trash must outlast the run.
	ledgerDay = lifecycle.DayLength(40 * time.Second)
	// agreementLimit is the time within which a replica must catch up. A rename can take two retries at the longest
	// backoff, one for the copy and one for the deletion.
	agreementLimit = 25 * time.Minute
)

// ledgerKeys are the object keys of the ledger topic. The lifecycle rule covers the first.
var ledgerKeys = []string{"a", "b", "c", "d"}

// ledgerRareStates lists the rare states that the fixed seeds of the ledger topic must reach.
var ledgerRareStates = []string{"a restore left the last copy at the replica", "a rename waited for its copy",
	"an imported version was deleted", "a restore revived a lifecycle rule", "a rule expired a content",
	"an import left a last copy at the replica"}

// Ledger describes the bucket and the replica of a plan of the ledger topic.
type Ledger struct {
	Place     bool `json:"place,omitempty"`     // the source is a place with a trash
	Versioned bool `json:"versioned,omitempty"` // the source is versioned from the start
	Deletions bool `json:"deletions,omitempty"`
	Items     bool `json:"items,omitempty"` // K2V items are replicated
	// The remaining fields are as in outside.Replica.
	ReplicaVersioned bool `json:"replicaversioned,omitempty"`
	SetsDates        bool `json:"setsdates,omitempty"`
	OpaqueETags      bool `json:"opaqueetags,omitempty"`
}

// LedgerStep is one step of a plan of the ledger topic. A step that does not apply to the current state does nothing.
type LedgerStep struct {
	Pause time.Duration `json:"pause,omitempty"` // before the step
	Kind  string        `json:"kind"`            // see ledgerActions
	Key   string        `json:"key,omitempty"`
	To    string        `json:"to,omitempty"`
	// N selects a version, a node or a variant, and For is the duration of a fault or of the operator's hesitation.
	N   int           `json:"n,omitempty"`
	For time.Duration `json:"for,omitempty"`
}

// ledgerAction is a kind of LedgerStep, with its relative frequency.
type ledgerAction struct {
	kind   string
	weight int
	run    func(*ledgerRun, LedgerStep) error
}

var ledgerActions = []ledgerAction{
	{"put", 20, (*ledgerRun).putObject},
	{"delete", 5, (*ledgerRun).deleteObject},
	{"delete-version", 9, (*ledgerRun).deleteVersion},
	{"rename", 14, (*ledgerRun).renameObject},
	{"copy", 5, (*ledgerRun).copyVersion},
	{"put-item", 5, (*ledgerRun).putItem},
	{"delete-item", 2, (*ledgerRun).deleteItem},
	{"versioning", 3, (*ledgerRun).changeVersioning},
	{"rule", 4, (*ledgerRun).toggleRule},
	{"snapshot", 3, (*ledgerRun).takeSnapshot},
	{"restore", 3, (*ledgerRun).restoreSnapshot},
	{"disaster", 2, (*ledgerRun).recoverFromDisaster},
	{"crash", 2, (*ledgerRun).crashNode},
	{"compare", 1, (*ledgerRun).setDestination},
	{"agree", 3, (*ledgerRun).awaitAgreement},
	{"outage", 2, (*ledgerRun).disturbReplica},
	{"flaky", 2, (*ledgerRun).disturbReplica},
	{"slow", 3, (*ledgerRun).disturbReplica},
	{"refuse", 3, (*ledgerRun).disturbReplica},
}

// drawLedger fills in a plan of the ledger topic. Most have a single node, which loses writes in a restore.
func (p *Plan) drawLedger(stream func(uint64) *rand.Rand) {
	c, r := &p.Config, stream(ledgerStream)
	c.drawNodes(stream(1), false)
	c.Replicas = pick(r, []int{1, 1, 1, 1, 1, 1, 1, 1, 1, 3})
	c.Zones = min(c.Zones, c.Replicas)
	c.Nodes, c.Gateways = nodeNames(c.Replicas, c.Zones), nil
	c.drawSimulatorSettings(stream(2))
	c.drawTiming(r)
	c.NoSync = false
	c.PauseAntiEntropy = false
	c.TinyLimits = r.IntN(3) == 0
	c.Ledger = Ledger{
		Place:            r.IntN(3) == 0,
		Versioned:        r.IntN(2) == 0,
		Deletions:        r.IntN(5) > 0,
		Items:            r.IntN(2) == 0,
		ReplicaVersioned: r.IntN(3) > 0,
		SetsDates:        r.IntN(2) == 0,
		OpaqueETags:      r.IntN(5) == 0,
	}

	// Each plan omits some kinds of step, so that the others interact more often.
	var kinds []string
	for _, a := range ledgerActions {
		if a.kind == "put" || r.IntN(5) > 0 {
			kinds = append(kinds, slices.Repeat([]string{a.kind}, a.weight)...)
		}
	}
	keys := ledgerKeys[:2+r.IntN(len(ledgerKeys)-1)]
	for range 40 + r.IntN(40) {
		pause := pick(r, []time.Duration{time.Millisecond, 2 * time.Second, 8 * time.Second, 40 * time.Second})
		p.LedgerSteps = append(p.LedgerSteps, LedgerStep{
			Kind:  pick(r, kinds),
			Key:   pick(r, keys),
			To:    pick(r, keys),
			Pause: time.Duration(r.Int64N(int64(pause))).Round(time.Millisecond),
			N:     r.IntN(12),
			For:   time.Duration(5+r.IntN(120)) * time.Second,
		})
	}
}

// ledgerRun is the state of a plan of the ledger topic. Its methods run the simulation, so no task may call them.
type ledgerRun struct {
	*simulation
	Ledger
	ledger  check.Ledger
	replica outside.Replica
	// faults holds the latest fault of each kind at the replica, and faultEnds the time at which it ends.
	faults    map[string]LedgerStep
	faultEnds map[string]time.Duration
	random    *rand.Rand

	generation int // counts the disasters, each of which replaces the source with a new bucket
	source     sourceState
	snapshot   *machine.Backup
	// hasRule is set while the operator wants the lifecycle rule. It may still act until ruleEnd.
	hasRule bool
	ruleEnd time.Duration

	contents  map[string]string     // by ETag
	wereNull  map[string][]string   // by key, the contents that have been its null version
	unaligned map[namedContent]bool // see alignsVersions
	// unsent holds the key to which each content was first written, until the replica has received it under that key.
	unsent map[string]string
	// copyTargets holds the keys to which content has been copied since both sides last agreed.
	copyTargets map[string]bool
}

// namedContent is a content under one key.
type namedContent struct{ key, content string }

// runLedger runs a plan of the ledger topic.
func (sim *simulation) runLedger() error {
	l := sim.plan.Config.Ledger
	lr := &ledgerRun{
		simulation:  sim,
		Ledger:      l,
		random:      sim.w.Sched.Rand("replica"),
		faults:      map[string]LedgerStep{},
		faultEnds:   map[string]time.Duration{},
		contents:    map[string]string{},
		wereNull:    map[string][]string{},
		unaligned:   map[namedContent]bool{},
		unsent:      map[string]string{},
		copyTargets: map[string]bool{},
	}
	lr.replica = outside.Replica{
		Versioned:   l.ReplicaVersioned,
		SetsDates:   l.SetsDates,
		OpaqueETags: l.OpaqueETags,
		Now:         sim.w.Env.Wall,
		OnRemove:    lr.checkRemoval,
	}
	sim.w.Outside[destinationHost] = http.HandlerFunc(lr.serveReplica)
	if err := errors.Join(lr.createSource(), lr.setDestination(LedgerStep{})); err != nil {
		return fmt.Errorf("set up the source: %w", err)
	}

	for i, step := range append(slices.Clone(sim.plan.LedgerSteps), LedgerStep{Kind: "agree"}) {
		err := lr.runStep(step)
		sim.Violations = append(sim.Violations, lr.ledger.Violations...)
		for n := range sim.Violations {
			sim.Violations[n].Op = i
		}
		if err != nil {
			return fmt.Errorf("%s: %w", step.Kind, err)
		} else if len(sim.Violations) > 0 {
			break
		}
	}
	return nil
}

func (lr *ledgerRun) runStep(step LedgerStep) error {
	i := slices.IndexFunc(ledgerActions, func(a ledgerAction) bool { return a.kind == step.Kind })
	if i < 0 {
		return errors.New("there is no such kind of step")
	}
	if err := lr.wait(step.Pause); err != nil {
		return err
	}
	lr.Ops++
	lr.w.Env.Info("ledger step", "step", step)
	if err := ledgerActions[i].run(lr, step); err != nil {
		return err
	}
	return lr.observeSource()
}

// wait lets time pass, and then observes the source.
func (lr *ledgerRun) wait(d time.Duration) error {
	if err := lr.w.Sched.Run(d); err != nil {
		return err
	}
	return lr.observeSource()
}

func (lr *ledgerRun) sourceName() string { return fmt.Sprint("source-", lr.generation) }

// createSource creates the bucket of the current generation, and the key of its client.
func (lr *ledgerRun) createSource() error {
	name := lr.sourceName()
	err := lr.w.Do(phaseTimeout, func(ctx context.Context) error {
		return lr.onStore(ctx, 0, func(ctx context.Context, s *bucket.Store) (err error) {
			lr.key, err = s.Identities().PutKey(ctx, identity.Key{Name: name, CreateBuckets: true, SetDates: true})
			if err != nil {
				return err
			}
			if !lr.Place {
				_, err = s.Create(ctx, name, lr.key.ID)
				return err
			}

			user, err := s.Identities().CreateIdentity(ctx, identity.Key{ID: identity.KindUser.ID(name)})
			if err != nil {
				return err
			}
			if _, err := s.CreatePlace(ctx, name, user.ID, 1<<30); err != nil {
				return err
			}
			_, err = s.ChangeGrant(ctx, name, lr.key.ID, func(g *bucket.Grant) { g.Read, g.Write = true, true })
			return err
		})
	})
	if err == nil && lr.Versioned && !lr.Place {
		err = lr.w.SetVersioning(name, bucket.Versioned)
	}
	return errors.Join(err, lr.awaitSettings())
}

// awaitSettings waits until all nodes use a bucket's new settings.
func (lr *ledgerRun) awaitSettings() error {
	if len(lr.w.Machines) == 1 {
		return nil
	}
	return lr.w.Sched.Run(propagationTime)
}

// disturbReplica begins a fault of the replica.
func (lr *ledgerRun) disturbReplica(step LedgerStep) error {
	lr.faults[step.Kind], lr.faultEnds[step.Kind] = step, lr.w.Sched.Now()+step.For
	return nil
}

// serveReplica passes a request to the replica, subject to its faults.
func (lr *ledgerRun) serveReplica(w http.ResponseWriter, r *http.Request) {
	has := func(fault string) bool { return lr.w.Sched.Now() < lr.faultEnds[fault] }
	isUpload := r.Method == http.MethodPut
	if has("slow") && isUpload && lr.w.Env.Sleep(r.Context(), time.Duration(2+lr.faults["slow"].N)*time.Second) != nil {
		panic(http.ErrAbortHandler)
	}

	isFromLostSource := !strings.Contains(r.Header.Get("Authorization"), "="+lr.sourceName()+"/")
	switch {
	case has("outage"), has("flaky") && lr.random.IntN(6) == 0:
		w.WriteHeader(http.StatusServiceUnavailable)
	case isFromLostSource, has("refuse") && isUpload && strings.HasSuffix(r.URL.Path, "/"+lr.faults["refuse"].Key):
		w.WriteHeader(http.StatusForbidden)
	default:
		lr.replica.ServeHTTP(w, r)
		for _, v := range lr.replica.Versions {
			if lr.unsent[v.Content] == v.Key {
				delete(lr.unsent, v.Content)
			}
		}
		lr.w.Env.Debug("request to the replica", "method", r.Method, "url", r.URL.RequestURI())
		if has("flaky") && lr.random.IntN(6) == 0 {
			panic(http.ErrAbortHandler)
		}
	}
}

// checkRemoval is called whenever the replica destroys content.
func (lr *ledgerRun) checkRemoval(v outside.Version, replaced bool) {
	_, isClientContent := lr.contents[etagOf(v.Content)] // rather than a probe
	if !isClientContent || lr.replicaHas(v.Content) {
		return
	}

	// A copy may overtake the upload of its original. Deleting that copy again is no rename, and need not wait.
	key, neverArrived := lr.unsent[v.Content]
	if neverArrived && slices.ContainsFunc(lr.source.history(key), func(o sourceVersion) bool {
		return o.content == v.Content
	}) {
		lr.ledger.ExcuseReplica(v.Content)
	}
	lr.ledger.RemoveFromReplica(v.Key, v.Content, replaced && lr.copyTargets[v.Key])
}

func (lr *ledgerRun) replicaHas(content string) bool {
	return slices.ContainsFunc(lr.replica.Versions, func(v outside.Version) bool { return v.Content == content })
}

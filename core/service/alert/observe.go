package alert

import (
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"granary/core/lib/crdt"
	"granary/core/lib/hlc"
	"granary/core/rt"
	"granary/core/service/health"
	"granary/core/service/warning"
)

const (
	// holdDown is how long a warning must be present or absent before that is recorded. It must exceed the time
	// for which a starting node withholds warnings about its peers, or a restart would clear them.
	holdDown = 30 * time.Second
	// restartHoldDown replaces holdDown for raising a warning that follows every ordinary restart.
	restartHoldDown = 15 * time.Minute
	// A warning that comes back within flapWindow must be absent twice as long as before to clear, up to
	// flapsMax doublings.
	flapWindow = time.Hour
	flapsMax   = 6
	// surveyInterval is how often the warnings about a quiet cluster are collected, which costs a round trip to
	// every node.
	surveyInterval = time.Minute
	// handOverTime is how long a node keeps collecting them after it was last the first member. Without it, a
	// first member that restarts over and over would keep every hold-down from expiring.
	handOverTime = 2 * time.Minute
	// observeTimeout limits the time for collecting warnings.
	observeTimeout = 10 * time.Second
)

// observer is the state of the worker's task. Its times are on the Env.Now clock.
type observer struct {
	*Worker
	members []rt.NodeID
	peers   []peer
	rank    int // number of reachable members with a lower ID
	// The warnings about the cluster are collected until surveyUntil: at nextSurvey, and on every tick until
	// unsettledUntil or during a hold-down.
	surveyUntil, nextSurvey, unsettledUntil time.Duration
	// local and cluster track the hold-down of this node's warnings and of those about the cluster.
	local, cluster differences
}

// differences holds the warnings whose observed state differs from the ledger.
type differences map[crdt.StringKey]difference

// difference is a running hold-down.
type difference struct {
	from  hlc.Stamp     // the change that the observation contradicts; 0 for a new warning
	since time.Duration // on the Env.Now clock
}

// observe compares the warnings for which this node is responsible with the ledger.
func (o *observer) observe(ctx context.Context) {
	ctx, cancel := o.Env.WithTimeout(ctx, observeTimeout)
	defer cancel()
	self := o.Env.Self().String()
	list, err := o.LocalWarnings(ctx)
	o.reconcile(&o.local, list, err, func(w health.Warning) bool { return w.Node == self }, true)

	// The warnings of a removed node are absent from the status, so they are cleared here.
	aboutCluster := func(w health.Warning) bool {
		return w.Node == "" || !slices.ContainsFunc(o.members, func(id rt.NodeID) bool { return id.String() == w.Node })
	}
	switch now := o.Env.Now(); {
	case now >= o.surveyUntil:
		o.cluster = nil
	case now >= o.nextSurvey || now < o.unsettledUntil || len(o.cluster) > 0:
		o.nextSurvey = now + surveyInterval
		list, err = o.StatusWarnings(ctx)
		o.reconcile(&o.cluster, list, err, aboutCluster, o.rank == 0)
	}
}

// reconcile tracks the differences between a list of warnings and the ledger, for the warnings in scope. If
// mayRecord is set, it records those that have outlasted their hold-down. If incomplete is not nil, no warning
// clears.
func (o *observer) reconcile(tracked *differences, list health.Warnings, incomplete error,
	inScope func(health.Warning) bool, mayRecord bool) {
	if incomplete != nil {
		o.Env.Debug("the warnings for alerts are incomplete", "err", incomplete)
	}
	now, known := o.Env.Now(), o.currentLedger()
	differing := map[crdt.StringKey]health.Warning{}
	for key, r := range known.All() {
		if c := r.Change.Value; c.Active && inScope(c.Warning) && incomplete == nil {
			differing[key] = c.Warning
		}
	}

	for _, w := range list {
		if w.Acknowledged { // its alert ends, so that there is a new one if the warning returns
			continue
		}
		key := crdt.StringKey(strings.ToValidUTF8(w.Key(), "?")) // the encoding accepts only UTF-8
		if r, _ := known.Get(key); r.Change.Value.Active {
			delete(differing, key)
		} else if inScope(w) && !isCovered(w, list, inScope) {
			differing[key] = w
		}
	}

	// A difference must last for the whole hold-down. Its timer starts again if it vanished in between, or if
	// the ledger's entry has changed.
	before := *tracked
	*tracked = differences{}
	for _, key := range slices.Sorted(maps.Keys(differing)) {
		r, _ := known.Get(key)
		d, ok := before[key]
		if !ok || d.from != r.Change.Stamp {
			d = difference{from: r.Change.Stamp, since: now}
			if !r.Change.Value.Active {
				d.since += raiseHoldDown(differing[key]) - holdDown
			}
		}
		if mayRecord && now-d.since >= r.Change.Value.holdDown() {
			o.recordChange(key, r.Change, differing[key])
		} else {
			(*tracked)[key] = d
		}
	}
}

// isCovered reports whether a warning is a symptom that needs no alert besides the one about its cause. A critical
// symptom of another kind does, because it may appear long after its cause. So does one whose cause another node would
// have to report, because that node may be unable to.
func isCovered(w health.Warning, list health.Warnings, inScope func(health.Warning) bool) bool {
	if w.PartOf == "" || w.Spec().AlertsAsSymptom {
		return false
	}
	return w.Severity == warning.Note || slices.ContainsFunc(list, func(main health.Warning) bool {
		isEscalation := w.Severity == warning.Critical && w.Kind != main.Kind
		return main.Key() == w.PartOf && inScope(main) && !isEscalation
	})
}

// raiseHoldDown returns how long a new warning must last before it is recorded.
func raiseHoldDown(w health.Warning) time.Duration {
	switch w.Spec().AlertTiming {
	case warning.AlertAtOnce:
		return tickInterval / 2 // one more tick suffices
	case warning.AlertAfterRestart:
		return restartHoldDown
	}
	return holdDown
}

// holdDown returns how long the opposite state must last before it is recorded.
func (c change) holdDown() time.Duration {
	if c.Active {
		return holdDown << min(c.Flaps, flapsMax)
	}
	return holdDown
}

// recordChange clears a warning that was active after its last change, and raises any other.
func (o *observer) recordChange(key crdt.StringKey, last crdt.LWW[change], w health.Warning) {
	next := crdt.LWW[change]{Stamp: o.stampAfter(last.Stamp), Value: last.Value}
	if last.Value.Active {
		next.Value.Active = false
		o.Env.Info("a warning has cleared", "kind", w.Kind, "text", w.Text)
	} else {
		// The ledger has only the fields that all versions store and exchange.
		w = health.Warning{
			Kind:    w.Kind,
			Node:    w.Node,
			Subject: strings.ToValidUTF8(w.Subject, "?"),
			Text:    strings.ToValidUTF8(shortenText(w), "?"),
		}
		next.Value = change{Warning: w, Active: true, Observer: o.NodeName, Raised: next.Stamp}
		if last.Stamp != 0 && next.Stamp.Sub(last.Stamp) < flapWindow {
			next.Value.Flaps = min(last.Value.Flaps, flapsMax-1) + 1
		}
		o.Env.Warn("a warning has appeared", "kind", w.Kind, "text", w.Text)
	}

	o.lock.Lock()
	defer o.lock.Unlock()
	o.mergeLocked(ledger{}.JoinKey(key, record{Change: next}))
	o.unpublished = true
}

// contradicts reports whether this node is about to reverse a record's latest change. Such a change is stale: it
// was typically made while its observer was cut off. A flapping warning is exempt, since it is slow to clear.
func (o *observer) contradicts(key crdt.StringKey, r record) bool {
	_, local := o.local[key]
	_, cluster := o.cluster[key]
	return (local || cluster) && r.Change.Value.holdDown() == holdDown
}

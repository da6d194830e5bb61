package campaign

import (
	"testing"

	"granary/core/store/bucket"
	"granary/sim/check"
	"granary/sim/fault"
	"granary/sim/world"
)

// An event for a version that does not exist is excused only by a layout change, and only if that very put was
// unacknowledged and has left no version.
func TestEventOfDroppedPut(t *testing.T) {
	plan := &Plan{Config: Config{Zones: 1, Nodes: []string{"a1"}, Replicas: 1, Webhook: true}}
	options, err := plan.worldOptions(Options{})
	if err != nil {
		t.Fatal(err)
	}
	w, err := world.New(options)
	if err != nil {
		t.Fatal(err)
	}
	defer w.Close()

	for _, test := range []struct {
		name             string
		fault            fault.Kind
		outcome          check.Outcome
		retried, excused bool
	}{
		{name: "dropped", fault: fault.LayoutChange, outcome: check.Unknown, excused: true},
		{name: "same layout", fault: fault.Crash, outcome: check.Unknown},
		{name: "acknowledged", fault: fault.LayoutChange, outcome: check.OK},
		{name: "failed", fault: fault.LayoutChange, outcome: check.Failed},
		{name: "retried without a retraction", fault: fault.LayoutChange, outcome: check.Unknown, retried: true},
	} {
		plan.Faults = []fault.Event{{Kind: test.fault}}
		history := &check.History{Ops: []check.Op{
			{Kind: check.Put, Key: "k", ETag: "e", Outcome: test.outcome},
			{Kind: check.Put, Key: "k", ETag: "another put", Outcome: check.Unknown},
		}}
		contents := &check.BucketContents{Bucket: bucketName, Versioned: true}
		events := []check.NotificationEvent{{Name: bucket.EventPut, Key: "k", Version: "1", ETag: "e", Sequencer: "1"}}
		if test.retried {
			contents.Versions = []check.ListedVersion{{Key: "k", Version: "2", ETag: "e", Latest: true}}
			events = append(events,
				check.NotificationEvent{Name: bucket.EventPut, Key: "k", Version: "2", ETag: "e", Sequencer: "2"})
		}

		sim := &simulation{Result: &Result{History: history}, w: w, plan: plan}
		violations := sim.checkEvents(&flakyWebhook{events: check.EventLog{bucketName: events}}, contents)
		if (len(violations) == 0) != test.excused {
			t.Errorf("%s: got violations %v", test.name, violations)
		}
	}
}

// A listed put may lack its event only if it was never acknowledged.
func TestUnreportedPut(t *testing.T) {
	contents := &check.BucketContents{Versions: []check.ListedVersion{{Key: "k", ETag: "e", Latest: true}}}
	for _, outcome := range []check.Outcome{check.Unknown, check.OK, check.Failed} {
		h := &check.History{Ops: []check.Op{{Kind: check.Put, Key: "k", ETag: "e", Outcome: outcome}}}
		if got := hasUnreportedPut("k", nil, contents, h); got != (outcome == check.Unknown) {
			t.Errorf("outcome %v: excused is %v", outcome, got)
		}
		if hasUnreportedPut("k", []check.NotificationEvent{{Key: "k", ETag: "e"}}, contents, h) {
			t.Errorf("outcome %v: a put with an event is excused", outcome)
		}
	}
}

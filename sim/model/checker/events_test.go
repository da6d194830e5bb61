package checker

import (
	"slices"
	"testing"
	"time"

	"granary/sim/check"
	"granary/sim/model"
)

func eventOf(name, id, etag, sequencer string) check.NotificationEvent {
	return check.NotificationEvent{Name: name, Key: "f/k", Version: id, ETag: etag, Sequencer: sequencer}
}

func TestEvents(t *testing.T) {
	type events = []check.NotificationEvent
	const null = model.Null
	first, second := eventOf(model.EventPut, "", "a", "1"), eventOf(model.EventPut, "", "b", "2")
	final := listingAtRest(90, versionOf(null, "b"))
	overwrite := []*Operation{writeOf(50, 51, null, "a"), writeOf(52, 53, null, "b"), final}
	tagged := []*Operation{writeOf(50, 51, null, "b"),
		span(52, 53, model.Request{Kind: model.PutTagging, Tags: "k=v"}, model.Response{}), final}
	expired := []*Operation{requestOf(20, 21, model.PutLifecycle, model.Settings{Lifecycle: []model.Rule{{Days: 1}}}),
		writeOf(22, 23, null, "a"), readOf(85, "", ""), writeOf(87, 88, null, "b"), final}
	for _, c := range []struct {
		name   string
		want   check.ViolationKind
		ops    []*Operation
		events events
	}{
		{"late and repeated", "", overwrite, events{second, first, second}},
		{"overwritten write", check.Undelivered, overwrite, events{second}},
		{"not at rest", "", overwrite[:2], nil},
		{"overwritten conditional write", "", []*Operation{ifAbsent(writeOf(50, 51, null, "a")), overwrite[1], final},
			events{second}},
		{"interrupted write without effect", "",
			[]*Operation{interrupted(writeOf(50, 51, null, "a")), overwrite[1], final}, events{second}},
		{"interrupted write that was read", check.Undelivered,
			[]*Operation{interrupted(writeOf(40, 41, null, "a")), readOf(42, null, "a"), overwrite[1], final},
			events{second}},
		{"sequencers reversed", check.MirrorDiffers, overwrite, events{second, eventOf(model.EventPut, "", "a", "3")}},
		{"nobody deleted it", Uncaused, overwrite, events{first, second, eventOf(model.EventDeleted, "", "", "0")}},
		{"tagging", "", tagged, events{second, eventOf(model.EventTagging, "", "b", "3")}},
		{"tagging missing", check.Undelivered, tagged, events{second}},
		{"expiration", "", expired, events{first, eventOf(model.EventExpired, "", "", "11"), second}},
		{"expiration missing", check.Undelivered, expired, events{first, second}},
	} {
		h := &History{
			Day:    time.Minute,
			Events: check.EventLog{"b": c.events},
			Ops: append([]*Operation{requestOf(0, 1, model.CreateBucket, model.Settings{}),
				requestOf(2, 3, model.SetNotification, model.Settings{})}, c.ops...),
		}
		var got check.ViolationKind
		r := Check(h)
		for _, v := range slices.Backward(r.Violations) {
			got = v.Kind
		}
		if got != c.want || r.Undecided > 0 {
			t.Errorf("%s: %+v, want %q", c.name, r, c.want)
		}
	}
}

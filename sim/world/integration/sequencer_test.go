package integration

import (
	"context"
	"encoding/json"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/core/store/bucket"

	"github.com/google/go-cmp/cmp"
)

// eventLog is a webhook that records each event as "sequencer name version".
type eventLog struct{ events []string }

func (l *eventLog) ServeHTTP(_ http.ResponseWriter, r *http.Request) {
	var m struct {
		Records []struct {
			EventName string
			S3        struct {
				Object struct{ VersionID, Sequencer string }
			}
		}
	}
	if err := json.NewDecoder(r.Body).Decode(&m); err != nil {
		panic(err)
	}
	for _, e := range m.Records {
		l.events = append(l.events, e.S3.Object.Sequencer+" "+e.EventName+" "+e.S3.Object.VersionID)
	}
}

// inSequence returns the distinct events in the order of their sequencers, without the sequencers.
func (l *eventLog) inSequence() (events []string) {
	for _, e := range slices.Compact(slices.Sorted(slices.Values(l.events))) {
		_, rest, _ := strings.Cut(e, " ")
		events = append(events, rest)
	}
	return events
}

// TestSequencersWithDelayedWrite: one replica receives the creation of a version after its deletion. The
// events still have the order in which the client made the changes, each with one sequencer.
func TestSequencersWithDelayedWrite(t *testing.T) {
	w, c := newBucket(t, 12)
	log := &eventLog{}
	w.Outside["hook"] = log
	c.ok(w.SetVersioning("photos", bucket.Versioned))
	c.ok(w.WithBucket("photos", func(ctx context.Context, s *bucket.Store, b bucket.Bucket) error {
		_, err := s.SetPrivateWebhook(ctx, b, bucket.NotificationRule{URL: "http://hook/"}, false)
		return err
	}))
	w.mustRun(t, 15*time.Second)
	put := func(node int) string {
		return c.from(node).expect(200, "PUT", "/photos/k", []byte("x")).Header().Get("X-Amz-Version-Id")
	}
	from, to := w.Machines[0].Name, w.Machines[2].Name
	c.ok(w.Net.Model().CutOneWay(from, to))
	v1, v2 := put(0), put(1)
	c.from(1).expect(204, "DELETE", "/photos/k?versionId="+v1, nil)
	w.mustRun(t, 300*time.Millisecond)
	c.ok(w.Net.Model().HealOneWay(from, to))
	w.mustRun(t, 5*time.Minute)
	want := []string{"ObjectCreated:Put " + v1, "ObjectCreated:Put " + v2, "ObjectRemoved:Delete " + v1}
	if diff := cmp.Diff(want, log.inSequence()); diff != "" {
		t.Errorf("events by sequencer (-want +got):\n%s", diff)
	}
}

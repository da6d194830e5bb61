package integration

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/core/store/bucket"
)

// deliveredEvents records the key states that a webhook received, by sequencer. A state is an ETag, or empty for
// a deletion. Of every five messages, one is refused and one loses its response.
type deliveredEvents struct {
	asked  int
	states map[string]map[string]string
	twice  bool // some event came again
}

func (e *deliveredEvents) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if e.asked++; e.asked%5 == 0 {
		w.WriteHeader(http.StatusServiceUnavailable)
		return
	}
	var m struct {
		Records []struct {
			S3 struct {
				Object struct{ Key, ETag, Sequencer string }
			}
		}
	}
	body, _ := io.ReadAll(r.Body)
	if err := json.Unmarshal(body, &m); err != nil {
		panic(err)
	}
	for _, one := range m.Records {
		o := one.S3.Object
		if e.states[o.Key] == nil {
			e.states[o.Key] = map[string]string{}
		}
		_, again := e.states[o.Key][o.Sequencer]
		e.twice = e.twice || again
		e.states[o.Key][o.Sequencer] = o.ETag
	}
	if e.asked%5 == 3 {
		panic(http.ErrAbortHandler)
	}
}

// history returns the states of a key in the order of their sequencers.
func (e *deliveredEvents) history(key string) (states []string) {
	var order []string
	for s := range e.states[key] {
		order = append(order, s)
	}
	slices.Sort(order)
	for _, s := range order {
		states = append(states, e.states[key][s])
	}
	return states
}

// TestNotifications crashes nodes while a webhook fails intermittently. Every acknowledged write is delivered
// at least once, and the sequencers order a key's events like its writes, so that the last event reflects the
// current state.
func TestNotifications(t *testing.T) {
	for _, versioning := range []bucket.Versioning{bucket.Unversioned, bucket.Versioned} {
		t.Run(versioning.String(), func(t *testing.T) {
			w, c := newBucket(t, 11)
			if versioning != bucket.Unversioned {
				c.ok(w.SetVersioning("photos", versioning))
			}
			hook := &deliveredEvents{states: map[string]map[string]string{}}
			w.Outside["hook"] = hook
			c.ok(w.WithBucket("photos", func(ctx context.Context, s *bucket.Store, b bucket.Bucket) error {
				_, err := s.SetPrivateWebhook(ctx, b, bucket.NotificationRule{URL: "http://hook/"}, false)
				return err
			}))
			acked := map[string][]string{}
			for i := range 60 {
				down := w.Machines[i/10%len(w.Machines)]
				switch i % 10 {
				case 3:
					w.Crash(down)
				case 8:
					w.Boot(down)
					w.mustRun(t, 20*time.Second)
				}
				key := fmt.Sprint("key", i%4)
				c := c.from((i/10 + 1 + i%2) % len(w.Machines))
				if i%7 == 6 {
					if a := c.do("DELETE", "/photos/"+key, nil); a.Code == 204 {
						acked[key] = append(acked[key], "")
					}
				} else if a := c.do("PUT", "/photos/"+key, content(100+i)); a.Code == 200 {
					acked[key] = append(acked[key], strings.Trim(a.Header().Get("ETag"), `"`))
				}
			}
			w.mustRun(t, 5*time.Minute)
			for key, want := range acked {
				got := hook.history(key)
				last := strings.Trim(c.do("HEAD", "/photos/"+key, nil).Header().Get("ETag"), `"`)
				if len(want) < 12 || len(got) == 0 || got[len(got)-1] != last {
					t.Errorf("%s: %d writes, now %q, told of %q", key, len(want), last, got)
				}
				for _, state := range got { // acked is a part of got, in this order
					if len(want) > 0 && state == want[0] {
						want = want[1:]
					}
				}
				if len(want) > 0 {
					t.Errorf("%s: not told of %q, in its place", key, want)
				}
			}
			if !hook.twice {
				t.Error("no message was repeated: nothing was tested")
			}
		})
	}
}

package tracing

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"granary/core/api/audit"
	"granary/core/lib/rpc"
	"granary/core/lib/timing"
	"granary/core/rt"
	"granary/sim/sched"
)

type phases = [timing.NumPhases]time.Duration

func TestClassifySlow(t *testing.T) {
	const s = time.Second
	for _, c := range []struct {
		name  string
		stats timing.Stats
		bytes int64
		want  string
	}{
		{name: "fast", stats: timing.Stats{Total: s, Phases: phases{timing.Commit: s}, Stall: s}, bytes: 0},
		{
			name: "many short waits",
			stats: timing.Stats{
				Total: 3 * s,
				Phases: phases{
					timing.Commit:   s,
					timing.Metadata: 2 * s,
				},
			},
			bytes: 0,
			want:  "metadata",
		},
		{
			name:  "large and fast",
			stats: timing.Stats{Total: 60 * s, Phases: phases{timing.Blocks: 60 * s}},
			bytes: 1 << 30,
		},
		{
			name:  "large and slow",
			stats: timing.Stats{Total: 60 * s, Phases: phases{timing.Uplink: 60 * s}},
			bytes: 8 << 20,
			want:  "uplink",
		},
		{
			name: "large with a stall",
			stats: timing.Stats{
				Total:      60 * s,
				Stall:      5 * s,
				StallPhase: timing.Blocks,
				Phases:     phases{timing.ClientBody: 55 * s, timing.Blocks: 5 * s},
			},
			bytes: 1 << 30,
			want:  "blocks",
		},
		{name: "long poll", stats: timing.Stats{Total: 300 * s, Phases: phases{timing.Poll: 300 * s}}, bytes: 0},
		{
			name: "long poll, read slowly",
			stats: timing.Stats{
				Total:  305 * s,
				Phases: phases{timing.Poll: 300 * s, timing.ClientRead: 5 * s},
			},
			bytes: 0,
			want:  "client_read",
		},
	} {
		got := ""
		if cause, slow := classifySlow(&c.stats, c.bytes, 2*s); slow {
			got = cause.String()
		}
		if got != c.want {
			t.Errorf("%s: cause %q, want %q", c.name, got, c.want)
		}
		if _, slow := classifySlow(&c.stats, c.bytes, 0); slow {
			t.Errorf("%s: slow although the log is disabled", c.name)
		}
	}
}

func TestFilter(t *testing.T) {
	c := &completedRequest{
		entry: audit.Entry{Bucket: "photos", Object: "2026/a", Key: "GKA", Operation: "PutObject", Status: 503},
		stats: timing.Stats{Total: 10, Phases: phases{timing.Poll: 4}},
	}
	status := func(text string) (f Filter) {
		var err error
		if f.StatusMin, f.StatusMax, err = ParseStatus(text); err != nil {
			t.Fatal(err)
		}
		return f
	}
	for want, filters := range map[bool][]Filter{
		true: {{}, {
			Bucket:      "photos",
			Prefix:      []byte("2026/"),
			AccessKey:   "GKA",
			Operation:   "putobject",
			DurationMin: 6,
		}, status(""), status("503"), status("5xx"), status("errors")},
		false: {{Bucket: "photo"}, {Prefix: []byte("a")}, {AccessKey: "GKB"}, {Operation: "GetObject"},
			{DurationMin: 7}, status("500"), status("4xx")},
	} {
		for _, f := range filters {
			if f.matches(c) != want {
				t.Errorf("%+v: want a match: %v", f, want)
			}
		}
	}
	for _, text := range []string{"x", "xx", "50", "50xx", "600", "0xx", "+40", "0404"} {
		if _, _, err := ParseStatus(text); err == nil {
			t.Errorf("status %q was accepted", text)
		}
	}
}

// newRing returns an empty ring, and the scheduler that advances its clock.
func newRing(t *testing.T) (*ring, *sched.Sched) {
	s := sched.New(sched.Options{})
	t.Cleanup(s.Stop)
	env := s.NewEnv(rt.NodeID{1}, "a")
	return &ring{env: env, lock: env.NewLock()}, s
}

func TestSlowReaderIsToldHowManyRequestsItMissed(t *testing.T) {
	r, _ := newRing(t)
	r.add(&audit.Entry{Object: "before the trace"}, &timing.Stats{})
	p := r.read(position{}, &Filter{})
	for i := range ringSize + 10 {
		r.add(&audit.Entry{Object: fmt.Sprint(i)}, &timing.Stats{})
	}
	next, dropped := 10, int64(0)
	for p.more = true; p.more; dropped += p.dropped {
		p = r.read(p.next, &Filter{})
		for _, c := range p.requests {
			if c.entry.Object != fmt.Sprint(next) {
				t.Fatalf("got request %s, want %d", c.entry.Object, next)
			}
			next++
		}
	}
	if dropped != 10 || next != ringSize+10 || len(r.requests) != ringSize {
		t.Errorf("%d dropped, read up to %d, %d kept", dropped, next, len(r.requests))
	}
}

func TestRecordingEndsWithoutAReader(t *testing.T) {
	r, s := newRing(t)
	start := r.read(position{}, &Filter{}).next
	r.add(&audit.Entry{}, &timing.Stats{})
	if err := s.Run(recordingTimeout + 1); err != nil {
		t.Fatal(err)
	}
	if r.add(&audit.Entry{}, &timing.Stats{}); r.requests != nil {
		t.Errorf("%d requests are kept without a reader", len(r.requests))
	}
	p := r.read(start, &Filter{})
	if !p.gap {
		t.Error("the returning reader is not told of the gap")
	}
	r.add(&audit.Entry{}, &timing.Stats{})
	if p = r.read(p.next, &Filter{}); p.gap || len(p.requests) != 1 {
		t.Errorf("after the gap: %+v", p)
	}
}

func TestPageOfLongestRequestsFitsIntoAMessage(t *testing.T) {
	long := strings.Repeat("<", 5000) // six bytes each in JSON
	e := truncateEntry(&audit.Entry{
		Key:       long,
		Operation: long,
		Bucket:    long,
		Object:    long,
		Source:    long,
		Version:   long,
		Policy:    long,
	})
	encoded, err := json.Marshal(TracedRequest{Entry: e})
	if size := pageMax * (len(encoded) + 2000); err != nil || size > rpc.MessageMax {
		t.Errorf("%d bytes, %v", size, err)
	}
}

//fuzz:others
func FuzzCursor(f *testing.F) {
	f.Add(cursor{"abcdefgh": {Recording: 1 << 60, Next: 7}, "b": {}}.String())
	f.Add("a.1.2x")
	f.Fuzz(func(t *testing.T, text string) {
		c, err := parseCursor(text)
		if (err == nil && c.String() != text) || (err != nil && !errors.Is(err, ErrBadCursor)) {
			t.Errorf("%q: %v, %v", text, c, err)
		}
	})
}

package trace

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/netsim"
	"granary/sim/check"
	"granary/sim/net"
	"granary/sim/sched"
)

func TestTail(t *testing.T) {
	tail := NewLogTail(3)
	for i := range 5 {
		if got, want := strings.Count(tail.String(), "\n"), min(i, 3); got != want {
			t.Errorf("%d lines after %d", got, i)
		}
		tail.Add(sched.LogLine{Msg: fmt.Sprint("line ", i)})
	}
	lines := strings.Split(strings.TrimSpace(tail.String()), "\n")
	for i, line := range lines {
		if !strings.HasSuffix(line, fmt.Sprint("line ", i+2)) {
			t.Errorf("line %d is %q", i, line)
		}
	}
	if len(lines) != 3 || tail.Dropped() != 2 {
		t.Errorf("%d lines, %d dropped", len(lines), tail.Dropped())
	}
}

func TestTimeline(t *testing.T) {
	h := &check.History{}
	put := h.Begin(time.Millisecond, check.Op{Client: 1, Kind: check.Put, Key: "a", Value: 1, Size: -1})
	h.End(3*time.Millisecond, put, check.OK)
	get := h.Begin(4*time.Millisecond, check.Op{Client: 2, Kind: check.Get, Key: "a", Absent: true, Size: -1})
	h.End(5*time.Millisecond, get, check.OK)
	h.Begin(6*time.Millisecond, check.Op{Client: 1, Kind: check.Delete, Key: "a", Size: -1})
	text, err := RenderTimeline(h, check.ReadAfterWriteDirect(h),
		[]Span{{"nodes", "n1", "up", 0, 2 * time.Millisecond}},
		10*time.Millisecond)
	if err != nil {
		t.Fatal(err)
	}
	var got struct {
		TraceEvents []chromeTraceEvent `json:"traceEvents"`
	}
	if err := json.Unmarshal(text, &got); err != nil {
		t.Fatal(err)
	}
	spans := map[string]chromeTraceEvent{}
	for _, e := range got.TraceEvents {
		if e.Phase == "X" {
			spans[e.Name] = e
		}
	}
	for name, want := range map[string][2]float64{
		"up":          {0, 2000},
		"put a":       {1000, 2000},
		"FAULT get a": {4000, 1000},
		"delete a":    {6000, 4000},
	} {
		if e := spans[name]; e.At != want[0] || e.For != want[1] {
			t.Errorf("%q is %+v, want %v", name, e, want)
		}
	}
	if spans["put a"].Track != spans["delete a"].Track || spans["put a"].Track == spans["FAULT get a"].Track {
		t.Errorf("tracks: %+v", spans)
	}
	if spans["up"].Group == spans["put a"].Group || !strings.Contains(spans["FAULT get a"].Args["fault"],
		"lost update") {
		t.Errorf("%+v", spans)
	}
}

// TestDiagram checks that delivered messages are drawn as lines and lost messages as crosses, faults on the
// affected nodes, and operations on a key with a violation above the nodes.
func TestDiagram(t *testing.T) {
	s := NewSpaceTimeDiagram([]netsim.Node{{Name: "a1", Zone: "a"}, {Name: "b1", Zone: "b"}})
	at := func(ms int) time.Duration { return time.Duration(ms) * time.Millisecond }
	s.AddNetEvent(net.Event{Kind: net.Open, Conn: 1, From: "a1", To: "b1", At: at(0)})
	s.AddNetEvent(net.Event{Kind: net.Send, Conn: 1, From: "a1", To: "b1", Bytes: 100, At: at(1)})
	s.AddNetEvent(net.Event{Kind: net.Send, Conn: 1, From: "a1", To: "b1", Bytes: 77, At: at(2)})
	s.AddNetEvent(net.Event{
		Kind:  net.Deliver,
		Conn:  1,
		From:  "a1",
		To:    "b1",
		Bytes: clientFinishedBytes + 150,
		At:    at(50),
	})
	s.AddNetEvent(net.Event{Kind: net.Close, Conn: 1, From: "b1", To: "a1", At: at(60)})
	s.AddNetEvent(net.Event{Kind: net.Deliver, Conn: 1, From: "a1", To: "b1", Bytes: 27, At: at(70)}) // never read
	s.AddSpan(Span{Track: "b", Name: "partition b", From: 0, To: at(90)})
	h := &check.History{}
	h.End(at(4), h.Begin(at(3), check.Op{Kind: check.Get, Key: "k", Value: 9, Size: -1}), check.OK)
	svg := string(s.SVG(h, check.ReadAfterWriteDirect(h), 0, at(100)))
	for text, want := range map[string]int{
		"100 bytes, 1ms to 50ms":     1,
		"77 bytes to b1 never came":  1,
		"77 bytes, ":                 0,
		"<title>partition b</title>": 1,
		`stroke="crimson"`:           1,
		"NaN":                        0,
	} {
		if got := strings.Count(svg, text); got != want {
			t.Errorf("%q is there %d times, want %d", text, got, want)
		}
	}
}

// Frames are recognized however the stream is divided into writes.
func TestFrameScanner(t *testing.T) {
	frame := func(kind byte, payload string) string {
		return string([]byte{kind, 0, 0, 0, byte(len(payload)), 0, 0, 0, 1}) + payload
	}
	const ping = 7
	stream := frame(frameHello, "hi") + frame(ping, "") + frame(frameRequest, "\x05x.get"+strings.Repeat(".", 100)) +
		frame(frameResponse, "ok") + frame(frameRequest, "\x11"+KeepAliveMethod) + frame(frameResponse, "ok")
	for size := 1; size <= len(stream); size++ {
		s, all := frameScanner{methods: map[uint32]string{}}, content{}
		for write := range slices.Chunk([]byte(stream), size) {
			c := s.scan(write)
			all.requests, all.responses = append(all.requests, c.requests...), append(all.responses, c.responses...)
		}
		if got := all.String(); got != "x.get, x.get reply" {
			t.Fatalf("writes of %d bytes: %s", size, got)
		}
	}
}

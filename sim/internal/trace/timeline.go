package trace

import (
	"encoding/json"
	"fmt"
	"time"

	"granary/sim/check"
)

// Span is a named time interval on a track, such as a node's incarnation or a network partition.
type Span struct {
	Group, Track string // the viewer's process and thread
	Name         string
	From, To     time.Duration
}

// chromeTraceEvent is an entry of a trace file. Times are in microseconds.
//
// Source: "Trace Event Format", as read by Chrome and Perfetto.
type chromeTraceEvent struct {
	Name  string            `json:"name"`
	Phase string            `json:"ph"`
	At    float64           `json:"ts"`
	For   float64           `json:"dur,omitempty"`
	Group int               `json:"pid"`
	Track int               `json:"tid"`
	Args  map[string]string `json:"args,omitempty"`
}

// timelineBuilder collects events; groups and tracks are numbered in order of appearance.
type timelineBuilder struct {
	events []chromeTraceEvent
	groups map[string]int
	tracks map[[2]string]int
}

// RenderTimeline renders a history and additional spans in Trace Event Format, with one track per client and per
// span track. Operations that violate consistency are annotated with the violation. Operations that never
// returned extend to end.
//
// Errors: JSON encoding errors, which no history can cause.
func RenderTimeline(h *check.History, violations []check.Violation, spans []Span, end time.Duration) ([]byte, error) {
	t := &timelineBuilder{groups: map[string]int{}, tracks: map[[2]string]int{}}
	for _, s := range spans {
		t.addSpan(s, nil)
	}
	marks := map[int]string{}
	for _, f := range violations {
		marks[f.Op] = string(f.Kind) + ": " + f.Text
	}
	for i := range h.Ops {
		op := &h.Ops[i]
		s := Span{
			Group: "clients",
			Track: fmt.Sprintf("client %d", op.Client),
			From:  op.CalledAt,
			To:    op.ReturnedAt,
		}
		s.Name = fmt.Sprintf("%s %s", op.Kind, op.Key)
		if op.Return == check.Never {
			s.To = end
		}
		args := map[string]string{"operation": fmt.Sprintf("#%d %s", i, op)}
		if mark := marks[i]; mark != "" {
			s.Name, args["fault"] = "FAULT "+s.Name, mark
		}
		t.addSpan(s, args)
	}
	return json.Marshal(map[string]any{"displayTimeUnit": "ms", "traceEvents": t.events})
}

// addSpan appends a span to its track.
func (t *timelineBuilder) addSpan(s Span, args map[string]string) {
	group, track := t.trackIDs(s)
	at, length := toMicroseconds(s.From), toMicroseconds(max(s.To-s.From, 0))
	t.events = append(t.events, chromeTraceEvent{
		Name:  s.Name,
		Phase: "X",
		At:    at,
		For:   length,
		Group: group,
		Track: track,
		Args:  args,
	})
}

// trackIDs returns the numeric IDs of a span's group and track, emitting name metadata on first use.
func (t *timelineBuilder) trackIDs(s Span) (group, track int) {
	name := func(what, text string) {
		t.events = append(t.events, chromeTraceEvent{
			Name:  what,
			Phase: "M",
			Group: group,
			Track: track,
			Args:  map[string]string{"name": text},
		})
	}
	group, known := t.groups[s.Group]
	if !known {
		group = len(t.groups) + 1
		t.groups[s.Group] = group
		name("process_name", s.Group)
	}
	key := [2]string{s.Group, s.Track}
	if track, known = t.tracks[key]; !known {
		track = len(t.tracks) + 1
		t.tracks[key] = track
		name("thread_name", s.Track)
	}
	return group, track
}

func toMicroseconds(d time.Duration) float64 { return float64(d) / float64(time.Microsecond) }

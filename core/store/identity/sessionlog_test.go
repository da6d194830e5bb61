package identity

import (
	"testing"
	"time"

	"pgregory.net/rapid"

	"granary/core/lib/codec"
	"granary/core/lib/crdt/crdttest"
)

// Two of the generated logs often have more than SessionsMax entries together.
func TestSessionLogLaws(t *testing.T) {
	crdttest.CheckLaws(t, rapid.Custom(func(t *rapid.T) (l sessionLog) {
		first, step := rapid.IntRange(0, 3).Draw(t, "first"), rapid.IntRange(1, 3).Draw(t, "step")
		e := sessionEntry{LastUsed: rapid.Int64Range(0, 2).Draw(t, "used"), Ended: rapid.Bool().Draw(t, "ended")}
		for i := range rapid.SampledFrom([]int{0, 1, 2, 3, SessionsMax}).Draw(t, "entries") {
			l.Entries = l.Entries.JoinKey(signInID(first+i*step), e)
		}
		return l.Join(sessionLog{Floor: signInID(rapid.IntRange(0, 4).Draw(t, "floor"))})
	}))
}

// However often a person signs in and out, and whatever the clock shows, the log stays small, a new session works, and
// no ended one returns.
func TestSessionLogIsBounded(t *testing.T) {
	const day, signIns = 24 * time.Hour, 2 * SessionsMax
	for _, test := range []struct {
		name        string
		interval    time.Duration
		wantEntries int
		// wantLifetime is the number of sign-outs of other sessions after which the first session has ended.
		wantLifetime int
	}{
		{"daily", day, 91, 91},
		{"all at once", 0, SessionsMax, SessionsMax},
		{"with a clock that goes back", -day, SessionsMax, SessionsMax},
	} {
		var log sessionLog
		var ended []signInID
		now, random := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC), []byte{1, 2, 3, 4}
		first := log.newID(now, []byte{0, 0, 0, 0})
		log = log.record(first, sessionEntry{LastUsed: now.Unix()}, time.Time{})
		for i := 1; i <= signIns; i++ {
			now = now.Add(test.interval)
			id := log.newID(now, random)
			if log.hasEnded(id) {
				t.Fatalf("%s: session %d has ended before it began", test.name, i)
			}
			log, ended = log.record(id, sessionEntry{Ended: true}, now.Add(-SessionAgeMax)), append(ended, id)
			if log.hasEnded(first) != (i >= test.wantLifetime) {
				t.Fatalf("%s: after %d sign-outs of others, the first has ended: %v", test.name, i, log.hasEnded(first))
			}
		}

		for i, id := range ended {
			if !log.record(id, sessionEntry{LastUsed: now.Unix()}, time.Time{}).hasEnded(id) {
				t.Fatalf("%s: a late use has revived session %d", test.name, i+1)
			}
		}
		encoded, err := codec.Marshal(log)
		if err != nil || log.Entries.Len() != test.wantEntries || len(encoded) > 4<<10 {
			t.Errorf("%s: %d entries in %d bytes, want %d: %v", test.name, log.Entries.Len(), len(encoded),
				test.wantEntries, err)
		}
	}
}

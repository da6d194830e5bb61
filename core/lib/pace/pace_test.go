package pace_test

import (
	"strconv"
	"strings"
	"testing"
	"time"

	"granary/core/lib/pace"
	"granary/core/rt"
	"granary/sim/sched"
)

// The Controller is tested together with TCP and real queues, in core/lib/rpc/integration/uplink_test.go.

const ms = time.Millisecond

func parseRate(s string) (int64, error) { return strconv.ParseInt(s, 10, 64) }

func TestTimetable(t *testing.T) {
	table, err := pace.ParseTimetable(" 23:00,off 08:00,200000  sat-12:00,900000 Sunday-23:30,300000",
		time.FixedZone("east", 2*3600), parseRate)
	if err != nil || !table.Varies() {
		t.Fatalf("error %v, varies %t", err, table.Varies())
	}
	for utc, want := range map[string]int64{
		"2026-01-05 05:59": 300000, // Monday, 07:59 local time: Sunday's entry still applies
		"2026-01-05 06:00": 200000,
		"2026-01-05 21:00": 0,
		"2026-01-09 10:00": 200000,
		"2026-01-10 10:00": 900000,
		"2026-01-10 22:30": 0, // Sunday, 00:30, before the week's first entry
	} {
		at, err := time.Parse("2006-01-02 15:04", utc)
		if got := table.At(at); got != want || err != nil {
			t.Errorf("at %s UTC the limit is %d, error %v; want %d", utc, got, err, want)
		}
	}
}

func TestTimetableReportsEveryError(t *testing.T) {
	_, err := pace.ParseTimetable("08:00,200000 Mon-08:00,off Fun-09:00,off 24:00,off 10:00,5 200000", time.UTC,
		parseRate)
	for _, want := range []string{"same time", `day "Fun"`, `time "24:00"`, "out of range", "a time and a rate"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("error %v does not contain %q", err, want)
		}
	}
}

// FuzzTimetable checks that an accepted timetable yields only valid limits, and that its text is accepted too.
//
//fuzz:others
func FuzzTimetable(f *testing.F) {
	f.Add("Mon-08:00,200000 23:00,off", int64(0))
	f.Add("125000", int64(1e9))
	f.Fuzz(func(t *testing.T, text string, unix int64) {
		table, err := pace.ParseTimetable(text, time.UTC, parseRate)
		if err != nil {
			return
		}
		at := time.Unix(unix%(1<<40), 0)
		again, err := pace.ParseTimetable(table.String(), time.UTC, parseRate)
		if limit := table.At(at); err != nil || limit != again.At(at) || (limit != 0 && limit < pace.LimitMin) {
			t.Errorf("limit %d, after reparsing %d, error %v", limit, again.At(at), err)
		}
	})
}

func TestMinFilterFollowsLongerPath(t *testing.T) {
	var f pace.MinFilter
	f.Add(0, -time.Hour)
	for now := time.Second; now <= 70*time.Second; now += time.Second {
		want := 40 * ms
		if now >= time.Minute {
			want = 0
		}
		if got := f.Add(now, -time.Hour+40*ms); got != want {
			t.Fatalf("at %v the excess delay is %v, want %v", now, got, want)
		}
	}
}

func TestGateSurvivesCancelledWaiterAndRateChange(t *testing.T) {
	s := sched.New(sched.Options{Seed: 1})
	defer s.Stop()
	env := s.NewEnv(rt.NodeID{1}, "node")
	var cancelled error
	var admittedAt time.Duration
	env.Go("main", func() {
		g, start := pace.NewGate(env), env.Now()
		g.SetRate(1000)
		_ = g.Wait(env.Background(), 10_000, false) // closes the gate for ten seconds
		env.Go("cancelled", func() {
			ctx, cancel := env.WithTimeout(env.Background(), time.Second)
			defer cancel()
			cancelled = g.Wait(ctx, 1_000_000, false)
		})
		env.Go("patient", func() {
			if g.Wait(env.Background(), 1, true) == nil {
				admittedAt = env.Now() - start
			}
		})
		_ = env.Sleep(env.Background(), 2*time.Second)
		g.SetRate(4000) // the remaining 8000 bytes take two seconds
	})
	if err := s.Run(time.Minute); err != nil {
		t.Fatal(err)
	}
	if cancelled == nil || admittedAt.Round(100*ms) != 4*time.Second {
		t.Errorf("the cancelled waiter got %v, and the other was admitted after %v; want an error and 4s", cancelled,
			admittedAt)
	}
}

// An overdraft that passes the turn to a background waiter does not leave all waiters asleep.
func TestOverdrawKeepsGateMoving(t *testing.T) {
	s := sched.New(sched.Options{Seed: 1})
	defer s.Stop()
	env, admitted := s.NewEnv(rt.NodeID{1}, "node"), 0
	env.Go("main", func() {
		g := pace.NewGate(env)
		g.SetRate(1000)
		_ = g.Wait(env.Background(), 500, false)
		for _, background := range []bool{false, true} {
			env.Go("waiter", func() {
				if g.Wait(env.Background(), 1, background) == nil {
					admitted++
				}
			})
		}
		_ = env.Sleep(env.Background(), 100*ms)
		g.Overdraw(10)
	})
	if err := s.Run(time.Minute); err != nil || admitted != 2 {
		t.Errorf("%d waiters were admitted, want 2; error %v", admitted, err)
	}
}

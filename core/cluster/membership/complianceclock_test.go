package membership

import (
	"context"
	"encoding/binary"
	"errors"
	"testing"
	"time"

	"granary/core/cluster/membership/internal/timekeeping"
	"granary/core/lib/kv"
	"granary/core/lib/kv/memkv"
)

// TestComplianceClock checks that the compliance clock measures the cluster's running time regardless of the
// wall clocks, and that a restarted node adopts the reading that a majority has reached.
func TestComplianceClock(t *testing.T) {
	w := newTestCluster(t, 1, 3)
	w.form(3)
	start := w.s.Now()
	check := func(what string, m *machine, least, most time.Duration) {
		t.Helper()
		if got := m.c.Clocks().ComplianceTime() - start; got < least || got > most {
			t.Errorf("%s: %v has run for %v, want %v to %v", what, m, got, least, most)
		}
	}
	a, b := w.machines[0], w.machines[1]
	a.env.SetWallOffset(1000 * time.Hour)
	b.env.SetWallOffset(-1000 * time.Hour)
	w.run(time.Hour)
	for _, m := range w.machines {
		check("after an hour", m, time.Hour, time.Hour)
	}
	a.env.Kill()
	w.boot(a)
	check("after a start", a, time.Hour-2*timekeeping.StoreInterval, time.Hour)
	w.run(time.Minute)
	check("after gossip", a, time.Hour+time.Minute-time.Second, time.Hour+time.Minute)
}

// TestRetentionClocks checks that a retention period lasts until its date according to a majority of the
// clocks, on every node, even if one node's clocks jump ahead.
func TestRetentionClocks(t *testing.T) {
	w := newTestCluster(t, 2, 3)
	w.form(3)
	w.run(time.Minute)
	a := w.machines[0]
	date := a.env.Wall().Add(time.Hour)
	a.env.SetWallOffset(50 * time.Minute)
	a.c.clocks.timekeeper.Load(storedCompliance{reading: a.c.Clocks().ComplianceTime() + 50*time.Minute})
	w.run(time.Minute)
	for _, m := range w.machines {
		end, err := m.c.RetentionEnd(date)
		if err != nil {
			t.Fatal(err)
		}
		for _, judge := range w.machines {
			left := end - judge.c.RetentionTime()
			if left < 59*time.Minute-time.Second || left > 2*time.Hour {
				t.Errorf("%v waits for %v, says %v", judge.name, left, m.name)
			}
		}
	}
	if end, err := a.c.RetentionEnd(date.AddDate(7000, 0, 0)); err != nil || end < 200*365*24*time.Hour {
		t.Errorf("a date beyond all durations: %v, %v", end, err)
	}
	w.machines[1].env.Kill()
	w.run(2 * timekeeping.RetentionReadingMaxAge)
	if end, err := a.c.RetentionEnd(date); !errors.Is(err, timekeeping.ErrClocks) {
		t.Errorf("two clocks that differ by 50 minutes, and a silent one: %v, %v", end, err)
	}
}

// A node that returns after days cannot adopt the compliance clock of its peers while one of them is offline. The
// retentions that it sets meanwhile must last until their date once it has caught up.
func TestRetentionEndAfterDowntime(t *testing.T) {
	w := newTestCluster(t, 2, 3)
	w.form(3)
	a, c := w.machines[0], w.machines[2]
	a.env.Kill()
	for _, m := range w.machines[1:] {
		m.c.clocks.timekeeper.Load(storedCompliance{reading: m.c.Clocks().ComplianceTime() + 48*time.Hour})
	}
	w.run(2 * timekeeping.StoreInterval)
	c.env.Kill()
	w.boot(a)
	w.run(time.Minute)
	end, err := a.c.RetentionEnd(a.env.Wall().Add(time.Hour))

	w.boot(c)
	w.run(time.Minute)
	if left := end - a.c.RetentionTime(); err != nil || left < 59*time.Minute || left > 65*time.Minute {
		t.Errorf("a minute into a retention of an hour, %v is left: %v", left, err)
	}
}

// TestRetentionEndInNewCluster covers a first start, where the compliance clock is behind the monotonic clock
// and their offset is negative.
func TestRetentionEndInNewCluster(t *testing.T) {
	for _, nodes := range []int{1, 3} {
		w := newTestCluster(t, 3, nodes)
		w.form(nodes)
		w.run(time.Minute)
		for _, m := range w.machines {
			end, err := m.c.RetentionEnd(m.env.Wall().Add(time.Hour))
			if left := end - m.c.RetentionTime(); err != nil || (left-time.Hour).Abs() > time.Second {
				t.Errorf("%d nodes: a retention of an hour lasts %v at %v: %v", nodes, left, m.name, err)
			}
			end, err = m.c.RetentionEnd(m.env.Wall().AddDate(7000, 0, 0))
			if err != nil || end < 200*365*24*time.Hour {
				t.Errorf("%d nodes: a retention of 7,000 years ends at %v at %v: %v", nodes, end, m.name, err)
			}
		}
	}
}

// A single node switches to three replicas as soon as two more have joined. Those are then the majority, so they must
// take over its clocks even if they had no time to read them before. Every retention would otherwise be extended by
// the age of the cluster, and they would reject the timestamps of its rows.
func TestNewMajorityTakesOverClocks(t *testing.T) {
	const age = 1000 * time.Hour
	for _, pause := range []time.Duration{0, 10 * time.Second} {
		w := newTestCluster(t, 1, 3)
		w.form(1)
		founder := w.machines[0]
		founder.c.clocks.timekeeper.Load(storedCompliance{reading: age})
		ahead := founder.c.clock.Wall().Add(age)
		founder.c.clock.Merge(ahead)

		tokens := map[*Cluster]JoinToken{w.machines[1].c: w.token(founder), w.machines[2].c: w.token(founder)}
		errs := w.all(w.machines[1:], func(ctx context.Context, c *Cluster) error {
			if c == w.machines[2].c {
				_ = c.env.Sleep(ctx, pause)
			}
			return c.Joiner().JoinWith(ctx, tokens[c], founder.role())
		})
		if err := errors.Join(errs...); err != nil {
			t.Fatal(err)
		}
		w.within(time.Minute, func() bool { return founder.c.LayoutNumber() == 2 && w.agree(3) })
		w.run(time.Minute)
		for _, m := range w.machines {
			if got := m.c.RetentionTime(); got < age {
				t.Errorf("pause %v: %v counts retentions from %v, want %v", pause, m, got, age)
			}
			if got := m.c.clock.Reached(); got < ahead {
				t.Errorf("pause %v: the timestamps of %v are %v behind", pause, m, ahead.Sub(got))
			}
		}
	}
}

// A node that has lost its store has lost its compliance clock too. One of two nodes is part of every majority, so it
// must not count its own reading.
func TestReplacementTakesOverComplianceClock(t *testing.T) {
	const age = 1000 * time.Hour
	for _, nodes := range []int{2, 3} {
		w := newTestCluster(t, 1, nodes)
		w.form(nodes)
		for _, m := range w.machines {
			m.c.clocks.timekeeper.Load(storedCompliance{reading: age})
		}
		w.stay = true
		emptied := w.machines[1]
		emptied.env.Kill()
		emptied.image, emptied.store = memkv.NewDiskImage(), []byte("empty store")
		w.boot(emptied)
		w.join(emptied, emptied.role())
		w.run(time.Minute)
		for _, m := range w.machines {
			if got := m.c.RetentionTime(); got < age {
				t.Errorf("%d nodes: %v counts retentions from %v, want %v", nodes, m, got, age)
			}
		}
	}
}

// storedCompliance is a store that holds only a reading of the compliance clock.
type storedCompliance struct {
	kv.Reader
	reading time.Duration
}

func (s storedCompliance) Get([]byte) []byte {
	return append(binary.BigEndian.AppendUint64(nil, uint64(s.reading)), make([]byte, 8)...)
}

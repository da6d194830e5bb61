package integration

import (
	"context"
	"maps"
	"slices"
	"testing"
	"time"

	"granary/core/lib/hlc"
	"granary/core/lib/kv"
	"granary/core/lib/kv/keyspace"
	"granary/core/store/bucket"
	"granary/core/store/table"
	"granary/netsim"
	"granary/sim/net"
	"granary/sim/sched"
	"granary/sim/world"
)

// storeActivity counts the work of all metadata stores of a world.
type storeActivity struct {
	reads, updates int
	digestReads    int // the part of reads that scans the Merkle tree
	tombstoneReads int // the part of reads that walks the tombstone index
	written        map[string]bool
}

// countStoreActivity makes the nodes of a world report to the result.
func countStoreActivity(o *world.Options) *storeActivity {
	a := &storeActivity{written: map[string]bool{}}
	o.WrapStore = func(_ *sched.Env, s kv.Store) kv.Store { return meteredStore{s, a} }
	return a
}

func (a *storeActivity) reset() { *a = storeActivity{written: map[string]bool{}} }

type meteredStore struct {
	kv.Store
	a *storeActivity
}

func (s meteredStore) View(f func(kv.Reader) error) error {
	return s.Store.View(func(r kv.Reader) error { return f(meteredTx{r: r, a: s.a}) })
}

func (s meteredStore) Update(ctx context.Context, f func(kv.Writer) error) error {
	s.a.updates++
	return s.Store.Update(ctx, func(w kv.Writer) error { return f(meteredTx{w, w, s.a}) })
}

type meteredTx struct {
	kv.Writer // nil in a read transaction
	r         kv.Reader
	a         *storeActivity
}

func (m meteredTx) Get(key []byte) []byte { m.a.reads++; return m.r.Get(key) }
func (m meteredTx) Put(key, value []byte) { m.a.written[string(key)] = true; m.Writer.Put(key, value) }
func (m meteredTx) Delete(key []byte)     { m.a.written[string(key)] = true; m.Writer.Delete(key) }

func (m meteredTx) Ascend(start, end []byte, f func(key, value []byte) bool) {
	m.r.Ascend(start, end, func(k, v []byte) bool {
		m.a.reads++
		if k[0] == keyspace.MerkleNode {
			m.a.digestReads++
		}
		return f(k, v)
	})
}

func (m meteredTx) AscendKeys(start, end []byte, f func(key []byte) bool) {
	m.r.AscendKeys(start, end, func(k []byte) bool {
		m.a.reads++
		if k[0] == keyspace.TombstoneIndex[0] {
			m.a.tombstoneReads++
		}
		return f(k)
	})
}

func (m meteredTx) Descend(start, end []byte, f func(key, value []byte) bool) {
	m.r.Descend(start, end, func(k, v []byte) bool { m.a.reads++; return f(k, v) })
}

const idleRoundTrip = 24 * time.Millisecond

// idleOptions describes three zones whose nodes have the tick of production.
func idleOptions() world.Options {
	o := world.ThreeZoneOptions(1, idleRoundTrip)
	o.Sched.Tick = time.Second
	return o
}

// idleCluster returns three nodes in three zones that stored an object a while ago.
func idleCluster(t *testing.T, o world.Options) (*testWorld, *client) {
	t.Helper()
	w, c := withBucket(t, o)
	c.expect(200, "PUT", "/photos/cat", []byte("purr"))
	w.mustRun(t, 25*time.Second)
	return w, c
}

// An idle node commits once a minute, writes only its clocks, and sends little. Its lease never comes near its end.
func TestIdleNodeIsQuiet(t *testing.T) {
	const (
		minutes      = 3
		tlsOverhead  = 22 // per record
		megabytesMax = 70 // per node and day
	)
	o, records := idleOptions(), int64(0)
	o.Net.TCP.Header = 52 // with timestamps, as on Linux
	o.Net.Observe = func(e net.Event) { records += int64(min(len(e.Data), 1)) }
	activity := countStoreActivity(&o)
	w, c := idleCluster(t, o)
	countSent := func() int64 {
		sent := records * tlsOverhead
		for _, m := range w.Machines {
			traffic, err := w.Net.Model().Traffic(m.Zone)
			c.ok(err)
			sent += traffic.Sent
		}
		return sent
	}

	activity.reset()
	before := countSent()
	for range minutes * 60 {
		w.mustRun(t, time.Second)
		for _, m := range w.Machines {
			if age := m.Node.Tables().LeaseAge(); age > 2*time.Second {
				t.Fatalf("%s last renewed its lease %v ago", m.Name, age)
			}
		}
	}

	nodeMinutes := minutes * len(w.Machines)
	megabytes := float64(countSent()-before) / float64(nodeMinutes) * 24 * 60 / 1e6
	t.Logf("per node: %.1f MB a day, %.1f commits a minute", megabytes, float64(activity.updates)/float64(nodeMinutes))
	if megabytes > megabytesMax || activity.updates > nodeMinutes {
		t.Errorf("want at most %d MB and one commit", megabytesMax)
	}
	want := []string{keyspace.ComplianceClock, keyspace.Dates, keyspace.LeaseAge}
	if got := slices.Sorted(maps.Keys(activity.written)); !slices.Equal(got, want) {
		t.Errorf("wrote the records %q, want %q", got, want)
	}
}

// The periodic tasks of an idle node run together. If this fails, a new one probably lacks rt.UntilTick.
func TestIdleNodeWakesOncePerTick(t *testing.T) {
	const seconds, wakeUpsMax = 120, 130
	o := idleOptions()
	o.Topology, o.Replicas = netsim.UniformTopology("single", 1, 1, netsim.Path{}, netsim.Path{}), 1
	w, c := idleCluster(t, o)
	w.mustRun(t, 2*time.Minute)

	wakeUps, last := 0, w.Sched.Now()
	end := last + seconds*time.Second
	c.ok(w.Sched.RunUntil(time.Hour, func() bool {
		if now := w.Sched.Now(); now-last > 20*time.Millisecond { // a commit belongs to the wake-up that began it
			wakeUps, last = wakeUps+1, now
		}
		return last >= end
	}))
	if wakeUps > wakeUpsMax {
		t.Errorf("%d wake-ups in %d s, want at most %d", wakeUps, seconds, wakeUpsMax)
	}
}

// Heartbeats alone must tell an idle node of a revocation that it has missed, although its connections stayed open
// and have long carried only repeated heartbeats.
func TestIdleNodeLearnsOfRevocation(t *testing.T) {
	o, refuse := idleOptions(), map[*sched.Env]bool{}
	o.PauseAntiEntropy = true
	o.WrapStore = func(env *sched.Env, s kv.Store) kv.Store {
		return refusingStore{s, func() bool { return refuse[env] }}
	}
	w, c := idleCluster(t, o)
	refuse[w.Machines[0].Env] = true
	c.ok(w.manage(w.Machines[1], func(ctx context.Context, s *bucket.Store) error {
		return s.Identities().DeleteKey(ctx, c.key.ID)
	}))
	w.mustRun(t, time.Second)
	c.expect(200, "GET", "/", nil)
	clear(refuse)
	w.mustRun(t, table.LeaseDuration-time.Second)
	c.expect(403, "GET", "/", nil)
}

// refusingStore fails its updates while refuses returns true.
type refusingStore struct {
	kv.Store
	refuses func() bool
}

func (s refusingStore) Update(ctx context.Context, f func(kv.Writer) error) error {
	if s.refuses() {
		return context.DeadlineExceeded
	}
	return s.Store.Update(ctx, f)
}

// The first requests after an idle period do not wait for a peer that has just lost power, and an idle node
// notices the loss within seconds.
func TestIdleNodePassesDeadPeer(t *testing.T) {
	for dead := 1; dead <= 2; dead++ {
		w, c := idleCluster(t, idleOptions())
		w.Crash(w.Machines[dead])
		crashed := w.Sched.Now()
		c.expect(200, "GET", "/photos/cat", nil)
		c.expect(200, "PUT", "/photos/dog", []byte("woof"))
		if took := w.Sched.Now() - crashed; took > 5*idleRoundTrip/2 {
			t.Errorf("a GET and a PUT took %v without node %d, want a round trip each", took, dead)
		}

		w.mustRun(t, crashed+3600*time.Millisecond-w.Sched.Now())
		for _, n := range w.Machines[3-dead].Node.Cluster().Status().Nodes {
			if n.ID == w.Machines[dead].ID && n.Connected {
				t.Errorf("the idle node has not noticed the loss of node %d", dead)
			}
		}
	}
}

// A power cut at any moment costs the clocks of an idle node at most a minute of precision, in the safe direction.
// The first timestamp after an idle period is covered by the durable ceiling.
func TestIdleNodeKeepsItsClocksInACrash(t *testing.T) {
	w, c := idleCluster(t, world.ThreeZoneOptions(1, idleRoundTrip))
	m := w.Machines[0]
	for _, idle := range []time.Duration{40 * time.Second, 59 * time.Second, 119 * time.Second} {
		w.mustRun(t, idle)
		var stamp hlc.Stamp
		c.ok(w.manage(m, func(ctx context.Context, _ *bucket.Store) (err error) {
			stamp, err = m.Node.Clock().Now(ctx)
			return err
		}))
		compliance, age := m.Node.Cluster().Clocks().ComplianceTime(), m.Node.Tables().LeaseAge()
		w.Crash(m)
		w.mustRun(t, time.Millisecond)
		w.Boot(m)
		c.ok(w.Sched.RunUntil(time.Second, func() bool { return !m.Down() }))

		if ceiling := m.Node.Clock().Ceiling(); ceiling < stamp {
			t.Errorf("after %v: issued %v, but the durable ceiling is %v", idle, stamp, ceiling)
		}
		// Catching up after the previous crash may have added a few seconds that are not yet persisted.
		if lost := compliance - m.Node.Cluster().Clocks().ComplianceTime(); lost < 0 || lost > 70*time.Second {
			t.Errorf("after %v: the compliance clock lost %v", idle, lost)
		}
		// Within a minute of a start, the record is the one that was written before the first lease.
		limit := time.Minute + 2*time.Second
		if idle == 59*time.Second {
			limit += time.Minute
		}
		if now := m.Node.Tables().LeaseAge(); now < age || now > limit {
			t.Errorf("after %v: the lease age went from %v to %v", idle, age, now)
		}
	}
}

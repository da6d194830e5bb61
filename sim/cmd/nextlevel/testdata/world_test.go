package integration

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"granary/core/cluster/membership"
	"granary/core/node"
	"granary/core/store/bucket"
	"granary/sim/world"
)

// nextLevelUpgrade is a cluster that is upgraded to the next level, and the buckets that it must have.
type nextLevelUpgrade struct {
	*bucketProbe
	buckets []string
	created int
}

// TestNextLevel upgrades a cluster to a level that adds a field and migrates keys, while its buckets change.
func TestNextLevel(t *testing.T) {
	for seed := range uint64(5) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			w := newUnjoinedMachines(t, seed, 3, oldProgram)
			if err := w.FormCluster(); err != nil {
				t.Fatal(err)
			}
			u := &nextLevelUpgrade{bucketProbe: newPopulatedBucket(t, w), buckets: []string{"photos"}}
			u.upgradeAndRollBack()
			u.ok(w.finishUpgrade())
			u.crashDuringMigration()
			u.expectOldProgramRefused()
		})
	}
}

// changeBuckets creates a bucket at each node and deletes one. It then checks the index of every node.
func (u *nextLevelUpgrade) changeBuckets() {
	t, w := u.t, u.w
	for _, m := range w.Machines {
		u.created++
		name := fmt.Sprintf("bucket-%03d", u.created*37%1000) // on both sides of the migration's cursor
		w.createBucketAt(t, m, name)
		u.buckets = append(u.buckets, name)
	}
	doomed := w.bucketOf(t, u.buckets[1])
	u.ok(w.manage(w.Machines[0], func(ctx context.Context, s *bucket.Store) error { return s.Delete(ctx, doomed) }))
	u.buckets = slices.Delete(u.buckets, 1, 2)

	want := slices.Sorted(slices.Values(u.buckets))
	u.ok(w.pollUntil(time.Minute, func() bool {
		return !slices.ContainsFunc(w.Machines, func(m *world.Machine) bool {
			found, err := m.Node.Buckets().LocalBuckets()
			return err != nil || !slices.EqualFunc(found, want,
				func(b bucket.Bucket, n string) bool { return b.Name == n })
		})
	}))
}

func (u *nextLevelUpgrade) upgradeAndRollBack() {
	for _, program := range []membership.BuildInfo{newProgram, oldProgram, newProgram} {
		for _, i := range u.w.Sched.Rand("upgrade").Perm(len(u.w.Machines)) {
			u.install(i, program)
			u.changeBuckets()
			u.expectNextFormats(false)
		}
	}
}

func (u *nextLevelUpgrade) expectNextFormats(want bool) {
	for _, m := range u.w.Machines {
		_, refusal := node.ReadStoreFormat(m.KV.Reader(), oldProgram.Level)
		field, keys := m.ContainsText(bucket.NextOrigin), m.ContainsText(bucket.NextIndexPrefix)
		if field != want || keys != want || (refusal != nil) != want {
			u.t.Fatalf("%s: new field %t, new keys %t, refusal %v; want %t", m.Name, field, keys, refusal, want)
		}
	}
}

// crashDuringMigration cuts the power of random nodes until all have migrated, and checks the stores each time.
func (u *nextLevelUpgrade) crashDuringMigration() {
	t, w := u.t, u.w
	random := w.Sched.Rand("upgrade")
	unfinished := func(m *world.Machine) bool {
		_, finished := bucket.IndexMigrationState(m.KV.Reader())
		return !finished
	}
	interrupted := 0
	for round := 0; slices.ContainsFunc(w.Machines, unfinished); round++ {
		if round == 50 {
			t.Fatal("the migration does not finish")
		}
		u.changeBuckets()
		w.mustRun(t, time.Duration(random.Int64N(int64(time.Second))))
		victims := w.Machines[random.IntN(len(w.Machines)):]
		for _, m := range victims {
			w.Crash(m)
		}
		w.mustRun(t, 30*time.Second) // until the survivors have dropped their connections
		if faults, err := w.CheckIntegrity(); err != nil || len(faults) > 0 {
			t.Fatal(faults, err)
		}
		for _, m := range victims {
			if started, finished := bucket.IndexMigrationState(m.KV.Reader()); started && !finished {
				interrupted++
			}
			w.BootIfDown(m)
		}
		u.ok(w.pollUntil(time.Minute, func() bool {
			return !slices.ContainsFunc(w.Machines, func(m *world.Machine) bool {
				return m.Node == nil || m.Node.CheckServing() != nil
			})
		}))
	}
	if t.Logf("%d crashes interrupted the migration", interrupted); interrupted == 0 {
		t.Fail()
	}
	u.changeBuckets()
	u.getAll()
	u.expectNextFormats(true)
}

func (u *nextLevelUpgrade) expectOldProgramRefused() {
	m := u.w.Machines[0]
	dump := func() (records []string) {
		m.KV.Reader().Ascend(nil, nil, func(key, value []byte) bool {
			records = append(records, string(key), string(value))
			return true
		})
		return records
	}
	u.w.Kill(m)
	u.w.mustRun(u.t, time.Second)
	before := dump()
	if u.install(0, oldProgram); !m.Down() || !slices.Equal(before, dump()) {
		u.t.Error("the old program has started, or has changed the store")
	}
}

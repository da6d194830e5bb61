package integration

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/core/cluster/quorum"
	"granary/core/store/bucket"
	"granary/sim/sched"
	"granary/sim/world"
)

// recoveryTime is enough for the sweeps to end any interrupted change.
const recoveryTime = 6 * time.Minute

// bucketStep is an operation on a bucket. If the bucket does not exist yet, only its name is set.
type bucketStep func(ctx context.Context, s *bucket.Store, b bucket.Bucket) error

func createPlain(ctx context.Context, s *bucket.Store, b bucket.Bucket) error {
	_, err := s.Create(ctx, b.Name, "me")
	return err
}

func createLocked(ctx context.Context, s *bucket.Store, b bucket.Bucket) error {
	_, err := s.CreateWithObjectLock(ctx, b.Name, "me")
	return err
}

func createPlace(ctx context.Context, s *bucket.Store, b bucket.Bucket) error {
	_, err := s.CreatePlace(ctx, b.Name, anna, 1e9)
	return err
}

func setVersioning(v bucket.Versioning) bucketStep {
	return func(ctx context.Context, s *bucket.Store, b bucket.Bucket) error { return s.SetVersioning(ctx, b, v) }
}

func setTrash(enabled bool) bucketStep {
	return func(ctx context.Context, s *bucket.Store, b bucket.Bucket) error {
		_, err := s.SetTrash(ctx, b, enabled)
		return err
	}
}

func enableObjectLock(ctx context.Context, s *bucket.Store, b bucket.Bucket) error {
	return s.SetObjectLock(ctx, b, bucket.ObjectLock{Mode: bucket.Governance, Days: 1})
}

func addConsumer(ctx context.Context, s *bucket.Store, b bucket.Bucket) error {
	return s.SetConsumers(ctx, b, func(c bucket.ChangeConsumers) bucket.ChangeConsumers { return c | bucket.Notifier })
}

func tryDeletion(ctx context.Context, s *bucket.Store, b bucket.Bucket) error {
	if err := s.Delete(ctx, b); !errors.Is(err, bucket.ErrBucketNotEmpty) {
		return err
	}
	return nil
}

// putObjectStep returns a step of prepareBucket that writes an object.
func (tc *testCluster) putObjectStep(ctx context.Context, _ *bucket.Store, b bucket.Bucket) error {
	return world.PutPlain(ctx, tc.Machines[1].Node, b)
}

// prepareBucket runs steps on node 1, and returns the resulting bucket.
func (tc *testCluster) prepareBucket(name string, steps ...bucketStep) bucket.Bucket {
	tc.t.Helper()
	b := bucket.Bucket{Name: name}
	for _, step := range steps {
		tc.must(1, func(ctx context.Context, s *bucket.Store) (err error) {
			if err = step(ctx, s, b); err == nil {
				b, err = s.ByName(ctx, name)
			}
			return err
		})
	}
	return b
}

// checkAtRest returns an error unless the register of a bucket name agrees with the rows of all nodes.
func (tc *testCluster) checkAtRest(name string) error {
	return errors.Join(tc.runOnNodes([]int{0, 1, 2}, func(ctx context.Context, s *bucket.Store) error {
		return bucket.CheckAtRestForTest(ctx, s, name)
	})...)
}

// crashAtRequest runs a step on node 0. That node crashes before its nth request is handled, and then restarts. The
// result is false if the step sends fewer requests.
func (tc *testCluster) crashAtRequest(n int, step bucketStep, b bucket.Bucket) bool {
	tc.t.Helper()
	methods := []string{"paxos.prepare", "paxos.accept", "table.write", "table.fetch", "table.list", "k2v.has_items"}
	tc.onRequest = func(_ context.Context, from, _ int, method string) error {
		if from != 0 || !slices.Contains(methods, method) {
			return nil
		}
		if n--; n <= 0 {
			return errLost
		}
		return nil
	}
	defer func() { tc.onRequest = nil }()

	m, finished := tc.Machines[0], false
	var errStep error
	m.Env.Go("test", func() {
		errStep = step(m.Env.Background(), m.Node.Buckets(), b)
		_ = m.Env.Sleep(m.Env.Background(), 50*time.Millisecond) // for the requests that it sends in the background
		finished = true
	})
	if err := tc.Sched.RunUntil(time.Minute, func() bool { return finished || n <= 0 }); err != nil {
		tc.t.Fatal(err)
	}
	if n > 0 {
		if errStep != nil {
			tc.t.Fatalf("%s without a fault: %v", b.Name, errStep)
		}
		return false
	}

	tc.Crash(m)
	tc.run(50 * time.Millisecond)
	tc.Boot(m)
	tc.run(time.Second)
	return true
}

// The coordinator of each bucket operation crashes at each of its requests. Afterwards the register and the rows
// agree, no bucket is locked, none with an object is gone, and none lacks the object lock that it was created with.
func TestCoordinatorCrashes(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("bucket: the sweep sees only published changes",
		"bucket: object lock follows the creation") {
		faults := crashAtEveryRequest(newTestCluster(t, 0, mutant))
		if (faults != nil) != (mutant != "") {
			t.Errorf("mutant %q: %v", mutant, faults)
		}
	}
}

func crashAtEveryRequest(w *testCluster) (faults error) {
	w.must(1, createAnna)
	enable := setVersioning(bucket.Versioned)
	suspend := setVersioning(bucket.Suspended)
	put := w.putObjectStep
	exists := func(_ bucket.Bucket, exists bool) bool { return exists }
	always := func(bucket.Bucket, bool) bool { return true }
	cases := []struct {
		name      string
		setup     []bucketStep
		operation bucketStep
		holds     func(b bucket.Bucket, exists bool) bool
	}{
		{"create", nil, createPlain, always},
		{"create-locked", nil, createLocked,
			func(b bucket.Bucket, exists bool) bool { return !exists || b.ObjectLock != nil }},
		{"create-place", nil, createPlace, func(b bucket.Bucket, exists bool) bool { return !exists || b.Trash }},
		{"enable", []bucketStep{createPlain}, enable, exists},
		{"suspend", []bucketStep{createPlain, enable}, suspend, exists},
		{"object-lock", []bucketStep{createPlain, enable}, enableObjectLock, exists},
		{"consumer", []bucketStep{createPlain}, addConsumer, exists},
		{"trash", []bucketStep{createPlace, setTrash(false), suspend}, setTrash(true), exists},
		{"delete-empty", []bucketStep{createPlain}, tryDeletion, always},
		{"delete-full", []bucketStep{createPlain, enable, put}, tryDeletion, exists},
	}

	names := make([][]string, len(cases))
	for i, c := range cases {
		for n, crashed := 1, true; crashed; n++ {
			b := w.prepareBucket(fmt.Sprintf("%s-%d", c.name, n), c.setup...)
			names[i] = append(names[i], b.Name)
			crashed = w.crashAtRequest(n, c.operation, b)
		}
		if len(names[i]) < 7 {
			w.t.Errorf("%s was interrupted at only %d requests", c.name, len(names[i])-1)
		}
	}
	w.run(recoveryTime)

	for i, c := range cases {
		for _, name := range names[i] {
			if err := w.checkAtRest(name); err != nil {
				faults = errors.Join(faults, fmt.Errorf("%s: %w", name, err))
			}
			if b, err := w.find(2, name); !c.holds(b, err == nil) {
				faults = errors.Join(faults, fmt.Errorf("%s: found %+v, %v", name, b, err))
			}
		}
	}
	return faults
}

// The client of a deletion disconnects at each of its requests. The bucket is not empty, and must accept writes again
// without waiting for the sweep.
func TestCanceledDeletionUnlocks(t *testing.T) {
	w := newTestCluster(t, 0)
	env := w.Machines[0].Env
	for n, canceled := 1, true; canceled; n++ {
		b := w.prepareBucket(fmt.Sprintf("photos-%d", n), createPlain, w.putObjectStep)
		ctx, cancel := env.WithCancel(env.Background())
		requests := 0
		w.onRequest = func(_ context.Context, from, to int, _ string) error {
			if from == 0 && to == 1 {
				requests++
			}
			if requests == n {
				cancel()
			}
			return nil
		}
		_ = w.on(0, func(_ context.Context, s *bucket.Store) error { return s.Delete(ctx, b) })
		canceled, w.onRequest = requests >= n, nil
		cancel()

		w.run(time.Second)
		err := w.on(1, func(ctx context.Context, s *bucket.Store) error { return w.putObjectStep(ctx, s, b) })
		if err != nil {
			t.Errorf("canceled at request %d: %v", n, err)
		}
	}
}

// Each write that the lock refuses reads the register, and may thereby complete the release of the lock ahead of its
// slow proposer. That proposer must still publish the release.
func TestPreemptedUnlockIsPublished(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("bucket: a preempted release is not published") {
		w := newTestCluster(t, 0, mutant)
		b := w.prepareBucket("photos", createPlain, w.putObjectStep)
		checked, delayed := false, 0
		w.onRequest = func(ctx context.Context, from, to int, method string) error {
			checked = checked || method == "table.list"
			if !checked || from != 0 || to == 0 || method != "paxos.accept" || delayed == 2 {
				return nil
			}
			delayed++
			if to == 1 {
				m := w.Machines[0]
				m.Env.Go("refused write", func() { _ = m.Node.Buckets().ConfirmExists(m.Env.Background(), b) })
			}
			return w.Machines[to].Env.Sleep(ctx, 200*time.Millisecond)
		}
		w.must(0, func(ctx context.Context, s *bucket.Store) error { return tryDeletion(ctx, s, b) })
		w.run(time.Second)
		if err := w.checkAtRest(b.Name); (err != nil) != (mutant != "") || delayed != 2 {
			t.Errorf("mutant %q: %d requests were delayed: %v", mutant, delayed, err)
		}
	}
}

// A bucket whose row is unreadable on all nodes does not keep the sweep from the buckets that sort after it.
func TestSweepContinuesAfterError(t *testing.T) {
	w := newTestCluster(t, 0)
	decide := func(ctx context.Context, s *bucket.Store, b bucket.Bucket) error {
		return bucket.DecideVersioningForTest(ctx, s, b, bucket.Versioned, false)
	}
	w.prepareBucket("archive", createPlain, decide)
	w.prepareBucket("broken", createPlain)
	w.prepareBucket("photos", createPlain, decide)
	w.run(time.Second)
	err := errors.Join(w.runOnNodes([]int{0, 1, 2}, func(ctx context.Context, s *bucket.Store) error {
		return bucket.CorruptRowForTest(ctx, s, "broken")
	})...)
	if err != nil {
		t.Fatal(err)
	}

	w.run(recoveryTime)
	for _, name := range []string{"archive", "photos"} {
		if err := w.checkAtRest(name); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// A bucket that reports versioning as enabled keeps it, although its register has decided a suspension.
func TestFailedSuspensionIsNotPublished(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("bucket: any change publishes a failed suspension",
		"bucket: recovery completes a suspension") {
		w := newTestCluster(t, 0, mutant)
		suspend := func(ctx context.Context, s *bucket.Store, b bucket.Bucket) error {
			return bucket.DecideVersioningForTest(ctx, s, b, bucket.Suspended, false)
		}
		b := w.prepareBucket("photos", createPlain, setVersioning(bucket.Versioned), w.putObjectStep, suspend)

		refused := true
		for _, step := range []bucketStep{tryDeletion, addConsumer} {
			err := w.on(2, func(ctx context.Context, s *bucket.Store) error { return step(ctx, s, b) })
			refused = refused && errors.Is(err, quorum.ErrUnavailable)
		}
		w.run(recoveryTime)
		w.must(2, func(ctx context.Context, s *bucket.Store) error { return tryDeletion(ctx, s, b) })
		w.run(time.Second)

		b, err := w.find(0, b.Name)
		err = errors.Join(err, w.checkAtRest("photos"))
		if kept := refused && b.Versioning == bucket.Versioned; err != nil || kept != (mutant == "") {
			t.Errorf("mutant %q: changes were refused: %v; versioning is %v; %v", mutant, refused, b.Versioning, err)
		}
	}
}

// The copies that versions 0.1 and 0.2 have let diverge come to agree without discarding versions, and the status
// reports each bucket until its versioning is set again.
func TestDivergedVersioningIsRecovered(t *testing.T) {
	const (
		none      = bucket.Unversioned
		enabled   = bucket.Versioned
		suspended = bucket.Suspended
	)
	cases := []struct {
		name                    string
		reported, decided, want bucket.Versioning
		enforced                bool
	}{
		{"about-to-discard", enabled, suspended, enabled, false},
		{"discarding", enabled, suspended, enabled, true},
		{"about-to-keep", none, enabled, enabled, false},
		{"keeping", suspended, enabled, enabled, true},
		{"suspended", suspended, suspended, suspended, true},
	}
	w := newTestCluster(t, 0)
	for _, c := range cases {
		b := w.prepareBucket(c.name, createPlain)
		if c.reported != none {
			w.must(1, func(ctx context.Context, s *bucket.Store) error { return s.SetVersioning(ctx, b, c.reported) })
		}
		w.must(1, func(ctx context.Context, s *bucket.Store) error {
			return bucket.DecideVersioningForTest(ctx, s, b, c.decided, c.enforced)
		})
	}
	w.run(time.Second)
	for _, m := range w.Machines { // the upgrade
		w.Crash(m)
		w.run(time.Millisecond)
		w.Boot(m)
	}
	w.run(recoveryTime)

	for _, c := range cases {
		b, err := w.find(0, c.name)
		if err = errors.Join(err, w.checkAtRest(c.name)); err != nil || b.Versioning != c.want {
			t.Errorf("%s: versioning is %v, want %v; %v", c.name, b.Versioning, c.want, err)
		}
		if warned := w.hasWarningAbout(c.name); warned != (c.reported != c.decided) {
			t.Errorf("%s: the status has a warning: %v", c.name, warned)
		}
		w.must(0, func(ctx context.Context, s *bucket.Store) error { return s.SetVersioning(ctx, b, enabled) })
		w.run(time.Second)
		if w.hasWarningAbout(c.name) {
			t.Errorf("%s: the warning has outlasted its remedy", c.name)
		}
	}
}

// hasWarningAbout reports whether the status of any node warns of an interrupted change of a bucket.
func (tc *testCluster) hasWarningAbout(name string) (found bool) {
	tc.t.Helper()
	err := tc.Do(time.Minute, func(ctx context.Context) error {
		for _, m := range tc.Machines {
			resp, err := tc.AdminClient(m).Send(httptest.NewRequestWithContext(ctx, "GET", "/v1/status", nil))
			if err != nil {
				return err
			}
			status, err := io.ReadAll(resp.Body)
			if err != nil {
				return err
			}
			found = found || strings.Contains(string(status), "granary bucket versioning "+name+" --enable")
		}
		return nil
	})
	if err != nil {
		tc.t.Fatal(err)
	}
	return found
}

// A place with a trash is versioned, even if a suspension overlaps with enabling the trash or does not know of it.
func TestTrashRacesWithSuspension(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("bucket: a trash does not confirm versioning",
		"bucket: a suspension misses a new trash") {
		w := newTestCluster(t, 0, mutant)
		w.must(1, createAnna)
		b := w.prepareBucket("anna", createPlace, setTrash(false))
		suspend := func(ctx context.Context, s *bucket.Store) error { return s.SetVersioning(ctx, b, bucket.Suspended) }

		// Node 0 has enabled versioning when it reads the row in order to set the trash.
		delayed := false
		w.onRequest = func(ctx context.Context, from, to int, method string) error {
			if from != 0 || method != "table.fetch" {
				return nil
			}
			delayed = true
			return w.Machines[to].Env.Sleep(ctx, 300*time.Millisecond)
		}
		m, errTrash := w.Machines[0], errors.New("SetTrash has not returned")
		m.Env.Go("test", func() { errTrash = setTrash(true)(m.Env.Background(), m.Node.Buckets(), b) })
		if err := w.Sched.RunUntil(time.Minute, func() bool { return delayed }); err != nil {
			t.Fatal(err)
		}
		w.must(1, suspend)
		w.run(2 * time.Second)
		if errTrash != nil {
			t.Fatal(errTrash)
		}
		errOverlap := w.checkAtRest(b.Name)

		errLate := w.on(1, suspend)
		versioned := errOverlap == nil && errors.Is(errLate, bucket.ErrTrashNeedsVersioning)
		if versioned != (mutant == "") {
			t.Errorf("mutant %q: after an overlap: %v; a later suspension: %v", mutant, errOverlap, errLate)
		}
	}
}

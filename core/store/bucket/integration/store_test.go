package integration

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"testing"
	"time"

	"granary/core/cluster/membership"
	"granary/core/cluster/quorum"
	"granary/core/rt"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/netsim"
	"granary/sim/testtier"
	"granary/sim/world"
)

// testCluster is a cluster of three nodes, each in a zone of its own, 20 ms apart.
type testCluster struct {
	t *testing.T
	*world.World
	// onRequest, if not nil, runs on a node before it handles an RPC, and can delay or fail it.
	onRequest func(ctx context.Context, from, to int, method string) error
}

func newTestCluster(t *testing.T, seed uint64, mutants ...string) *testCluster {
	t.Helper()
	return newTestClusterAt(t, seed, 0, mutants...)
}

// newTestClusterAt forms the cluster at a feature level, or at the highest if that is 0.
func newTestClusterAt(t *testing.T, seed uint64, level membership.FeatureLevel, mutants ...string) *testCluster {
	t.Helper()
	testtier.SkipSlow(t, "TestBuckets", "TestKeys", "TestPolicy", "TestOneCreatorWins")
	o := world.DefaultOptions(seed, netsim.UniformTopology("town", 3, 1, netsim.Path{Delay: 10 * time.Millisecond},
		netsim.Path{}))
	o.Sched.Shuffle, o.Sched.YieldPerMille = seed%2 == 1, int(seed%3)*50
	o.Sched.Mutants = slices.DeleteFunc(mutants, func(name string) bool { return name == "" })
	o.FeatureLevel = level
	tc := &testCluster{t: t}
	o.Intercept = tc.intercept
	w, err := world.New(o)
	if err != nil {
		t.Fatal(err)
	}
	tc.World = w
	t.Cleanup(w.Close)
	if err := w.FormCluster(); err != nil {
		t.Fatal(err)
	}
	return tc
}

func (tc *testCluster) intercept(ctx context.Context, from rt.NodeID, to *world.Machine, method string,
	handle func(context.Context) error) error {
	if tc.onRequest != nil {
		caller := slices.IndexFunc(tc.Machines, func(m *world.Machine) bool { return m.ID == from })
		if err := tc.onRequest(ctx, caller, slices.Index(tc.Machines, to), method); err != nil {
			return err
		}
	}
	return handle(ctx)
}

// on runs f as a task of node i.
func (tc *testCluster) on(i int, f func(ctx context.Context, s *bucket.Store) error) (err error) {
	tc.t.Helper()
	return tc.runOnNodes([]int{i}, f)[0]
}

// runOnNodes runs f on several nodes at once.
func (tc *testCluster) runOnNodes(nodes []int, f func(ctx context.Context, s *bucket.Store) error) []error {
	tc.t.Helper()
	errs, left := make([]error, len(nodes)), len(nodes)
	for i, n := range nodes {
		m := tc.Machines[n]
		m.Env.Go("test", func() { errs[i] = f(m.Env.Background(), m.Node.Buckets()); left-- })
	}
	if err := tc.Sched.RunUntil(10*time.Minute, func() bool { return left == 0 }); err != nil {
		tc.t.Fatal(err)
	}
	return errs
}

func (tc *testCluster) create(i int, name string, owner identity.KeyID) (b bucket.Bucket, err error) {
	tc.t.Helper()
	err = tc.on(i, func(ctx context.Context, s *bucket.Store) (err error) {
		b, err = s.Create(ctx, name, owner)
		return err
	})
	return b, err
}

func (tc *testCluster) find(i int, name string) (b bucket.Bucket, err error) {
	tc.t.Helper()
	err = tc.on(i, func(ctx context.Context, s *bucket.Store) (err error) {
		b, err = s.ByName(ctx, name)
		return err
	})
	return b, err
}

func (tc *testCluster) deleteBucket(i int, name string) error {
	tc.t.Helper()
	return tc.on(i, func(ctx context.Context, s *bucket.Store) error {
		b, err := s.ByName(ctx, name)
		if err != nil {
			return err
		}
		return s.Delete(ctx, b)
	})
}

func (tc *testCluster) run(d time.Duration) {
	tc.t.Helper()
	if err := tc.Sched.Run(d); err != nil {
		tc.t.Fatal(err)
	}
}

func (tc *testCluster) isolate(i int) {
	tc.t.Helper()
	if err := tc.Net.Model().Isolate(tc.Machines[i].Name); err != nil {
		tc.t.Fatal(err)
	}
}

// callerOf returns the caller for an access key ID, or the anonymous caller for an empty one.
func callerOf[ID ~string](id ID) *identity.Caller {
	if id == "" {
		return nil
	}
	return identity.NewCaller(identity.Key{ID: identity.KeyID(id)})
}

func TestBuckets(t *testing.T) {
	for seed := range uint64(3) {
		w := newTestCluster(t, seed)
		if _, err := w.find(0, "photos"); !errors.Is(err, bucket.ErrNoSuchBucket) {
			t.Errorf("before: %v", err)
		}
		made, err := w.create(0, "photos", "me")
		if err != nil || made.ID == (bucket.BucketID{}) {
			t.Fatal(made, err)
		}
		for i := range 3 {
			b, err := w.find(i, "photos")
			if g, ok := b.Grant("me"); err != nil || b.Owner != "me" || !ok || !g.Read || !g.Write ||
				!g.Owner {
				t.Errorf("node %d: %+v, %v", i, b, err)
			}
			if _, err := w.create(i, "photos", "me"); !errors.Is(err, bucket.ErrBucketOwned) {
				t.Errorf("mine again: %v", err)
			}
			if _, err := w.create(i, "photos", "you"); !errors.Is(err, bucket.ErrBucketExists) {
				t.Errorf("yours: %v", err)
			}
		}
		if _, err := w.create(0, "No", "me"); !errors.Is(err, bucket.ErrInvalidName) {
			t.Errorf("bad name: %v", err)
		}
		read := true
		allow := func(ctx context.Context, s *bucket.Store) error {
			b, err := s.ChangeGrant(ctx, made.Name, "you", func(g *bucket.Grant) { g.Read = read })
			if g, ok := b.Grant("you"); err == nil && (ok != read || g.Read != read || g.Write) {
				t.Errorf("after the change: %+v", b.Grants)
			}
			return err
		}
		if err := w.on(1, allow); err != nil {
			t.Fatal(err)
		}
		w.run(time.Second)
		visible := func(i int, key identity.KeyID) (n int) {
			err := w.on(i, func(ctx context.Context, s *bucket.Store) error {
				list, err := s.BucketsVisibleTo(ctx, callerOf(key), bucket.Page{})
				n = len(list)
				return err
			})
			if err != nil {
				t.Error(err)
			}
			return n
		}
		if visible(2, "you") != 1 || visible(2, "she") != 0 {
			t.Error("the grant is not seen")
		}
		read = false
		if err := w.on(2, allow); err != nil || visible(2, "you") != 0 {
			t.Errorf("the grant was not taken back: %v", err)
		}
		if err := w.deleteBucket(1, "photos"); err != nil {
			t.Fatal(err)
		}
		w.run(time.Second)
		if _, err := w.find(2, "photos"); !errors.Is(err, bucket.ErrNoSuchBucket) {
			t.Errorf("after the deletion: %v", err)
		}
		if err := w.on(0, allow); !errors.Is(err, bucket.ErrNoSuchBucket) {
			t.Errorf("a grant in what is gone: %v", err)
		}
		if b, err := w.create(2, "photos", "you"); err != nil || len(b.Grants) != 1 ||
			b.Grants[0].Key != "you" {
			t.Errorf("made again by another: %+v, %v", b, err)
		}
	}
}

// Sequential changes take effect in order, regardless of the clocks of the nodes that make them.
func TestSkewedClocks(t *testing.T) {
	w := newTestCluster(t, 4)
	w.Machines[1].SetWallOffset(10 * time.Minute)
	w.Machines[2].SetWallOffset(-10 * time.Minute)
	for i := range 6 {
		maker, breaker := i%3, (i+1+i/3)%3
		if _, err := w.create(maker, "photos", "me"); err != nil {
			t.Fatalf("round %d: %v", i, err)
		}
		if b, err := w.find(breaker, "photos"); err != nil || len(b.Grants) != 1 {
			t.Fatalf("round %d: %+v, %v", i, b, err)
		}
		if err := w.deleteBucket(breaker, "photos"); err != nil {
			t.Fatalf("round %d: %v", i, err)
		}
		w.run(time.Second)
		if _, err := w.find(maker, "photos"); !errors.Is(err, bucket.ErrNoSuchBucket) {
			t.Fatalf("round %d: %v", i, err)
		}
	}
}

// A node that missed a write does not report as missing a row that the majority has. When partitioned, it
// returns an error instead of a wrong answer.
func TestNegativeAnswersAreConfirmed(t *testing.T) {
	w := newTestCluster(t, 5)
	w.isolate(2)
	if _, err := w.create(0, "photos", "me"); err != nil {
		t.Fatal(err)
	}
	if _, err := w.find(2, "photos"); !errors.Is(err, quorum.ErrUnavailable) ||
		errors.Is(err, bucket.ErrNoSuchBucket) {
		t.Errorf("cut off: %v", err)
	}
	w.Net.Model().ClearFaults()
	w.run(1500 * time.Millisecond) // the back-off of dialling, less than any comparison takes
	if b, err := w.find(2, "photos"); err != nil || b.Owner != "me" {
		t.Errorf("healed: %+v, %v", b, err)
	}
	if _, err := w.find(2, "nothing"); !errors.Is(err, bucket.ErrNoSuchBucket) {
		t.Errorf("what is not there: %v", err)
	}
}

// A node that was offline receives all missed changes without any request triggering it.
func TestCatchUp(t *testing.T) {
	const n = 300
	w := newTestCluster(t, 6)
	w.Crash(w.Machines[2])
	w.run(5 * time.Second)
	err := w.on(0, func(ctx context.Context, s *bucket.Store) error {
		for i := range n {
			if _, err := s.Identities().CreateKey(ctx, fmt.Sprint("key ", i), i%2 == 0); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	w.Boot(w.Machines[2])
	w.run(time.Second)
	known := func(i int) (keys []identity.Key) {
		keys, err := w.Machines[i].Node.Identities().Keys()
		if err != nil {
			t.Fatal(err)
		}
		return keys
	}
	w.run(30 * time.Second)
	var have, want []identity.Key
	if err := w.on(2, func(context.Context, *bucket.Store) error {
		have = known(2)
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	if err := w.on(0, func(context.Context, *bucket.Store) error {
		want = known(0)
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	if len(want) != n || len(have) != n {
		t.Fatalf("%d keys at the node that was down, %d at the other", len(have), len(want))
	}
	for i := range want {
		if !reflect.DeepEqual(have[i], want[i]) {
			t.Errorf("key %v became %v", want[i], have[i])
		}
	}
}

func TestKeys(t *testing.T) {
	w := newTestCluster(t, 7)
	var key identity.Key
	err := w.on(0, func(ctx context.Context, s *bucket.Store) (err error) {
		key, err = s.Identities().CreateKey(ctx, "mine", true)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	get := func(ctx context.Context, s *bucket.Store) error {
		got, err := s.Identities().Key(ctx, key.ID)
		if err == nil && !reflect.DeepEqual(got, key) {
			t.Errorf("got %#v", got)
		}
		return err
	}
	for i := range 3 {
		if err := w.on(i, get); err != nil {
			t.Error(err)
		}
	}
	revoke := func(ctx context.Context, s *bucket.Store) error { return s.Identities().DeleteKey(ctx, key.ID) }
	if err := w.on(1, revoke); err != nil {
		t.Fatal(err)
	}
	w.run(time.Second)
	for i := range 3 {
		if err := w.on(i, get); !errors.Is(err, identity.ErrNoSuchKey) {
			t.Errorf("revoked, node %d: %v", i, err)
		}
	}
	if err := w.on(2, revoke); !errors.Is(err, identity.ErrNoSuchKey) {
		t.Errorf("revoked twice: %v", err)
	}
	bad := func(ctx context.Context, s *bucket.Store) error {
		_, err := s.Identities().PutKey(ctx, identity.Key{ID: "x"})
		return err
	}
	if err := w.on(2, bad); !errors.Is(err, identity.ErrInvalidKey) {
		t.Errorf("a key without secret: %v", err)
	}
}

// Guessing access keys causes only a few quorum rounds, and valid keys are still served.
func TestUnknownKeysAreLimited(t *testing.T) {
	w := newTestCluster(t, 8)
	var key identity.Key
	err := w.on(0, func(ctx context.Context, s *bucket.Store) (err error) {
		key, err = s.Identities().CreateKey(ctx, "mine", true)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	nodes := make([]int, 200)
	asked := 0
	denied, refused := 0, 0
	for _, err := range w.runOnNodes(nodes, func(ctx context.Context, s *bucket.Store) error {
		asked++
		_, err := s.Identities().Key(ctx, identity.KeyID(fmt.Sprint("guess", asked)))
		return err
	}) {
		switch {
		case errors.Is(err, identity.ErrNoSuchKey):
			denied++
		case errors.Is(err, quorum.ErrUnavailable):
			refused++
		default:
			t.Error(err)
		}
	}
	if denied < 20 || denied > 25 || denied+refused != len(nodes) {
		t.Errorf("%d confirmed, %d refused", denied, refused)
	}
	err = w.on(0, func(ctx context.Context, s *bucket.Store) error {
		_,
			err := s.Identities().Key(ctx, key.ID)
		return err
	})
	if err != nil {
		t.Errorf("a known key meanwhile: %v", err)
	}
	w.run(5 * time.Second)
	err = w.on(0, func(ctx context.Context, s *bucket.Store) error {
		_,
			err := s.Identities().Key(ctx, "again")
		return err
	})
	if !errors.Is(err, identity.ErrNoSuchKey) {
		t.Errorf("later: %v", err)
	}
}

// Only the mail server's key can create the bucket of mail addresses, and only its buckets are protected.
func TestMailBucketIsReserved(t *testing.T) {
	w := newTestCluster(t, 1)
	if _, err := w.create(0, "mail", "tenant"); !errors.Is(err, bucket.ErrInvalidName) {
		t.Errorf("a tenant: %v", err)
	}
	if _, err := w.create(0, "mail", "granary-mail"); err != nil {
		t.Errorf("the mail server: %v", err)
	}

	if _, err := w.create(0, "photos", "tenant"); err != nil {
		t.Fatal(err)
	}
	if b, err := w.find(1, "mail"); err != nil || b.ReservedFor != "the mail server" {
		t.Errorf("the mail server's bucket is reserved for %q: %v", b.ReservedFor, err)
	}
	if b, err := w.find(1, "photos"); err != nil || b.ReservedFor != "" {
		t.Errorf("a tenant's bucket is reserved for %q: %v", b.ReservedFor, err)
	}
}

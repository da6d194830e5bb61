package integration

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/core/api/intake"
	k2v "granary/core/api/k2v/client"
	"granary/core/api/k2v/k2vtest"
	"granary/core/cluster/quorum"
	"granary/core/layout"
	"granary/core/lib/crdt"
	"granary/core/lib/golden"
	"granary/core/lib/kv/keyspace"
	"granary/core/node"
	"granary/core/rt"
	"granary/core/s3/auth"
	"granary/core/s3/cors"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	items "granary/core/store/k2v"
	"granary/core/store/table/replica"
	"granary/netsim"
	"granary/sim/inventory"
	"granary/sim/sched"
	"granary/sim/testtier"
	"granary/sim/world"
)

// k2vClient returns a client of machine i.
func k2vClient(w *testWorld, i int, key identity.Key) *k2v.Client {
	return &k2v.Client{
		HTTP:     w.K2VHTTPClient(i),
		Endpoint: "http://sim",
		Bucket:   "bucket",
		Region:   world.Region,
		Key:      auth.KeyID(key.ID),
		Secret:   auth.Secret(key.Secret),
		Now:      w.Env.Wall,
	}
}

func TestK2VStory(t *testing.T) {
	w, _ := flatWorld(t, 7)
	key, err := w.MakeBucket("bucket")
	if err != nil {
		t.Fatal(err)
	}
	buckets := func(ctx context.Context, f func(ctx context.Context, b *bucket.Store) error) error {
		return w.RunOn(ctx, w.Machines[0], func(ctx context.Context, n *node.Node) error {
			return f(ctx, n.Buckets())
		})
	}
	story := ""
	err = w.Do(time.Hour, func(ctx context.Context) error {
		var reader, writer identity.Key
		err := buckets(ctx, func(ctx context.Context, b *bucket.Store) (err error) {
			reader, writer, err = k2vtest.CreateKeys(ctx, b)
			return err
		})
		if err != nil {
			return err
		}
		story = k2vtest.Run(t, k2vtest.Fixture{
			Ctx:    ctx,
			Client: k2vClient(w, 0, key),
			Reader: k2vClient(w, 0, reader),
			Writer: k2vClient(w, 0, writer),
			Go: func(f func()) func() {
				done := rt.NewFuture[struct{}](w.Env)
				w.Env.Go("beside", func() { f(); done.Set(struct{}{}, nil) })
				return func() { done.Get(w.Env.Background()) }
			},
			FlushIndex: func() { w.Env.Sleep(w.Env.Background(), 5*time.Second) },
			SetCORS: func(rules cors.Rules) error {
				return buckets(ctx, func(ctx context.Context, b *bucket.Store) error {
					return k2vtest.SetCORS(ctx, b, rules)
				})
			},
			IsolateNode: func() {
				if err := w.Net.Model().Isolate(w.Machines[0].Name); err != nil {
					t.Error(err)
				}
			},
		})
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	if golden.Updating() {
		if err := os.WriteFile("../../../core/api/k2v/k2vtest/testdata/answers.txt", []byte(story), 0o644); err != nil {
			t.Fatal(err)
		}
	}
}

// TestK2VRoundTripBudgets compares the round trips of K2V operations with their budgets.
func TestK2VRoundTripBudgets(t *testing.T) {
	w, _ := flatWorld(t, 8)
	key, err := w.MakeBucket("bucket")
	if err != nil {
		t.Fatal(err)
	}
	c := k2vClient(w, 0, key)
	ctx := context.Background()
	must := func(what string, rounds float64, f func() error) {
		t.Helper()
		from := w.Sched.Now()
		if err := f(); err != nil {
			t.Errorf("%s: %v", what, err)
		}
		if got := float64(w.Sched.Now()-from) / float64(roundTrip); got > rounds+0.05 || got < rounds-0.05 {
			t.Errorf("%s: %.2f rounds, budget %v", what, got, rounds)
		}
	}
	err = w.Do(time.Hour, func(context.Context) error {
		var token k2v.CausalityToken
		insert := func(v string) func() error {
			return func() (err error) {
				token, err = c.Insert(ctx, "pk", "sk", token, k2v.Value(v))
				return err
			}
		}
		insert("warm-up")()
		w.Env.Sleep(w.Env.Background(), 10*time.Second)
		must("InsertItem", 1, insert("1"))
		must("a chained InsertItem", 1, insert("2"))
		must("ReadItem", 1, func() error { _, err := c.Read(ctx, "pk", "sk"); return err })
		must("DeleteItem", 1, func() error { _, err := c.Insert(ctx, "pk", "gone", "", nil); return err })
		var batch []k2v.BatchWrite
		var searches []k2v.Search
		for i := range 100 {
			pk := fmt.Sprint("pk", i)
			batch = append(batch, k2v.BatchWrite{PK: pk, SK: "sk", Value: k2v.Value("x")})
			searches = append(searches, k2v.Search{PK: pk})
		}
		must("InsertBatch", 1, func() error { return c.InsertBatch(ctx, batch) })
		must("ReadBatch", 1, func() error { _, err := c.ReadBatch(ctx, searches); return err })
		must("DeleteBatch", 2, func() error {
			_, err := c.DeleteBatch(ctx, []k2v.DeleteRange{{PK: "pk1"}, {PK: "pk2", Prefix: "s"}})
			return err
		})
		must("ReadIndex", 1, func() error { _, err := c.ReadIndex(ctx, k2v.Search{}); return err })
		// The first replica that has the write wakes the poll, which then reads once.
		done := rt.NewFuture[time.Duration](w.Env)
		w.Env.Go("poll", func() {
			_, err := c.Poll(ctx, "pk", "sk", token, time.Minute)
			done.Set(w.Sched.Now(), err)
		})
		w.Env.Sleep(w.Env.Background(), time.Second)
		from := w.Sched.Now()
		insert("3")()
		woken, err := done.Get(ctx)
		if got := float64(woken-from) / float64(roundTrip); err != nil || got > 2.05 {
			t.Errorf("poll wake-up: %.2f rounds, budget 2: %v", got, err)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

// TestK2VClockSurvivesRestart crashes a node, restarts it with its clock set back and writes again. The
// second write must get a later timestamp, so that a poll with a marker after the first write returns it.
// Without the durable clock the poll misses it.
func TestK2VClockSurvivesRestart(t *testing.T) {
	testtier.SkipSlow(t)
	for _, mutant := range sched.MutantsToTest("k2v: clock not restored") {
		topology, err := netsim.Preset("3dc-100ms-flat")
		if err != nil {
			t.Fatal(err)
		}
		o := world.DefaultOptions(3, topology)
		if mutant != "" {
			o.Sched.Mutants = []string{mutant}
		}
		w, err := newWorld(o)
		if err != nil {
			t.Fatal(err)
		}
		defer w.Close()
		if err := w.FormCluster(); err != nil {
			t.Fatal(err)
		}
		key, err := w.MakeBucket("bucket")
		if err != nil {
			t.Fatal(err)
		}
		m, c := w.Machines[0], k2vClient(w, 0, key)
		told := 0
		err = w.Do(time.Hour, func(context.Context) error {
			ctx := w.Env.Background()
			m.SetWallOffset(30 * time.Second)
			if _, err := c.Insert(ctx, "pk", "before", "", k2v.Value("1")); err != nil {
				return err
			}
			news, err := c.PollRange(ctx, k2v.Search{PK: "pk"}, "", time.Second)
			if err != nil {
				return err
			}
			w.Crash(m)
			m.SetWallOffset(0)
			w.Env.Sleep(ctx, time.Second)
			w.Boot(m)
			w.Env.Sleep(ctx, 10*time.Second)
			if _, err := c.Insert(ctx, "pk", "after", "", k2v.Value("2")); err != nil {
				return err
			}
			next, err := c.PollRange(ctx, k2v.Search{PK: "pk"}, news.Marker, 30*time.Second)
			if told = len(next.Items); mutant != "" {
				return nil
			}
			return err
		})
		if err != nil || (told == 1) != (mutant == "") {
			t.Errorf("mutant %q: the poll returned %d items, %v", mutant, told, err)
		}
	}
}

// TestK2VAntiEntropyWakesPolls: a poll waits at a replica that is cut off while the item is written. The
// replica misses the write and the notification. Anti-entropy brings the item, and the poll returns at once.
// With the mutant the poll returns only at its next periodic check.
func TestK2VAntiEntropyWakesPolls(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("k2v: changes wake no poll") {
		w, c := newBucket(t, 2, mutant)
		writer, poller := k2vClient(w, 0, c.key), k2vClient(w, 2, c.key)
		writer.Bucket, poller.Bucket = "photos", "photos"
		late := w.Machines[2]
		has := func() (found bool) {
			if err := inventory.ForEachRow(late.Node.Tables().Store, func(s inventory.RowSummary) {
				found = found || strings.Contains(s.Key, "late news")
			}); err != nil {
				t.Error(err)
			}
			return found
		}
		err := w.Do(time.Hour, func(ctx context.Context) error {
			type answer struct {
				item k2v.Item
				at   time.Duration
			}
			answered := rt.NewFuture[answer](w.Env)
			w.Env.Go("poll", func() {
				item, err := poller.Poll(ctx, "pk", "late news", "", 5*time.Minute)
				answered.Set(answer{item, w.Sched.Now()}, err)
			})
			w.Env.Sleep(ctx, 11*time.Second) // after a periodic check
			if err := w.Net.Model().Isolate(late.Name); err != nil {
				return err
			}
			if _, err := writer.Insert(ctx, "pk", "late news", "", k2v.Value("x")); err != nil {
				return err
			}
			// After the notification has failed, and before the node's lease ends.
			w.Env.Sleep(ctx, 6*time.Second)
			if has() {
				t.Error("the replica missed nothing")
			}
			if err := w.Net.Model().EndIsolation(late.Name); err != nil {
				return err
			}
			for !has() {
				w.Env.Sleep(ctx, 10*time.Millisecond)
			}
			arrived := w.Sched.Now()
			a, err := answered.Get(ctx)
			if err != nil || string(a.item.Values[0]) != "x" {
				t.Errorf("mutant %q: the poll answers %q, %v", mutant, a.item.Values, err)
			}
			took := a.at - arrived
			if woken := took < time.Second; woken != (mutant == "") {
				t.Errorf("mutant %q: the poll answered %v after the row came", mutant, took)
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	}
}

// TestK2VDeleteBatchKeepsConcurrentWrite writes a value between the read and the write of a DeleteBatch. That
// value survives, while the values that the batch read are deleted.
func TestK2VDeleteBatchKeepsConcurrentWrite(t *testing.T) {
	w, _ := flatWorld(t, 10)
	key, err := w.MakeBucket("bucket")
	if err != nil {
		t.Fatal(err)
	}
	c, other := k2vClient(w, 0, key), k2vClient(w, 2, key)
	err = w.Do(time.Hour, func(ctx context.Context) error {
		for _, v := range []string{"read 1", "read 2"} {
			if _, err := c.Insert(ctx, "pk", "sk", "", k2v.Value(v)); err != nil {
				return err
			}
		}
		done := rt.NewFuture[[]int](w.Env)
		w.Env.Go("delete", func() { done.Set(c.DeleteBatch(ctx, []k2v.DeleteRange{{PK: "pk"}})) })
		w.Env.Sleep(ctx, roundTrip*6/10) // the replicas' answers are in flight
		if _, err := other.Insert(ctx, "pk", "sk", "", k2v.Value("written meanwhile")); err != nil {
			return err
		}
		n, err := done.Get(ctx)
		if err != nil || n[0] != 1 {
			t.Errorf("%v items deleted, %v", n, err)
		}
		item, err := c.Read(ctx, "pk", "sk")
		var left []string
		for _, v := range item.Values {
			if v != nil {
				left = append(left, string(v))
			}
		}
		if err != nil || len(left) != 1 || left[0] != "written meanwhile" || len(item.Values) != 2 {
			t.Errorf("left: %q, %v", item.Values, err)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

// TestK2VPollDefaultTimeout: a poll without a time-out waits for 300 s.
func TestK2VPollDefaultTimeout(t *testing.T) {
	w, c := newBucket(t, 3)
	poller := k2vClient(w, 0, c.key)
	poller.Bucket = "photos"
	err := w.Do(time.Hour, func(ctx context.Context) error {
		first, err := poller.PollRange(ctx, k2v.Search{PK: "pk"}, "", time.Second)
		if err != nil {
			return err
		}
		for _, ask := range [][3]string{{"GET", "/photos/pk?sort_key=sk&causality_token=AAAAAAAAAAA", ""},
			{"SEARCH", "/photos/pk?poll_range", `{"seenMarker":"` + first.Marker + `"}`}} {
			began := w.Sched.Now()
			a, err := poller.DoRaw(ctx, ask[0], ask[1], nil, []byte(ask[2]))
			took := w.Sched.Now() - began
			if err != nil || a.Status != 304 || took < 300*time.Second || took > 301*time.Second {
				t.Errorf("%s: %d %s after %v, %v", ask[1], a.Status, a.Body, took, err)
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

// TestK2VIndexSkipsUnavailableBucket makes one bucket's index lose its quorum with more pending counts than
// one pass sends. The backlog must not block another bucket's index.
func TestK2VIndexSkipsUnavailableBucket(t *testing.T) {
	w, _ := flatWorld(t, 11)
	key, err := w.MakeBucket("bucket")
	if err != nil {
		t.Fatal(err)
	}
	down := []*world.Machine{w.Machines[1], w.Machines[3]} // a2 and b2
	err = w.Do(time.Hour, func(ctx context.Context) error {
		stuck, free, err := twoBuckets(ctx, w, identity.KeyID(key.ID), down)
		if err != nil {
			return err
		}
		c := k2vClient(w, 0, key)
		c.Bucket = stuck
		many := make([]k2v.BatchWrite, 3000)
		for i := range many {
			many[i] = k2v.BatchWrite{PK: fmt.Sprint("pk", i), SK: "x", Value: k2v.Value("x")}
		}
		if err := c.InsertBatch(ctx, many); err != nil {
			return err
		}
		for _, m := range down {
			w.Crash(m)
		}
		c.Bucket = free
		for i := 0; ; i++ { // finds a partition that still has its quorum
			if _, err = c.Insert(ctx, fmt.Sprint("pk", i), "x", "", k2v.Value("x")); err == nil {
				break
			}
		}
		w.Env.Sleep(ctx, 3*time.Minute)
		if page, err := c.ReadIndex(ctx, k2v.Search{}); err != nil || len(page.Partitions) == 0 {
			t.Errorf("the other bucket's index: %+v, %v", page, err)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

// twoBuckets creates buckets until two conditions hold. The index of one bucket lies on all of the given
// machines. The index of another one, with a higher id, lies on at most one of them.
func twoBuckets(ctx context.Context, w *testWorld, owner identity.KeyID, down []*world.Machine) (stuck, free string,
	err error) {
	var first bucket.BucketID
	for i := 0; stuck == "" || free == ""; i++ {
		err := w.RunOn(ctx, w.Machines[0], func(ctx context.Context, n *node.Node) error {
			b, err := n.Buckets().Create(ctx, fmt.Sprint("bucket-", i), owner)
			if err != nil {
				return err
			}
			view, err := n.Cluster().View(layout.PrefixOf(b.ID[:]))
			hit := 0
			for _, m := range down {
				if slices.Contains(view.Targets(), m.ID) {
					hit++
				}
			}
			switch {
			case stuck == "" && hit == len(down):
				stuck, first = b.Name, b.ID
			case stuck != "" && hit < len(down) && bytes.Compare(b.ID[:], first[:]) > 0:
				free = b.Name
			}
			return err
		})
		if err != nil {
			return "", "", err
		}
	}
	return stuck, free, nil
}

// TestK2VRejectionAfterTimeoutIsUnknown has one replica time out and the next reject the write. Because the
// first may have applied it, the client gets an unknown outcome. If the first replica does respond, the
// client gets a definite failure.
func TestK2VRejectionAfterTimeoutIsUnknown(t *testing.T) {
	for _, silent := range []bool{false, true} {
		w, c := spareWorld(t, 1)
		k := k2vClient(w, 3, c.key) // of a gateway, whose nearest replica is the first machine
		k.Bucket = "photos"
		w.Machines[0].SetPaused(silent)
		ahead := k2v.CausalityToken(items.EncodeToken(crdt.Context{{Node: 1, Time: 1 << 60}}))
		err := w.Do(time.Minute, func(ctx context.Context) error {
			_, err := k.Insert(ctx, "pk", "sk", ahead, k2v.Value("x"))
			return err
		})
		want := "InvalidRequest"
		if silent {
			want = "OutcomeUnknown"
		}
		var refused *k2v.Error
		if !errors.As(err, &refused) || refused.Code != want {
			t.Errorf("silent %v: %v; want %s", silent, err, want)
		}
	}
}

// TestK2VForgedTokens checks that forged causality tokens can neither advance a node's clock step by step nor
// add many writer IDs to an item.
func TestK2VForgedTokens(t *testing.T) {
	w, c := spareWorld(t, 1)
	k := k2vClient(w, 0, c.key)
	k.Bucket = "photos"
	insert := func(sk string, seen crdt.Context) (next crdt.Context, refused bool) {
		err := w.Do(time.Minute, func(ctx context.Context) error {
			token, err := k.Insert(ctx, "pk", sk, k2v.CausalityToken(items.EncodeToken(seen)), k2v.Value("x"))
			next, _ = items.ParseToken(string(token))
			return err
		})
		if refused = strings.Contains(fmt.Sprint(err), "causality token"); err != nil && !refused {
			t.Fatal(err)
		}
		return next, refused
	}
	seen, _ := insert("clock", nil)
	for step := 1; step <= 2; step++ {
		seen[len(seen)-1].Time += 50_000
		var refused bool
		if seen, refused = insert("clock", seen); refused != (step == 2) {
			t.Errorf("%d times 50 s ahead: refused %v", step, refused)
		}
	}
	for round := range uint64(2) {
		var invented crdt.Context
		now := uint64(w.Env.Wall().UnixMilli())
		for i := range uint64(40) {
			invented = append(invented, crdt.Dot{Node: 40*round + i + 1, Time: now})
		}
		if _, refused := insert("nodes", invented); refused != (round == 1) {
			t.Errorf("%d times 40 nodes: refused %v", round+1, refused)
		}
	}
}

// TestK2VClockFarAhead checks that a replica whose clock has been pushed weeks ahead passes writes on to the
// next replica. If all replicas are that far ahead, the error explains why.
func TestK2VClockFarAhead(t *testing.T) {
	w, _ := spareWorld(t, 1)
	b := w.bucketOf(t, "photos")
	ahead := uint64(w.Env.Wall().Add(20 * 24 * time.Hour).UnixMilli())
	for i, m := range w.Machines[:3] {
		var wrote error
		w.runAsClient(t, func(ctx context.Context) error {
			return w.RunOn(ctx, m, func(ctx context.Context, n *node.Node) error {
				err := n.Tables().Store.UpdateLocal(ctx, func(rows func([]byte) *replica.Tx) error {
					rows(replica.GlobalPK()).Records().Put([]byte(keyspace.K2VClock),
						binary.BigEndian.AppendUint64(nil, ahead))
					return nil
				})
				wrote = insertPlain(ctx, n, b)
				return err
			})
		})
		if last := i == 2; (wrote != nil) != last || errors.Is(wrote, quorum.ErrUnknown) ||
			(last && !strings.Contains(wrote.Error(), "days ahead")) {
			t.Errorf("%d of 3 replicas are ahead: %v", i+1, wrote)
		}
	}
}

// TestK2VSearchReservesMemory checks that a search reports the bytes it has collected and fails when they
// exceed the limit, while a deletion does not.
func TestK2VSearchReservesMemory(t *testing.T) {
	w, _ := spareWorld(t, 1)
	b := w.bucketOf(t, "photos")
	var held int
	var searched error
	w.runAsClient(t, func(ctx context.Context) error {
		return w.RunOn(ctx, w.Machines[0], func(ctx context.Context, n *node.Node) error {
			err := insertPlain(ctx, n, b)
			ctx = items.WithMemoryReservation(ctx, func(bytes int) error { held = bytes; return intake.ErrFull })
			_, searched = n.K2VStore().ReadBatch(ctx, b.ID, []items.Search{{PK: "pk"}})
			_, deleted := n.K2VStore().DeleteBatch(ctx, b.ID, []items.Search{{PK: "pk"}})
			return errors.Join(err, deleted)
		})
	})
	if !errors.Is(searched, intake.ErrFull) || held < len("content") {
		t.Errorf("%d bytes were held: %v", held, searched)
	}
}

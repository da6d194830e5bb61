package repair

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"granary/core/cluster/migration"
	"granary/core/lib/kv"
	"granary/core/lib/kv/keyspace"
	"granary/core/lib/kv/memkv"
	"granary/core/rt"
	"granary/core/store/table/replica"
	"granary/core/store/table/rowkey"
	"granary/sim/sched"
	"granary/sim/testcluster"
)

// Dependents that exceed one message are sent ahead of their row in several messages, each of which begins with the
// first. A missing row yields an empty batch.
func TestBatchesOfManyDependents(t *testing.T) {
	withManyDependents(t, "", func(r *Repairer, tab replica.Table[mark]) {
		got, messages := readAll(t, r, [][]byte{keyOf(tab, "a"), keyOf(tab, "absent"), keyOf(tab, "big"),
			keyOf(tab, "c")}, 0)
		want := "[a big/0 big/1 big/2 big/0 big/3 big/4 big/5 big/0 big/6 big/7 big/8 big/0 big/9 big c]"
		if fmt.Sprint(got) != want {
			t.Errorf("%v in %d messages", got, messages)
		}
	})
}

// A transfer resumes by the index of a dependent, although the row may meanwhile have been replaced by one with fewer.
func TestResumedTransferOfReplacedRow(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("anti-entropy: a resumed transfer omits the first dependent") {
		withManyDependents(t, mutant, func(r *Repairer, tab replica.Table[mark]) {
			for _, skip := range []int{1, 2, 5} {
				got, _ := readAll(t, r, [][]byte{keyOf(tab, "small")}, skip)
				if isWhole := fmt.Sprint(got) == "[small/0 small]"; isWhole != (mutant == "") {
					t.Errorf("mutant %q, after %d dependents: %v", mutant, skip, got)
				}
			}
		})
	}
}

// withManyDependents runs f on a replica with the rows a and c, which have no dependents, small, which has one, and
// big, which has ten. Three of those fill a message.
func withManyDependents(t *testing.T, mutant string, f func(*Repairer, replica.Table[mark])) {
	s := sched.New(testcluster.SchedOptions(1, mutant))
	t.Cleanup(s.Stop)
	env, registry := s.NewEnv(rt.NodeID{1}, "a"), &replica.Registry{}
	def := markDef(201, "dependent")
	def.Derived = true
	dependents := replica.Register(registry, def)
	def = markDef(200, "mark")
	def.Dependents = func(r *replica.Reader, at replica.Address, _ mark, f func(replica.Row)) (bool, error) {
		end := kv.PrefixEnd(at.Sort)
		return true, dependents.ScanRows(r, at.Sort, end, func(row replica.Row) bool { f(row); return true })
	}
	tab := replica.Register(registry, def)
	store := memkv.Open(env, memkv.NewDiskImage(), memkv.Options{})
	rows := replica.NewStore(replica.StoreConfig{Env: env, KV: store, Registry: registry})
	r := &Repairer{
		Config: Config{Env: env, Rows: rows, Topology: newCluster(t, 0).nodes[0].Topology},
		store:  store,
		limits: newSyncLimits(env),
	}
	env.Go("test", func() {
		err := rows.UpdateLocal(context.Background(), func(rows func([]byte) *replica.Tx) (err error) {
			tx := rows(markPK)
			for i := range 10 {
				dependent := mark{Stamp: 1, Pad: make([]byte, answerBytesMax/4)}
				err = errors.Join(err, dependents.Merge(tx, fmt.Appendf(nil, "big/%d", i), dependent))
			}
			err = errors.Join(err, dependents.Merge(tx, []byte("small/0"), mark{Stamp: 1}))
			for _, sort := range []string{"a", "big", "c", "small"} {
				err = errors.Join(err, tab.Merge(tx, []byte(sort), mark{Stamp: 1}))
			}
			return err
		})
		if err != nil {
			t.Error(err)
		}
		f(r, tab)
	})
	if err := s.Run(0); err != nil {
		t.Fatal(err)
	}
}

// readAll reads the batches of rows, resuming after skip dependents of the first. It returns the sort keys in them and
// the number of messages.
func readAll(t *testing.T, r *Repairer, keys [][]byte, skip int) (got []string, messages int) {
	t.Helper()
	for ; len(keys) > 0; messages++ {
		out, err := r.readRowsForPull(keys, skip, migration.SourceRequirement{})
		if err != nil {
			t.Error(err)
			return nil, 0
		}
		if out.size() > answerBytesMax+answerBytesMax/4 {
			t.Errorf("%d bytes in one message", out.size())
		}
		for _, b := range out.Batches {
			for _, row := range b.Rows {
				got = append(got, string(row.Sort))
			}
		}
		whole, next, err := out.countProgress(skip)
		if err != nil {
			t.Error(err)
			return nil, 0
		}
		keys, skip = keys[whole:], next
	}
	return got, messages
}

// The transaction that reads rows for a peer also checks that this replica is fenced and in sync.
func TestPullChecksSourceState(t *testing.T) {
	c := newCluster(t, 1)
	n, first := c.nodes[0], migration.Guard{Newest: 1, Synced: 1}
	for _, tt := range []struct {
		guard  migration.Guard
		source migration.SourceRequirement
		want   error
	}{
		{guard: migration.Guard{Newest: 2, Since: 2, Synced: 2}, source: migration.SourceRequirement{}, want: nil},
		{guard: first, source: migration.SourceRequirement{Fenced: 1, Synced: 1}, want: nil},
		{guard: first, source: migration.SourceRequirement{Fenced: 2, Synced: 1}, want: migration.ErrOldLayout},
		{guard: first, source: migration.SourceRequirement{Fenced: 1, Synced: 2}, want: migration.ErrSyncing},
	} {
		c.guard(n, tt.guard)
		n.Do(func(context.Context) {
			if _, err := n.readRowsForPull(nil, 0, tt.source); !errors.Is(err, tt.want) {
				t.Errorf("%+v at %+v: %v, want %v", tt.source, tt.guard, err, tt.want)
			}
		})
	}
}

// Malformed comparisons and requests for invalid row keys are rejected.
func TestMalformedRequests(t *testing.T) {
	c := newCluster(t, 5)
	n := c.nodes[0]
	n.Do(func(ctx context.Context) {
		for _, req := range []*compareRequest{
			{Queries: make([]rangeQuery, queriesMax+1)}, {Queries: []rangeQuery{{}}},
			{Queries: []rangeQuery{{Range: rowkey.Range{Lo: []byte{rowkey.First, 2}, Hi: []byte{rowkey.First}}}}},
			{Queries: []rangeQuery{{Range: rowkey.Range{Lo: []byte{1}, Hi: []byte{2}}}}},
		} {
			if resp, err := n.handleCompare(ctx, rt.NodeID{}, req); !errors.Is(err, replica.ErrMalformedRow) {
				t.Errorf("%v: %+v, %v", req, resp, err)
			}
		}
		for _, key := range []string{"", keyspace.StoreIdentity, "\x80\x00\x00\xffx", "\x80\x00\x00\xc9"} {
			if got, err := n.readRowsForPull([][]byte{[]byte(key)}, 0, migration.SourceRequirement{}); err == nil {
				t.Errorf("%x: %+v", key, got)
			}
		}
	})
}

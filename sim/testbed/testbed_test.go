package testbed_test

import (
	"context"
	"errors"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"granary/core/store/block"
	"granary/netsim"
	"granary/sim/check"
	"granary/sim/fault"
	"granary/sim/machine"
	"granary/sim/testbed"
	"granary/sim/testbed/abd"
)

func mustParse(t *testing.T, text string) *testbed.Plan {
	t.Helper()
	p, err := testbed.ParsePlan(strings.ReplaceAll(text, "; ", "\n"))
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func TestPlanRoundTripsAndReplays(t *testing.T) {
	c := testbed.Campaign{Open: abd.Open(true), Workload: testbed.Workload{Ops: 20}}
	p := c.DrawPlan(3)
	q := mustParse(t, p.String())
	if d := cmp.Diff(p, q); d != "" {
		t.Fatal(d)
	}
	first, again := c.Run(p), c.Run(q)
	if q.Seed++; first.Hash != again.Hash || first.Hash == c.Run(q).Hash {
		t.Error("the trace hash does not follow the seed")
	}
	if got := string(c.Report(p)["report.txt"]); got != first.String() {
		t.Errorf("with recording: %s\nwithout: %v", got, first)
	}
}

//fuzz:others
func FuzzParsePlan(f *testing.F) {
	f.Add("seed 1\nsettings {\"yield\":2}\nfault 1s crash a1 for 2s\nop 1s a1 put k v1\nlate 0s b1 delete k")
	f.Fuzz(func(t *testing.T, text string) {
		if p, err := testbed.ParsePlan(text); err == nil {
			if q, err := testbed.ParsePlan(p.String()); err != nil || !cmp.Equal(p, q) {
				t.Errorf("%v became %v, %v", p, q, err)
			}
		}
	})
}

func TestInvalidInputIsReported(t *testing.T) {
	valid := testbed.Campaign{Open: openUnreplicated}
	for text, want := range map[string]string{
		"\nsead 1":                             `line 2: a line cannot begin with "sead"`,
		`settings {"color":1}`:                 "unknown field",
		"op 1s a1 put k":                       "want TIME NODE",
		"op 1s a1 put k 7":                     "not a value such as v7",
		"op 1s d1 get k":                       "no such node",
		"op 1s a1 put k v1\nop 2s b1 put k v1": "its own value",
		"op 1s a1 delete k":                    "is not a testbed.Deleter",
		"fault 1s crash a for 1s":              "must be a node",
		"fault 1s partition a1 for 1s":         "must be a zone",
		"fault 1s renumber a for 1s":           "behind NAT",
		"fault 1s row-rot a1 1 for 1s":         "no fault.Extension",
	} {
		p, err := testbed.ParsePlan(text)
		if err == nil {
			err = valid.Run(p).Err
		}
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, want %s", text, err, want)
		}
	}
	invalid := testbed.Campaign{Faults: []fault.Kind{"smash", fault.LayoutChange}, Workload: testbed.Workload{Keys: -1}}
	for _, want := range []string{"no Open", `no fault "smash"`, "needs Campaign.Extension", "no negative value"} {
		if got := invalid.Search(1, 1).String(); !strings.Contains(got, want) {
			t.Errorf("%s\nwant %s", got, want)
		}
	}
}

func TestOnlyChosenFaultsAreDrawn(t *testing.T) {
	c := testbed.Campaign{Open: openUnreplicated, Faults: []fault.Kind{fault.Pause, fault.LostStore}}
	drawn := map[fault.Kind]bool{}
	for seed := range uint64(100) {
		for _, e := range c.DrawPlan(seed).Faults {
			drawn[e.Kind] = true
		}
	}
	if d := cmp.Diff(map[fault.Kind]bool{fault.Pause: true, fault.LostStore: true}, drawn); d != "" {
		t.Error(d)
	}
}

// brokenStore answers every read by calling get.
type brokenStore struct {
	unreplicated
	get func() ([]byte, error)
}

func (s brokenStore) Get(context.Context, string) ([]byte, error) { return s.get() }

func TestBrokenStoresFail(t *testing.T) {
	for want, get := range map[string]func(n *testbed.Node) ([]byte, error){
		string(check.WrongBytes):         func(*testbed.Node) ([]byte, error) { return []byte("v1?"), nil },
		string(check.NotLinearizable):    func(*testbed.Node) ([]byte, error) { return []byte("v2"), nil },
		string(check.FailedAfterHealing): func(*testbed.Node) ([]byte, error) { return nil, errors.New("stuck") },
		"panic in a request":             func(*testbed.Node) ([]byte, error) { panic("panic in a request") },
		"panic in a task": func(n *testbed.Node) ([]byte, error) {
			n.Go("task", func(context.Context) error { panic("panic in a task") })
			return []byte("v1"), nil
		},
		"error in a task": func(n *testbed.Node) ([]byte, error) {
			n.Go("task", func(context.Context) error { return errors.New("error in a task") })
			return []byte("v1"), nil
		},
	} {
		c := testbed.Campaign{Open: func(n *testbed.Node) (testbed.Store, error) {
			return brokenStore{unreplicated{}, func() ([]byte, error) { return get(n) }}, nil
		}}
		r := c.Run(mustParse(t, "op 0s a1 put k v1; late 0s a1 get k"))
		if !r.Failed() || !strings.Contains(r.String(), want) {
			t.Errorf("%v\nwant %s", r, want)
		}
	}
}

// recorder is a fault.Extension that notes its calls.
type recorder struct {
	tolerates bool
	calls     []string
}

func (r *recorder) ToleratesLoss(*machine.Machine, *machine.Backup) bool { return r.tolerates }

func (r *recorder) Begin(e fault.Event, _ *machine.Machine, _ *rand.Rand) {
	r.calls = append(r.calls, "begin "+string(e.Kind))
}

func (r *recorder) End(e fault.Event, _ *machine.Machine) {
	r.calls = append(r.calls, "end "+string(e.Kind))
}

// A write reaches a1 and b1 only. ABD loses it if b1 then loses its data, but not if b1 merely stops.
func TestOnlyDestructiveFaultsLoseData(t *testing.T) {
	for _, tc := range []struct {
		fault     string
		extension *recorder
		lost      bool
		calls     string // a part of the extension's calls
	}{
		{fault: "6s crash b1 for 1s"},
		{fault: "6s lost-store b1 for 1s", lost: true},
		{fault: "1s set-back b1 for 6s", lost: true},
		{
			fault:     "6s lost-store b1 for 1s",
			extension: &recorder{tolerates: true},
			lost:      true,
			calls:     "begin lost-store, end lost-store",
		},
		{fault: "6s lost-store b1 for 1s", extension: &recorder{}, calls: "begin crash, begin crash"},
		{fault: "6s row-rot b1 1 for 1s", extension: &recorder{}, calls: "begin row-rot, end row-rot"},
	} {
		c := testbed.Campaign{Open: abd.Open(true)}
		if tc.extension != nil {
			c.Extension = func(*testbed.Cluster) fault.Extension { return tc.extension }
		}
		r := c.Run(mustParse(t, "fault 0s crash c1 for 8s; op 2s a1 put k v1; fault "+tc.fault+
			"; fault 8s crash a1 for 9s; op 12s c1 get k"))
		if r.Err != nil || r.Failed() != tc.lost || r.History.CountOutcome(check.OK) != 2 {
			t.Errorf("%s: %v", tc.fault, r)
		}
		if tc.extension != nil && !strings.Contains(strings.Join(tc.extension.calls, ", "), tc.calls) {
			t.Errorf("%s: the extension got %q, want %s", tc.fault, tc.extension.calls, tc.calls)
		}
	}
}

// fileStore writes each value to the block disk.
type fileStore struct {
	unreplicated
	disk block.Disk
}

func (s fileStore) Put(ctx context.Context, _ string, value []byte) error {
	return s.disk.Write(ctx, block.Hash{1}, value)
}

func TestDiskFaultsReachTheStore(t *testing.T) {
	oneNode := netsim.UniformTopology("one", 1, 1, netsim.Path{}, netsim.Path{})
	openFiles := func(n *testbed.Node) (testbed.Store, error) {
		d, err := n.OpenDisk()
		return fileStore{disk: d}, err
	}
	for _, tc := range []struct {
		open  testbed.OpenFunc
		fault string
	}{
		{open: abd.Open(true), fault: "slow-disk a1 100"},
		{open: abd.Open(true), fault: "dead-disk a1"},
		{open: abd.Open(true), fault: "store-failure a1"},
		{open: openFiles, fault: "torn-write a1"},
		{open: openFiles, fault: "sync-failure a1 1"},
		{open: openFiles, fault: "dead-disk a1"},
	} {
		c := testbed.Campaign{
			Open:     tc.open,
			Topology: oneNode,
			Workload: testbed.Workload{Timeout: 200 * time.Millisecond},
		}
		r := c.Run(mustParse(t, `settings {"commit":5000000}; fault 1s `+tc.fault+" for 5s; op 2s a1 put k v1; "+
			"late 0s a1 put k v2"))
		if r.Failed() || r.History.Ops[0].Outcome == check.OK {
			t.Errorf("%s: want only the first write to fail: %v", tc.fault, r)
		}
	}
}

package table

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/core/cluster/migration"
	"granary/core/cluster/quorum"
	"granary/core/lib/golden"
	"granary/core/lib/hlc"
	"granary/core/store/table/replica"
	"granary/core/store/table/rowkey"
	"granary/netsim"
	"granary/sim/sched"
)

// TestStories runs the stories in testdata/stories. The flag -update rewrites their output. A line such as
// "# mutant: NAME" names a mutant with which the last command of the story must have another output.
func TestStories(t *testing.T) {
	files, err := filepath.Glob("testdata/stories/*.txt")
	if err != nil || len(files) == 0 {
		t.Fatal("no stories", err)
	}
	for _, path := range files {
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		var mutants []string
		for line := range strings.Lines(string(text)) {
			if name, ok := strings.CutPrefix(line, "# mutant: "); ok {
				mutants = append(mutants, strings.TrimSpace(name))
			}
		}
		for _, mutant := range sched.MutantsToTest(mutants...) {
			t.Run(strings.TrimSuffix(filepath.Base(path), ".txt")+mutant, func(t *testing.T) {
				s := &story{testCluster: newGCCluster(t, mutant), sent: map[string]cell{}}
				for _, n := range s.nodes {
					s.setGuard(n, inSync)
				}
				got := golden.RunScript(t, path, s.execute)
				if mutant == "" {
					golden.Check(t, path, got)
					return
				}
				end := got[strings.LastIndex(got, "> "):]
				if t.Logf("the end with the mutant: %s", end); strings.HasSuffix(string(text), end) {
					t.Error("that is the end without it, too")
				}
			})
		}
	}
}

// story is a test cluster with one row. The values of that are letters, or tombstone.
type story struct {
	*testCluster
	level Consistency
	sent  map[string]cell // the last attempt of each write, by its value
	round uint64          // of garbage collection
	upTo  hlc.Stamp       // the timestamp that the round closes
	ahead time.Duration   // the error of the next writer's clock
	out   string
}

const tombstone = "tombstone"

// commands are what may happen in a story. Each _ is an argument.
var commands = []struct {
	form string
	run  func(s *story, a []string)
}{
	// Clients. A wrong clock is corrected before a write is sent again.
	{form: "_ writes _", run: func(s *story, a []string) { s.write(s.node(a[0]), a[1]) }},
	{
		form: "_ writes _ in the background",
		run: func(s *story, a []string) {
			n := s.node(a[0])
			n.Env.Go("writer", func() { s.say("%s: %s", a[1], s.send(n, a[1])) })
		},
	},
	{form: "_ deletes", run: func(s *story, a []string) { s.write(s.node(a[0]), tombstone) }},
	{
		form: "the clock of the next writer is wrong by _",
		run:  func(s *story, a []string) { s.ahead = s.duration(a[0]) },
	},
	{form: "_ reads", run: func(s *story, a []string) { s.read(s.node(a[0])) }},
	{form: "from now on reads and writes are monotonic", run: func(s *story, _ []string) { s.level = Monotonic }},

	// Copies of a write that were long on their way.
	{form: "_ pauses before it sends _", run: func(s *story, a []string) { s.cell(a[1], s.stamp()) }},
	{form: "late _ reaches _", run: func(s *story, a []string) { s.late(a, writeRequest{}) }},
	{
		form: "late _ reaches _ by read repair",
		run:  func(s *story, a []string) { s.late(a, writeRequest{ReadRepair: true}) },
	},
	{
		form: "late _ reaches _ by write-back",
		run:  func(s *story, a []string) { s.late(a, writeRequest{WriteBack: true}) },
	},

	// Replicas and their stores.
	{
		form: "rows",
		run: func(s *story, _ []string) {
			all := s.storedWrites()
			s.say("a: %s, b: %s, c: %s", valueOf(all[0]), valueOf(all[1]), valueOf(all[2]))
		},
	},
	{form: "only _ has _", run: func(s *story, a []string) { s.put(s.node(a[0]), s.cell(a[1], s.stamp())) }},
	{form: "_ syncs with _", run: func(s *story, a []string) { s.syncPair(s.node(a[0]), s.node(a[1])) }},
	{
		form: "_ syncs with _ in the background",
		run: func(s *story, a []string) {
			from, with := s.node(a[0]), s.node(a[1])
			from.Env.Go("sync", func() { s.failed(from.sync(from.Env.Background(), with)) })
		},
	},
	{form: "_ loses its store", run: func(s *story, a []string) { s.replaceStore(s.node(a[0])) }},
	{
		form: "_ is rolled back to _",
		run: func(s *story, a []string) {
			s.replaceStore(s.node(a[0]))
			s.put(s.node(a[0]), s.sent[a[1]])
		},
	},
	{form: "_ recovers", run: func(s *story, a []string) { s.resync(s.node(a[0])) }},
	{
		form: "_ begins to copy from _",
		run: func(s *story, a []string) {
			s.takeOver(s.node(a[0]), s.node(a[1]), []rowkey.Range{rowkey.RangeOfPrefixes(0, 0xffff)})
		},
	},
	{
		form: "_ copies from _ in the background",
		run: func(s *story, a []string) {
			n, from := s.node(a[0]), s.node(a[1])
			n.Env.Go("copy", func() {
				_, err := n.tables.TakeOver(n.Env.Background(), from.Env.Self(),
					[]rowkey.Range{rowkey.RangeOfPrefixes(0, 0xffff)},
					migration.SourceRequirement{Fenced: 1, Synced: 1},
					func(context.Context, int) error { return nil })
				s.failed(err)
			})
		},
	},
	{
		form: "the row of _ is corrupted",
		run: func(s *story, a []string) {
			s.repairRows()
			s.node(a[0]).corruptRow(s.T, keyOf(s.nodes[0].cells, "k"))
		},
	},
	{
		form: "_ drops its row",
		run: func(s *story, a []string) {
			cells := s.nodes[0].cells
			key := keyOf(cells, "k")
			s.transact(s.node(a[0]), func(tx *replica.Tx) error {
				return cells.Schema().ReplaceUnreadable(tx, key, tx.Records().Get(key), nil, nil)
			})
		},
	},

	// A layout change: a alone has a replica at first, and other nodes have them later.
	{form: "the layout changes from a to _", run: func(s *story, a []string) { s.changeLayout(a[0]) }},
	{
		form: "_ reads with the old layout",
		run: func(s *story, a []string) {
			s.setGuard(s.nodes[0], inSync) // a replica that knew the new layout would tell the reader
			view := s.View
			s.View = migration.View{Layout: 1, Live: view.Live[:1]}
			s.read(s.node(a[0]))
			s.View = view
		},
	},
	{form: "the old layout is retired", run: func(s *story, _ []string) { s.retireLayout() }},

	// Garbage collection of all that is older. A round begins with a closed timestamp, and repairs until all
	// replicas are equal. It ends when the GC watermark rises, and tombstones below it are removed.
	{form: "gc", run: func(s *story, _ []string) { s.failed(s.collect(s.nodes[0], s.stamp()-1)) }},
	{form: "gc begins", run: func(s *story, _ []string) { s.beginRound() }},
	{form: "gc closes", run: func(s *story, _ []string) { s.failed(s.closeTimestamp()) }},
	{form: "gc syncs", run: func(s *story, _ []string) { s.failed(s.syncReplicas()) }},
	{form: "gc ends", run: func(s *story, _ []string) { s.endRound(s.nodes...) }},
	{form: "gc ends at _", run: func(s *story, a []string) { s.endRound(s.node(a[0])) }},

	// Time and the network.
	{form: "_ pass", run: func(s *story, a []string) { s.Run(s.duration(a[0])) }},
	{form: "_ is cut off", run: func(s *story, a []string) { s.failed(s.Model.Isolate(a[0])) }},
	{form: "_ cannot send to _", run: func(s *story, a []string) { s.failed(s.Model.CutOneWay(a[0], a[1])) }},
	{
		form: "_ needs _ to reach _",
		run: func(s *story, a []string) {
			s.failed(s.Model.Degrade(a[0], a[2], netsim.Degradation{Delay: s.duration(a[1])}))
		},
	},
	{form: "the network heals", run: func(s *story, _ []string) { s.Model.ClearFaults() }},
}

// execute runs a command and returns its output.
func (s *story) execute(words []string) string {
	for _, c := range commands {
		var args []string
		if slices.EqualFunc(strings.Fields(c.form), words, func(form, word string) bool {
			if form == "_" {
				args = append(args, word)
			}
			return form == "_" || form == word
		}) {
			s.out = ""
			c.run(s, args)
			return s.out
		}
	}
	s.T.Fatalf("unknown command %q", words)
	return ""
}

func (s *story) say(format string, args ...any) { s.out += fmt.Sprintf(format, args...) + "\n" }

// failed tells of an error only which nodes it names.
func (s *story) failed(err error) {
	if err == nil {
		return
	}
	why := "failed"
	for _, n := range s.nodes {
		if strings.Contains(err.Error(), n.Env.Self().Short()) {
			why += " because of " + n.Name[:1]
		}
	}
	s.say("%s", why)
}

func (s *story) node(name string) *testNode {
	i := strings.Index("abc", name)
	if i < 0 {
		s.T.Fatalf("no node %q", name)
	}
	return s.nodes[i]
}

func (s *story) duration(text string) time.Duration {
	d, err := time.ParseDuration(text)
	if err != nil {
		s.T.Fatal(err)
	}
	return d
}

// cell returns an attempt to write a value.
func (s *story) cell(value string, at hlc.Stamp) cell {
	v := cell{at.Add(s.ahead), value[0]}
	if value == tombstone {
		v.Write = wiped
	}
	s.sent[value], s.ahead = v, 0
	return v
}

func valueOf(id byte) string {
	return cmp.Or(map[byte]string{0: "nothing", wiped: tombstone}[id], string(rune(id)))
}

func (s *story) write(n *testNode, value string) {
	var outcome string
	trips := s.do(n, func(context.Context) { outcome = s.send(n, value) })
	s.say("%s%s", outcome, map[int]string{2: " after 2 round trips"}[trips])
}

func (s *story) send(n *testNode, value string) string {
	item := WriteItem{Voted: func(at hlc.Stamp) ([]replica.Row, error) {
		row, err := n.cells.EncodeRow([]byte("k"), s.cell(value, at))
		return []replica.Row{row}, err
	}}
	ctx := n.Env.Background()
	_, err := n.tables.WriteOne(ctx, Write{Subject: "cell", PK: markPK, Consistency: s.level, Items: []WriteItem{item}})
	if errors.Is(err, quorum.ErrUnknown) {
		return "outcome unknown"
	}
	return outcomes[err == nil]
}

var outcomes = map[bool]string{true: "acknowledged", false: "not acknowledged"}

func (s *story) read(n *testNode) {
	s.do(n, func(ctx context.Context) {
		id, err := n.get(ctx, s.level)
		if err != nil {
			s.T.Error(err)
		}
		s.say("%s", valueOf(id%wiped)) // a client does not see tombstones
	})
}

// late brings a copy of a write to a replica.
func (s *story) late(a []string, how writeRequest) {
	s.say("%s", outcomes[s.deliverLate(s.node(a[1]), s.sent[a[0]], how) == quorum.Newest])
}

func (s *story) beginRound() { s.failed(errors.Join(s.closeTimestamp(), s.syncReplicas())) }

func (s *story) closeTimestamp() (err error) {
	s.round, s.upTo = s.round+1, s.stamp()-1
	s.do(s.nodes[0], func(ctx context.Context) {
		err = s.nodes[0].tables.collector.CloseTimestamp(ctx, s.group(), s.round, s.upTo)
	})
	return err
}

func (s *story) syncReplicas() (err error) {
	s.do(s.nodes[0], func(ctx context.Context) { err = s.nodes[0].tables.collector.SyncReplicas(ctx, s.group()) })
	return err
}

func (s *story) endRound(at ...*testNode) {
	group := s.group()
	group.Set.Nodes = nil
	for _, n := range at {
		group.Set.Nodes = append(group.Set.Nodes, n.Env.Self())
	}
	s.do(s.nodes[0], func(ctx context.Context) {
		s.failed(s.nodes[0].tables.collector.RaiseWatermark(ctx, group, s.round, s.upTo))
	})
	s.purgeTombstones(at)
}

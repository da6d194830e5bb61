package study

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"granary/netsim"
	"granary/prod/textfile"
	"granary/prod/textfile/textfiletest"
)

const validStudy = `topology = "3dc-100ms"
duration = "10s"
faults = [
  "1s crash a1 for 1s",
  "2s partition b for 1s",
]

[[clients]]
name = "first"
rate = "$rate"
mix = { put = 100 }

[[clients]]
name = "second"
concurrency = 2
keys = 5
[clients.mix]
get = 100

[[systems]]
type = "granary"

[sweep]
rate = [1, 2.5] # a $comment has no variables
`

const traceHeader = "start_s,node,operation,key,size"

// writeStudy writes a study and the given other files to a new directory, and returns the path of the study.
func writeStudy(t testing.TB, text string, others ...[2]string) string {
	t.Helper()
	dir := t.TempDir()
	for _, file := range append(others, [2]string{"s.toml", text}) {
		if err := os.WriteFile(filepath.Join(dir, file[0]), []byte(file[1]), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return filepath.Join(dir, "s.toml")
}

func mustLoad(t *testing.T, text string, o Options) *study {
	t.Helper()
	s, err := load(writeStudy(t, text), o)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// Each mistake is reported once, with its line and an explanation, and nothing runs.
func TestMistakesHaveLines(t *testing.T) {
	const system, generator = `type = "granary"`, "concurrency = 2\nkeys = 5\n[clients.mix]\nget = 100"
	const pingsThroughNAT = "rate = 1\nat = [\"a1\"]\nping = \"b1\"\n[network]\nzone = [{ name = \"b\", nat = true }]"
	traces := [][2]string{
		{"late.csv", traceHeader + "\n1,,get,k,\nsoon,,get,k,\n"},
		{"list.csv", traceHeader + "\n1,,list,k,\n"},
		{"empty.csv", traceHeader + "\n"},
		{"bare.csv", "1,,get,k,\n"},
	}
	for _, c := range []struct {
		old, new, want string
		isReal         bool
	}{
		{`"10s"`, `"10s`, ":2: ", false},
		{`"10s"`, `"ten"`, `:2: "ten" is not a duration`, false},
		{`"10s"`, `10`, ":2: a duration is a string", false},
		{`duration = "10s"`, "duration = \"10s\"\nseeds = 0", ":3: seeds must be", false},
		{`"3dc-100ms"`, `"nowhere"`, "is neither a preset", false},
		{"keys = 5", "kyes = 5", `:16: there is no setting "clients.kyes"`, false},
		{"keys = 5", `keys = "5"`, ":16: this setting takes no string", false},
		{"keys = 5", "", ":13: to get or delete, the clients need keys", false},
		{"keys = 5", "keys = 5\nsize = \"3 apples\"", `:17: "3 apples" is not a size`, false},
		{"keys = 5", "keys = 5\nat = [\"z1\"]", `:17: granary has no node "z1"`, false},
		{"keys = 5", "keys = 5\nrate = 3", ":15: concurrency has no effect", false},
		{"concurrency = 2", "", ":13: the clients need a rate", false},
		{"get = 100", "get = 90", ":17: the clients need a mix that adds up to 100", false},
		{"get = 100", "ping = 100", ":17: mix gives the percentages of [get put delete list list-buckets]", false},
		{"keys = 5", "keys = 5\ncount = -1", ":17: count must not be negative", false},
		{`"$rate"`, "\"$rate\"\ncount = 3", ":11: count has no effect", false},
		{"keys = 5", "keys = 5\ncontent = \"text\"", `:17: content must be "random"`, false},
		{"keys = 5", "keys = 5\ncontent = \"repeated\"", ":17: the checkers cannot tell equal values apart", false},
		{generator, `ping = "b1"`, ":13: pings need a rate", false},
		{generator, "rate = 1\nping = \"z1\"", `:16: the topology has no node "z1"`, false},
		{generator, "rate = 1\nping = \"b1\"\nsize = 9", ":17: size has no effect", false},
		{generator, pingsThroughNAT, ":17: b1 is behind NAT, so a1 cannot ping it", false},
		{"get = 100\n\n[[systems]]\n" + system, "list = 100\n[[systems]]\ntype = \"raft\"", ":17: raft has no listings",
			false},
		{system, system + "\nenvironment = [\"A=b\"]", ":22: environment needs real processes", false},
		{system, system + "\nenvironment = [\"A\"]", ":22: environment needs real processes, and entries of", true},
		{system, system + "\nprogram = \"before\"", `:22: there is no setting "systems.program"`, true},
		{`"second"`, `"first"`, `:14: two groups of clients have the name "first"`, false},
		{generator, `trace = "late.csv"`, ":15: late.csv:3: start_s is \"soon\"", false},
		{generator, `trace = "list.csv"`, `:15: list.csv:2: the operation "list"`, false},
		{generator, `trace = "bare.csv"`, ":15: bare.csv:1: a trace must begin", false},
		{generator, `trace = "empty.csv"`, ":15: empty.csv has no requests", false},
		{"[1, 2.5]", "[{ put = 100 }]", ":24: a value must not be a table", false},
		{"partition b", "partition b1", ":5: fault 2s partition b1 for 1s: the target must be a zone", false},
		{"partition b", "flood b", `:5: fault "2s flood b for 1s": there is no kind`, false},
		{"partition b", "aimed partition b", ":5: \"2s aimed partition b for 1s\" is available only in", false},
		{"2s partition", "20s partition", ":5: the fault begins after", false},
		{"partition b for 1s", "layout-change b1 0 for good", ":5: a layout change is applied when it ends", false},
		{`"first"`, `"$who"`, `:9: [sweep] has no variable "who"`, false},
		{`"$rate"`, "1", ":24: the variable is not used", false},
		{"[1, 2.5]", "[1, 1]", ":24: rate must be a list of different values", false},
		{"[1, 2.5]", "[1, -1]", ":10: the clients need a rate", false},
		{"[sweep]", "[sweep]\nseed = [1]", `:24: "seed" is a column of the results`, false},
		{"[sweep]", "[network]\nbetween.los = \"1%\"\n[sweep]", `:23: topology "3dc-100ms"`, false},
		{"[sweep]", "[[figure]]\nfile = \"f.svg\"\n[sweep]", `:23: figure "f.svg": data is ""`, false},
		{system, `type = "paxos"`, `:21: "paxos" must be exactly one of the types granary, raft`, false},
		{system, system + "\nreplicas = 7", ":22: granary has 7 replicas", false},
		{system, system + "\ncode = \"2+1\"\nreplicas = 4", ":23: the code 2+1 has 3 replicas", false},
		{system, system + "\nconsistency = \"strong\"", "want read-after-write, monotonic or eventual", false},
		{system, system + "\nw = 1", ":22: granary has no setting w", false},
		{system, "type = \"quorum\"\nr = 7", ":22: r and w must be 1 to 6", false},
		{system, "type = \"quorum\"\nr = 0", ":22: r must be at least 1", false},
		{system, "type = \"quorum\"\nw = 0", ":22: w must be at least 1", false},
		{system, system + "\nreplicas = 0", ":22: replicas must be at least 1", false},
		{system, `type = "garage"`, ":20: garage runs only as real processes", false},
		{system, "type = \"raft\"\nreads = \"fast\"", ":22: reads must be one of", true},
		{system, "type = \"raft\"\nleader = \"z1\"", `:22: raft has no node "z1"`, false},
		{system, system + "\nreads = \"lease\"", ":22: granary has no setting reads", false},
		{system, system + "\nexpect = \"serializable\"", ":22: expect must be", false},
		{`duration`, "schedule_start = \"0s\"\nduration", ":2: schedule_start has no effect", false},
		{"[sweep]", "[network]\nzone = [{ name = 'A', up = '1Mbit/s' }]\n[sweep]", `:24: the zone "A" has no`, false},
		{"[sweep]", "[network]\nzone = [{ name = 'a', queue = '1s' }]\n[sweep]", ":24: queue has no effect", false},
		{"[sweep]", "[network]\nzone = [{ name = 'a', up = '0Mbit/s' }]\n[sweep]", `or "unlimited"`, false},
		{system, "type = \"garage\"\nconsistency = \"monotonic\"", ":22: garage has no consistency level", true},
		{"partition b", "slow-disk b1 5", ":5: real processes support only the faults", true},
	} {
		file := writeStudy(t, strings.Replace(validStudy, c.old, c.new, 1), traces...)
		_, err := Run(t.Context(), file, Options{Real: c.isReal})
		if err == nil || strings.Count(err.Error(), file+":") != 1 || !strings.Contains(err.Error(), c.want) {
			t.Errorf("with %q: got %v, want one problem with %q", c.new, err, c.want)
		}
		if _, err := os.Stat(filepath.Join(filepath.Dir(file), "s.results")); err == nil {
			t.Errorf("with %q: the study ran", c.new)
		}
	}
}

func TestRealFaultsThatAreRefused(t *testing.T) {
	for text, want := range map[string]string{
		`faults = ["1s partition b for 1s"]
		clients = [{ rate = 1, ping = "b1" }]`: ":3: real processes cannot combine partition with pings",
		`faults = ["1s lost-blocks b1 for 1s"]
		systems = [{ type = "minio" }]
		clients = [{ rate = 1, mix = { put = 100 } }]`: ":3: lost-blocks does not apply to minio",
	} {
		_, err := load(writeStudy(t, "topology = \"lan\"\nduration = \"9s\"\n"+text), Options{Real: true})
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

// Each system of granary gets a twin with the same settings for the earlier build, whose runs are saved separately.
func TestEarlierBuild(t *testing.T) {
	text := strings.Replace(validStudy, "[sweep]", `replicas = 2
		[[systems]]
		name = "coded"
		type = "granary"
		code = "2+1"
		[[systems]]
		type = "garage"
		[sweep]`, 1)
	o := Options{Real: true, Programs: map[string]string{earlierBuild: "old"}}
	var got []string
	for _, v := range mustLoad(t, strings.Replace(text, "[1, 2.5]", "[1]", 1), o).variants {
		got = append(got, fmt.Sprint(v.System.Name, " ", v.System.Program, " ", v.System.Replicas))
	}
	want := []string{"granary granary 2", "before before 2", "coded granary 3", "coded-before before 3",
		"garage garage 3"}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("variants (-want +got):\n%s", diff)
	}

	o.Real = false
	if _, err := load(writeStudy(t, validStudy), o); err == nil || !strings.Contains(err.Error(), "add -real") {
		t.Errorf("in the simulator: got %v, want a refusal", err)
	}
}

func TestSweepSubstitutesValuesAndText(t *testing.T) {
	text := strings.Replace(validStudy, "2s partition b", "${start}s partition b", 1) + "start = [3, 4]\n"
	var got []string
	for _, v := range mustLoad(t, text, Options{Systems: []string{"granary", "raft"}}).variants {
		got = append(got, fmt.Sprint(v.System.Name, " ", v.Clients[0].Rate, v.plan[1].At))
	}
	want := []string{"granary 1 3s", "raft 1 3s", "granary 1 4s", "raft 1 4s",
		"granary 2.5 3s", "raft 2.5 3s", "granary 2.5 4s", "raft 2.5 4s"}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("variants (-want +got):\n%s", diff)
	}
}

// The table [network] changes what it names in any preset, and nothing else.
func TestNetworkChangesPresets(t *testing.T) {
	for _, name := range netsim.PresetNames() {
		want, err := netsim.Preset(name)
		if err != nil {
			t.Fatal(err)
		}
		zone := &want.Zones[1]
		zone.Down, want.Inside.Delay = 7_000_000, 3*time.Millisecond
		want.Nodes = append(want.Nodes, netsim.Node{Name: "extra", Zone: zone.Name})

		got := mustLoad(t, strings.NewReplacer("PRESET", name, "ZONE", zone.Name).Replace(`topology = "PRESET"
			duration = "1s"
			clients = [{ rate = 1, mix = { put = 100 } }]
			[network]
			inside.delay = "3ms"
			zone = [{ name = "ZONE", down = "7Mbit/s" }]
			node = [{ name = "extra", zone = "ZONE" }]`), Options{}).variants[0].topology
		for _, links := range [][]netsim.Link{want.Links, got.Links} {
			slices.SortFunc(links, func(a, b netsim.Link) int { return strings.Compare(a.From+a.To, b.From+b.To) })
		}
		if !reflect.DeepEqual(want, got) {
			t.Errorf("%s: got\n%+v, want\n%+v", name, got, want)
		}
	}
}

//fuzz:others
func FuzzLoad(f *testing.F) {
	f.Add(validStudy, "")
	f.Add("topology = \"lan\"\nduration = \"9s\"\nclients = [{ trace = \"t.csv\" }]", traceHeader+"\n1,,get,k,9\n")
	f.Fuzz(func(t *testing.T, text, trace string) {
		if strings.Contains(text, "/") || strings.Count(text, ",") > 20 {
			t.Skip("it might name any file of this machine, or have a huge sweep")
		}
		s, err := load(writeStudy(t, text, [2]string{"t.csv", trace}), Options{})
		if err == nil && len(s.variants) == 0 {
			t.Error("a study without variants was accepted")
		}
	})
}

// The study, its topology, a link trace and a request trace give the same inputs however they were saved.
func TestHandMadeFiles(t *testing.T) {
	files := [][2]string{
		{"s.toml", strings.Replace(localStudy, "3dc-100ms", "net.toml", 1) + `clients = [{ trace = "t.csv" }]`},
		{"net.toml", "node = [{ name = 'a1', zone = 'a' }]\nzone = [{ name = 'a', up_trace = 'up' }]\n"},
		{"up", "1\n3\n"},
		{"t.csv", traceHeader + "\n1,,get,k,\n"},
	}
	for n := range textfiletest.Forms("") {
		saved := slices.Clone(files)
		for i := range saved {
			saved[i][1] = string(textfiletest.Forms(saved[i][1])[n].Bytes)
		}
		file := writeStudy(t, saved[0][1], saved[1:]...)
		s, err := load(file, Options{Stores: localStores})
		if err != nil {
			t.Fatalf("form %d: %v", n, err)
		}
		for _, f := range files[1:] {
			if got := s.variants[0].Inputs[s.resolvePath(f[0])]; string(got) != f[1] {
				t.Errorf("form %d: %s has %q, want %q", n, f[0], got, f[1])
			}
		}
	}
	if _, err := load("/dev/zero", Options{}); !errors.Is(err, textfile.ErrTooLarge) {
		t.Errorf("an endless study: %v", err)
	}
}

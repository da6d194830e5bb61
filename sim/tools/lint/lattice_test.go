package lint

import (
	"slices"
	"strings"
	"sync"
	"testing"
)

var listOnce = sync.OnceValues(func() ([]Package, error) {
	root, err := FindModuleRoot(".")
	if err != nil {
		return nil, err
	}
	return ListPackages(root)
})

func rootOf(t *testing.T) string {
	t.Helper()
	root, err := FindModuleRoot(".")
	if err != nil {
		t.Fatal(err)
	}
	return root
}

func listOf(t *testing.T, root string) []Package {
	t.Helper()
	filesOf(t) // so that a cached result falls with any file: the go command reads them unseen
	list, err := listOnce()
	if err != nil {
		t.Fatal(err)
	}
	if len(list) == 0 {
		t.Fatalf("go list found no package in %s", root)
	}
	return list
}

func granaryLattice(t *testing.T) *ImportRules {
	t.Helper()
	l, err := ModuleImportRules()
	if err != nil {
		t.Fatal(err)
	}
	return l
}

// TestLattice checks every import in the repository against lattice.txt.
func TestLattice(t *testing.T) {
	l := granaryLattice(t)
	for _, p := range listOf(t, rootOf(t)) {
		if p.Err != "" {
			t.Errorf("%s cannot be listed: %s", p.Path, p.Err)
		}
		for _, fault := range l.CheckPackage(p) {
			t.Error(fault)
		}
	}
}

// The lattice restricts only direct imports, but a node's own blocks must not depend on rpc indirectly either.
func TestLocalBlocksDoNotDependOnRPC(t *testing.T) {
	imports := map[string][]string{}
	for _, p := range listOf(t, rootOf(t)) {
		imports[p.Path] = p.Imports
	}
	reached := []string{"core/store/block/local"}
	for i := 0; i < len(reached); i++ {
		for _, imp := range imports[reached[i]] {
			if to := relativePath(imp); to == "core/lib/rpc" {
				t.Errorf("%s depends on rpc through %s", reached[0], reached[i])
			} else if !slices.Contains(reached, to) {
				reached = append(reached, to)
			}
		}
	}
	if len(reached) == 1 {
		t.Errorf("%s was not found", reached[0])
	}
}

// TestLatticeRejectsImports has one import per rule, with a word from the expected reason for rejecting it,
// or "" if it is allowed.
func TestLatticeRejectsImports(t *testing.T) {
	l := granaryLattice(t)
	cases := []struct {
		from, imp  string
		test       bool
		wantReason string
	}{
		{"core/lib/kv", "granary/core/lib/crdt", false, ""},
		{"core/lib/kv", "granary/core/lib/rpc", false, "lower ranks only"},
		{"core/lib/kv", "granary/core/lib/rpc", true, "lower ranks only"},
		{"core/rt", "granary/core/node", false, "only sim/world, prod/daemon may"},
		{"core/cluster/quorum", "granary/core/store/table", false, "higher layer"},
		{"core/store/object", "granary/core/store/k2v", false, "lower ranks only"},
		{"core/lib/codec", "granary/core/lib/hlc", false, "lower ranks only"},
		{"core/store/table", "granary/core/unheard", false, "no rank"},
		{"core/lib/kv/memkv", "granary/core/lib/kv", false, ""},
		{"core/service/rebalance", "granary/core/store/table", false, ""},
		{"core/cluster/migration", "granary/core/store/table", false, "higher layer"},
		{"core/lib/kv/memkv", "granary/core/lib/kv/kvtest", true, ""},
		{"core/lib/kv/memkv", "granary/core/lib/kv/kvtest", false, "conformance suite"},
		{"core/lib/kv", "granary/core/lib/kv/memkv", false, "[children]"},
		{"core/lib/kv", "granary/core/lib/kv/memkv", true, ""},
		{"core/lib/kv/memkv", "granary/core/lib/kv/group", false, ""},
		{"core/lib/kv/group", "granary/core/lib/kv/memkv", false, "[children]"},
		{"core/layout/plan", "granary/core/layout", false, ""},
		{"core/api/s3", "granary/core/api/admin", false, "[children]"},
		{"core/api/s3", "granary/core/s3/auth", false, ""},
		{"core/store/table", "granary/core/s3/auth", false, "HTTP edge"},
		{"core/s3/auth", "granary/core/lib/hlc", false, ""},
		{"core/store/table", "granary/netsim", false, "which world"},
		{"core/store/table", "granary/netsim", true, ""},
		{"core/store/table", "granary/sim/sched", false, "which world"},
		{"core/store/table", "granary/sim/sched", true, ""},
		{"core/store/table", "granary/prod/sched", true, "which world"},
		{"core/lib/kv/kvtest", "granary/sim/sched", false, "which world"},
		{"core/node", "granary/core/node", true, ""},
		{"netsim", "granary/core/rt", false, "usable without the product"},
		{"netsim", "granary/netsim/wan", false, "real time"},
		{"sim/world", "granary/core/node", false, ""},
		{"sim/workload", "granary/core/node", false, "only sim/world"},
		{"sim/world", "granary/prod/sched", false, "real time and real sockets"},
		{"sim/check", "granary/core/store/object", false, ""},
		{"sim/check", "granary/core/store/table", false, "value types"},
		{"sim/check", "granary/sim/world", false, "value types"},
		{"core/store/block/local", "granary/core/lib/rpc", false, "no networking"},
		{"core/store/block/local", "granary/core/cluster/quorum", false, "no networking"},
		{"core/store/block/local", "granary/core/store/table", false, "no networking"},
		{"sim/disk", "granary/core/store/block/disktest", true, ""},
		{"sim/disk", "granary/core/store/block/disktest", false, "conformance suite"},
		{"prod/daemon", "granary/core/node", false, ""},
		{"prod/cli", "granary/core/node", false, "only sim/world"},
		{"prod/tcp", "granary/sim/net", false, "must not contain the simulator"},
		{"bench/load", "granary/prod/daemon", false, "starts the binary"},
		{"bench", "granary/bench/console", false, ""},
		{"bench/load", "granary/bench/console", false, "must not reach the simulator"},
		{"bench/micro", "granary/prod/bolt", false, ""},
		{"bench/crash", "granary/sim/check", false, ""},
		{"plots", "granary/core/rt", false, "data files"},
		{"sim/tools/lint", "granary/core/rt", false, "tree as text"},
		{"core/lib/kv", "os", false, "add it to the allow-list"},
		{"core/lib/kv", "os", true, ""},
		{"core/lib/kv/kvtest", "testing", false, ""},
		{"core/lib/kv", "testing", false, "add it to the allow-list"},
		{"core/s3/auth", "crypto/x509", false, "add it to the allow-list"},
		{"core/s3/auth", "crypto/hmac", false, ""},
		{"prod/tcp", "crypto/x509", false, ""},
		{"core/rt", "C", false, "cgo"},
		{"core/store/block", "github.com/klauspost/compress/zstd", false, ""},
		{"core/store/block", "github.com/klauspost/compress/s2", false, "[third-party]"},
		{"core/lib/kv", "pgregory.net/rapid", false, "property tests"},
		{"core/lib/kv", "pgregory.net/rapid", true, ""},
		{"core/lib/kv/kvtest", "pgregory.net/rapid", false, ""},
		{"core/layout", "gonum.org/v1/gonum/optimize", false, "never decide"},
		{"core/layout/plan", "gonum.org/v1/gonum/optimize", false, ""},
		{"core/lib/kv", "go.etcd.io/bbolt", false, "chosen by prod"},
		{"sim/check", "github.com/anishathalye/porcupine", false, ""},
		{"prod/cli", "github.com/minio/minio-go/v7", false, "witness"},
		{"core/s3/auth", "github.com/minio/minio-go/v7/pkg/signer", true, ""},
		{"sim/world", "golang.org/x/tools/go/packages", false, "analyzer"},
		{"core/rt", "golang.org/x/sync/errgroup", false, "[third-party]"},
	}
	for _, c := range cases {
		p := Package{Path: c.from, Imports: []string{c.imp}}
		if c.test {
			p = Package{Path: c.from, TestImports: []string{c.imp}}
		}
		got := strings.Join(l.CheckPackage(p), "\n")
		if c.wantReason == "" && got != "" || !strings.Contains(got, c.wantReason) {
			t.Errorf("%s imports %s (test: %v): got %q, want the reason to have %q",
				c.from, c.imp, c.test, got, c.wantReason)
		}
	}
}

// TestLatticeRejectsUnlistedPackage checks that a package that no rule covers is rejected rather than
// skipped.
func TestLatticeRejectsUnlistedPackage(t *testing.T) {
	l := granaryLattice(t)
	for _, path := range []string{"core/util", "core/lib/util", "tools", "granary"} {
		if len(l.CheckPackage(Package{Path: path})) == 0 {
			t.Errorf("%s was accepted", path)
		}
	}
}

func TestParseLatticeErrors(t *testing.T) {
	for _, text := range []string{
		"rt | before any section", "[nosuch]", "[ranks]\nrt", "[ranks]\nrt | ", "[ranks]\n | why",
	} {
		if _, err := ParseImportRules(text); err == nil {
			t.Errorf("ParseLattice(%q) succeeded", text)
		}
	}
}

// TestStdListIsSorted keeps the allow-lists sorted and free of duplicates.
func TestStdListIsSorted(t *testing.T) {
	var names []string
	for _, r := range granaryLattice(t).std {
		names = append(names, r.key())
	}
	if !slices.IsSorted(names) || len(slices.Compact(slices.Clone(names))) != len(names) {
		t.Errorf("[std] is not in order, or lists a package twice: %v", names)
	}
}

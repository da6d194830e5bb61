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

// The folders of prod/internal are layers only as long as the rows of each stay together.
func TestProdFoldersAreLayers(t *testing.T) {
	var folders []string
	for _, row := range granaryLattice(t).prod {
		for _, name := range row.cols[0] {
			folder, _, _ := strings.Cut(name, "/")
			folders = append(folders, folder)
		}
	}
	folders = slices.Compact(folders)
	if distinct := slices.Compact(slices.Sorted(slices.Values(folders))); len(distinct) != len(folders) {
		t.Errorf("a folder's rows in [prod] are not together: %v", folders)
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
		{from: "core/lib/kv", imp: "granary/core/lib/crdt", wantReason: ""},
		{from: "core/lib/kv", imp: "granary/core/lib/rpc", wantReason: "lower ranks only"},
		{from: "core/lib/kv", imp: "granary/core/lib/rpc", test: true, wantReason: "lower ranks only"},
		{from: "core/rt", imp: "granary/core/node", wantReason: "only sim/world, prod/internal/daemon"},
		{from: "core/cluster/quorum", imp: "granary/core/store/table", wantReason: "higher layer"},
		{from: "core/store/object", imp: "granary/core/store/k2v", wantReason: "lower ranks only"},
		{from: "core/lib/codec", imp: "granary/core/lib/hlc", wantReason: "lower ranks only"},
		{from: "core/store/table", imp: "granary/core/unheard", wantReason: "no rank"},
		{from: "core/lib/kv/memkv", imp: "granary/core/lib/kv", wantReason: ""},
		{from: "core/service/rebalance", imp: "granary/core/store/table", wantReason: ""},
		{from: "core/cluster/migration", imp: "granary/core/store/table", wantReason: "higher layer"},
		{from: "core/lib/kv/memkv", imp: "granary/core/lib/kv/kvtest", test: true, wantReason: ""},
		{from: "core/lib/kv/memkv", imp: "granary/core/lib/kv/kvtest", wantReason: "conformance suite"},
		{from: "core/lib/kv", imp: "granary/core/lib/kv/memkv", wantReason: "[children]"},
		{from: "core/lib/kv", imp: "granary/core/lib/kv/memkv", test: true, wantReason: ""},
		{from: "core/lib/kv/memkv", imp: "granary/core/lib/kv/group", wantReason: ""},
		{from: "core/lib/kv/group", imp: "granary/core/lib/kv/memkv", wantReason: "[children]"},
		{from: "core/layout/plan", imp: "granary/core/layout", wantReason: ""},
		{from: "core/api/s3", imp: "granary/core/api/admin", wantReason: "[children]"},
		{from: "core/api/s3", imp: "granary/core/s3/auth", wantReason: ""},
		{from: "core/store/table", imp: "granary/core/s3/auth", wantReason: "HTTP edge"},
		{from: "core/s3/auth", imp: "granary/core/lib/hlc", wantReason: ""},
		{from: "core/store/table", imp: "granary/netsim", wantReason: "which world"},
		{from: "core/store/table", imp: "granary/netsim", test: true, wantReason: ""},
		{from: "core/store/table", imp: "granary/sim/sched", wantReason: "which world"},
		{from: "core/store/table", imp: "granary/sim/sched", test: true, wantReason: ""},
		{from: "core/store/table", imp: "granary/prod/internal/system/sched", test: true, wantReason: "which world"},
		{from: "core/lib/kv/kvtest", imp: "granary/sim/sched", wantReason: "which world"},
		{from: "core/node", imp: "granary/core/node", test: true, wantReason: ""},
		{from: "netsim", imp: "granary/core/rt", wantReason: "usable without the product"},
		{from: "netsim", imp: "granary/netsim/wan", wantReason: "real time"},
		{from: "sim/world", imp: "granary/core/node", wantReason: ""},
		{from: "sim/internal/workload", imp: "granary/core/node", wantReason: "only sim/world"},
		{from: "sim/world", imp: "granary/prod/internal/system/sched", wantReason: "real time and real sockets"},
		{from: "sim/check", imp: "granary/core/store/object", wantReason: ""},
		{from: "sim/check", imp: "granary/core/store/table", wantReason: "value types"},
		{from: "sim/check", imp: "granary/sim/world", wantReason: "value types"},
		{from: "core/store/block/local", imp: "granary/core/lib/rpc", wantReason: "no networking"},
		{from: "core/store/block/local", imp: "granary/core/cluster/quorum", wantReason: "no networking"},
		{from: "core/store/block/local", imp: "granary/core/store/table", wantReason: "no networking"},
		{from: "sim/disk", imp: "granary/core/store/block/disktest", test: true, wantReason: ""},
		{from: "sim/disk", imp: "granary/core/store/block/disktest", wantReason: "conformance suite"},
		{from: "prod/internal/daemon", imp: "granary/core/node", wantReason: ""},
		{from: "prod/internal/cli", imp: "granary/core/node", wantReason: "only sim/world"},
		{from: "prod/internal/network/tcp", imp: "granary/sim/net", wantReason: "must not contain the simulator"},
		{from: "bench/internal/load", imp: "granary/prod/internal/daemon", wantReason: "starts the binary"},
		{from: "prod/internal/daemon", imp: "granary/prod/internal/storage/datadir", wantReason: ""},
		{from: "prod/internal/daemon", imp: "granary/prod/internal/daemon/internal/edge", wantReason: ""},
		{from: "prod/internal/daemon/openapi", imp: "granary/prod/internal/daemon", wantReason: "lower rows"},
		{from: "prod/internal/daemon/openapi", imp: "granary/prod/internal/daemon", test: true, wantReason: ""},
		{from: "prod/internal/network/tcp", imp: "granary/prod/internal/storage/wal", wantReason: "lower rows"},
		{from: "prod/internal/storage/bolt", imp: "granary/prod/internal/storage/pack", wantReason: "lower rows"},
		{from: "prod/internal/cli", imp: "granary/prod/internal/storage/unheard", wantReason: "no rank"},
		{from: "prod/internal/unheard", imp: "os", wantReason: "no rank"},
		{from: "bench", imp: "granary/bench/internal/console", wantReason: ""},
		{
			from:       "bench/internal/load",
			imp:        "granary/bench/internal/console",
			wantReason: "must not reach the simulator",
		},
		{from: "bench/internal/crash", imp: "granary/sim/check", wantReason: ""},
		{from: "plots", imp: "granary/core/rt", wantReason: "data files"},
		{from: "sim/tools/internal/lint", imp: "granary/core/rt", wantReason: "tree as text"},
		{from: "core/lib/kv", imp: "os", wantReason: "add it to the allow-list"},
		{from: "core/lib/kv", imp: "os", test: true, wantReason: ""},
		{from: "core/lib/kv/kvtest", imp: "testing", wantReason: ""},
		{from: "core/lib/kv", imp: "testing", wantReason: "add it to the allow-list"},
		{from: "core/s3/auth", imp: "crypto/x509", wantReason: "add it to the allow-list"},
		{from: "core/s3/auth", imp: "crypto/hmac", wantReason: ""},
		{from: "prod/internal/network/tcp", imp: "crypto/x509", wantReason: ""},
		{from: "core/rt", imp: "C", wantReason: "cgo"},
		{from: "core/store/block", imp: "github.com/klauspost/compress/zstd", wantReason: ""},
		{from: "core/store/block", imp: "github.com/klauspost/compress/s2", wantReason: "[third-party]"},
		{from: "core/lib/kv", imp: "pgregory.net/rapid", wantReason: "property tests"},
		{from: "core/lib/kv", imp: "pgregory.net/rapid", test: true, wantReason: ""},
		{from: "core/lib/kv/kvtest", imp: "pgregory.net/rapid", wantReason: ""},
		{from: "core/layout", imp: "gonum.org/v1/gonum/optimize", wantReason: "never decide"},
		{from: "core/layout/plan", imp: "gonum.org/v1/gonum/optimize", wantReason: ""},
		{from: "core/lib/kv", imp: "go.etcd.io/bbolt", wantReason: "chosen by prod"},
		{from: "sim/check", imp: "github.com/anishathalye/porcupine", wantReason: ""},
		{from: "prod/internal/cli", imp: "github.com/minio/minio-go/v7", wantReason: "witness"},
		{from: "core/s3/auth", imp: "github.com/minio/minio-go/v7/pkg/signer", test: true, wantReason: ""},
		{from: "sim/world", imp: "golang.org/x/tools/go/packages", wantReason: "analyzer"},
		{from: "core/rt", imp: "golang.org/x/sync/errgroup", wantReason: "[third-party]"},
	}
	for _, c := range cases {
		p := Package{Path: c.from, Imports: []string{c.imp}}
		if c.test {
			p = Package{Path: c.from, TestImports: []string{c.imp}}
		}
		got := strings.Join(l.CheckPackage(p), "\n")
		if (c.wantReason == "" && got != "") || !strings.Contains(got, c.wantReason) {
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

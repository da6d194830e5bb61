package repository

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/kopia/kopia/repo/blob"
	"github.com/prometheus/client_golang/prometheus"

	"granary/prod/internal/system/powercut"
	"granary/sim/testtier"
)

// TestKopiaProgram restores with the kopia program, lets it modify the repository, and then continues.
func TestKopiaProgram(t *testing.T) {
	testtier.SkipSlow(t)
	if _, err := exec.LookPath("kopia"); err != nil {
		t.Skip("needs the kopia program; .ci/run shows how to build it")
	}
	home, o := powercut.TempDir(t), initDirectory(t)
	password := passphrase
	kopia := func(args ...string) string {
		t.Helper()
		cmd := exec.Command("kopia", args...)
		cmd.Env = []string{"HOME=" + home, "USER=owner", "KOPIA_PASSWORD=" + password,
			"KOPIA_CHECK_FOR_UPDATES=false"}
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Fatalf("kopia %v: %v\n%s", args, err, out)
		}
		return string(out)
	}

	f := files{"b/large": noise(5 << 20), "b/empty": ""}
	for _, c := range awkwardNames {
		f["b/"+c[0]] = "Signature: 8a477f597d28d172789f06886806bc55\n*\n" + c[0] // would exclude files from an upload
	}
	for i := range 1000 { // the folder has several chunks
		f[fmt.Sprintf("many/%0200d", i)] = "same"
	}
	history := append(slices.Repeat([]files{{"b/a": "1"}}, 11), f, f)
	r := must(Open(ctx, o))
	var run Run
	for i, f := range history[:12] {
		run = must(backUp(r, f, Outcome{Complete: i > 0}))
	}

	// The program must also read an index that Prune has rewritten.
	check(t, r.storage.writeIndex(ctx, blob.ID(fmt.Sprint("xe", epochsPerRewrite+unsettledEpochs)), []byte("marker")))
	must(r.Prune(ctx, 12))
	if len(r.storage.listIndex(ctx, "xr")) == 0 {
		t.Fatal("the index was not rewritten")
	}
	check(t, r.Close())

	kopia("repository", "connect", "filesystem", "--path", o.Location)
	list := kopia("snapshot", "list", "--all", "--incomplete", "--show-identical")
	if strings.Count(list, "pins:granary") != 12 || strings.Count(list, "incomplete:errors") != 1 {
		t.Errorf("snapshots:\n%s", list)
	}
	out := filepath.Join(home, "out")
	kopia("restore", string(run.ID)+"/current", out)
	got, want := files{}, files{}
	check(t, filepath.WalkDir(out, func(path string, e fs.DirEntry, err error) error {
		if err == nil && !e.IsDir() {
			got[path] = string(must(os.ReadFile(path)))
		}
		return err
	}))
	var namer Namer
	for _, key := range slices.Sorted(maps.Keys(f)) {
		name, _, _ := namer.Name(Entry{Path: key, Size: int64(len(f[key]))})
		want[filepath.Join(out, name)] = f[key]
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("restored files (-want +got):\n%.2000s", diff)
	}

	copied := powercut.TempDir(t)
	kopia("repository", "sync-to", "filesystem", "--path", copied)
	r = must(Open(ctx, inDirectory(copied)))
	check(t, errors.Join(verifyAll(r, history, requiredRuns{1, 12}), r.Close()))

	kopia("snapshot", "expire", "--all", "--delete")
	kopia("snapshot", "create", filepath.Join(out, "b", "d"))
	r = must(Open(ctx, o))
	defer r.Close()
	if _, err := r.storage.blobSize(ctx, "kopia.maintenance"); err == nil {
		t.Error("the program ran maintenance")
	}
	if n := len(must(r.Prune(ctx, 1)).Removed); n != 11 {
		t.Errorf("removed %d runs, want 11", n)
	}
	must(backUp(r, f, Outcome{Complete: true}))
	check(t, verifyAll(r, history, requiredRuns{12, 13}))
	check(t, os.RemoveAll(filepath.Join(home, ".cache")))
	kopia("snapshot", "verify", "--verify-files-percent=100")

	// The program's own change adds kopia.blobcfg, which must not keep it from using the next passphrase.
	check(t, r.Close())
	kopia("repository", "change-password", "--new-password", "second")
	o.Passphrase, password = "second", "third"
	r = must(Open(ctx, o))
	check(t, errors.Join(r.ChangePassphrase(ctx, password), r.Close()))
	kopia("repository", "disconnect")
	kopia("repository", "connect", "filesystem", "--readonly", "--path", o.Location)
	kopia("snapshot", "verify")
}

// TestNoGlobalRegistrations checks that Kopia adds nothing to the server, which is the same program.
func TestNoGlobalRegistrations(t *testing.T) {
	newMemory().backUp(files{"b/a": "1"})
	for _, family := range must(prometheus.DefaultGatherer.Gather()) {
		if strings.HasPrefix(family.GetName(), "kopia") {
			t.Errorf("metric %s", family.GetName())
		}
	}
	for _, path := range []string{"/debug/requests", "/debug/pprof/"} {
		if _, pattern := http.DefaultServeMux.Handler(httptest.NewRequest("GET", path, nil)); pattern != "" {
			t.Errorf("handler for %s", pattern)
		}
	}
}

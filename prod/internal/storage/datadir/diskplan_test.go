package datadir

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/minio/minio-go/v7"

	"granary/prod/internal/storage/diskfs"
	"granary/prod/internal/storage/refusal"
)

// Which disk a start expects in each directory. Disks are numbered, and 0 is a new one. The directories a, b and c
// exist, and link leads to a.
func TestDiskPlan(t *testing.T) {
	type disks = map[string]byte
	for name, tt := range map[string]struct {
		recorded, mounted disks // "/" stands for the parent of the directories, and "" for a single disk of 0.2.0
		listed            string
		want              []byte
		refusal           string
	}{
		"absent, with a slash": {recorded: disks{"/a": 1}, listed: "a/ b", want: []byte{1, 0}},
		"absent, by a link":    {recorded: disks{"/a": 1}, listed: "link b", want: []byte{1, 0}},
		"absent and missing":   {recorded: disks{"/x/": 1}, listed: "x", want: []byte{1}},
		"absent and left out":  {recorded: disks{"/a": 1}, listed: "b", want: []byte{0}},
		"moved for a new one":  {recorded: disks{"/a": 1}, mounted: disks{"c": 1}, listed: "a c", want: []byte{0, 1}},
		"swapped": {
			recorded: disks{"/a": 1, "/b": 2},
			mounted:  disks{"a": 2, "b": 1},
			listed:   "a b",
			want:     []byte{2, 1},
		},
		"swapped, and one is absent": {
			recorded: disks{"/a": 1, "/b": 2},
			mounted:  disks{"a": 2},
			listed:   "a b",
			refusal:  "unknown where it belongs",
		},
		"no path, and present":  {recorded: disks{"": 1}, mounted: disks{"a": 1}, listed: "a b", want: []byte{1, 0}},
		"no path, and absent":   {recorded: disks{"": 1}, listed: "a b", refusal: "unknown where it belongs"},
		"no path, and left out": {recorded: disks{"": 1}, mounted: disks{"a": 1}, listed: "b", refusal: "unknown"},
		"relative, and absent":  {recorded: disks{"a": 1}, listed: "a", refusal: "unknown where it belongs"},
		"new, and twice":        {listed: "a link", refusal: "twice"},
		"with its copy": {
			recorded: disks{"/a": 1},
			mounted:  disks{"a": 1, "b": 1},
			listed:   "a b",
			refusal:  "twice",
		},
	} {
		t.Run(name, func(t *testing.T) {
			base := t.TempDir()
			for _, dir := range []string{"a", "b", "c"} {
				mustSucceed(t, os.Mkdir(filepath.Join(base, dir), 0o700))
			}
			mustSucceed(t, os.Symlink("a", filepath.Join(base, "link")))
			for dir, n := range tt.mounted {
				marker := fmt.Sprintf("granary disk 2\nid %s\n", diskfs.ID{n})
				mustSucceed(t, os.WriteFile(filepath.Join(base, dir, diskName), []byte(marker), 0o600))
			}

			in := readRecords(Options{Config: options(filepath.Join(base, "data")).Config})
			for path, n := range tt.recorded {
				if path == "" {
					in.recorded.single = diskfs.ID{n}
					continue
				}
				in.recorded.listed = append(in.recorded.listed,
					knownDisk{diskfs.ID{n}, strings.Replace(path, "/", base+"/", 1)})
			}
			for _, dir := range strings.Fields(tt.listed) {
				in.opts.Config.Data.Disks = append(in.opts.Config.Data.Disks, base+"/"+dir)
			}

			plan := in.planDisks()
			if tt.refusal != "" {
				if refusal.CodeOf(plan.err) == "" || !strings.Contains(plan.err.Error(), tt.refusal) {
					t.Errorf("error %v, want %q", plan.err, tt.refusal)
				}
				return
			}
			var got []byte
			for _, d := range plan.configured {
				got = append(got, d.id[0])
			}
			if plan.err != nil || !slices.Equal(got, tt.want) {
				t.Errorf("disks %v, %v, want %v", got, plan.err, tt.want)
			}
		})
	}
}

// Adopting a new disk at the former path of another one keeps the record of that one.
func TestAdoptAtPathOfMovedDisk(t *testing.T) {
	opts := options(t.TempDir())
	a := filepath.Join(t.TempDir(), "a")
	c := filepath.Join(t.TempDir(), "c")
	opts.Config.Data.Disks = []string{a}
	s := storeOneBlock(t, opts)
	s.opts.Config.Data.Disks = []string{a, c}
	mustSucceed(t, os.Rename(a, c), runAdopt(s.opts.Config, allowUnmounted(t, a)))
	s.run(s.want)
}

// Version 0.2.0 did not record data.block_dir. The advice lets a node go on without that disk.
func TestDiskWithUnknownPath(t *testing.T) {
	opts := options(t.TempDir())
	opts.Config.Data.BlockDir = t.TempDir()
	s := storeOneBlock(t, opts)
	s.opts.Config.Data.BlockDir, s.opts.Config.Data.Disks = "", []string{allowUnmounted(t, t.TempDir())}
	mustSucceed(t, os.Remove(filepath.Join(opts.Config.Data.Dir, lastRunName)))
	followAdvice(t, s.opts, expectRefusal(t, s.opts, codeDiskUnlisted))
	s.run(func(context.Context, *testNode, *minio.Client) {})
}

func TestUnlistedDiskAdviceNamesHold(t *testing.T) {
	s := storeOneBlock(t, options(t.TempDir()))
	s.opts.Config.Data.Disks = []string{t.TempDir()}
	for _, isHeld := range []bool{false, true} {
		if isHeld {
			mustSucceed(t, loadHold(s.opts.Config.Data).begin(nil, true))
		}
		if advice := expectRefusal(t, s.opts, codeDiskUnlisted); strings.Contains(advice, "recovery hold") != isHeld {
			t.Errorf("held: %v, advice: %s", isHeld, advice)
		}
	}
}

package datadir

import (
	"crypto/sha256"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"

	"granary/core/cluster/membership"
	"granary/core/lib/codec"
	"granary/core/lib/kv"
	"granary/core/lib/kv/keyspace"
	"granary/core/node"
	"granary/prod/internal/storage/datadir/internal/formatfile"
)

// checksumFiles returns the checksum of each regular file below a directory. It leaves out the content of lock
// files, which every holder rewrites.
func checksumFiles(t *testing.T, dir string) map[string][sha256.Size]byte {
	t.Helper()
	sums := map[string][sha256.Size]byte{}
	err := filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil || !e.Type().IsRegular() {
			return err
		}
		raw, err := os.ReadFile(path)
		if e.Name() == lockName {
			raw = nil
		}
		sums[path] = sha256.Sum256(raw)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return sums
}

func TestFormatFileKeepsUnknownLines(t *testing.T) {
	dir := &dataDir{path: t.TempDir()}
	err := errors.Join(
		writeDurable(dir.filePath(formatName),
			formatfile.Header+"shape round\nformat 11\nlevel 1\nkind dev\nlevels 9\n"),
		ConvertDevDataDir(dir.path), dir.raiseLevel(7))
	got, _ := os.ReadFile(dir.filePath(formatName))
	if string(got) != formatfile.Header+"format 11\nkind node\nlevel 7\nshape round\nlevels 9\n" || err != nil {
		t.Errorf("%q, %v", got, err)
	}
}

// TestUnsupportedFormatIsRefusedUntouched checks that no command changes a directory of another format or a higher
// level, and that the format of a snapshot is checked independently of its directory's.
func TestUnsupportedFormatIsRefusedUntouched(t *testing.T) {
	for name, format := range map[string]node.StoreFormat{
		"unreleased":   {Format: node.DataFormat - 1},
		"higher level": {Format: node.DataFormat, Level: membership.LevelMax + 1},
	} {
		t.Run(name, func(t *testing.T) {
			ctx, dir := t.Context(), t.TempDir()
			opts := options(dir)
			d := start(t, opts)
			err := d.kv.Update(ctx, func(w kv.Writer) error {
				key := []byte(keyspace.StoreFormat)
				sealed, err := codec.Seal(codec.Kind(w.Get(key)[0]), 1, format)
				if w.Put(key, sealed); format.Format < node.DataFormat {
					w.Delete(key)
				}
				return err
			})
			snapshot, snapshotErr := d.takeSnapshot(ctx)
			if err := errors.Join(err, snapshotErr); err != nil {
				t.Fatal(err)
			}
			d.StopWithShortTimeout()

			opts.Version = "another"
			commands := map[string]func() error{
				"check":   func() error { _, err := runCheck(ctx, opts.Config, CheckOptions{}); return err },
				"restore": func() error { _, err := runRestore(ctx, opts.Config, snapshot); return err },
			}
			expectRefusals := func() {
				t.Helper()
				before := checksumFiles(t, dir)
				for name, run := range commands {
					if err := run(); !errors.Is(err, ErrFormat) {
						t.Errorf("%s: %v, want ErrFormat", name, err)
					}
				}
				if diff := cmp.Diff(before, checksumFiles(t, dir)); diff != "" {
					t.Errorf("the directory has changed:\n%s", diff)
				}
			}
			expectRefusals()
			if _, err := tryStart(ctx, opts); !errors.Is(err, ErrFormat) {
				t.Errorf("start on the store: %v, want ErrFormat", err)
			}

			if err := formatfile.Update(dir, func(f *formatfile.File) { f.StoreFormat = format }); err != nil {
				t.Fatal(err)
			}
			commands["start"] = func() error { _, err := tryStart(ctx, opts); return err }
			commands["config check"] = func() error { return runConfigCheck(t.Context(), opts) }
			expectRefusals()
		})
	}
}

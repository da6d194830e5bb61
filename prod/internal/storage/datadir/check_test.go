package datadir

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/minio/minio-go/v7"

	"granary/core/lib/kv"
	"granary/prod/internal/config"
	"granary/prod/internal/storage/bolt"
	"granary/prod/internal/storage/diskfs"
	"granary/prod/internal/system/sched"
)

// newPopulatedStore returns the options of a --dev store that was stopped with a small and a large object in it.
func newPopulatedStore(t *testing.T) NodeOptions {
	opts := options(filepath.Join(t.TempDir(), "data"))
	d := start(t, opts)
	for key, size := range map[string]int{"small": 10, "large": 3 << 20} {
		_, err := s3Client(t, d).PutObject(context.Background(), devBucket, key,
			bytes.NewReader(bytes.Repeat([]byte(key), size/5)), int64(size/5*5), minio.PutObjectOptions{})
		if err != nil {
			t.Fatal(err)
		}
	}
	if _, err := runCheck(context.Background(), opts.Config, CheckOptions{}); !errors.Is(err, ErrInUse) {
		t.Errorf("check of a running node: %v", err)
	}
	if err := d.StopWithShortTimeout(); err != nil {
		t.Fatal(err)
	}
	return opts
}

// copyRunningNode copies the data directory of an idle node, as killing it would leave it. The store watcher has to
// pause, because the copy fails if a temporary file is renamed meanwhile.
func copyRunningNode(d *testNode, to string) error {
	if err := os.MkdirAll(filepath.Dir(to), 0o700); err != nil {
		return err
	}
	d.watchMu.Lock()
	defer d.watchMu.Unlock()
	if out, err := exec.Command("cp", "-a", d.dir.path, to).CombinedOutput(); err != nil {
		return fmt.Errorf("cp: %w: %s", err, out)
	}
	return nil
}

// faultsOf checks a stopped node.
func faultsOf(t *testing.T, c config.Config) []string {
	t.Helper()
	found, err := runCheck(context.Background(), c, CheckOptions{Content: true, Leaks: true})
	if err != nil {
		t.Fatal(err)
	}
	return found.Faults
}

// TestCheck checks that Check reports the faults of a damaged data directory, and none for an intact one.
func TestCheck(t *testing.T) {
	opts := newPopulatedStore(t)
	folder := opts.Config.Data.Dir
	found, err := runCheck(context.Background(), opts.Config, CheckOptions{Content: true, Leaks: true})
	if err != nil || found.Faulty != 0 || found.Blocks.Blocks == 0 || found.Metadata.Keys != found.Records {
		t.Fatalf("%+v, %v", found, err)
	}
	blocks, err := diskfs.LocateBlocks(filepath.Join(folder, blocksName))
	if err != nil || len(blocks) == 0 {
		t.Fatal(blocks, err)
	}
	for _, tt := range []struct {
		file, want string
		spoil      func(raw []byte) []byte // nil result: no file
	}{
		{
			file:  blocks[0].Path,
			want:  "block corrupt",
			spoil: func(raw []byte) []byte { raw[blocks[0].Offset+blocks[0].Size/2] ^= 1; return raw },
		},
		{file: blocks[0].Path, want: "without a file", spoil: func([]byte) []byte { return nil }},
		{file: filepath.Join(folder, keyName), want: "no such file", spoil: func([]byte) []byte { return nil }},
		{file: filepath.Join(folder, keyName), want: "not a PEM", spoil: func([]byte) []byte { return []byte("x") }},
		{
			file:  filepath.Join(folder, diskName),
			want:  "not the expected disk",
			spoil: func([]byte) []byte { return []byte(strings.Repeat("ab", 16) + "\n") },
		},
		{
			file:  filepath.Join(folder, "blocks", "DISK"),
			want:  "not the expected disk",
			spoil: func([]byte) []byte { return nil },
		},
		{file: filepath.Join(folder, metadataName), want: "is missing", spoil: func([]byte) []byte { return nil }},
		{
			file:  filepath.Join(folder, metadataName),
			want:  "damaged",
			spoil: func(raw []byte) []byte { clear(raw[2*4096 : len(raw)/2]); return raw },
		},
	} {
		raw, err := os.ReadFile(tt.file)
		if err != nil {
			t.Fatal(err)
		}
		if spoilt := tt.spoil(bytes.Clone(raw)); spoilt == nil {
			err = os.Remove(tt.file)
		} else {
			err = os.WriteFile(tt.file, spoilt, 0o600)
		}
		if err != nil {
			t.Fatal(err)
		}
		if text := strings.Join(faultsOf(t, opts.Config), "\n"); !strings.Contains(text, tt.want) {
			t.Errorf("%s: want %q in %q", tt.file, tt.want, text)
		}
		if err := os.WriteFile(tt.file, raw, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if faults := faultsOf(t, opts.Config); len(faults) > 0 {
		t.Errorf("put back in order: %q", faults)
	}
	deleteObjectRows(t, opts, "large")
	want := `of object "large" no longer exists`
	if text := strings.Join(faultsOf(t, opts.Config), "\n"); !strings.Contains(text, want) {
		t.Errorf("an object's rows are gone: want %q in %q", want, text)
	}
	empty := opts.Config
	empty.Data.Dir = t.TempDir()
	if _, err := runCheck(context.Background(), empty, CheckOptions{}); !errors.Is(err, ErrNotDataDir) {
		t.Errorf("an empty folder: %v", err)
	}
}

// deleteObjectRows removes an object's rows from a metadata store, but not the references to its blocks.
func deleteObjectRows(t *testing.T, opts NodeOptions, object string) {
	t.Helper()
	env := sched.New([32]byte{}, sched.Options{})
	defer env.Stop(taskTimeout)
	store, err := bolt.Open(env, filepath.Join(opts.Config.Data.Dir, metadataName), bolt.DefaultOptions())
	if err != nil {
		t.Fatal(err)
	}
	err = store.Update(context.Background(), func(w kv.Writer) error {
		var keys [][]byte
		w.Ascend(nil, nil, func(key, _ []byte) bool {
			if bytes.Contains(key, []byte(object)) {
				keys = append(keys, bytes.Clone(key))
			}
			return true
		})
		for _, key := range keys {
			w.Delete(key)
		}
		return nil
	})
	if err = errors.Join(err, store.Close()); err != nil {
		t.Fatal(err)
	}
}

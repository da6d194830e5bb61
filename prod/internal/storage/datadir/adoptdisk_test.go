package datadir

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/minio/minio-go/v7"

	"granary/core/lib/erasure"
	"granary/core/store/block"
	"granary/prod/internal/storage/diskfs"
	"granary/sim/testtier"
)

// After damage to any file that identifies the disks, adopting them brings back every block.
func TestAdoptDisk(t *testing.T) {
	testtier.SkipSlow(t)
	base := t.TempDir()
	data := filepath.Join(base, "data")
	a := filepath.Join(base, "a")
	b := filepath.Join(base, "b")
	key := base + "/key"
	mustSucceed(t, os.WriteFile(key, []byte(strings.Repeat("ab", 32)+"\n"), 0o600))
	allowUnmounted(t, b)
	s := &multiDiskStore{t: t, opts: options(data), data: make([]byte, 100_000)}
	rand.Read(s.data)
	s.opts.Config.Encryption.KeyFile, s.opts.Config.Data.BlockDir = key, a
	s.run(s.put)

	changeDigitAfter := func(prefix string) func(string) error {
		return func(path string) error {
			raw, err := os.ReadFile(path)
			digit := &raw[bytes.Index(raw, []byte(prefix))+len(prefix)]
			*digit = map[bool]byte{true: '1', false: '0'}[*digit == '0']
			return errors.Join(err, os.WriteFile(path, raw, 0o600))
		}
	}
	truncate := func(path string) error { return os.Truncate(path, 5) }
	for _, test := range []struct {
		file   string
		damage func(string) error
		adopt  []string
	}{
		{file: "a/DISK", damage: os.Remove, adopt: []string{a}},
		{file: "a/DISK", damage: changeDigitAfter("\nid "), adopt: []string{a}},
		{file: "a/DISK", damage: changeDigitAfter("key-check "), adopt: []string{a}},
		{file: "data/DISK", damage: changeDigitAfter(""), adopt: []string{a}},
		{file: "data/DISK", damage: truncate, adopt: []string{a, b}}, // the node gets a second disk
		{file: "data/DISKS", damage: truncate, adopt: []string{a, b}},
	} {
		if len(test.adopt) > 1 {
			s.opts.Config.Data.BlockDir, s.opts.Config.Data.Disks = "", test.adopt
		}
		if mustSucceed(t, test.damage(filepath.Join(base, test.file))); runConfigCheck(t.Context(), s.opts) == nil {
			t.Errorf("%s: the damage has no effect", test.file)
		}
		for _, path := range test.adopt {
			mustSucceed(t, runAdopt(s.opts.Config, path))
		}
		s.run(func(ctx context.Context, d *testNode, c *minio.Client) {
			if s.want(ctx, d, c); len(d.describe(ctx).DiskFaults) > 0 {
				t.Errorf("%s: %+v", test.file, d.describe(ctx).DiskFaults)
			}
		})
	}

	if !loadHold(s.opts.Config.Data).isActive() {
		t.Error("blocks of unknown origin were adopted without a hold")
	}
	s.run(func(context.Context, *testNode, *minio.Client) {
		other := options(t.TempDir())
		mustSucceed(t, start(t, other).StopWithShortTimeout())
		other.Config.Data.BlockDir = a
		if err := runAdopt(other.Config, a); !errors.Is(err, diskfs.ErrInUse) {
			t.Errorf("the disk of a running node: %v", err)
		}
	})

	// An empty replacement is a new disk, and a disk with another key is refused.
	old, err := diskfs.ReadDiskID(b)
	mustSucceed(t, err, os.RemoveAll(b), runAdopt(s.opts.Config, b))
	if id, err := diskfs.ReadDiskID(b); err != nil || id == old {
		t.Errorf("the replacement of disk %s is %s, %v", old, id, err)
	}
	foreign := "granary disk 2\nid " + old.String() + "\nkey-check " + strings.Repeat("00", 64) + "\n"
	mustSucceed(t, os.WriteFile(filepath.Join(b, "DISK"), []byte(foreign), 0o600))
	if err := runAdopt(s.opts.Config, b); !errors.Is(err, diskfs.ErrWrongDisk) {
		t.Errorf("a disk with another key: %v", err)
	}
	if err := runAdopt(s.opts.Config, base); err == nil {
		t.Error("a directory that is not configured was adopted")
	}
}

// A directory that has lost its own file system is adopted only on request, even if the node has run without the disk.
func TestAdoptRefusesBareMountPoint(t *testing.T) {
	onSmallDisk(t, func(base string) {
		mount := filepath.Join(base, "the disk")
		path := filepath.Join(mount, "granary")
		opts := options(t.TempDir())
		opts.Config.Data.Disks = []string{path}
		runNode := func() {
			d := start(t, opts)
			mustSucceed(t, d.watchStore(), d.StopWithShortTimeout())
		}
		mustSucceed(t, os.Mkdir(mount, 0o700))
		runCommand(t, "mount", "-t", "tmpfs", "old", mount)
		runNode()
		runCommand(t, "umount", mount)
		runNode()

		for _, emptyDir := range []string{mount, path} {
			mustSucceed(t, os.MkdirAll(emptyDir, 0o700))
			err := runAdopt(opts.Config, path)
			if left, _ := listDirPaths(emptyDir); !errors.Is(err, ErrNotMounted) || len(left) > 0 {
				t.Fatalf("the adoption returned %v, and left %v", err, left)
			}
		}

		runCommand(t, "mount", "-t", "tmpfs", "new", mount)
		mustSucceed(t, runAdopt(opts.Config, path))
		runCommand(t, "umount", mount)

		// Once the node has used the directory as it is, it needs no further confirmation.
		_, err := runOffline(t.Context(), Options{Config: opts.Config}, func(in *Inspection) (any, error) {
			return nil, in.AdoptDisk(path, true)
		})
		mustSucceed(t, err)
		runNode()
		mustSucceed(t, runAdopt(opts.Config, path))
	})
}

// A new node refuses the copy of a disk whose blocks it cannot use, or that has another node's secrets.
func TestUnsuitableCopyIsRefused(t *testing.T) {
	content := bytes.Repeat([]byte("content"), 100)
	h := block.HashOf(content)
	fragments, err := erasure.Encode(make([]byte, 4096), h, content, 2, 3)
	mustSucceed(t, err)
	marker := "granary disk 2\nid " + diskfs.ID{1}.String() + "\n"
	blockFile := filepath.Join("blocks", h.String()[:2], h.String())

	for _, test := range []struct{ file, content, reason string }{
		{blockFile, string(fragments[0]), "fragments"},
		{"DISK", marker + "key-check 00\ndata-key 00\n", "is encrypted"},
		{"DISK", "", "copy that file too"},
		{"snapshot/metadata.db", "rows", "secrets"},
		{"snapshot/metadata.db.tmp", "rows", "secrets"},
		{"snapshot/node/node.key", "key", "secrets"},
		{"LOCK", "", "running node"},
	} {
		c := options(filepath.Join(t.TempDir(), "data")).Config
		c.Data.BlockDir = t.TempDir()
		files := map[string]string{"DISK": marker, blockFile: string(content) + "\x00"}
		files[test.file] = test.content
		for name, text := range files {
			path := filepath.Join(c.Data.BlockDir, name)
			mustSucceed(t, os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(text), 0o600))
		}
		if err := runAdopt(c, c.Data.BlockDir); !errors.Is(err, errDataDirMissing) {
			t.Errorf("without --new-node: %v", err)
		}
		if test.file == "LOCK" {
			lock, err := os.Open(filepath.Join(c.Data.BlockDir, test.file))
			mustSucceed(t, err, syscall.Flock(int(lock.Fd()), syscall.LOCK_EX))
			defer lock.Close()
		}
		_, err := runOffline(t.Context(), Options{Config: c}, func(in *Inspection) (any, error) {
			return nil, in.AdoptCopiedDisks(t.Context(), c.Data.BlockDir)
		})
		if !errors.Is(err, ErrUnsuitableCopy) || !strings.Contains(err.Error(), test.reason) {
			t.Errorf("got %v, want a refusal with %q", err, test.reason)
		}
		if hasAnyEntry(c.Data.Dir, formatName) {
			t.Errorf("%s: the data directory was initialized", test.reason)
		}
	}
}

package diskfs

import (
	"bytes"
	"context"
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"granary/core/rt"
	"granary/core/store/block"
	"granary/sim/testtier"
)

// A file that a symbolic link on the disk points to is neither served, changed nor created (rule 11).
func TestLinksToFilesAreNotFollowed(t *testing.T) {
	testtier.SkipSlow(t)
	for _, usePacks := range []bool{false, true} {
		m := newMachine(t)
		h := block.Hash{1}
		outside := t.TempDir()
		m.opts.NoSync = true
		m.usePacks(usePacks)
		m.run(func(ctx context.Context, _ rt.Env, d block.Disk) { mustSucceed(t, d.Write(ctx, h, []byte("block"))) })
		all, err := LocateBlocks(m.opts.Root)
		mustSucceed(t, err)
		before, err := os.ReadFile(all[0].Path)
		target := filepath.Join(outside, "target")
		mustSucceed(t, err, os.WriteFile(target, before, 0o600))

		links := []string{all[0].Path, filepath.Join(m.opts.Root, "tmp", spoolPrefix+"0")}
		if usePacks {
			links = append(links, filepath.Join(packDir(m.opts.Root), "INDEX"))
		}
		for _, link := range links {
			mustSucceed(t, os.RemoveAll(link), os.Symlink(target, link))
		}
		id, err := ReadDiskID(m.opts.Root)
		mustSucceed(t, err)
		_ = CheckDrive(m.opts.Root, id)
		m.run(func(ctx context.Context, _ rt.Env, d block.Disk) {
			if _, err := d.Read(ctx, h, nil); err == nil {
				t.Errorf("packs %v: a block was read through a link", usePacks)
			}
			_ = d.Remove(ctx, h) // it may fail, but must not erase the target
			mustSucceed(t, d.Write(ctx, block.Hash{2}, []byte("another block")))
		})
		if after, err := os.ReadFile(target); !bytes.Equal(after, before) {
			t.Errorf("packs %v: the target of the links has changed: %v", usePacks, err)
		}

		lock := filepath.Join(m.opts.Root, lockName)
		mustSucceed(t, os.Remove(lock), os.Symlink(filepath.Join(outside, "missing"), lock))
		if _, err := lockFile(byPath, lock, os.O_RDONLY); !errors.Is(err, syscall.ELOOP) {
			t.Errorf("locking a link: %v", err)
		}
	}
}

// An operator may move a directory of the disk, and leave a symbolic link in its place (rule 11).
func TestLinksToDirectoriesAreFollowed(t *testing.T) {
	testtier.SkipSlow(t)
	m := newMachine(t)
	m.usePacks(true)
	m.run(func(ctx context.Context, _ rt.Env, d block.Disk) {
		mustSucceed(t, d.Write(ctx, block.Hash{1}, []byte("a")))
	})
	for _, dir := range []string{packDir(m.opts.Root), m.opts.Root} {
		mustSucceed(t, os.Rename(dir, dir+".moved"), os.Symlink(dir+".moved", dir))
	}
	m.run(func(ctx context.Context, _ rt.Env, d block.Disk) {
		_, err := d.Read(ctx, block.Hash{1}, nil)
		mustSucceed(t, err, d.Write(ctx, block.Hash{2}, []byte("b")))
	})
}

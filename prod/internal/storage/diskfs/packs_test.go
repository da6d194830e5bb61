package diskfs

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/core/lib/aead"
	"granary/core/rt"
	"granary/core/store/block"
	"granary/core/store/block/local"
	"granary/prod/internal/storage/pack"
	"granary/prod/internal/system/encryption"
	"granary/prod/internal/system/powercut"
	"granary/prod/internal/system/sched"
	"granary/sim/testtier"
)

// usePacks selects whether the disk writes packs, which are then tiny.
func (m *machine) usePacks(on bool) {
	m.opts.UsePacks, m.opts.packSizeMax = on, 6*pack.PageSize
}

func mustSucceed(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

func hasPackFormat(root string) bool {
	raw, _ := os.ReadFile(filepath.Join(root, markerName))
	return strings.HasPrefix(string(raw), "granary disk 3\n")
}

// TestFilesAndRecords checks rules 9 and 10 on a disk that begins to use packs while it is open.
func TestFilesAndRecords(t *testing.T) {
	m := newMachine(t)
	m.opts.NoSync = true
	m.usePacks(false)
	_, d, stop := m.open()
	defer stop()
	ctx := t.Context()
	probe := d.Probe()
	root := m.opts.Root
	read := block.Hash{1}
	unread := block.Hash{2}
	kept := block.Hash{3}
	expect := func(h block.Hash, want string, places int) {
		t.Helper()
		got, _ := d.Read(ctx, h, nil)
		listed, _ := d.List(ctx, h[0])
		all, err := LocateBlocks(root)
		all = slices.DeleteFunc(all, func(at pack.Location) bool { return at.Hash != h })
		if string(got) != want || len(all) != places || len(listed) != min(places, 1) || err != nil {
			t.Errorf("block %d is %q, listed as %v, and in %v (%v); want %q", h[0], got, listed, all, err, want)
		}
	}

	old := []byte("file")
	mustSucceed(t, d.Write(ctx, read, old), d.Write(ctx, unread, old), d.Write(ctx, kept, old), d.Maintain(ctx))
	expect(read, "file", 1)
	if _, err := os.Stat(packDir(root)); err == nil || hasPackFormat(root) {
		t.Error("the disk has changed its format too early")
	}

	d.opts.UsePacks = true
	mustSucceed(t, d.Write(ctx, read, []byte("record")), d.Write(ctx, unread, []byte("record")), probe.Check())
	expect(read, "record", 1)
	expect(unread, "record", 2)
	expect(kept, "file", 1)
	if !hasPackFormat(root) {
		t.Error("the disk has kept its format")
	}

	d.opts.UsePacks = false // as on another file system
	mustSucceed(t, d.Write(ctx, read, []byte("again")), d.Remove(ctx, unread), d.Maintain(ctx))
	expect(read, "again", 1)
	expect(unread, "", 0)
}

// Encrypted records can be salvaged, and their disk adopted, with nothing but the packs and the key.
func TestPacksWithoutOtherFiles(t *testing.T) {
	m := newMachine(t)
	m.opts.NoSync, m.opts.Encryption = true, encryption.NewKey(make([]byte, encryption.SecretSize))
	m.usePacks(true)
	h := block.Hash{1}
	data := bytes.Repeat([]byte("secret text"), pieceSize/4)
	root := m.opts.Root
	m.run(func(ctx context.Context, _ rt.Env, d block.Disk) { mustSucceed(t, d.Write(ctx, h, data)) })
	mustSucceed(t, os.Remove(filepath.Join(root, markerName)), os.Remove(filepath.Join(packDir(root), "INDEX")))

	all, err := LocateBlocks(root)
	mustSucceed(t, err)
	if raw, err := os.ReadFile(all[0].Path); err != nil || bytes.Contains(raw, []byte("secret text")) {
		t.Errorf("the pack is not encrypted: %v", err)
	}
	if got, err := NewBlockReader(root, m.opts.Encryption).Read(h); err != nil || !bytes.Equal(got, data) {
		t.Errorf("salvaged %d bytes, %v", len(got), err)
	}
	if err := Check(Options{Root: root}); !errors.Is(err, ErrNotEmpty) {
		t.Errorf("as a new disk: %v", err)
	}
	if id, err := Adopt(sched.New(rt.NodeID{1}, sched.Options{}), m.opts); id != m.opts.ID || !hasPackFormat(root) {
		t.Errorf("adopted as %v, %v", id, err)
	}

	m.run(func(ctx context.Context, _ rt.Env, d block.Disk) {
		if got, err := d.Read(ctx, h, nil); err != nil || !bytes.Equal(got, data) {
			t.Errorf("read %d bytes, %v", len(got), err)
		}
		mustSucceed(t, d.Remove(ctx, h))
	})
	if found, err := HasBlocks(root); found || err != nil {
		t.Errorf("an empty pack counts as blocks: %v", err)
	}
}

// TestCipherChange checks rule 10 on a disk whose cipher changes while it is open, and that a machine which prefers
// the other cipher reads all of its blocks.
func TestCipherChange(t *testing.T) {
	for _, usePacks := range []bool{false, true} {
		m := newMachine(t)
		m.usePacks(usePacks)
		cipher := aead.AESGCM
		m.opts.NoSync = true
		m.opts.Encryption = encryption.NewKey(make([]byte, encryption.SecretSize))
		m.opts.ChooseCipher = func() aead.Cipher { return cipher }
		data := bytes.Repeat([]byte("secret text"), pieceSize/4)
		expectFormat := func(when string, wantsChaCha bool) {
			t.Helper()
			marker, err := readMarker(byPath, m.opts.Root)
			if (marker.format == formatChaCha) != wantsChaCha || err != nil {
				t.Errorf("packs %t, %s: format %d, %v", usePacks, when, marker.format, err)
			}
		}

		_, d, stop := m.open()
		probe := d.Probe()
		mustSucceed(t, d.Write(t.Context(), block.Hash{1}, data))
		expectFormat("with AES", false)
		cipher = aead.ChaCha20Poly1305
		if d.encodeBlock(block.Hash{2}, data).(encryptedBlock).cipher != aead.AESGCM {
			t.Error("the cipher has changed before the format")
		}
		mustSucceed(t, d.Write(t.Context(), block.Hash{2}, data), probe.Check())
		expectFormat("with ChaCha20", true)
		if d.encodeBlock(block.Hash{2}, data).(encryptedBlock).cipher != cipher {
			t.Error("the cipher has not changed with the format")
		}
		stop()

		mustSucceed(t, os.Remove(filepath.Join(m.opts.Root, markerName)))
		_, err := Adopt(sched.New(rt.NodeID{1}, sched.Options{}), m.opts)
		mustSucceed(t, err)
		expectFormat("after the adoption", true)

		cipher = aead.AESGCM
		m.run(func(ctx context.Context, _ rt.Env, d block.Disk) {
			mustSucceed(t, d.Write(ctx, block.Hash{3}, data))
			for _, h := range []block.Hash{{1}, {2}, {3}} {
				got, err := d.Read(ctx, h, nil)
				salvaged, salvageErr := NewBlockReader(m.opts.Root, m.opts.Encryption).Read(h)
				if !bytes.Equal(got, data) || !bytes.Equal(salvaged, data) {
					t.Errorf("packs %t: block %d differs: %v, %v", usePacks, h[0], err, salvageErr)
				}
			}
		})
		expectFormat("with AES again", true)
	}
}

// On a full disk, a smaller record may use the reserve only if the larger one is erased at once.
func TestHeldRecordsSpareReserve(t *testing.T) {
	m := newMachine(t)
	m.opts.NoSync, m.opts.IsHeld = true, func() bool { return true }
	m.usePacks(true)
	h := block.Hash{1}
	m.run(func(ctx context.Context, _ rt.Env, d block.Disk) { mustSucceed(t, d.Write(ctx, h, make([]byte, 9000))) })
	m.opts.Reserve = 1 << 62
	m.run(func(ctx context.Context, _ rt.Env, d block.Disk) {
		if err := d.Write(ctx, h, nil); !errors.Is(err, block.ErrDiskFull) {
			t.Errorf("write: %v", err)
		}
	})
}

// A node that has lost its metadata writes all of its blocks again, during a hold that lasts until it has them all.
// They must not need their space twice.
func TestRewritesTakeNoSpace(t *testing.T) {
	for _, key := range []*encryption.Key{nil, encryption.NewKey(make([]byte, encryption.SecretSize))} {
		m := newMachine(t)
		m.opts.NoSync = true
		m.opts.Encryption = key
		m.opts.IsHeld = func() bool { return true }
		m.usePacks(true)
		_, d, stop := m.open()
		h, data := block.Hash{1}, make([]byte, pieceSize+100)
		write := func(when string, records int) pack.Location {
			t.Helper()
			mustSucceed(t, d.Write(t.Context(), h, data))
			got, readErr := d.Read(t.Context(), h, nil)
			all, err := LocateBlocks(m.opts.Root)
			mustSucceed(t, readErr, err)
			if len(all) != records || !bytes.Equal(got, data) {
				t.Errorf("%s, encrypted %t: %d records, want %d; or wrong content", when, key != nil, len(all), records)
			}
			return all[len(all)-1]
		}

		write("first write", 1)
		at := write("same content", 1)
		raw, err := os.ReadFile(at.Path)
		raw[at.Offset+at.Size-1] ^= 1
		mustSucceed(t, err, os.WriteFile(at.Path, raw, 0o600))
		write("damaged record", 2)
		data[len(data)-1] = 1
		write("other content", 3)
		mustSucceed(t, d.Remove(t.Context(), h))
		write("removed block", 4)
		stop()
	}
}

// Outside a hold, the same content is written again, and takes the place of its unread file or of its record.
func TestRewriteReplacesSameContent(t *testing.T) {
	m := newMachine(t)
	m.opts.NoSync, m.opts.IsHeld = true, func() bool { return false }
	m.usePacks(false)
	_, d, stop := m.open()
	defer stop()
	file := local.File{Hash: block.Hash{1}, Data: []byte("the same content")}
	var previous pack.Location
	for i := range 3 {
		d.opts.UsePacks, file.IsRewrite = i > 0, i > 0
		mustSucceed(t, d.WriteAll(t.Context(), []local.File{file})...)
		mustSucceed(t, d.Maintain(t.Context()))
		all, err := LocateBlocks(m.opts.Root)
		if err != nil || len(all) != 1 || all[0] == previous {
			t.Fatalf("write %d: the block has moved from %v to %v (%v)", i, previous, all, err)
		}
		if raw, _ := os.ReadFile(previous.Path); bytes.Count(raw, file.Data) > 1 {
			t.Errorf("write %d: the replaced record has not been erased", i)
		}
		previous = all[0]
	}
}

// A pack that belongs to another user neither holds up removals nor makes the disk read-only. Their directory does.
func TestPacksWithoutPermission(t *testing.T) {
	if rerunIfRoot(t) {
		return
	}
	m, h := newMachine(t), block.Hash{1}
	m.opts.NoSync = true
	m.usePacks(true)
	m.run(func(ctx context.Context, _ rt.Env, d block.Disk) { mustSucceed(t, d.Write(ctx, h, []byte("old"))) })
	all, err := LocateBlocks(m.opts.Root)
	mustSucceed(t, err, os.Chmod(all[0].Path, 0))
	m.run(func(ctx context.Context, _ rt.Env, d block.Disk) {
		if err := errors.Join(d.Remove(ctx, h), d.Write(ctx, block.Hash{2}, nil)); err != nil {
			t.Errorf("beside an unreadable pack: %v", err)
		}
	})

	mustSucceed(t, os.Chmod(packDir(m.opts.Root), 0o500))
	m.run(func(ctx context.Context, _ rt.Env, d block.Disk) {
		writeErr := d.Write(ctx, h, nil)
		if u, _ := d.Usage(ctx); !errors.Is(writeErr, block.ErrDiskReadOnly) || u.ReadOnly == nil {
			t.Errorf("the write returned %v, and the usage is %+v", writeErr, u)
		}
		mustSucceed(t, os.Chmod(packDir(m.opts.Root), 0o700))
		_, usageErr := d.Usage(ctx)
		mustSucceed(t, usageErr, d.Write(ctx, h, nil))
	})
}

// A pack that cannot be opened, and that the index does not describe, may hold any block. So the disk denies none until
// the pack has been scanned or deleted.
func TestUnscannedPackMayHaveBlock(t *testing.T) {
	testtier.SkipSlow(t)
	m, h := newMachine(t), block.Hash{1}
	m.opts.NoSync = true
	m.usePacks(true)
	m.run(func(ctx context.Context, _ rt.Env, d block.Disk) { mustSucceed(t, d.Write(ctx, h, []byte("record"))) })
	all, err := LocateBlocks(m.opts.Root)
	mustSucceed(t, err)
	path, aside := all[0].Path, m.opts.Root+".aside"
	mustSucceed(t, os.Remove(filepath.Join(packDir(m.opts.Root), "INDEX")), os.Rename(path, aside))
	mustSucceed(t, os.Symlink(path, path)) // unlike a lack of permission, a loop also stops root

	_, d, stop := m.open()
	defer stop()
	expect := func(when string, h block.Hash, isUnsearched bool) {
		t.Helper()
		_, err := d.Read(t.Context(), h, nil)
		if !errors.Is(err, block.ErrNotFound) || errors.Is(err, local.ErrUnsearched) != isUnsearched {
			t.Errorf("%s: %v", when, err)
		}
	}
	expect("while the pack cannot be opened", h, true)
	mustSucceed(t, os.Remove(path))
	expect("without the pack", h, false)
	mustSucceed(t, os.Rename(aside, path))
	expect("before the scan", h, true)
	mustSucceed(t, d.Maintain(t.Context()))
	expect("after the scan", block.Hash{2}, false)
	if got, err := d.Read(t.Context(), h, nil); string(got) != "record" {
		t.Errorf("read %q, %v", got, err)
	}
}

// A pack that was copied back without a sync is durable once the disk is open (rule 2).
func TestPowerCutsAfterPackIsRestored(t *testing.T) {
	testtier.SkipSlow(t)
	m, h := newMachine(t), block.Hash{1}
	m.opts.Root = filepath.Join(powercut.TempDir(t), "disk")
	m.usePacks(true)
	m.run(func(ctx context.Context, _ rt.Env, d block.Disk) { mustSucceed(t, d.Write(ctx, h, []byte("record"))) })
	all, err := LocateBlocks(m.opts.Root)
	mustSucceed(t, err)
	backup, err := os.ReadFile(all[0].Path)
	mustSucceed(t, err, os.Remove(all[0].Path))

	r := powercut.Record(t, filepath.Dir(m.opts.Root), "disk/"+lockName, "disk/blocks/??")
	mustSucceed(t, os.WriteFile(all[0].Path, backup, 0o600))
	env, _, stop := m.open()
	defer env.Stop(time.Minute)
	r.Promise("the block is readable", func() error {
		_, err := NewBlockReader(m.opts.Root, nil).Read(h)
		return err
	})
	stop()
	r.Verify()
}

// TestPowerCutsInUpgradeToPacks checks rules 9 and 10.
func TestPowerCutsInUpgradeToPacks(t *testing.T) {
	m, h := newMachine(t), block.Hash{1}
	m.opts.Root = filepath.Join(powercut.TempDir(t), "disk")
	m.usePacks(false)
	env, d, stop := m.open()
	defer env.Stop(time.Minute)
	mustSucceed(t, d.Write(t.Context(), h, []byte("file")))
	_, err := d.Read(t.Context(), h, nil)

	r := powercut.Record(t, filepath.Dir(m.opts.Root), "disk/"+lockName, "disk/blocks/[^0]?")
	promise := func(err error, allowed ...string) {
		mustSucceed(t, err)
		r.Promise(fmt.Sprint("packs imply the new format, and the block is one of ", allowed), func() error {
			if _, err := os.Stat(packDir(m.opts.Root)); err == nil && !hasPackFormat(m.opts.Root) {
				return errors.New("the format is the old one")
			}
			if got, _ := NewBlockReader(m.opts.Root, nil).Read(h); !slices.Contains(allowed, string(got)) {
				return fmt.Errorf("it is %q", got)
			}
			return nil
		})
	}
	d.opts.UsePacks = true
	promise(err, "file", "record")
	promise(d.Write(t.Context(), h, []byte("record")), "record", "")
	mustSucceed(t, d.Remove(t.Context(), h))
	stop()
	r.Verify()
}

// The search after a start runs beside the clients, and each directory that it reads costs them two seeks.
func TestSearchReadsDirectoryOnlyIfPacksLackBlock(t *testing.T) {
	m := newMachine(t)
	m.opts.NoSync = true
	m.usePacks(true)
	_, d, stop := m.open()
	defer stop()
	ctx := t.Context()
	stored := block.Hash{1, 1}
	missing := block.Hash{1, 2}
	mustSucceed(t, d.Write(ctx, stored, []byte("record")))

	// A link to itself makes every read of the directory fail.
	dir := d.blockDir(stored)
	mustSucceed(t, os.Remove(dir), os.Symlink(dir, dir))
	if rest, err := d.OmitStored(ctx, 1, []block.Hash{stored}); len(rest) > 0 || err != nil {
		t.Errorf("the search for a stored block returned %v, %v", rest, err)
	}
	rest, err := d.OmitStored(ctx, 1, []block.Hash{stored, missing})
	if !slices.Equal(rest, []block.Hash{missing}) || err == nil {
		t.Errorf("the search for a missing block returned %v, %v; want that block and an error", rest, err)
	}
}

package bolt

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/bbolt"

	"granary/core/lib/kv"
	"granary/core/rt"
	"granary/prod/internal/system/sched"
	"granary/sim/testtier"
)

// setRange gives the keys with numbers in [from, to) values of a size, or deletes them if it is 0.
func (m *model) setRange(from, to, size int) {
	value := strings.Repeat("v", size)
	m.must(m.store.Update(context.Background(), func(w kv.Writer) error {
		for i := from; i < to; i++ {
			if key := namedKey(i); size == 0 {
				delete(m.want, string(key))
				w.Delete(key)
			} else {
				m.want[string(key)] = value
				w.Put(key, []byte(value))
			}
		}
		return nil
	}))
}

// expectCompaction calls Compact, and checks whether it copied anything.
func (m *model) expectCompaction(when string, want bool, wantErr error) {
	m.t.Helper()
	copied := false
	err := m.store.Compact(context.Background(), func(context.Context, int64) error { copied = true; return nil })
	if copied != want || !errors.Is(err, wantErr) {
		m.t.Fatalf("%s: copied %v, error %v", when, copied, err)
	}
	m.verify()
	m.verifyUsage()
}

func TestValueCompactionPolicy(t *testing.T) {
	spare := int64(1 << 30)
	borrowable := int64(0)
	opts := separating()
	opts.FreeSpace = func() (int64, int64) { return spare, borrowable }
	m := newModel(t, 1, opts)
	m.setRange(0, 100, 1000)
	m.expectCompaction("no garbage", false, nil)
	m.setRange(0, 60, 0)
	m.expectCompaction("during a mass deletion", false, nil)
	m.expectCompaction("after it", true, nil)
	m.setRange(60, 70, 0)
	for range 2 {
		m.expectCompaction("little garbage", false, nil)
	}

	spare = 0
	m.expectCompaction("no reserve left", false, ErrNoRoom)
	borrowable = 1 << 20
	snapshot := filepath.Join(t.TempDir(), "kv")
	m.must(writeLinkedSnapshot(m.store, snapshot, func() {}))
	m.expectCompaction("a full disk with a snapshot", false, nil)
	m.must(RemoveFiles(snapshot))
	m.expectCompaction("a full disk", true, nil)

	spare = 1 << 30
	for i := 1; i < smallFilesMax; i++ {
		m.setRange(i, i+1, 1000)
		m.expectCompaction(fmt.Sprint(i+1, " small files"), i+1 == smallFilesMax, nil)
	}
}

// A disk that has room for the live data of only one value file is compacted file by file.
func TestCompactionWithLittleRoom(t *testing.T) {
	const (
		files  = 4
		values = 20
		size   = 1000
	)
	spare, opts := int64(1<<30), separating()
	opts.FreeSpace = func() (int64, int64) { return spare, 0 }
	m := newModel(t, 1, opts)
	for i := range files {
		m.setRange(i*values, (i+1)*values, size)
		m.checkpoint()
	}
	for i := range files {
		m.setRange(i*values, i*values+values/2, 0)
	}
	spare = int64(values * (size + treePageSize))
	m.expectCompaction("room for one file", true, nil)
}

// After a mass deletion from the tree, checkpoints omit the freelist, a crash loses no free page, and compaction
// returns the space.
func TestMassDeletionFromTree(t *testing.T) {
	testtier.SkipSlow(t)
	spare, opts := int64(1<<30), fast()
	opts.FreeSpace = func() (int64, int64) { return spare, 0 }
	m := newModel(t, 1, opts)
	m.write(100)
	m.setRange(0, 40, 256*treePageSize)
	m.checkpoint()
	m.setRange(0, 40, 0)
	m.checkpoint()
	m.store.peakDirtyBytes = 0
	m.write(1)
	if m.checkpoint(); m.store.peakDirtyBytes > 10*treePageSize {
		t.Errorf("a checkpoint of two records wrote %d bytes", m.store.peakDirtyBytes)
	}

	closed := m.store.path
	m.reopen(m.crash())
	m.must(withPageFile(byPath, closed, os.O_RDONLY, 0, func(p *pageFile) error {
		if !p.hasFreelist() {
			t.Error("the next start must read the whole file, although it was closed")
		}
		return nil
	}))

	spare = 0
	m.expectCompaction("a full disk", false, ErrNoRoom)
	spare = 1 << 30
	m.expectCompaction("after the deletion", true, nil)
	if size, err := fileSize(byPath, m.store.path); err != nil || size > 2*growthBytes {
		t.Errorf("the file still has %d bytes: %v", size, err)
	}
	m.expectCompaction("once more", false, nil)
}

// Corrupt pages in a file without a freelist are reported, and do not crash the process.
func TestDamageWithoutFreelist(t *testing.T) {
	path := createNamedKeys(t)
	dropFreelist(t, path)
	for name, corrupt := range map[string]func(branch []byte){
		"zeros":          func(b []byte) { clear(b) },
		"count":          func(b []byte) { b[pageCountAt]-- },
		"overflow":       func(b []byte) { b[pageOverflowAt+2]++ },
		"cycle":          func(b []byte) { copy(b[pageHeaderSize+branchElementSize+branchChildAt:], b[:8]) },
		"beyond the end": func(b []byte) { b[pageHeaderSize+branchChildAt+2]++ },
	} {
		raw, err := os.ReadFile(path)
		for at, size := 0, treePageSize; at < len(raw); at += size {
			if raw[at+pageFlagsAt] == branchPage {
				corrupt(raw[at : at+size])
			}
		}
		if err = errors.Join(err, os.WriteFile(path+name, raw, 0o600)); err != nil {
			t.Fatal(err)
		}
		if _, err := CheckFile(path+name, Options{}, nil); !errors.Is(err, ErrDamaged) {
			t.Errorf("%s: check returned %v", name, err)
		}
		if _, err := Open(sched.New(rt.NodeID{1}, sched.Options{}), path+name, lazy()); !errors.Is(err, ErrDamaged) {
			t.Errorf("%s: open returned %v", name, err)
		}
	}
}

// A leaf without elements looks valid to bbolt, but writing to it would corrupt its parent.
func TestEmptiedLeafIsDamage(t *testing.T) {
	path := createNamedKeys(t)
	raw, err := os.ReadFile(path)
	for page := range slices.Chunk(raw, treePageSize) {
		if page[pageFlagsAt] == branchPage {
			child := int(native.Uint64(page[pageHeaderSize+branchElementSize+branchChildAt:]))
			if leaf := raw[child*len(page):]; leaf[pageFlagsAt] == leafPage {
				native.PutUint16(leaf[pageCountAt:], 0)
			}
		}
	}
	if err = errors.Join(err, os.WriteFile(path, raw, 0o600)); err != nil {
		t.Fatal(err)
	}

	if _, err := CheckFile(path, Options{}, nil); !errors.Is(err, ErrDamaged) {
		t.Errorf("check returned %v", err)
	}
	if _, err := Open(sched.New(rt.NodeID{1}, sched.Options{}), path, DefaultOptions()); !errors.Is(err, ErrDamaged) {
		t.Errorf("open returned %v", err)
	}
}

func TestIdleStoreIsCheckpointedHourly(t *testing.T) {
	for _, c := range []struct {
		key  string
		age  time.Duration
		want uint64
	}{
		{key: "\x01clock", age: 50 * time.Minute, want: 0},
		{key: "\x01clock", age: time.Hour, want: 1},
		{key: "\x80row", age: time.Minute, want: 1},
	} {
		s, _ := open(t, filepath.Join(t.TempDir(), "kv"), fast())
		err := put(s, c.key, "1")
		s.oldestWrite -= c.age
		if err = errors.Join(err, put(s, c.key, "2")); err != nil || s.position.applied != c.want {
			t.Errorf("%+v: %d checkpoints, %v", c, s.position.applied, err)
		}
	}
}

// Versions up to 0.2 used the page size of the machine. Such a file works on any machine, and compaction converts it.
func TestFileWithLargePages(t *testing.T) {
	for _, size := range []int{16 << 10, 64 << 10} {
		path := filepath.Join(t.TempDir(), "kv")
		m := &model{t: t, rand: rand.New(rand.NewPCG(1, 0)), opts: separating(), want: map[string]string{}}
		db, err := bbolt.Open(path, 0o600, &bbolt.Options{NoSync: true, PageSize: size})
		m.must(err)
		m.must(db.Close())
		expectPageSize := func(want int) {
			t.Helper()
			if got := m.store.db.Info().PageSize; got != want {
				t.Errorf("the pages have %d bytes, want %d", got, want)
			}
		}

		m.store, _ = open(t, path, m.opts)
		m.setRange(0, 2000, 90)
		m.write(100)
		m.checkpoint()
		m.write(100)
		crashed := m.crash()
		dropFreelist(t, crashed)
		m.reopen(crashed)
		expectPageSize(size)

		m.must(compactAll(m.store, nil))
		m.reopen(m.crash())
		expectPageSize(treePageSize)
	}
}

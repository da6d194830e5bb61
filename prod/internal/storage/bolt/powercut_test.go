package bolt

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/core/lib/kv"
	"granary/core/rt"
	"granary/prod/internal/storage/wal"
	"granary/prod/internal/system/durable"
	"granary/prod/internal/system/powercut"
	"granary/prod/internal/system/sched"
	"granary/sim/testtier"
)

// recordedStore is a store under modelled power cuts. It promises that the store opens with all acknowledged commits.
type recordedStore struct {
	*powercut.Recording
	model
	env  *sched.Env
	path string
	// checkMore, if not nil, is part of all later promises. It runs after the store has been opened.
	checkMore func() error
}

// newRecordedStore starts a recording of the directory of path, where a closed store may already exist.
func newRecordedStore(t *testing.T, path string, content map[string]string) *recordedStore {
	testtier.SkipSlow(t)
	s := &recordedStore{
		model:     model{t: t, opts: separating(), want: map[string]string{}},
		path:      path,
		env:       sched.New(rt.NodeID{1}, sched.Options{}),
		Recording: powercut.Record(t, filepath.Dir(path)),
	}
	t.Cleanup(func() { s.env.Stop(time.Minute) })
	s.opts.Fsync = true
	maps.Copy(s.want, content)
	s.promise("the store opens", content)
	return s
}

// promise states that a power cut leaves one of the given contents.
func (s *recordedStore) promise(name string, allowed ...map[string]string) {
	opts, checkMore := s.opts, s.checkMore
	opts.Fsync = false
	s.Promise(name, func() error {
		opts, hasForeignLog := opts, false
		opts.OnForeignLog = func() { hasForeignLog = true }
		store, err := Open(s.env, s.path, opts)
		if err != nil {
			return err
		}
		if hasForeignLog {
			return errors.Join(errors.New("the store's own log was set aside"), store.Close())
		}
		err = store.View(func(r kv.Reader) error {
			got := readAll(r)
			if !slices.ContainsFunc(allowed, func(want map[string]string) bool { return maps.Equal(got, want) }) {
				return fmt.Errorf("the store has the wrong content: %.200q", fmt.Sprint(got))
			}
			return nil
		})
		if err == nil && checkMore != nil {
			err = checkMore()
		}
		return errors.Join(err, store.Close())
	})
}

func (s *recordedStore) open() {
	var err error
	s.store, err = Open(s.env, s.path, s.opts)
	s.must(err)
}

// setLarge commits a value that needs a value file, and spans several sectors of the log.
func (s *recordedStore) setLarge(key, text string) { s.set(key, strings.Repeat(text, 1000/len(text))) }

// set commits a value. Writing a value file syncs the store's directory too, so only a small value can show that
// another sync of that directory is missing.
func (s *recordedStore) set(key, value string) {
	before := maps.Clone(s.want)
	s.want[key] = value
	after := maps.Clone(s.want)
	s.promise(fmt.Sprintf("the commit of %.10q is atomic", value), before, after)
	s.must(put(s.store, key, after[key]))
	s.promise(fmt.Sprintf("the commit of %.10q is durable", value), after)
}

// abandon releases the store's files without changing them, as the end of its process does.
func (s *recordedStore) abandon() {
	s.store.commits.Fail(errors.New("abandoned"))
	s.store.Close()
}

func (s *recordedStore) findOrphans() []string {
	found, _ := filepath.Glob(s.path + ValueDirSuffix + ".orphaned-*/*")
	return found
}

func (s *recordedStore) checkNoOrphans() error {
	if found := s.findOrphans(); found != nil {
		return fmt.Errorf("value files were set aside: %v", found)
	}
	return nil
}

// TestPowerCutsInStore follows a store from its creation through commits, checkpoints, a replay and a compaction.
func TestPowerCutsInStore(t *testing.T) {
	s := newRecordedStore(t, filepath.Join(powercut.TempDir(t), "kv"), nil)
	s.checkMore, s.opts.CheckpointBytes = s.checkNoOrphans, 1<<20
	s.open()
	s.setLarge("a", "first")
	s.setLarge("b", "second")
	s.checkpoint()
	s.setLarge("a", "third")
	s.checkpoint()
	s.setLarge("c", "fourth") // overwrites the first segment of the log
	s.abandon()

	s.open()
	s.must(compactAll(s.store, nil))
	s.set("b", "fifth")
	s.checkpoint()
	s.set("c", "sixth")
	s.checkpoint()
	s.set("a", "seventh") // overwrites the segment with "fifth", and makes the last value file obsolete
	s.must(s.store.Close())
	s.Verify()
}

// A new process can see changes that a killed one did not sync, and must not build on them before they are durable.
func TestPowerCutsAfterKill(t *testing.T) {
	s := newRecordedStore(t, filepath.Join(powercut.TempDir(t), "kv"), nil)
	s.open()
	s.setLarge("a", "first")
	s.checkpoint()
	s.Kill(s.path, func() { compactAll(s.store, nil) }) // in the commit that makes the value file obsolete
	s.abandon()

	s.open()
	s.set("b", "second")
	s.Kill(filepath.Dir(s.path), func() { // after the rename of the compacted tree
		compaction{Store: s.store, ctx: t.Context()}.compactTree()
	})
	s.abandon()

	s.open()
	s.must(s.store.Close())
	s.Verify()
}

func namedKeyContent() map[string]string {
	content := map[string]string{}
	for i := range namedKeys {
		content[string(namedKey(i))] = fmt.Sprint("value ", i)
	}
	return content
}

func TestPowerCutsInFreelistRecovery(t *testing.T) {
	path := createNamedKeys(t)
	dropFreelist(t, path)
	s := newRecordedStore(t, path, namedKeyContent())

	// The hash map picks a free page at random. If that still holds an old freelist, losing the write can be harmless,
	// and the sync would seem unnecessary. The array always picks the same page.
	s.opts.SlowDisk = true
	s.open()
	for range 2 { // the first reuses the page of a freelist from Open
		s.must(s.store.writeFreelist()) // as Close does in a much larger store
	}
	s.abandon()
	s.Verify()
}

func TestPowerCutsInKeyRepair(t *testing.T) {
	path := createNamedKeys(t)
	corruptKey(t, path, namedKey(250), 0, 0x01, false)
	if err := os.WriteFile(path+markerSuffix, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	s := newRecordedStore(t, path, namedKeyContent())
	s.opts.VerifyBytes = 0 // so that only the marker causes the repair
	s.promise("the key is corrected", namedKeyContent())
	s.open()
	s.must(s.store.Close())
	s.Verify()
}

// Value files that are newer than the tree may be the only copy of their rows. Once Open has set them aside, they stay
// there, and do not return to where the next Open would take them for leftovers.
func TestPowerCutsKeepOrphanedValueFiles(t *testing.T) {
	m, _ := withOneValueFile(t)
	path, content := m.store.path, maps.Clone(m.want)
	older, err := os.ReadFile(path)
	m.setRange(10, 20, 1000)
	m.must(errors.Join(err, m.store.Close(), os.WriteFile(path, older, 0o600)))

	s := newRecordedStore(t, path, content)
	s.open()
	s.checkMore = func() error {
		if found := s.findOrphans(); len(found) != 1 {
			return fmt.Errorf("the files that were set aside are %v", found)
		}
		return nil
	}
	s.promise("the newer value file is kept", content)
	s.must(s.store.Close())
	s.Verify()
}

// A disk that loses writes can leave a stale page where the tree expects another. That is reported as damage.
func TestStalePageIsDamage(t *testing.T) {
	for _, pageType := range []byte{leafPage, branchPage} {
		path := createNamedKeys(t)
		raw, err := os.ReadFile(path)
		for page := range slices.Chunk(raw, treePageSize) {
			if page[pageFlagsAt] == pageType { // becomes a freelist, which read as a branch refers to itself
				page[pageFlagsAt] = freelistPage
				copy(page[pageHeaderSize+branchChildAt:], page[:8])
			}
		}
		if err = errors.Join(err, os.WriteFile(path, raw, 0o600)); err != nil {
			t.Fatal(err)
		}
		if _, err := Open(sched.New(rt.NodeID{1}, sched.Options{}), path, fast()); !errors.Is(err, ErrDamaged) {
			t.Errorf("pages of type %d: %v", pageType, err)
		}
	}
}

func TestPowerCutsInResumedLog(t *testing.T) {
	s := newRecordedStore(t, filepath.Join(powercut.TempDir(t), "kv"), nil)
	s.opts.SlowDisk, s.opts.SpareMemory = true, noSpareMemory
	s.open()
	id := s.store.LogState().ID
	s.setLarge("a", "first")
	(*commitEngine)(s.store).sealSegment() // its checkpoint never runs
	s.set("b", "second")

	before := maps.Clone(s.want)
	s.want["c"] = "third"
	s.promise("an interrupted commit is atomic", before, maps.Clone(s.want))
	s.Kill(FilePaths(s.path)[1], func() { put(s.store, "c", "third") })
	s.abandon()

	s.open()
	s.must(s.store.checkpointTask.Wait())
	s.verify()
	s.promise("a commit that has been read is durable", maps.Clone(s.want))
	s.checkpoint()
	s.set("a", "fourth")
	s.abandon()

	s.open()
	s.set("b", "fifth")
	if s.store.LogState().ID != id {
		t.Error("the log was not resumed")
	}
	s.must(s.store.Close())
	s.Verify()
}

func TestPowerCutsAfterDeletedLog(t *testing.T) {
	s := newRecordedStore(t, filepath.Join(powercut.TempDir(t), "kv"), nil)
	s.open()
	s.set("a", "first")
	s.Promise("a deleted log keeps nothing", func() error { return nil })
	s.must(wal.RemoveFiles(s.path))
	s.must(durable.SyncDir(filepath.Dir(s.path)))

	s.store.FailIfFilesChanged()
	s.promise("the restored log is durable", maps.Clone(s.want))
	s.set("b", "second")
	s.abandon()
	s.Verify()
}

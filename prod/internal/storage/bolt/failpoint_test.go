//go:build failpoints

package bolt

import (
	"errors"
	"path/filepath"
	"strings"
	"testing"
	"time"

	pingcap "github.com/pingcap/failpoint"

	"granary/core/lib/kv"
	"granary/core/lib/kv/overlay"
	"granary/core/rt"
	"granary/prod/internal/system/failpoint"
	"granary/prod/internal/system/sched"
)

// at runs f once, when the store passes the named point. It fails the test if the store never does.
func at(t *testing.T, name string, f func()) {
	t.Helper()
	passed := false
	err := pingcap.EnableCall(failpoint.Every, func(at string) {
		if at == name && !passed {
			passed = true
			f()
		}
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		pingcap.Disable(failpoint.Every)
		if !passed {
			t.Errorf("%s was never passed", name)
		}
	})
}

// survivor opens a copy of the files as a crash of the process at this moment would leave them, and returns
// the keys.
func survivor(t *testing.T, path string) string {
	path = copyStore(t, path)
	if _, err := CheckFile(path, Options{}, nil); err != nil {
		t.Error(err)
	}
	s, err := Open(sched.New(rt.NodeID{1}, sched.Options{}), path, DefaultOptions())
	if err != nil {
		t.Error(err)
		return ""
	}
	defer s.Close()
	return keys(s)
}

// openWithOld returns a store that has the key "old".
func openWithOld(t *testing.T, opts Options) (path string, s *Store) {
	path = filepath.Join(t.TempDir(), "kv")
	s, _ = open(t, path, opts)
	if err := put(s, "old", ""); err != nil {
		t.Fatal(err)
	}
	return path, s
}

// A crash before any transaction of a replay loses nothing, even if the newer meta page is damaged as well.
func TestFailpointCrashInReplayWithDamagedMetaPage(t *testing.T) {
	m := newModel(t, 1, fast())
	m.write(20)
	path := m.crash()

	var crashed []string
	m.must(pingcap.EnableCall(failpoint.Every, func(at string) {
		if at == "bolt/commit-before" {
			crashed = append(crashed, copyStore(t, path))
		}
	}))
	open(t, path, m.opts)
	m.must(pingcap.Disable(failpoint.Every))
	if len(crashed) == 0 {
		t.Fatal("the replay has made no transaction")
	}

	for _, path := range crashed {
		m.damageNewerMetaPage(path)
		m.store, _ = open(t, path, m.opts)
		m.verify()
	}
}

// A commit is atomic across a crash at any step, and becomes visible only once it is durable.
func TestFailpointCrashInCommit(t *testing.T) {
	for _, tt := range []struct{ at, survives, visible string }{
		{"wal/append-before", "old", "old"},
		{"wal/written", "new old", "old"}, // unless the machine stops, too
		{"wal/synced", "new old", "old"},
		{"bolt/published", "new old", "new old"},
	} {
		t.Run(tt.at, func(t *testing.T) {
			path, s := openWithOld(t, DefaultOptions())
			at(t, tt.at, func() {
				if got := survivor(t, path); got != tt.survives {
					t.Errorf("after a crash: %q, want %q", got, tt.survives)
				}
				if got := keys(s); got != tt.visible {
					t.Errorf("visible: %q, want %q", got, tt.visible)
				}
			})
			if err := put(s, "new", ""); err != nil || keys(s) != "new old" {
				t.Errorf("put: %v; keys %q", err, keys(s))
			}
		})
	}
}

// A crash at any step of a checkpoint loses no writes.
func TestFailpointCrashInCheckpoint(t *testing.T) {
	for _, name := range []string{"bolt/commit-before", "bolt/commit-after", "bolt/checkpoint-after"} {
		t.Run(name, func(t *testing.T) {
			path, s := openWithOld(t, DefaultOptions())
			at(t, name, func() {
				if err := put(s, "new", ""); err != nil { // a commit beside it
					t.Error(err)
				}
				if got := survivor(t, path); got != "new old" || keys(s) != got {
					t.Errorf("after a crash: %q; visible: %q", got, keys(s))
				}
			})
			if err := (*commitEngine)(s).checkpointAndWait(); err != nil || keys(s) != "new old" {
				t.Errorf("flush: %v; keys %q", err, keys(s))
			}
		})
	}
}

// If a checkpoint fails while the node is stopping, Close keeps the log.
func TestFailpointCloseAfterFailedCheckpoint(t *testing.T) {
	path := filepath.Join(t.TempDir(), "kv")
	env := sched.New(rt.NodeID{1}, sched.Options{})
	s, err := Open(env, path, DefaultOptions())
	if err == nil {
		err = put(s, "old", "")
	}
	if err != nil {
		t.Fatal(err)
	}
	reached, stopped := make(chan struct{}), make(chan struct{})
	at(t, "bolt/commit-before", func() { close(reached); <-stopped })
	if err := pingcap.Enable("bolt/commit-before", `1*return("EIO")`); err != nil {
		t.Fatal(err)
	}
	defer pingcap.Disable("bolt/commit-before")
	s.commitMu.Lock()
	err = (*commitEngine)(s).startCheckpoint()
	s.commitMu.Unlock()
	if err != nil {
		t.Fatal(err)
	}
	<-reached
	env.Stop(time.Millisecond)
	close(stopped)
	if err := s.Close(); err == nil {
		t.Error("close hides that the checkpoint failed")
	}
	if got := survivor(t, path); got != "old" {
		t.Errorf("after the restart: %q", got)
	}
}

func TestFailpointSyncFails(t *testing.T) {
	for _, name := range []string{"wal/written", "bolt/commit-after"} {
		t.Run(name, func(t *testing.T) { syncFails(t, name) })
	}
}

func syncFails(t *testing.T, name string) {
	told := 0
	opts := DefaultOptions()
	opts.Failed = func(error) { told++ }
	path, s := openWithOld(t, opts)
	if err := pingcap.Enable(name, `1*return("I/O error")`); err != nil {
		t.Fatal(err)
	}
	defer pingcap.Disable(name)
	err := errors.Join(put(s, "new", ""), (*commitEngine)(s).checkpointAndWait())
	if err == nil {
		t.Error("nothing failed")
	}
	if err := put(s, "newer", ""); !errors.Is(err, kv.ErrFailed) { // the point fires once, the failure stays
		t.Errorf("the next put: %v", err)
	}
	err = s.View(func(kv.Reader) error { t.Error("a view ran"); return nil })
	if !errors.Is(err, kv.ErrFailed) {
		t.Errorf("view: %v", err)
	}
	if err := s.Close(); !errors.Is(err, kv.ErrFailed) || told != 1 {
		t.Errorf("close: %v; told %d times", err, told)
	}
	// What the failed commit wrote may be there or not, whole.
	if got := survivor(t, path); got != "old" && got != "new old" {
		t.Errorf("after the restart: %q", got)
	}
}

// visibleTooEarly returns what read shows of a commit that is written, but perhaps not durable yet.
func visibleTooEarly(t *testing.T, read func(s *Store) string) (early string) {
	_, s := openWithOld(t, DefaultOptions())
	at(t, "wal/written", func() {
		if got := read(s); got != "old" {
			early = got
		}
	})
	if err := put(s, "new", ""); err != nil || keys(s) != "new old" {
		t.Errorf("put: %v; keys %q", err, keys(s))
	}
	pingcap.Disable(failpoint.Every)
	return early
}

// TestUncommittedWritesAreInvisible checks that a commit cannot be read before its sync, although the log
// already contains it. TestFailpointSyncFails checks that a failed sync stops the node.
func TestUncommittedWritesAreInvisible(t *testing.T) {
	if early := visibleTooEarly(t, func(s *Store) string { return keys(s) }); early != "" {
		t.Errorf("seen before it was durable: %q", early)
	}
	careless := func(s *Store) string {
		log, err := readPreviousLog(s.db.DB, s.dir, s.db.Path())
		if err != nil {
			t.Error(err)
		}
		var all []string
		log.writes.Each(func(w overlay.Write) { all = append(all, string(w.Key)) })
		return strings.Join(all, " ")
	}
	if early := visibleTooEarly(t, careless); early == "" {
		t.Error("a reader of the log sees nothing early: the test cannot fail")
	}
}

// compactionPoints lists the failpoints of a checkpoint followed by both compactions, and whether an error there
// fails the store.
var compactionPoints = map[string]bool{
	"bolt/values-written":  false,
	"bolt/values-synced":   false,
	"bolt/merge-copied":    false,
	"bolt/values-remove":   false,
	"bolt/tree-copied":     false,
	"bolt/tree-synced":     false,
	"bolt/commit-before":   true,
	"bolt/commit-after":    true,
	"bolt/merge-committed": true,
	"bolt/tree-renamed":    true,
}

// A crash at any step of a checkpoint or compaction, including between their transactions, loses nothing.
func TestFailpointCrashInCompaction(t *testing.T) {
	m := newModel(t, 1, separating())
	images, passed := []string{}, map[string]bool{}
	m.write(60)
	m.checkpoint()
	m.write(20)
	m.store.batchSize = 4
	m.must(pingcap.EnableCall(failpoint.Every, func(name string) {
		images, passed[name] = append(images, copyStore(t, m.store.path)), true
	}))
	m.must(errors.Join(compactAll(m.store, nil), pingcap.Disable(failpoint.Every)))
	for name := range compactionPoints {
		if !passed[name] {
			t.Errorf("%s was never passed", name)
		}
	}
	for _, image := range images {
		m.reopen(image)
		m.must(compactAll(m.store, nil))
		m.verify()
	}
}

// An error fails the store only if it leaves the state of the current bbolt file uncertain.
func TestFailpointErrorInCompaction(t *testing.T) {
	for name, fatal := range compactionPoints {
		t.Run(name, func(t *testing.T) {
			m := newModel(t, 1, separating())
			m.write(60)
			m.checkpoint()
			m.write(20)
			m.must(pingcap.Enable(name, `return("ENOSPC")`))
			err := compactAll(m.store, nil)
			m.must(pingcap.Disable(name))
			if failed := m.store.commits.Err() != nil; failed != fatal {
				t.Fatalf("store failed: %v; %v", failed, err)
			}
			if !fatal {
				m.write(5)
				m.must(compactAll(m.store, nil))
				m.verify()
			}
			m.reopen(m.store.path)
		})
	}
}

// Compaction does not revive values that were replaced or deleted after it copied them.
func TestFailpointWritesOvertakeMerge(t *testing.T) {
	for _, writes := range []int{30, 2000} { // some of the keys, and all of them
		m := newModel(t, 1, separating())
		m.write(60)
		at(t, "bolt/merge-copied", func() { m.write(writes); m.checkpoint() })
		m.must(compactAll(m.store, nil))
		m.verify()
		m.verifyUsage()
	}
}

func TestFailpointCrashInFreelistRecovery(t *testing.T) {
	m := newModel(t, 1, separating())
	m.write(60)
	m.checkpoint()
	path := m.crashWithoutFreelist()
	var image string
	at(t, "bolt/freelist-written", func() { image = copyStore(t, path) })
	m.reopen(path)
	m.reopen(image)
}

// crashWithoutFreelist is like crash, for a store whose freelist has become too long to write.
func (m *model) crashWithoutFreelist() string {
	path := m.crash()
	dropFreelist(m.t, path)
	return path
}

package bolt

import (
	"bytes"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"testing"
	"time"

	"go.etcd.io/bbolt"

	"granary/prod/internal/storage/wal"
	"granary/prod/internal/system/durable"
)

// readFiles returns the content of some files, by path.
func (m *model) readFiles(paths ...string) map[string][]byte {
	files := map[string][]byte{}
	for _, path := range paths {
		content, err := os.ReadFile(path)
		m.must(err)
		files[path] = content
	}
	return files
}

// overwriteFiles changes files in place, as a rollback of their file system does.
func (m *model) overwriteFiles(files map[string][]byte) {
	for path, content := range files {
		f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE, 0o600)
		m.must(err)
		_, err = f.Write(content)
		m.must(errors.Join(err, f.Truncate(int64(len(content))), f.Close()))
	}
}

// A store whose files were rolled back fails at its next step, and leaves them as they are (invariant 18).
func TestRolledBackFilesFailTheStore(t *testing.T) {
	steps := map[string]func(*Store) error{
		"idle": func(s *Store) error {
			s.FailIfFilesChanged()
			return s.commits.Err()
		},
		"commit":     func(s *Store) error { return put(s, "late", "") },
		"checkpoint": func(s *Store) error { return (*commitEngine)(s).checkpointAndWait() },
		"compaction": func(s *Store) error { return compactAll(s, nil) },
		"close":      (*Store).Close,
	}
	for _, test := range []struct {
		affected string
		since    func(*model)
		skip     string // a step that is harmless
	}{
		{"log", func(m *model) { m.write(5) }, ""},
		{"tree", (*model).checkpoint, "commit"},
		{"both", func(m *model) { m.write(5); m.checkpoint(); m.write(5); m.checkpoint(); m.write(5) }, ""},
	} {
		for name, step := range steps {
			if name == test.skip {
				continue
			}
			t.Run(test.affected+"/"+name, func(t *testing.T) {
				m := newModel(t, 1, fast())
				m.write(20)
				paths := FilePaths(m.store.path)
				snapshot, content := m.readFiles(paths...), maps.Clone(m.want)
				test.since(m)
				m.overwriteFiles(snapshot)

				if err := step(m.store); !errors.Is(err, durable.ErrChanged) {
					t.Errorf("got %v, want ErrChanged", err)
				}
				m.store.Close()
				if !maps.EqualFunc(m.readFiles(paths...), snapshot, bytes.Equal) {
					t.Error("the store has written to its files")
				}
				m.want = content
				m.reopen(m.store.path)
			})
		}
	}
}

// A value file that a view has kept beyond its checkpoint is needed again after a rollback of that checkpoint.
func TestRolledBackValueFilesAreKept(t *testing.T) {
	for name, step := range map[string]func(*Store) error{
		"close":      (*Store).Close,
		"compaction": func(s *Store) error { return compactAll(s, nil) },
	} {
		t.Run(name, func(t *testing.T) {
			m := newModel(t, 1, separating())
			m.setRange(0, 10, 1000)
			m.checkpoint()
			snapshot, content := m.readFiles(FilePaths(m.store.path)...), maps.Clone(m.want)

			m.setRange(0, 10, 2000)
			m.store.withTreeFile(func(treeFile) { m.checkpoint() })
			m.overwriteFiles(snapshot)
			if err := step(m.store); !errors.Is(err, durable.ErrChanged) {
				t.Errorf("got %v, want ErrChanged", err)
			}
			m.want = content
			m.reopen(m.store.path)
		})
	}
}

// If a current copy takes the place of the bbolt file, checkpoints miss it. The log must then keep their writes.
func TestTreeReplacedByCopyLosesNothing(t *testing.T) {
	m := newModel(t, 1, fast())
	path := m.store.path
	m.must(os.Rename(copyStore(t, path), path))
	m.write(20)
	if err := m.store.Close(); !errors.Is(err, durable.ErrChanged) {
		t.Errorf("got %v, want ErrChanged", err)
	}
	m.reopen(path)
}

// A commit to a log file that is no longer at its path would not survive a crash, so it must not be acknowledged.
func TestReplacedLogFailsTheStore(t *testing.T) {
	for _, isCopyStale := range []bool{false, true} {
		m := newModel(t, 1, fast())
		m.write(20)
		path := m.store.path
		log := wal.FilePaths(path)[1]
		copied, content := m.readFiles(log)[log], maps.Clone(m.want)
		if isCopyStale {
			m.write(5)
		}
		m.must(errors.Join(os.WriteFile(log+".copy", copied, 0o600), os.Rename(log+".copy", log)))

		m.store.FailIfFilesChanged()
		if err := m.store.commits.Err(); errors.Is(err, durable.ErrChanged) != isCopyStale {
			t.Errorf("stale copy %t: the idle store reports %v", isCopyStale, err)
		}
		if err := put(m.store, "late", ""); !errors.Is(err, durable.ErrChanged) {
			t.Errorf("stale copy %t: got %v, want ErrChanged", isCopyStale, err)
		}
		m.store.Close()
		m.want = content
		m.reopen(path)
	}
}

// The next check or commit restores a deleted log, unless the tree is gone too.
func TestDeletedLogIsRestored(t *testing.T) {
	for _, step := range []func(*model){
		func(m *model) { m.store.FailIfFilesChanged() },
		func(m *model) { m.write(1) },
	} {
		m := newModel(t, 1, fast())
		m.write(20)
		m.must(wal.RemoveFiles(m.store.path))
		step(m)
		m.store, _ = open(t, m.crash(), m.opts)
		m.verify()

		m.must(errors.Join(os.Remove(m.store.path), wal.RemoveFiles(m.store.path)))
		if err := put(m.store, "late", ""); !errors.Is(err, durable.ErrChanged) {
			t.Errorf("without the tree: got %v, want ErrChanged", err)
		}
	}
}

func TestDeletedTreeFailsTheStore(t *testing.T) {
	m := newModel(t, 1, fast())
	m.must(os.Remove(m.store.path))
	m.store.FailIfFilesChanged()
	if err := put(m.store, "late", ""); !errors.Is(err, durable.ErrChanged) {
		t.Errorf("got %v, want ErrChanged", err)
	}
}

// Backup programs and file servers change the attributes of files, but not their content.
func TestChangedAttributesAreHarmless(t *testing.T) {
	m := newModel(t, 1, separating())
	for i, step := range []func(){
		func() { m.write(20) },
		m.checkpoint,
		m.checkpoint, // seals an empty segment, so the next commit overwrites the latest record
		func() { m.write(20) },
		func() { m.must(compactAll(m.store, m.store.FailIfFilesChanged)) },
		func() { m.write(20) },
	} {
		for _, path := range FilePaths(m.store.path) {
			m.overwriteFiles(m.readFiles(path))
			date := time.Now().AddDate(1-i%2*2, 0, 0)
			m.must(errors.Join(os.Chtimes(path, date, date), os.Link(path, filepath.Join(t.TempDir(), "link"))))
		}
		m.store.FailIfFilesChanged()
		step()
	}
	m.must(m.store.Close())
	m.reopen(m.store.path)
}

// Open keeps a log that it cannot replay, and the value files that may belong to it (invariant 19).
func TestUnreplayedLogIsSetAside(t *testing.T) {
	// Each function returns a closed store, and the log files to put beside it.
	for name, prepare := range map[string]func(m *model) (path string, log map[string][]byte){
		"the store has run without it": func(m *model) (string, map[string][]byte) {
			path := m.crash()
			log := m.readFiles(wal.FilePaths(path)[1])
			m.must(wal.RemoveFiles(path))
			s, _ := open(m.t, path, m.opts)
			m.must(s.Close())
			return path, log
		},
		"the tree is from earlier in the run": func(m *model) (string, map[string][]byte) {
			tree := m.readFiles(m.store.path)[m.store.path]
			for range 3 {
				m.checkpoint()
				m.setRange(0, 10, 1000)
			}
			path := m.crash()
			m.overwriteFiles(map[string][]byte{path: tree})
			return path, m.readFiles(wal.FilePaths(path)...)
		},
		"the tree is lost": func(m *model) (string, map[string][]byte) {
			path := m.crash()
			m.must(os.Remove(path))
			return path, m.readFiles(wal.FilePaths(path)[1])
		},
	} {
		t.Run(name, func(t *testing.T) {
			m := newModel(t, 1, separating())
			path, log := prepare(m)
			m.overwriteFiles(log)
			values, err := ValueFilePaths(path)
			m.must(err)

			reports := 0
			m.opts.OnForeignLog = func() { reports++ }
			for range 2 {
				s, _ := open(t, path, m.opts)
				m.must(errors.Join(put(s, "new", ""), s.Close()))
			}
			if reports != 1 {
				t.Errorf("the log was reported %d times", reports)
			}
			for file, content := range log {
				kept, _ := filepath.Glob(path + ".orphaned-*/" + filepath.Base(file))
				if len(kept) != 1 || !bytes.Equal(m.readFiles(kept[0])[kept[0]], content) {
					t.Errorf("%s was not kept: %v", file, kept)
				}
			}
			if kept, _ := filepath.Glob(path + ValueDirSuffix + ".orphaned-*/*"); len(kept) != len(values) {
				t.Errorf("of the value files %v, %v were kept", values, kept)
			}
		})
	}
}

// A file whose segment was applied long ago is part of the log, if the segments since then were empty.
func TestAppliedSegmentsAreNotSetAside(t *testing.T) {
	m := newModel(t, 1, fast())
	m.opts.OnForeignLog = func() { t.Error("the store's own log was set aside") }
	for range 5 {
		m.checkpoint()
		s, _ := open(t, m.crash(), m.opts)
		m.must(s.View(m.compare))
	}
}

// The log position has no checksum. If damage has moved it far ahead, the log must not pass for an applied one.
func TestLogIsKeptIfPositionIsDamaged(t *testing.T) {
	m := newModel(t, 1, fast())
	path, at := m.crash(), m.store.position
	at.applied ^= 1 << 20
	db, err := bbolt.Open(path, 0o600, &bbolt.Options{NoSync: true})
	m.must(err)
	m.must(errors.Join(db.Update(at.put), db.Close()))

	open(t, path, m.opts)
	if kept, _ := filepath.Glob(path + ".orphaned-*/*"); len(kept) != 1 {
		t.Errorf("kept %v, want one file of the log", kept)
	}
}

// A snapshot has its newest transaction in the first meta page, whether its ID is even or odd.
func TestSnapshotIsNotTakenForRollback(t *testing.T) {
	m := newModel(t, 1, fast())
	for _, suffix := range []string{".a", ".b"} {
		m.checkpoint()
		path := m.store.path + suffix
		m.must(m.store.db.View(func(tx *bbolt.Tx) error { return tx.CopyFile(path, 0o600) }))
		s, _ := open(t, path, m.opts)
		m.must(errors.Join(s.View(m.compare), s.Close()))
	}
}

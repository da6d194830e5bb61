package bolt

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"go.etcd.io/bbolt"

	"granary/core/lib/kv"
)

// separating returns options with which all keys are rows, and values of 100 bytes are large.
func separating() Options {
	o := fast()
	o.FirstRowKey, o.LargeValueBytes = nil, 100
	return o
}

// compactAll rewrites all files of a store. It calls afterStep, unless it is nil, between the steps.
func compactAll(s *Store, afterStep func()) error {
	return compaction{
		Store:  s,
		ctx:    context.Background(),
		forced: true,
		pace: func(context.Context, int64) error {
			if afterStep != nil {
				afterStep()
			}
			return nil
		},
	}.run()
}

// copyStore copies the files of a store, as a crash of the process would leave them. No file may be changing.
func copyStore(t *testing.T, path string) string {
	dir := t.TempDir()
	if err := os.CopyFS(dir, os.DirFS(filepath.Dir(path))); err != nil {
		t.Error(err)
	}
	return filepath.Join(dir, filepath.Base(path))
}

// model is a store together with a map that has its expected content.
type model struct {
	t     *testing.T
	rand  *rand.Rand
	opts  Options
	store *Store
	want  map[string]string
}

func newModel(t *testing.T, seed uint64, opts Options) *model {
	m := &model{t: t, rand: rand.New(rand.NewPCG(seed, 0)), opts: opts, want: map[string]string{}}
	m.store, _ = open(t, filepath.Join(t.TempDir(), "kv"), opts)
	m.write(1)
	return m
}

func (m *model) must(err error) {
	if m.t.Helper(); err != nil {
		m.t.Fatal(err)
	}
}

func (m *model) checkpoint() { m.must((*commitEngine)(m.store).checkpointAndWait()) }

func readAll(r kv.Reader) map[string]string {
	records := map[string]string{}
	r.Ascend(nil, nil, func(k, v []byte) bool { records[string(k)] = string(v); return true })
	return records
}

// write commits n random puts and deletions.
func (m *model) write(n int) {
	m.must(m.store.Update(context.Background(), func(w kv.Writer) error {
		for range n {
			key := fmt.Sprintf("%0100d", m.rand.IntN(100))
			if m.rand.IntN(4) == 0 {
				delete(m.want, key)
				w.Delete([]byte(key))
				continue
			}
			m.want[key] = strings.Repeat(fmt.Sprint("plain", m.rand.Uint32()), m.rand.IntN(30))
			w.Put([]byte(key), []byte(m.want[key]))
		}
		return nil
	}))
}

func (m *model) compare(r kv.Reader) error {
	if got := readAll(r); !maps.Equal(got, m.want) {
		return fmt.Errorf("the %d records differ from the %d expected", len(got), len(m.want))
	}
	return nil
}

func (m *model) verify() { m.t.Helper(); m.must(m.store.View(m.compare)) }

// verifyUsage checks that the usage table is exact, and that no other value files exist. The store must be idle.
func (m *model) verifyUsage() {
	m.t.Helper()
	s := m.store
	s.runCleanups()
	files, err := listValueFiles(s.dir, s.values.dir)
	m.must(errors.Join(err, s.viewTree(func(tree *verifyingReader, _ pendingWrites) error {
		live := liveBytes{}
		tree.Ascend(nil, nil, func(k, stored []byte) bool { live.count(k, stored, 1); return true })
		stored := readUsageTable(tree.bucket.Tx())
		if !maps.Equal(stored, s.usage) || !slices.Equal(files, stored.sortedIDs()) ||
			!maps.EqualFunc(live, stored, func(n int64, u fileUsage) bool { return n == u.live }) {
			return fmt.Errorf("files %v, references %v, stored %v, in memory %v", files, live, stored, s.usage)
		}
		return nil
	})))
}

// reopen continues with the store at path, and verifies it before and after opening it.
func (m *model) reopen(path string) {
	m.t.Helper()
	m.store.Close()
	_, err := CheckFile(path, m.opts, m.compare)
	m.must(err)
	m.store, _ = open(m.t, path, m.opts)
	m.verify()
	m.verifyUsage()
}

// crash returns a copy of the store's files between two checkpoints.
func (m *model) crash() string {
	m.must(m.store.checkpointTask.Wait())
	return copyStore(m.t, m.store.path)
}

func dropFreelist(t *testing.T, path string) {
	db, err := bbolt.Open(path, 0o600, &bbolt.Options{NoSync: true, NoFreelistSync: true})
	if err == nil {
		err = errors.Join(db.Update(func(*bbolt.Tx) error { return nil }), db.Close())
	}
	if err != nil {
		t.Fatal(err)
	}
}

// writeLinkedSnapshot writes a snapshot to path. It calls meanwhile before it links the value files.
func writeLinkedSnapshot(s *Store, path string, meanwhile func()) error {
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	defer f.Close()
	return s.WriteSnapshot(f, func(_ int64, files []string) error {
		meanwhile()
		err := os.Mkdir(path+ValueDirSuffix, 0o700)
		for _, file := range files {
			err = errors.Join(err, os.Link(file, filepath.Join(path+ValueDirSuffix, filepath.Base(file))))
		}
		return err
	})
}

package bolt

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"go.etcd.io/bbolt"

	"granary/core/lib/kv"
	"granary/core/lib/kv/overlay"
)

// withOneValueFile returns a store with ten values of 1,000 bytes, and the file that holds only them.
func withOneValueFile(t *testing.T) (m *model, file string) {
	opts := separating()
	opts.LargeValueBytes = 1000
	m = newModel(t, 1, opts)
	m.setRange(0, 10, 1000)
	m.checkpoint()
	return m, m.store.usage.sortedIDs()[0].pathIn(m.store.values.dir)
}

// Damage to a value file turns the affected values into zeros. Compaction loses none of the others, and the file
// disappears once its rows have been rewritten.
func TestDamagedValueFile(t *testing.T) {
	for name, c := range map[string]struct {
		corrupt  func([]byte) []byte // nil removes the file
		from, to int
	}{
		"value":     {corrupt: func(b []byte) []byte { b[1500]++; return b }, from: 1, to: 2},
		"length":    {corrupt: func(b []byte) []byte { b[len(valueFileMagic)+6]++; return b }, from: 0, to: 1},
		"truncated": {corrupt: func(b []byte) []byte { return b[:len(b)-1500] }, from: 8, to: 10},
		"missing":   {corrupt: nil, from: 0, to: 10},
	} {
		t.Run(name, func(t *testing.T) {
			m, file := withOneValueFile(t)
			raw, err := os.ReadFile(file)
			m.must(errors.Join(err, m.store.Close(), os.Remove(file)))
			if c.corrupt != nil {
				m.must(os.WriteFile(file, c.corrupt(raw), 0o600))
			}
			for i := c.from; i < c.to; i++ {
				m.want[string(namedKey(i))] = string(make([]byte, 1000))
			}
			if r, err := CheckFile(m.store.path, m.opts, m.compare); err != nil || int(r.DamagedValues) != c.to-c.from {
				t.Errorf("check: %+v, %v", r, err)
			}
			m.store, _ = open(t, m.store.path, m.opts)
			m.must(compactAll(m.store, nil))
			m.verify()
			if !m.store.TakeDamageReport() || m.store.TakeDamageReport() {
				t.Error("the damage was not reported exactly once")
			}

			m.setRange(0, 10, 1000)
			m.checkpoint()
			m.verify()
			m.verifyUsage()
		})
	}
}

// An open descriptor must not hide that a value file is gone.
func TestValueFileDeletedWhileOpen(t *testing.T) {
	m, file := withOneValueFile(t)
	m.verify()
	m.must(os.Remove(file))
	m.must(m.store.Compact(t.Context(), func(context.Context, int64) error { return nil }))
	if !m.store.TakeDamageReport() {
		t.Error("the loss was not reported")
	}
	for i := range 10 {
		m.want[string(namedKey(i))] = string(make([]byte, 1000))
	}
	m.verify()
}

// A corrupt usage table must not make Open delete files as unreferenced.
func TestDamagedUsageTableIsRecomputed(t *testing.T) {
	for _, corrupt := range []func(b *bbolt.Bucket, key []byte) error{
		(*bbolt.Bucket).Delete,
		func(b *bbolt.Bucket, key []byte) error { return b.Put(key, make([]byte, 12)) },
	} {
		m, _ := withOneValueFile(t)
		m.must(m.store.db.Update(func(tx *bbolt.Tx) error {
			key, _ := tx.Bucket(usageBucket).Cursor().First()
			return corrupt(tx.Bucket(usageBucket), key)
		}))
		m.reopen(m.store.path)
	}
}

func TestNewStoreKeepsOrphanedValueFiles(t *testing.T) {
	m, file := withOneValueFile(t)
	m.must(errors.Join(m.store.Close(), os.Remove(m.store.path)))
	open(t, m.store.path, m.opts)
	if found, _ := filepath.Glob(m.store.values.dir + ".orphaned-*/" + filepath.Base(file)); len(found) != 1 {
		t.Error("the value file is gone")
	}
}

func TestOlderTreeKeepsNewerValueFiles(t *testing.T) {
	for _, crashed := range []bool{false, true} {
		m, _ := withOneValueFile(t)
		path := m.store.path
		old, err := os.ReadFile(path)
		if crashed {
			m.must(compactAll(m.store, nil))
			path = m.crash()
		} else {
			m.setRange(10, 20, 1000)
		}
		m.must(errors.Join(err, m.store.Close(), os.WriteFile(path, old, 0o600)))
		open(t, path, m.opts)
		if found, _ := filepath.Glob(path + ValueDirSuffix + ".orphaned-*/*"); len(found) == 0 {
			t.Errorf("crashed %v: the newer value file is gone", crashed)
		}
	}
}

func TestDeletionReadsNoValues(t *testing.T) {
	m, _ := withOneValueFile(t)
	m.must(m.store.Update(t.Context(), func(w kv.Writer) error { kv.DeleteRange(w, nil, namedKey(9)); return nil }))
	m.must(viewed(func(r kv.Reader) { r.Ascend(nil, namedKey(9), all) })(m.store))
	if m.checkpoint(); len(m.store.values.files) > 0 {
		t.Error("a value file was opened")
	}
}

func TestOpenValueFilesAreBounded(t *testing.T) {
	m, file := withOneValueFile(t)
	cache := m.store.values
	for id := range fileID(openFilesMax + 10) {
		m.must(os.Link(file, id.pathIn(cache.dir)))
		_, err := cache.openFile(id)
		m.must(err)
	}
	if m.verify(); len(cache.files) > openFilesMax {
		t.Errorf("%d files are open", len(cache.files))
	}
}

func TestValueFileFormat(t *testing.T) {
	s, _ := open(t, filepath.Join(t.TempDir(), "kv"), fast())
	refs, err := s.writeValueFile([]overlay.Write{{Key: []byte("k"), Value: []byte("value")}})
	if err != nil {
		t.Fatal(err)
	}
	raw, err := os.ReadFile(refs[0].file.pathIn(s.values.dir))
	refs[0].file = 0x0102030405060708
	const want = "6772616e6172792076616c7565730a010a2a40700001000000056b76616c7565 " +
		"ff01020304050607080000001000000005b0c3f0df"
	if got := fmt.Sprintf("%x %x", raw, refs[0].encode()); err != nil || got != want {
		t.Errorf("file and reference: %s, %v", got, err)
	}
}

// FuzzValueFile checks that no content makes the decoders panic, and that they accept only what the encoders write.
//
//fuzz:others
func FuzzValueFile(f *testing.F) {
	encode := func(e overlay.Write) []byte { return slices.Concat(entryHeader(e), e.Key, e.Value) }
	f.Add(append([]byte(valueFileMagic), encode(overlay.Write{Key: []byte("k"), Value: []byte("v")})...))
	f.Add(valueRef{1, 2, 3}.encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		if ref, ok := decodeValueRef(b); ok && !bytes.Equal(ref.encode(), b) {
			t.Errorf("reference %+v", ref)
		}
		forEachIntactEntry(1, b, func(e overlay.Write, ref valueRef) {
			if !bytes.Equal(b[ref.offset:][:ref.entrySize(e.Key)], encode(e)) {
				t.Errorf("entry %+v at %+v", e, ref)
			}
		})
	})
}

func TestRemoveFilesKeepsForeignFiles(t *testing.T) {
	m, file := withOneValueFile(t)
	m.must(errors.Join(m.store.Close(), os.WriteFile(file+".bak", nil, 0o600), RemoveFiles(m.store.path)))
	if left, _ := filepath.Glob(m.store.values.dir + "/*"); !slices.Equal(left, []string{file + ".bak"}) {
		t.Errorf("left %v", left)
	}
	m.must(errors.Join(os.Remove(file+".bak"), RemoveFiles(m.store.path)))
	if left, _ := filepath.Glob(m.store.path + "*"); len(left) > 0 {
		t.Errorf("left %v", left)
	}
}

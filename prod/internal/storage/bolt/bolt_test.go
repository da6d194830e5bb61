package bolt

import (
	"bytes"
	"context"
	"crypto/hkdf"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"go.etcd.io/bbolt"

	"granary/core/lib/aead"
	"granary/core/lib/kv"
	"granary/core/lib/kv/kvtest"
	"granary/core/lib/kv/overlay"
	"granary/core/rt"
	"granary/prod/internal/system/encryption"
	"granary/prod/internal/system/sched"
	"granary/sim/testtier"
)

// place is a file that several stores open, one after the other.
type place struct {
	path string
	opts Options
}

// Do implements kvtest.Harness.
func (p place) Do(t kvtest.T, f func(env rt.Env, s kv.Store)) {
	env := sched.New(rt.NodeID{1}, sched.Options{})
	s, err := Open(env, p.path, p.opts)
	if err != nil {
		t.Fatalf("%v", err)
	}
	f(env, s)
	if err := s.Close(); err != nil {
		t.Errorf("close: %v", err)
	}
	if report, err := CheckFile(p.path, Options{}, nil); err != nil {
		t.Errorf("after close: %+v: %v", report, err)
	}
	if left, _ := filepath.Glob(p.path + "-log*"); left != nil {
		t.Errorf("a closed store left %v", left)
	}
}

// fast returns options for tests that do not crash.
func fast() Options {
	o := DefaultOptions()
	o.Fsync = false
	return o
}

func TestConformance(t *testing.T) {
	testtier.SkipSlow(t)
	busy := fast()
	busy.CheckpointBytes = 1 // a checkpoint for every commit
	busy.FirstRowKey = nil
	busy.LargeValueBytes = 2
	busy.SlowDisk = true
	encrypted := fast()
	encrypted.Encryption = encryption.NewKey(make([]byte, encryption.SecretSize))
	for name, opts := range map[string]Options{
		"default":     fast(),
		"checkpoints": busy,
		"encrypted":   encrypted,
	} {
		t.Run(name, func(t *testing.T) {
			dir, n := t.TempDir(), 0
			kvtest.Run(t, func(kvtest.T) kvtest.Harness {
				n++
				return place{path: filepath.Join(dir, fmt.Sprint(n)), opts: opts}
			})
		})
	}
}

// TestEncryptedLogAndValueFiles checks that these files contain plaintext values only without encryption.
func TestEncryptedLogAndValueFiles(t *testing.T) {
	for _, key := range []*encryption.Key{nil, encryption.NewKey([]byte("a key of a test, of thirty-two b"))} {
		opts := separating()
		opts.Encryption = key
		m := newModel(t, 1, opts)
		m.write(60)
		m.must(compactAll(m.store, nil))
		files, err := ValueFilePaths(m.store.path)
		m.must(err)
		for _, path := range []string{FilePaths(m.store.path)[2], files[0]} { // the first segment of the log
			raw, err := os.ReadFile(path)
			if shown := bytes.Contains(raw, []byte("plain")); err != nil || shown != (key == nil) {
				t.Errorf("encrypted: %v; %s shows the values: %v, %v", key != nil, path, shown, err)
			}
		}
	}
}

// TestChosenCipher checks that a commit uses the cipher that is chosen at its time, by decrypting the stored value as
// docs/reference/disk-format.md describes, and that a store without that option reads both.
func TestChosenCipher(t *testing.T) {
	secret, path := make([]byte, encryption.SecretSize), filepath.Join(t.TempDir(), "kv")
	purposes := map[aead.Cipher]string{
		aead.AESGCM:           "granary data",
		aead.ChaCha20Poly1305: "granary data chacha20-poly1305",
	}
	var chosen aead.Cipher
	opts := fast()
	opts.Encryption = encryption.NewKey(secret)
	opts.ChooseCipher = func() aead.Cipher { return chosen }
	s, _ := open(t, path, opts)
	for chosen = range purposes {
		write := func(w kv.Writer) error { w.Put([]byte(chosen.String()), []byte("value")); return nil }
		if err := s.Update(t.Context(), write); err != nil {
			t.Fatal(err)
		}
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}

	read := func(key *encryption.Key, c aead.Cipher) (value []byte) {
		opts := fast()
		opts.Encryption = key
		s, _ := open(t, path, opts)
		err := s.View(func(r kv.Reader) error { value = bytes.Clone(r.Get([]byte(c.String()))); return nil })
		if err != nil || s.Close() != nil {
			t.Fatal(err)
		}
		return value
	}
	metadataSecret, _ := hkdf.Key(sha256.New, secret, nil, "metadata", aead.KeySize)
	for c, purpose := range purposes {
		stored := read(nil, c)
		key, _ := hkdf.Key(sha256.New, metadataSecret, stored[:8], purpose, aead.KeySize)
		text, err := c.New(key).Open(nil, stored[8:20], stored[20:], []byte(c.String()))
		if got := read(opts.Encryption, c); string(text) != "value" || string(got) != "value" {
			t.Errorf("%v: decrypted %q, %v; read %q", c, text, err, got)
		}
	}
}

// TestEncryptedValues checks that the file contains no plaintext value, and that a modified or relocated
// value reads as zeros of the same length without affecting other values.
func TestEncryptedValues(t *testing.T) {
	opts := fast()
	opts.Encryption = encryption.NewKey([]byte("a key of a test, of thirty-two b"))
	path := filepath.Join(t.TempDir(), "kv")
	s, _ := open(t, path, opts)
	want := map[string]string{"a": "the first value", "b": "another one", "c": "", "d": "a third value"}
	err := s.Update(t.Context(), func(w kv.Writer) error {
		for k, v := range want {
			w.Put([]byte(k), []byte(v))
		}
		return nil
	})
	if err != nil || s.Close() != nil {
		t.Fatal(err)
	}
	if raw, err := os.ReadFile(path); err != nil || bytes.Contains(raw, []byte("value")) {
		t.Errorf("the file shows a value, %v", err)
	}
	plain, _ := open(t, path, fast())
	err = plain.Update(t.Context(), func(w kv.Writer) error {
		a, d := bytes.Clone(w.Get([]byte("a"))), bytes.Clone(w.Get([]byte("d")))
		w.Put([]byte("b"), a)
		d[len(d)-1] ^= 1
		w.Put([]byte("d"), d)
		return nil
	})
	if err != nil || plain.Close() != nil {
		t.Fatal(err)
	}
	want["b"], want["d"] = strings.Repeat("\x00", len(want["a"])), strings.Repeat("\x00", len(want["d"]))
	again, _ := open(t, path, opts)
	err = again.View(func(r kv.Reader) error {
		got := map[string]string{}
		r.Ascend(nil, nil, func(k, v []byte) bool { got[string(k)] = string(v); return true })
		if diff := cmp.Diff(want, got); diff != "" {
			t.Error(diff)
		}
		return nil
	})
	if err != nil {
		t.Error(err)
	}
}

func open(t testing.TB, path string, opts Options) (*Store, rt.Env) {
	t.Helper()
	env := sched.New(rt.NodeID{1}, sched.Options{})
	s, err := Open(env, path, opts)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.Close() })
	return s, env
}

func put(s kv.Store, key, value string) error {
	return s.Update(context.Background(), func(w kv.Writer) error {
		w.Put([]byte(key), []byte(value))
		return nil
	})
}

func keys(s kv.Store) string {
	var keys []string
	err := s.View(func(r kv.Reader) error {
		r.Ascend(nil, nil, func(k, _ []byte) bool {
			keys = append(keys, string(k))
			return true
		})
		return nil
	})
	if err != nil {
		return err.Error()
	}
	return strings.Join(keys, " ")
}

func TestOptionsReportAllFaults(t *testing.T) {
	err := Options{FillPercent: 5}.Validate()
	for _, fault := range []string{"FillPercent 5", "CheckpointBytes 0"} {
		if err == nil || !strings.Contains(err.Error(), fault) {
			t.Errorf("Validate = %v, want %s in it", err, fault)
		}
	}
	if err := DefaultOptions().Validate(); err != nil {
		t.Error(err)
	}
}

func TestFileIsLocked(t *testing.T) {
	path := filepath.Join(t.TempDir(), "kv")
	open(t, path, DefaultOptions())
	opts := DefaultOptions()
	opts.LockTimeout = 1
	_, err := Open(sched.New(rt.NodeID{1}, sched.Options{}), path, opts)
	if err == nil || !strings.Contains(err.Error(), "another process") {
		t.Errorf("second open: %v", err)
	}
}

func TestCheckVisits(t *testing.T) {
	path := filepath.Join(t.TempDir(), "kv")
	s, _ := open(t, path, fast())
	put(s, "a", "12")
	put(s, "b", "3")
	s.Close()
	refuse := errors.New("bad checksum")
	report, err := CheckFile(path, Options{}, func(r kv.Reader) error {
		if string(r.Get([]byte("a"))) != "12" {
			t.Error("the content is not that of the store")
		}
		return refuse
	})
	if !errors.Is(err, refuse) || report.Keys != 2 {
		t.Errorf("%+v: %v", report, err)
	}
	if _, err := CheckFile(path+"absent", Options{}, nil); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("absent file: %v", err)
	}
}

// damage fills a store and closes it, then changes every page of rows with f. The meta pages, the root and
// the list of free pages stay intact.
func damage(t *testing.T, f func(r *rand.Rand, page []byte)) (path string) {
	path = filepath.Join(t.TempDir(), "kv")
	s, env := open(t, path, fast())
	for i := range 5 {
		err := s.Update(env.Background(), func(w kv.Writer) error {
			for j := range 1000 {
				w.Put(binary.BigEndian.AppendUint64(nil, uint64(j*5+i)), make([]byte, 100))
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	s.Close()
	raw, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	const (
		flagsAt = 8
		countAt = 10
		leaf    = 2
		root    = 3 // the root names three buckets
	)
	size, r := treePageSize, rand.New(rand.NewPCG(1, 2))
	for at := 2 * size; at < len(raw); at += size {
		page := raw[at : at+size]
		if page[flagsAt] == leaf && binary.NativeEndian.Uint16(page[countAt:]) > root {
			f(r, page)
		}
	}
	path += ".damaged"
	if err := os.WriteFile(path, raw, 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

var damages = map[string]func(r *rand.Rand, page []byte){
	"zeros": func(_ *rand.Rand, page []byte) { clear(page) },
	"flags": func(_ *rand.Rand, page []byte) { page[8] = 0 },
	"noise": func(r *rand.Rand, page []byte) {
		for i := range page {
			page[i] = byte(r.Uint32())
		}
	},
	"body": func(r *rand.Rand, page []byte) {
		for i := 16; i < len(page); i++ {
			page[i] = byte(r.Uint32())
		}
	},
}

// Check reports corruption without crashing the process.
func TestCheckFindsDamage(t *testing.T) {
	testtier.SkipSlow(t)
	for name, f := range damages {
		if _, err := CheckFile(damage(t, f), Options{}, nil); !errors.Is(err, kv.ErrFailed) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// Corruption encountered by a transaction fails the store, and is not mistaken for a caller's panic or a
// missing key.
func TestDamageFailsTheStore(t *testing.T) {
	testtier.SkipSlow(t)
	uses := map[string]func(s *Store) error{
		"get":     viewed(func(r kv.Reader) { r.Get([]byte{9}) }),
		"ascend":  viewed(func(r kv.Reader) { r.Ascend(nil, nil, all) }),
		"descend": viewed(func(r kv.Reader) { r.Descend(nil, nil, all) }),
		"checkpoint": func(s *Store) error {
			return errors.Join(put(s, "k", "v"), (*commitEngine)(s).checkpointAndWait())
		},
		"update": func(s *Store) error {
			return s.Update(context.Background(), func(w kv.Writer) error { w.Get([]byte{9}); return nil })
		},
	}
	for damageName, f := range damages {
		for useName, use := range uses {
			t.Run(damageName+" "+useName, func(t *testing.T) {
				told := 0
				opts := lazy()
				opts.Failed = func(error) { told++ }
				s, env := open(t, damage(t, f), opts)
				for range 2 {
					if err := use(s); !errors.Is(err, kv.ErrFailed) {
						t.Errorf("answered %v", err)
					}
				}
				if told != 1 {
					t.Errorf("told %d times", told)
				}
				if n := env.PanicCount(); n > 0 {
					t.Errorf("a fault of the disk was reported as %d panics", n)
				}
			})
		}
	}
}

// A file that is overwritten while it is open is reported as damaged, also if a checkpoint is the first to notice.
func TestCheckpointOfOverwrittenFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "kv")
	s, err := Open(sched.New(rt.NodeID{1}, sched.Options{}), path, lazy()) // cannot be closed; see abandonTx
	if err != nil {
		t.Fatal(err)
	}
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()

	putErr := put(s, "k", "v")
	_, firstErr := f.WriteAt(make([]byte, metaTxAt), 0) // other transaction IDs would show a rollback instead
	_, secondErr := f.WriteAt(make([]byte, metaTxAt), treePageSize)
	if err := errors.Join(putErr, firstErr, secondErr); err != nil {
		t.Fatal(err)
	}
	if err := (*commitEngine)(s).checkpointAndWait(); !errors.Is(err, ErrDamaged) {
		t.Errorf("got %v, want ErrDamaged", err)
	}
}

func all(_, _ []byte) bool { return true }

func viewed(f func(r kv.Reader)) func(s *Store) error {
	return func(s *Store) error {
		return s.View(func(r kv.Reader) error {
			f(r)
			return nil
		})
	}
}

// A caller's panic propagates through View and leaves the store intact.
func TestPanicInView(t *testing.T) {
	s, _ := open(t, filepath.Join(t.TempDir(), "kv"), fast())
	put(s, "k", "v")
	func() {
		defer func() {
			if v := recover(); v != "mine" {
				t.Errorf("recovered %v", v)
			}
		}()
		s.View(func(r kv.Reader) error {
			r.Ascend(nil, nil, func(_, _ []byte) bool { panic("mine") })
			return nil
		})
	}()
	if got := keys(s); got != "k" {
		t.Errorf("after the panic: %q", got)
	}
}

// A file whose creation was interrupted before the bucket existed opens as a new store.
func TestHalfCreated(t *testing.T) {
	path := filepath.Join(t.TempDir(), "kv")
	db, err := bbolt.Open(path, 0o600, nil)
	if err != nil {
		t.Fatal(err)
	}
	db.Close()
	s, _ := open(t, path, fast())
	if err := put(s, "k", "v"); err != nil || keys(s) != "k" {
		t.Errorf("put: %v, keys %q", err, keys(s))
	}
}

func TestNotAStore(t *testing.T) {
	path := filepath.Join(t.TempDir(), "kv")
	os.WriteFile(path, bytes.Repeat([]byte("text\n"), 10_000), 0o600)
	_, err := Open(sched.New(rt.NodeID{1}, sched.Options{}), path, fast())
	if !errors.Is(err, kv.ErrFailed) {
		t.Errorf("open: %v", err)
	}
}

// Repeatedly overwriting one key does not grow the log without bound.
func TestLogIsBounded(t *testing.T) {
	path := filepath.Join(t.TempDir(), "kv")
	opts := fast()
	opts.CheckpointBytes = 1 << 20
	s, _ := open(t, path, opts)
	for range 40 {
		if err := put(s, "hot", strings.Repeat("x", 400_000)); err != nil {
			t.Fatal(err)
		}
	}
	for _, name := range FilePaths(path)[1:] {
		if info, err := os.Stat(name); err != nil || info.Size() > 3<<20 {
			t.Errorf("%v, %v", info, err)
		}
	}
}

// FuzzWrite: a record of the log is read as it was written, and no bytes make that panic.
//
//fuzz:others
func FuzzWrite(f *testing.F) {
	f.Add(appendEncodedWrite(appendEncodedWrite(nil, overlay.Write{Key: []byte("k"), Value: []byte("v")}),
		overlay.Write{Key: []byte("gone")}))
	f.Add([]byte{1, 'k', 1})
	f.Fuzz(func(t *testing.T, record []byte) {
		for rest := record; len(rest) > 0; {
			w, left := decodeWrite(rest)
			if w.Key == nil {
				return
			}
			again, nothing := decodeWrite(appendEncodedWrite(nil, w))
			if len(nothing) > 0 || !bytes.Equal(again.Key, w.Key) || !bytes.Equal(again.Value, w.Value) ||
				(again.Value == nil) != (w.Value == nil) {
				t.Fatalf("%+v came back as %+v", w, again)
			}
			rest = left
		}
	})
}

// A checkpoint modifies a bounded part of the file per transaction, even when each small row shares its page
// with a large one.
func TestCheckpointBatchesAreBounded(t *testing.T) {
	testtier.SkipSlow(t)
	s, _ := open(t, filepath.Join(t.TempDir(), "kv"), fast())
	const size = 256 << 10
	for _, value := range []string{strings.Repeat("x", size), ""} {
		for i := range 300 {
			if err := put(s, fmt.Sprintf("%03d%t", i, value == ""), value); err != nil {
				t.Fatal(err)
			}
		}
		if err := (*commitEngine)(s).checkpointAndWait(); err != nil {
			t.Fatal(err)
		}
	}
	if got := s.batchSize * size; got > 2*dirtyBytesMax {
		t.Errorf("the next transaction may change %d MiB", got>>20)
	}
}

// A checkpoint transaction stops at its budget even if the writes are tiny, when each touches a different
// page.
func TestScatteredWritesEndTransaction(t *testing.T) {
	s, _ := open(t, filepath.Join(t.TempDir(), "kv"), fast())
	var scattered []overlay.Write
	for i := range 500 {
		if err := put(s, fmt.Sprintf("%03d", i), strings.Repeat("x", treePageSize/3)); err != nil {
			t.Fatal(err)
		}
		scattered = append(scattered, overlay.Write{Key: fmt.Appendf(nil, "%03d+", i), Value: []byte{}})
	}
	if err := (*commitEngine)(s).checkpointAndWait(); err != nil {
		t.Fatal(err)
	}
	s.batchSize = batchMax
	budget := int64(20 * treePageSize)
	n, changed, err := (*commitEngine)(s).commitCheckpointBatch(scattered, budget, s.position)
	if err != nil || changed > 2*budget {
		t.Errorf("%d writes changed %d bytes, want about %d: %v", n, changed, budget, err)
	}
}

// A snapshot that races with Close does not touch the closed store.
func TestFlushAfterClose(t *testing.T) {
	s, _ := open(t, filepath.Join(t.TempDir(), "kv"), fast())
	if err := errors.Join(put(s, "k", "v"), s.Close()); err != nil {
		t.Fatal(err)
	}
	if err := (*commitEngine)(s).checkpointAndWait(); !errors.Is(err, kv.ErrClosed) {
		t.Errorf("flush: %v", err)
	}
}

// A file that outgrows its memory map fails the store. The next Open has a larger map and all acknowledged
// writes.
func TestFileOutgrowsMmap(t *testing.T) {
	path := filepath.Join(t.TempDir(), "kv")
	s, _ := open(t, path, fast())
	s.db.MaxSize = 8 << 20
	answered := 0
	for answered < 100 && put(s, fmt.Sprintf("%02d", answered), strings.Repeat("x", 1<<20)) == nil {
		answered++
	}
	if err := s.Close(); !errors.Is(err, kv.ErrFailed) {
		t.Errorf("close: %v", err)
	}
	s, _ = open(t, path, fast())
	if got := len(strings.Fields(keys(s))); answered == 100 || got < answered {
		t.Errorf("%d keys, %d were answered", got, answered)
	}
}

// A store that was closed has no log, and its file does not replay the log of a later Open (invariants 3 and 7).
func TestOlderTreeIgnoresLog(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	path, restored := filepath.Join(t.TempDir(), "kv"), filepath.Join(t.TempDir(), "kv")
	copyFile := func(i int) {
		content, err := os.ReadFile(FilePaths(path)[i])
		must(errors.Join(err, os.WriteFile(FilePaths(restored)[i], content, 0o600)))
	}
	s, _ := open(t, path, fast())
	must(errors.Join(put(s, "old", ""), s.Close()))
	for _, log := range FilePaths(path)[1:] {
		if _, err := os.Stat(log); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("%s after Close: %v", log, err)
		}
	}
	copyFile(0)

	// The second segment has the number that the restored file would replay next.
	s, _ = open(t, path, fast())
	must(errors.Join(put(s, "new", ""), (*commitEngine)(s).checkpointAndWait(), put(s, "newer", "")))
	copyFile(1)
	copyFile(2)
	s, _ = open(t, restored, fast())
	if keys(s) != "old" {
		t.Errorf("the restored file has the keys %q", keys(s))
	}
}

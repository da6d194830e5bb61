package bolt

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"granary/core/lib/kv"
	"granary/core/lib/kv/overlay"
	"granary/core/rt"
	"granary/prod/internal/system/sched"
)

// lazy returns options with which Open treats every file as too large to verify.
func lazy() Options {
	o := fast()
	o.VerifyBytes = 0
	return o
}

const namedKeys = 500

func namedKey(i int) []byte { return fmt.Appendf(nil, "name-%04d", i) }

// createNamedKeys returns the path of a closed store with namedKeys keys, on several pages.
func createNamedKeys(t *testing.T) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "kv")
	s, _ := open(t, path, fast())
	err := s.Update(t.Context(), func(w kv.Writer) error {
		for i := range namedKeys {
			w.Put(namedKey(i), fmt.Append(nil, "value ", i))
		}
		return nil
	})
	if err = errors.Join(err, s.Close()); err != nil {
		t.Fatal(err)
	}
	return path
}

// corruptKey changes a byte of a key by a mask, in place: in all leaves that have it, or in all branch
// pages. Free pages have old copies.
func corruptKey(t *testing.T, path string, key []byte, at int, mask byte, inBranch bool) {
	t.Helper()
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	raw := make([]byte, 1<<20)
	n, _ := f.ReadAt(raw, 0)
	const flagsAt, branch = 8, 1
	found := false
	for start, size := 0, treePageSize; start+size <= n; start += size {
		page := raw[start : start+size]
		if i := bytes.Index(page, key); i >= 0 && (page[flagsAt] == branch) == inBranch {
			if _, err := f.WriteAt([]byte{key[at] ^ mask}, int64(start+i+at)); err != nil {
				t.Fatal(err)
			}
			found = true
		}
	}
	if !found {
		t.Fatalf("the file does not contain %s", key)
	}
}

// checkNamedKeys fails the test unless the store has exactly the keys of createNamedKeys, and extra others.
func checkNamedKeys(t *testing.T, s *Store, extra int) {
	t.Helper()
	err := s.View(func(r kv.Reader) error {
		for i := range namedKeys {
			if got, want := string(r.Get(namedKey(i))), fmt.Sprint("value ", i); got != want {
				t.Errorf("%s has %q, want %q", namedKey(i), got, want)
			}
		}
		if n := len(kv.Keys(r, nil, nil)); n != namedKeys+extra {
			t.Errorf("%d keys, want %d", n, namedKeys+extra)
		}
		return nil
	})
	if err != nil {
		t.Error(err)
	}
}

// A bit flip in a key of an open store fails the store, whichever operation touches the key. The next Open
// corrects the key and recovers the writes that were only in the log.
func TestFlippedKeyFailsTheStore(t *testing.T) {
	key := namedKey(250)
	uses := map[string]func(s *Store) error{
		"get":     viewed(func(r kv.Reader) { r.Get(key) }),
		"ascend":  viewed(func(r kv.Reader) { r.Ascend(key, kv.PrefixEnd(key), all) }),
		"descend": viewed(func(r kv.Reader) { r.Descend(key, kv.PrefixEnd(key), all) }),
		"checkpoint": func(s *Store) error {
			return errors.Join(put(s, string(key), "value 250"), (*commitEngine)(s).checkpointAndWait())
		},
	}
	for name, use := range uses {
		for _, mask := range []byte{0x01, 0x02} { // to a greater key, and to a lesser one
			t.Run(fmt.Sprint(name, mask), func(t *testing.T) {
				path := createNamedKeys(t)
				s, _ := open(t, path, fast())
				if err := put(s, "logged", "value"); err != nil {
					t.Fatal(err)
				}
				corruptKey(t, path, key, 0, mask, false)
				if err := use(s); !errors.Is(err, kv.ErrFailed) {
					t.Fatalf("answered %v", err)
				}
				s.Close()
				s, _ = open(t, path, lazy())
				checkNamedKeys(t, s, 1)
			})
		}
	}
}

// Open corrects a key in which a bit flipped while the store was closed. Check only reports it.
func TestOpenCorrectsFlippedKey(t *testing.T) {
	path := createNamedKeys(t)
	corruptKey(t, path, namedKey(499), 8, 0x02, false) // the order of the keys remains
	if _, err := CheckFile(path, Options{}, nil); !errors.Is(err, kv.ErrFailed) {
		t.Errorf("check of the damaged file: %v", err)
	}
	s, _ := open(t, path, fast())
	checkNamedKeys(t, s, 0)
	s.Close()
	if _, err := CheckFile(path, Options{}, nil); err != nil {
		t.Errorf("check after the repair: %v", err)
	}
	if left, _ := filepath.Glob(path + "?*"); left != nil {
		t.Errorf("the repair left %v", left)
	}
}

// The marker outlasts an Open that ends between the verification and the recount, but not one that does both.
func TestMarkerIsRemovedAfterRecount(t *testing.T) {
	path := createNamedKeys(t)
	marker, unreadableLog := path+markerSuffix, FilePaths(path)[1]
	if err := errors.Join(os.WriteFile(marker, nil, 0o600), os.Mkdir(unreadableLog, 0o700)); err != nil {
		t.Fatal(err)
	}
	_, err := Open(sched.New(rt.NodeID{1}, sched.Options{}), path, lazy())
	if err == nil || errors.Is(err, ErrDamaged) { // damage would create the marker again
		t.Fatalf("with an unreadable log, Open returned %v", err)
	}
	if _, err := os.Stat(marker); err != nil {
		t.Errorf("the marker after an interrupted Open: %v", err)
	}

	if err := os.Remove(unreadableLog); err != nil {
		t.Fatal(err)
	}
	open(t, path, lazy())
	if _, err := os.Stat(marker); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the marker remains after a complete Open: %v", err)
	}
}

// Open rejects a file with corruption that it cannot correct.
func TestOpenRefusesDamagedFile(t *testing.T) {
	twoBits, branch := createNamedKeys(t), createNamedKeys(t)
	corruptKey(t, twoBits, namedKey(250), 7, 0x03, false)
	corruptKey(t, branch, []byte("name-01"), 5, 0x01, true)
	for name, path := range map[string]string{
		"two bits of a key":      twoBits,
		"a key of a branch page": branch,
		"zeroed pages":           damage(t, damages["zeros"]),
	} {
		s, err := Open(sched.New(rt.NodeID{1}, sched.Options{}), path, fast())
		if err == nil {
			s.Close()
		}
		if !errors.Is(err, kv.ErrFailed) {
			t.Errorf("%s: open returned %v", name, err)
		}
	}
}

// A corrupt key in a branch page sends a search to the wrong leaf, in which all checksums are valid. The
// store must still fail.
func TestMisdirectedSearchFailsTheStore(t *testing.T) {
	for _, mask := range []byte{0x01, 0x02} {
		path := createNamedKeys(t)
		s, _ := open(t, path, fast())
		corruptKey(t, path, []byte("name-01"), 6, mask, true)
		var err error
		for i := 0; i < namedKeys && err == nil; i++ {
			err = s.View(func(r kv.Reader) error {
				if r.Get(namedKey(i)) == nil {
					t.Errorf("mask %d: %s is absent", mask, namedKey(i))
				}
				return nil
			})
		}
		if !errors.Is(err, kv.ErrFailed) {
			t.Errorf("mask %d: the reads ended with %v", mask, err)
		}
	}
}

// A checkpoint finds and verifies the predecessor of a new key beyond the pages that its own deletions have emptied.
func TestCheckpointLooksPastEmptiedPages(t *testing.T) {
	for name, c := range map[string]struct {
		from, to  int // the range of keys to delete
		isDamaged bool
	}{
		"intact predecessor":  {from: 11, to: 490},
		"damaged predecessor": {from: 11, to: 490, isDamaged: true},
		"no predecessor":      {from: 0, to: 490},
		"no successor":        {from: 11, to: namedKeys, isDamaged: true},
	} {
		t.Run(name, func(t *testing.T) {
			path := createNamedKeys(t)
			s, _ := open(t, path, fast())
			if c.isDamaged {
				corruptKey(t, path, namedKey(c.from-1), 8, 0x10, false) // the order of the keys remains
			}
			var writes []overlay.Write
			for i := c.from; i < c.to; i++ {
				writes = append(writes, overlay.Write{Key: namedKey(i)})
			}
			writes = append(writes, overlay.Write{Key: append(namedKey(c.to-1), 'x')})

			tx, err := s.db.Begin(true)
			if err != nil {
				t.Fatal(err)
			}
			defer tx.Rollback()
			_, err = (*commitEngine)(s).putWithinBudget(tx, writes, dirtyBytesMax, liveBytes{})
			if (err != nil) != c.isDamaged {
				t.Errorf("the writes ended with %v", err)
			}
		})
	}
}

package bolt

import (
	"bytes"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"

	"granary/core/lib/kv"
	"granary/core/rt"
	"granary/prod/internal/system/encryption"
	"granary/sim/testtier"
)

// crashedStore is the files of an encrypted store with freed pages, value files and a log.
type crashedStore struct {
	dir     string
	key     *encryption.Key
	current map[string]string // empty for a deleted key
	written map[string]bool   // every value, each of which starts with its key
}

func newCrashedStore(t *testing.T) crashedStore {
	c := crashedStore{t.TempDir(), encryption.NewKey(make([]byte, encryption.SecretSize)), map[string]string{},
		map[string]bool{}}
	p := place{filepath.Join(t.TempDir(), "db"), fast()}
	p.opts.Encryption = c.key
	write := func(s kv.Store, step int) {
		err := s.Update(t.Context(), func(w kv.Writer) error {
			for i := 0; i < 600; i += step {
				key := fmt.Sprintf("\x80%0200d", i)
				value := key + fmt.Sprint(step)
				if i%20 == 0 {
					value += string(make([]byte, 3000))
				}
				if w.Put([]byte(key), []byte(value)); step > 1 && i%3 == 1 {
					w.Delete([]byte(key))
					value = ""
				}
				c.current[key], c.written[value] = value, true
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	p.Do(t, func(_ rt.Env, s kv.Store) { write(s, 1) })
	p.Do(t, func(_ rt.Env, s kv.Store) { write(s, 7) })
	p.Do(t, func(_ rt.Env, s kv.Store) {
		write(s, 1000) // only the first key, which the next records overwrite
		write(s, 101)
		write(s, 53)
		if err := os.CopyFS(c.dir, os.DirFS(filepath.Dir(p.path))); err != nil {
			t.Fatal(err)
		}
	})
	return c
}

// openDamaged opens the store with one of its files changed until the end of the test.
func (c crashedStore) openDamaged(t *testing.T, name string, damage func([]byte)) *SalvageReader {
	path := filepath.Join(c.dir, name)
	original, err := os.ReadFile(path)
	original = original[:min(len(original), len(bytes.TrimRight(original, "\x00"))&^511+pageSizeMax)]
	changed := bytes.Clone(original)
	if damage(changed); err != nil || os.WriteFile(path, changed, 0o600) != nil {
		t.Fatal("cannot change ", path, err)
	}
	other := encryption.NewKey(bytes.Repeat([]byte{1}, encryption.SecretSize))
	r, err := OpenForSalvage(filepath.Join(c.dir, "db"), []*encryption.Key{other, c.key})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { r.Close(); os.WriteFile(path, original, 0o600) })
	return r
}

// compare fails if a certain answer is wrong, and counts the keys without their current value and the uncertain ones.
func (c crashedStore) compare(t *testing.T, r *SalvageReader) (lost, uncertain int) {
	listed := map[string]bool{}
	for key := r.NextKey(nil); key != nil; key = r.NextKey(append(bytes.Clone(key), 0)) {
		listed[string(key)] = true
	}
	for key, want := range c.current {
		values, certain, _ := r.Get([]byte(key))
		found := slices.ContainsFunc(values, func(v []byte) bool { return string(v) == want })
		isCorrupt := len(values) == 1 && (len(values[0]) == 0 || !c.written[string(values[0])])
		if (certain && ((want == "" && len(values) > 0) || (want != "" && !found && !isCorrupt))) ||
			(found && !listed[key]) {
			t.Fatalf("key %s: %d values, certain %v, found %v, listed %v", key[198:], len(values), certain, found,
				listed[key])
		}
		if want != "" && !found {
			lost++
		}
		if !certain {
			uncertain++
		}
	}
	return lost, uncertain
}

// badSector fails the reads at one offset.
type badSector struct {
	io.ReaderAt
	offset int64
}

func (b badSector) ReadAt(p []byte, offset int64) (int, error) {
	if offset == b.offset {
		return 0, syscall.EIO
	}
	return b.ReaderAt.ReadAt(p, offset)
}

func TestSalvageReader(t *testing.T) {
	c, size := newCrashedStore(t), uint64(treePageSize)
	intact := c.openDamaged(t, "db", func([]byte) {})
	if lost, uncertain := c.compare(t, intact); lost+uncertain > 0 || intact.Gaps() != nil {
		t.Fatalf("without damage, %d keys are lost and %d uncertain", lost, uncertain)
	}
	zero := func(ids ...uint64) func([]byte) {
		return func(b []byte) {
			for _, id := range ids {
				clear(b[id*size:][:size])
			}
		}
	}
	tree, all := intact.tree, len(c.current)
	root, leaf := *tree.root, tree.leaves[len(tree.leaves)/2]
	perLeaf := len(tree.readNode(leaf).records)

	for _, test := range []struct {
		name, file                          string
		damage                              func([]byte)
		lostMax, uncertainMin, uncertainMax int
	}{
		{name: "first meta page", file: "db", damage: zero(0), lostMax: 0, uncertainMin: all, uncertainMax: all},
		{name: "both meta pages", file: "db", damage: zero(0, 1), lostMax: 0, uncertainMin: all, uncertainMax: all},
		{
			name:         "root",
			file:         "db",
			damage:       zero(root),
			lostMax:      0,
			uncertainMin: all - 20,
			uncertainMax: all - 1, // the log remains certain
		},
		{
			name:         "branch",
			file:         "db",
			damage:       zero(tree.readNode(root).children[1]),
			lostMax:      0,
			uncertainMin: perLeaf,
			uncertainMax: all / 2,
		},
		{name: "leaf", file: "db", damage: zero(leaf), lostMax: perLeaf, uncertainMin: 1, uncertainMax: 2 * perLeaf},
		{
			name: "cycle",
			file: "db",
			damage: func(b []byte) {
				native.PutUint64(b[root*size+pageHeaderSize+branchChildAt:], root)
			},
			lostMax:      0,
			uncertainMin: perLeaf,
			uncertainMax: all / 2,
		},
		{
			name:         "element count",
			file:         "db",
			damage:       func(b []byte) { b[leaf*size+pageCountAt]-- },
			lostMax:      2,
			uncertainMin: 1,
			uncertainMax: 2 * perLeaf,
		},
		{
			name:         "start of the log",
			file:         "db-log1",
			damage:       func(b []byte) { clear(b[:100]) },
			lostMax:      0,
			uncertainMin: all,
			uncertainMax: all,
		},
	} {
		t.Run(test.name, func(t *testing.T) {
			lost, uncertain := c.compare(t, c.openDamaged(t, test.file, test.damage))
			if lost > test.lostMax || uncertain < test.uncertainMin || uncertain > test.uncertainMax {
				t.Errorf("%d keys are lost and %d uncertain", lost, uncertain)
			}
		})
	}

	t.Run("a wrong element count loses no record that it includes", func(t *testing.T) {
		page := slices.Clone(tree.readPages(leaf))
		page[pageCountAt]--
		if n := parseNode(page); n.intact || len(n.records) != perLeaf-1 {
			t.Errorf("%d of %d records, intact %v", len(n.records), perLeaf, n.intact)
		}
	})
	t.Run("large values outlive the whole tree", func(t *testing.T) {
		key := fmt.Sprintf("\x80%0200d", 20)
		values, certain, err := c.openDamaged(t, "db", func(b []byte) { clear(b) }).Get([]byte(key))
		if len(values) != 1 || string(values[0]) != c.current[key] || certain {
			t.Errorf("%d values, certain %v, %v", len(values), certain, err)
		}
	})
	t.Run("a sector fails later", func(t *testing.T) {
		tree.file = badSector{tree.file, int64(leaf * size)}
		clear(tree.cache)
		if lost, _ := c.compare(t, intact); lost > perLeaf || len(intact.Gaps()) != 1 {
			t.Errorf("%d keys are lost in %d gaps", lost, len(intact.Gaps()))
		}
	})
	for seed := range testtier.Repetitions(10, 300) {
		t.Run(fmt.Sprint("random bytes ", seed), func(t *testing.T) {
			random := rand.New(rand.NewPCG(uint64(seed), 0))
			c.compare(t, c.openDamaged(t, "db", func(b []byte) {
				for range 30 { // mostly in the headers and elements
					page := b[tree.leaves[random.IntN(len(tree.leaves))]*size:]
					page[random.IntN(16<<random.IntN(9))] = byte(random.Uint32())
				}
			}))
		})
	}
}

// FuzzSalvageTree checks that no content of the root page causes a panic or an endless scan.
//
//fuzz:others
func FuzzSalvageTree(f *testing.F) {
	f.Add([]byte("\x01\x00\x01\x00\x00\x00\x00\x00\x10\x00\x00\x00\x01\x00\x00\x00\x02"))
	f.Add([]byte("\x02\x00\x01\x00\x00\x00\x00\x00\x00\x00\x00\x00\x10\x00\x00\x00\x01\x00\x00\x00\x05"))
	f.Fuzz(func(t *testing.T, page []byte) {
		file := make([]byte, 4*pageSizeMin)
		copy(file[2*pageSizeMin:], append(native.AppendUint64(nil, 2), page...))
		r := SalvageReader{tree: newSalvageTree(bytes.NewReader(file), int64(len(file)))}
		r.tree.root = new(uint64(2))
		r.tree.buildIndex()
		for from := []byte(nil); r.NextKey(from) != nil; from = append(bytes.Clone(r.NextKey(from)), 0) {
			if bytes.Compare(r.NextKey(from), from) < 0 {
				t.Fatalf("the scan goes back from %x", from)
			}
		}
	})
}

package pack

import (
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"

	"granary/core/store/block"
	"granary/sim/testtier"
)

// modelTest compares a store with a map.
type modelTest struct {
	*fixture
	random  *rand.Rand
	blocks  map[block.Hash][]byte
	removed map[block.Hash][]byte // the last content of the blocks that a crash may bring back
	links   string
	indexes [][]byte // earlier states of the index
}

// TestAgainstMap runs random operations with tiny packs and colliding keys, between crashes, holds, hard links and
// every kind of damage to the index.
func TestAgainstMap(t *testing.T) {
	for seed := range uint64(testtier.Repetitions(2, 300)) {
		opts := Options{SizeMax: 5 * PageSize, keyMask: 3, walkPageMax: 3, HardDisk: seed%2 == 0}
		if seed%2 == 1 { // other operations then come between the steps of the maintenance
			opts.phaseTimeMax = -1
			opts.unsyncedPacksMax = 1
			opts.rewriteStepSize = 16 * entrySize
		}
		m := &modelTest{
			fixture: newFixture(t, opts),
			random:  rand.New(rand.NewPCG(seed, 0)),
			blocks:  map[block.Hash][]byte{},
			removed: map[block.Hash][]byte{},
		}
		m.links = m.opts.Dir + ".links"
		for version := range 250 {
			m.runStep(version)
			m.expect(m.blocks)
		}

		// Once nothing defers the erasures, the packs have the content of the blocks and nothing else.
		m.isHeld = false
		m.must(os.RemoveAll(m.links))
		m.maintain()
		if all, _ := Locate(m.opts.Dir); len(all) != len(m.blocks) {
			t.Fatalf("seed %d: %d records for %d blocks", seed, len(all), len(m.blocks))
		}
		for h := range m.blocks {
			m.must(m.Remove(byPath, h))
		}
		m.restart()
		m.maintain()
		if left := m.packPaths(); len(left) > 0 {
			t.Fatalf("seed %d: packs remain: %v", seed, left)
		}
	}
}

func (m *modelTest) runStep(version int) {
	h := testHash(m.random.IntN(12))
	switch n := m.random.IntN(100); {
	case n < 45:
		sizes := []int{1, PageSize - HeaderSize - 1, PageSize - HeaderSize, 9000}
		m.blocks[h] = testContent(version, sizes[m.random.IntN(len(sizes))])
		m.write(h, m.blocks[h])
		delete(m.removed, h)
	case n < 65:
		if m.blocks[h] != nil {
			m.removed[h] = m.blocks[h]
		}
		delete(m.blocks, h)
		m.must(m.Remove(byPath, h))
	case n < 70:
		m.must(m.Compact(m.t.Context(), byPath, anyRoom))
	case n < 75:
		m.maintain()
		raw, _ := os.ReadFile(m.index.path())
		m.indexes = append(m.indexes, raw)
	case n < 79:
		m.isHeld = !m.isHeld
	case n < 82:
		m.must(os.RemoveAll(m.links), os.Mkdir(m.links, 0o700))
		for _, path := range append(m.packPaths(), m.index.path()) {
			if m.random.IntN(3) == 0 {
				os.Link(path, filepath.Join(m.links, filepath.Base(path)))
			}
		}
	case n < 88:
		m.restart() // which brings back no block
	case n < 92:
		m.damageIndex()
		m.expect(m.blocks)
		fallthrough
	default:
		m.crash()
		for h, content := range m.removed {
			if m.blocks[h] == nil && m.read(h) != nil {
				m.blocks[h] = content
			}
		}
	}
}

func (m *modelTest) damageIndex() {
	raw, _ := os.ReadFile(m.index.path())
	switch at := m.random.IntN(len(raw) + 1); m.random.IntN(4) {
	case 0:
		raw = raw[:at]
	case 1:
		clear(raw[at:min(len(raw), at+200)])
	case 2:
		raw = raw[at/entrySize*entrySize:]
	case 3:
		if len(m.indexes) > 0 {
			raw = m.indexes[m.random.IntN(len(m.indexes))]
		}
	}
	os.WriteFile(m.index.path(), raw, 0o600)
}

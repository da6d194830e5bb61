package pack

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"granary/core/store/block"
)

// Without an index, a damaged header costs one block. The scan that follows it passes through content that imitates
// headers, and destroys nothing.
func TestDamagedAndForgedHeaders(t *testing.T) {
	f := newFixture(t, Options{})
	blocks := f.fill(2)
	victim := testHash(0)
	carrier := testHash(2)
	name := filepath.Base(f.packPaths()[0])
	forged := header{hash: victim, durable: 100}
	content := make([]byte, 4*PageSize) // begins in page 6
	copy(content[PageSize-HeaderSize:], forged.encode(formatName(1, make([]byte, secretSize)), 7))
	copy(content[2*PageSize-HeaderSize:], forged.encode(name, 0))
	copy(content[3*PageSize-HeaderSize:], f.rawBytes()[:HeaderSize])
	f.write(carrier, content)
	blocks[testHash(3)] = testContent(3, 100)
	f.write(testHash(3), blocks[testHash(3)])

	at := f.locate(carrier)
	f.overwrite(at.Path, at.Offset-30, []byte("damage"))
	if got := f.read(carrier); got == nil || len(got) > 0 {
		t.Errorf("the block with the damaged header reads as %.20q, want no content", got)
	}
	before := f.rawBytes()
	f.must(f.Remove(byPath, carrier))
	f.crash()
	f.maintain()
	f.expect(blocks)
	if !bytes.Equal(f.rawBytes(), before) {
		t.Error("the pack has changed")
	}

	for h := range blocks {
		f.must(f.Remove(byPath, h))
	}
	f.maintain()
	if !bytes.Contains(f.rawBytes(), content) {
		t.Error("content without a valid header was destroyed")
	}
}

// A torn record neither replaces a complete one nor appears by itself. It is erased if its block is intact.
func TestTornRecords(t *testing.T) {
	f := newFixture(t, Options{})
	blocks := f.fill(1)
	for n, h := range []block.Hash{testHash(0), testHash(1)} {
		f.isHeld = true
		f.write(h, testContent(10+n, 9000))
		at := f.locate(h)
		f.overwrite(at.Path, at.Offset+PageSize, make([]byte, 512))
		f.isHeld = false
		f.crash()
		f.maintain()
		f.expect(blocks)
		if bytes.Contains(f.rawBytes(), testContent(10+n, 16)) != (blocks[h] == nil) {
			t.Errorf("torn record %d was wrongly kept or erased", n)
		}
	}
}

// Neither a hold nor a hard link lets a pack change, and the erasures follow once they end, even after a restart.
func TestDeferredErasure(t *testing.T) {
	for _, isLinked := range []bool{false, true} {
		f := newFixture(t, Options{})
		blocks := f.fill(3)
		path := f.packPaths()[0]
		link := f.opts.Dir + ".link"
		before := f.rawBytes()
		f.isHeld = !isLinked
		if isLinked {
			f.must(os.Link(path, link))
		} else {
			f.restart()
		}
		blocks[testHash(0)] = testContent(7, 100)
		f.write(testHash(0), blocks[testHash(0)])
		f.must(f.Remove(byPath, testHash(1)))
		delete(blocks, testHash(1))
		f.restart()
		f.maintain()
		f.expect(blocks)
		if now, _ := os.ReadFile(path); !bytes.Equal(now, before) || (f.LinkedGarbage() > 0) != isLinked {
			t.Errorf("linked %t: the pack has changed, or %d linked bytes are wrong", isLinked, f.LinkedGarbage())
		}

		salvage := *f
		salvage.opts.ReadOnly, salvage.opts.IncludeRemoved = true, true
		salvage.crash()
		if salvage.read(testHash(1)) == nil {
			t.Error("the removed block cannot be salvaged")
		}

		f.isHeld = false
		f.must(os.RemoveAll(link))
		f.maintain()
		f.expect(blocks)
		raw := f.rawBytes()
		if bytes.Contains(raw, testContent(0, 16)) || bytes.Contains(raw, testContent(1, 16)) || f.LinkedGarbage() > 0 {
			t.Errorf("linked %t: deleted content remains", isLinked)
		}
	}
}

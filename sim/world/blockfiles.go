package world

import (
	"bytes"
	"encoding/binary"
	"slices"
	"sync"

	"github.com/klauspost/compress/zstd"
	"github.com/klauspost/reedsolomon"

	"granary/core/store/block"
	"granary/core/store/block/local"
	"granary/sim/disk"
)

// fragmentTrailerLen is the length of a fragment's trailer: the block's size (4 bytes), k, the position, the
// checksum (8 bytes) and the form.
const fragmentTrailerLen = 15

// blockFiles decides which files of one block are intact. It recomputes fragments from the documented format
// with the Reed-Solomon library, so that it also detects a wrong fragment that has a valid checksum.
type blockFiles struct {
	hash       block.Hash
	content    []byte // nil until a copy or enough fragments have been seen
	storedSize int    // size of the file of a full copy; 0 until one has been seen
	// seen caches the verdicts by the address of a file's first byte. Simulated files never change in place.
	seen map[*byte]*inspectedFile
}

type inspectedFile struct {
	data     []byte
	holding  local.Holding
	intact   bool
	compared bool // the fragment has been compared with the content
}

// inspectFiles returns the intact files on the selected disks of each machine.
func (b *blockFiles) inspectFiles(machines []*Machine, disksOf func(*Machine) []*disk.Image) [][]local.Holding {
	var fragments []*inspectedFile
	byMachine := make([][]*inspectedFile, len(machines))
	for i, m := range machines {
		for _, d := range disksOf(m) {
			if f := b.inspect(d.Peek(b.hash)); f != nil && f.intact {
				if byMachine[i] = append(byMachine[i], f); f.holding.Data > 0 && !f.compared {
					fragments = append(fragments, f)
				}
			}
		}
	}
	b.compareFragments(fragments)
	all := make([][]local.Holding, len(machines))
	for i, files := range byMachine {
		for _, f := range files {
			if f.intact {
				all[i] = append(all[i], f.holding)
			}
		}
	}
	return all
}

var zstdDecoder = sync.OnceValue(func() *zstd.Decoder {
	d, _ := zstd.NewReader(nil, zstd.WithDecoderConcurrency(1)) // fails only for invalid options
	return d
})

// inspect verifies the hash or checksum of a file. It returns nil for an absent or empty file.
func (b *blockFiles) inspect(data []byte) *inspectedFile {
	if len(data) == 0 {
		return nil
	}
	if f := b.seen[&data[0]]; f != nil {
		return f
	}
	holding, err := local.InspectFile(b.hash, data)
	f := &inspectedFile{data: data, holding: holding, intact: err == nil}
	if b.seen == nil {
		b.seen = map[*byte]*inspectedFile{}
	}
	b.seen[&data[0]] = f
	if f.intact && holding.Data == 0 && b.storedSize == 0 {
		b.content, b.storedSize = data[:len(data)-1], len(data)
		if compressed := data[len(data)-1] != 0; compressed {
			b.content, _ = zstdDecoder().DecodeAll(b.content, nil) // InspectFile has decoded it before
		}
	}
	return f
}

// compareFragments clears intact in the fragments that differ from those of the block's content. While the
// content is unknown, it clears intact in all of them if they decode to something else.
func (b *blockFiles) compareFragments(fragments []*inspectedFile) {
	for _, f := range fragments {
		k := f.holding.Data
		if b.content == nil {
			decoded, enough := decodeFragments(k, fragments)
			if !enough {
				continue
			}
			if f.intact = block.HashOf(decoded) == b.hash; !f.intact {
				continue
			}
			b.content = decoded
		}
		shards, err := newEncoder(k).Split(slices.Clone(b.content)[:len(b.content):len(b.content)])
		if err == nil {
			err = newEncoder(k).Encode(shards)
		}
		f.compared = true
		f.intact = err == nil && f.holding.Position < len(shards) &&
			bytes.Equal(f.payload(), shards[f.holding.Position])
	}
}

func (f *inspectedFile) payload() []byte { return f.data[:len(f.data)-fragmentTrailerLen] }

// decodeFragments decodes those of the fragments that belong to a code with k data fragments.
func decodeFragments(k int, fragments []*inspectedFile) (content []byte, enough bool) {
	shards, size := make([][]byte, 2*k), 0
	for _, f := range fragments {
		if f.holding.Data == k && f.holding.Position < len(shards) {
			shards[f.holding.Position] = f.payload()
			size = int(binary.BigEndian.Uint32(f.data[len(f.payload()):]))
		}
	}
	if newEncoder(k).ReconstructData(shards) != nil {
		return nil, false
	}
	content = slices.Concat(shards[:k]...)
	return content[:min(size, len(content))], true
}

// newEncoder returns the widest code with k data fragments. A fragment does not depend on the code's width.
func newEncoder(k int) reedsolomon.Encoder {
	e, err := reedsolomon.New(k, k, reedsolomon.WithMaxGoroutines(1))
	if err != nil {
		panic(err) // unreachable: InspectFile accepts no k that the library rejects
	}
	return e
}

// isWorthCoding reports whether the block must be stored as fragments of a code with k data fragments.
func (b *blockFiles) isWorthCoding(k, sizeMin int) bool {
	if k < 2 || b.storedSize == 0 {
		return k >= 2
	}
	return b.storedSize >= sizeMin && b.storedSize > (len(b.content)+k-1)/k+fragmentTrailerLen
}

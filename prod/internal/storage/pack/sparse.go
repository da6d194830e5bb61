package pack

import (
	"bytes"
	"cmp"
	"crypto/rand"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
	"slices"

	"granary/core/store/block"
	"granary/prod/internal/system/durable"
)

// SparseRecords describes the records that AppendSparse writes.
type SparseRecords struct {
	Hashes []block.Hash
	Size   uint32 // of the content of each record, in bytes
	// Content returns the Size bytes of the record with the given position in Hashes. If it returns nil, the record
	// exists only in the index, and is found to be missing when it is read or its pack is scanned.
	Content func(i int) []byte
	// Grow gives a new pack its size in bytes.
	Grow func(f *os.File, size int64) error
}

// AppendSparse adds packs to the directory of a closed store without writing their pages of zeros, so that tests and
// benchmarks can afford terabytes. The store must have an index. Nothing is synced.
func AppendSparse(path string, records SparseRecords) (err error) {
	packs, err := listPacks(durable.Dir{}, path)
	if err != nil || len(packs) == 0 {
		return cmp.Or(err, fmt.Errorf("%s has no packs", path))
	}
	index, err := os.OpenFile(filepath.Join(path, indexName), os.O_WRONLY|os.O_APPEND, 0)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, index.Close()) }()

	number := packs[len(packs)-1].number
	perPack := 1 + int(defaultSizeMax/offsetOf(header{size: records.Size}.pages()))
	for first := 0; first < len(records.Hashes); first += perPack {
		var secret [secretSize]byte
		rand.Read(secret[:])
		number++
		p := newPack(path, formatName(number, secret[:]), number)
		entries, err := records.writePack(p, first, min(first+perPack, len(records.Hashes)))
		if err != nil {
			return err
		}
		if _, err := index.Write(entries); err != nil {
			return err
		}
	}
	return nil
}

// writePack creates a pack with the records in [first, end), and returns its index entries.
func (r SparseRecords) writePack(p *pack, first, end int) (entries []byte, err error) {
	f, err := os.OpenFile(p.path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	pages := header{size: r.Size}.pages()
	if err := r.Grow(f, offsetOf(uint32(end-first)*pages)); err != nil {
		return nil, err
	}

	var raw bytes.Buffer
	for i, h := range r.Hashes[first:end] {
		page := uint32(i) * pages
		p.account(record{page: page, pages: pages, state: live}, 1)
		entries = indexEntry{hash: h, packID: p.id, page: page, pages: pages, kind: uint32(live)}.appendTo(entries)
		content := r.Content(first + i)
		if content == nil {
			continue
		}
		head := header{hash: h, size: r.Size, checksum: crc32.Checksum(content, castagnoli), durable: page}
		raw.Reset()
		raw.Write(head.encode(p.name, page))
		raw.Write(content)
		raw.WriteByte(endMarker)
		for data := range slices.Chunk(raw.Bytes(), PageSize) {
			if !isZero(data) {
				if _, err := f.WriteAt(data, offsetOf(page)); err != nil {
					return nil, err
				}
			}
			page++
		}
	}

	stat, err := statFile(f)
	p.stamp = computeStamp(stat, p.digest)
	return p.stampEntry().appendTo(entries), err
}

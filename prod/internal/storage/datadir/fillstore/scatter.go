//go:build linux

package main

import (
	"bufio"
	"encoding/binary"
	"errors"
	"hash/fnv"
	"math/rand/v2"
	"os"
	"slices"
	"syscall"

	"go.etcd.io/bbolt"

	"granary/prod/internal/storage/bolt"
)

// A tree that is loaded in key order has its leaves in file order and no free pages, so a hard disk could scan it and
// write checkpoints to it without a seek. In a store that clients have filled, about three quarters of the leaves are
// far from their predecessors, and each checkpoint writes to the scattered pages that the previous one has freed.
const scatteredShare, freeShare = 0.75, 0.15

// freePagesMax is roughly the number of pages that one checkpoint of random keys replaces.
const freePagesMax = 30_000

// The layout of bbolt's pages. Source: docs/reference/disk-format.md.
const (
	pageSize    = 4096
	headerSize  = 16
	elementSize = 16
	metaPages   = 2

	typeAt         = 8
	countAt        = 10
	overflowAt     = 12
	metaRootAt     = 32
	metaFreelistAt = 48
	metaPagesAt    = 56
	metaChecksumAt = 72

	branchPage     = 1
	nestedTreeFlag = 1
)

var native = binary.NativeEndian

// pageImage is the content of a bbolt file.
type pageImage []byte

// node returns a page together with its overflow pages.
func (p pageImage) node(id uint64) []byte {
	page := p[id*pageSize:]
	return page[:(1+int(native.Uint32(page[overflowAt:])))*pageSize]
}

// forEachLink calls visit with the bytes that hold the page number of each child or nested tree of a node.
func forEachLink(node []byte, visit func(link []byte)) {
	for i := range int(native.Uint16(node[countAt:])) {
		element := node[headerSize+i*elementSize:]
		if native.Uint16(node[typeAt:]) == branchPage {
			visit(element[8:])
		} else if native.Uint32(element) == nestedTreeFlag {
			root := element[native.Uint32(element[4:])+native.Uint32(element[8:]):]
			if native.Uint64(root) != 0 { // a small tree has no page of its own
				visit(root)
			}
		}
	}
}

// appendTree appends the page numbers of a tree's nodes in key order.
func (p pageImage) appendTree(ids []uint64, root uint64) []uint64 {
	ids = append(ids, root)
	forEachLink(p.node(root), func(link []byte) { ids = p.appendTree(ids, native.Uint64(link)) })
	return ids
}

// shuffleNodes returns the nodes in their new order, with a 0 for each free page.
func shuffleNodes(ids []uint64, random *rand.Rand) []uint64 {
	runs := slices.Repeat([][]uint64{{0}}, min(freePagesMax, int(freeShare*float64(len(ids)))))
	for start, end := 0, 1; end <= len(ids); end++ {
		if end == len(ids) || random.Float64() < scatteredShare {
			runs, start = append(runs, ids[start:end]), end
		}
	}
	random.Shuffle(len(runs), func(i, j int) { runs[i], runs[j] = runs[j], runs[i] })
	return slices.Concat(runs...)
}

// writeScattered replaces the file at path with a copy of db whose pages are in random order.
func writeScattered(db *bbolt.DB, path string, random *rand.Rand) error {
	from, err := os.Open(db.Path())
	if err != nil {
		return err
	}
	defer from.Close()
	return db.View(func(tx *bbolt.Tx) error {
		image, err := syscall.Mmap(int(from.Fd()), 0, int(tx.Size()), syscall.PROT_READ,
			syscall.MAP_SHARED|syscall.MAP_POPULATE)
		if err != nil {
			return os.NewSyscallError("mmap", err)
		}
		defer syscall.Munmap(image)
		to, err := os.Create(path)
		if err != nil {
			return err
		}
		w := bufio.NewWriterSize(to, 1<<20)
		pageImage(image).copyScattered(w, uint64(tx.ID()%metaPages), random)
		return errors.Join(w.Flush(), to.Close())
	})
}

// copyScattered writes the state that the given meta page describes. Errors are left to w.Flush.
func (p pageImage) copyScattered(w *bufio.Writer, metaID uint64, random *rand.Rand) {
	meta := slices.Clone(p.node(metaID))
	order := shuffleNodes(p.appendTree(nil, native.Uint64(meta[metaRootAt:])), random)
	newIDs, next := make([]uint64, len(p)/pageSize), uint64(metaPages)
	var free []uint64
	for _, id := range order {
		if id == 0 {
			free = append(free, next)
		}
		newIDs[id] = next
		next += uint64(len(p.node(id)) / pageSize)
	}
	renumber := func(link []byte) { native.PutUint64(link, newIDs[native.Uint64(link)]) }

	freelist := bolt.EncodeFreelist(next, free, pageSize)
	renumber(meta[metaRootAt:])
	native.PutUint64(meta[metaFreelistAt:], next)
	native.PutUint64(meta[metaPagesAt:], next+uint64(len(freelist)/pageSize))
	checksum := fnv.New64a()
	checksum.Write(meta[headerSize:metaChecksumAt])
	native.PutUint64(meta[metaChecksumAt:], checksum.Sum64())
	for id := range uint64(metaPages) {
		native.PutUint64(meta, id)
		w.Write(meta)
	}

	var node []byte
	for _, id := range order {
		node = append(node[:0], p.node(id)...)
		if id == 0 {
			clear(node)
		} else {
			renumber(node) // a page begins with its own number
			forEachLink(node, renumber)
		}
		w.Write(node)
	}
	w.Write(freelist)
}

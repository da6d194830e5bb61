//go:build linux

package damage

import (
	"bytes"
	"encoding/binary"
	"slices"
)

// The layout of a bbolt file. Source: docs/reference/disk-format.md.
const (
	boltMagic       = 0xed0cdaed
	pageCountOffset = 10
	pageHeaderSize  = 16
	elementSize     = 16
	branchPage      = 1

	digestPrefix = 0x7f
	rowPrefix    = 0x80
	objectTable  = 1
)

// leafPage is a leaf of the tree of records. Its offsets are from the start of the file.
type leafPage struct {
	offset int
	// The middle of the value of each object row, and of each digest of rows.
	objectRows, digests []int
}

// findLeafPages returns the leaves that are in use in an intact metadata store, or nil for any other file.
func findLeafPages(data []byte) (leaves []leafPage) {
	u32 := func(at int) int { return int(binary.LittleEndian.Uint32(data[at:])) }
	u64 := func(at int) int { return int(binary.LittleEndian.Uint64(data[at:])) }
	if len(data) < 2*4096 || binary.LittleEndian.Uint32(data[16:]) != boltMagic {
		return nil
	}
	pageSize, meta := u32(24), 0
	if u64(pageSize+64) > u64(64) {
		meta = pageSize
	}

	var visit func(page int, inRecords bool)
	visit = func(page int, inRecords bool) {
		leaf := leafPage{offset: page * pageSize}
		count := int(binary.LittleEndian.Uint16(data[leaf.offset+pageCountOffset:]))
		for i := range count {
			element := leaf.offset + pageHeaderSize + i*elementSize
			if data[leaf.offset+8] == branchPage {
				visit(u64(element+8), inRecords)
				continue
			}
			key := data[element+u32(element+4):][:u32(element+8)]
			value := element + u32(element+4) + len(key)
			if !inRecords && bytes.Equal(key, []byte("records")) && u64(value) != 0 {
				visit(u64(value), true)
			}
			switch middle := value + u32(element+12)/2; {
			case key[0] == rowPrefix && key[3] == objectTable:
				leaf.objectRows = append(leaf.objectRows, middle)
			case key[0] == digestPrefix && len(key) > 2:
				leaf.digests = append(leaf.digests, middle)
			}
		}
		if inRecords && data[leaf.offset+8] != branchPage {
			leaves = append(leaves, leaf)
		}
	}
	visit(u64(meta+32), false)
	return leaves
}

// chooseLeaf returns the leaf whose damage affects the most objects.
func chooseLeaf(leaves []leafPage) leafPage {
	return slices.MaxFunc(leaves, func(a, b leafPage) int { return len(a.objectRows) - len(b.objectRows) })
}

package cluster

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"hash/crc32"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"granary/core/store/block"
)

// The layout of a pack. Source: docs/reference/disk-format.md.
const (
	PackPageSize     = 4096
	RecordHeaderSize = 64

	recordMagic = "GRB1"
	tagOffset   = 48
)

// StoredBlock is a block file, or a record in a pack.
type StoredBlock struct {
	Hash block.Hash
	Path string
	// Offset and Size locate the stored content, in bytes.
	Offset, Size int64
	// Start and End enclose the content together with the header and the padding of a record.
	Start, End int64
}

// LocateBlocks returns the block files and the records in a block directory, including records that are torn or have
// not been erased yet. The node may be running.
func LocateBlocks(disk string) (all []StoredBlock, err error) {
	files, _ := filepath.Glob(filepath.Join(disk, "blocks", "*", "*"))
	for _, path := range files {
		hash, nameErr := hex.DecodeString(filepath.Base(path))
		if info, err := os.Stat(path); err == nil && nameErr == nil && len(hash) == len(block.Hash{}) {
			all = append(all, StoredBlock{Hash: block.Hash(hash), Path: path, Size: info.Size(), End: info.Size()})
		}
	}

	packs, _ := filepath.Glob(filepath.Join(disk, "packs", "*.pack"))
	for _, path := range packs {
		records, err := ScanPack(path)
		if err != nil && !errors.Is(err, fs.ErrNotExist) { // the node deletes empty packs
			return nil, err
		}
		all = append(all, records...)
	}
	return all, nil
}

// ScanPack returns the records of a pack whose headers are valid, in their order.
func ScanPack(path string) (records []StoredBlock, err error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()

	header := make([]byte, RecordHeaderSize)
	for at := int64(0); ; {
		if _, err := f.ReadAt(header, at); err == io.EOF {
			return records, nil
		} else if err != nil {
			return nil, err
		}
		if !bytes.HasPrefix(header, []byte(recordMagic)) || !bytes.Equal(header[tagOffset:], tagOf(path, at, header)) {
			at += PackPageSize
			continue
		}
		size := int64(binary.BigEndian.Uint32(header[36:]))
		records = append(records, StoredBlock{
			Hash:   block.Hash(header[4:]),
			Path:   path,
			Offset: at + RecordHeaderSize,
			Size:   size,
			Start:  at,
			End:    at + recordLength(size),
		})
		at += recordLength(size)
	}
}

// EncodeRecord returns a record that is valid at one offset of one pack.
func EncodeRecord(path string, offset int64, h block.Hash, content []byte) []byte {
	raw := append([]byte(recordMagic), h[:]...)
	raw = binary.BigEndian.AppendUint32(raw, uint32(len(content)))
	raw = binary.BigEndian.AppendUint32(raw, crc32.Checksum(content, crc32.MakeTable(crc32.Castagnoli)))
	raw = binary.BigEndian.AppendUint32(raw, 0) // no page is known to be durable
	raw = append(raw, tagOf(path, offset, raw)...)
	raw = append(append(raw, content...), 0xff)
	return append(raw, make([]byte, int(recordLength(int64(len(content))))-len(raw))...)
}

func recordLength(size int64) int64 { return ((RecordHeaderSize+size)/PackPageSize + 1) * PackPageSize }

func tagOf(path string, offset int64, header []byte) []byte {
	signed := binary.BigEndian.AppendUint32([]byte(filepath.Base(path)), uint32(offset/PackPageSize))
	sum := sha256.Sum256(append(signed, header[:tagOffset]...))
	return sum[:RecordHeaderSize-tagOffset]
}

// StoredBlocks calls LocateBlocks for the node's default block directory.
func (n *Node) StoredBlocks() ([]StoredBlock, error) {
	return LocateBlocks(filepath.Join(n.DataDir, "blocks"))
}

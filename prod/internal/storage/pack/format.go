package pack

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"regexp"
	"strconv"

	"granary/core/store/block"
)

// A record consists of a header, the content, the end marker, and zeros up to the next multiple of PageSize.
const (
	PageSize   = 4096
	HeaderSize = 64

	recordMagic = "GRB1"
	endMarker   = byte(0xff) // shows that the end of the record has not been erased
	tagSize     = 16
)

const (
	// ContentMax is the size of the largest content of a record, in bytes.
	ContentMax = 512 << 20
	// defaultSizeMax is the default for Options.SizeMax.
	defaultSizeMax = 1 << 30
	// pagesMax bounds the page numbers of a pack.
	pagesMax = 1 << 20
	// secretSize is the number of random bytes in the name of a pack.
	secretSize = 16
)

var (
	castagnoli = crc32.MakeTable(crc32.Castagnoli)
	zeroPage   [PageSize]byte
)

// header is the decoded header of a record.
type header struct {
	hash     block.Hash
	size     uint32 // of the content, in bytes
	checksum uint32 // of the content
	// durable is the number of pages of the pack that were synced when the record was appended. No record that begins
	// below it can be torn.
	durable uint32
}

// pages returns the length of the whole record.
func (h header) pages() uint32 { return (HeaderSize + h.size + 1 + PageSize - 1) / PageSize }

func offsetOf(page uint32) int64 { return int64(page) * PageSize }

// encode returns the header for the given page of the pack with the given name. Its tag is valid nowhere else.
func (h header) encode(name string, page uint32) []byte {
	raw := append(make([]byte, 0, HeaderSize), recordMagic...)
	raw = append(raw, h.hash[:]...)
	raw = binary.BigEndian.AppendUint32(raw, h.size)
	raw = binary.BigEndian.AppendUint32(raw, h.checksum)
	raw = binary.BigEndian.AppendUint32(raw, h.durable)
	signed := binary.BigEndian.AppendUint32([]byte(name), page)
	tag := sha256.Sum256(append(signed, raw...))
	return append(raw, tag[:tagSize]...)
}

// parseHeader is the inverse of header.encode. raw may be longer than a header.
func parseHeader(raw []byte, name string, page uint32) (h header, ok bool) {
	h, ok = decodeHeader(raw)
	return h, ok && bytes.Equal(h.encode(name, page), raw[:HeaderSize])
}

// decodeHeader is like parseHeader, but does not authenticate the header.
func decodeHeader(raw []byte) (h header, ok bool) {
	if len(raw) < HeaderSize || !bytes.HasPrefix(raw, []byte(recordMagic)) {
		return header{}, false
	}
	h = header{
		hash:     block.Hash(raw[4:36]),
		size:     binary.BigEndian.Uint32(raw[36:]),
		checksum: binary.BigEndian.Uint32(raw[40:]),
		durable:  binary.BigEndian.Uint32(raw[44:]),
	}
	return h, h.size <= ContentMax
}

// isZero reports whether at most one page of bytes consists of zeros.
func isZero(raw []byte) bool { return bytes.Equal(raw, zeroPage[:len(raw)]) }

var (
	namePattern   = regexp.MustCompile(`^([0-9]{10,12})-[0-9a-f]{32}\.pack$`)
	secretPattern = regexp.MustCompile(`-[0-9a-f]{32}\.pack$`)
)

func formatName(number uint64, secret []byte) string {
	return fmt.Sprintf("%010d-%x.pack", number, secret)
}

// parseName returns the number of the pack with the given file name.
func parseName(name string) (number uint64, ok bool) {
	match := namePattern.FindStringSubmatch(name)
	if match == nil {
		return 0, false
	}
	number, err := strconv.ParseUint(match[1], 10, 64)
	return number, err == nil
}

// maskSecret replaces the secret in the path of a pack with a wildcard.
func maskSecret(path string) string { return secretPattern.ReplaceAllString(path, "-*.pack") }

// hideSecret masks the path in an error of the file system, because errors can reach the clients who supply content.
func hideSecret(err error) error {
	if pathErr, ok := errors.AsType[*fs.PathError](err); ok && secretPattern.MatchString(pathErr.Path) {
		return &fs.PathError{Op: pathErr.Op, Path: maskSecret(pathErr.Path), Err: pathErr.Err}
	}
	return err
}

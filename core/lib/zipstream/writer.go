// Package zipstream writes uncompressed ZIP archives whose length is known in advance, and chooses entry names
// that are safe to extract.
//
// With a Content-Length, a browser shows the progress of a download, and recognizes a truncated one even behind a
// proxy that speaks HTTP/1.0.
//
// archive/zip is not used because of its local headers. Unless the checksum is known in advance, they have neither
// the size nor a ZIP64 field. An extractor that reads sequentially must then guess where uncompressed content ends,
// and bsdtar 3.6 fails on a file above 4 GiB; see bench/findings/go-zip-stream-above-4gib.sh. archive/zip would also
// need a dry run with dummy content to find the length. The tests use it as an independent reader.
//
// Source: PKWARE's APPNOTE.TXT 6.3.10, sections 4.3 and 4.5.3.
//
// This package is not public API, and may change at any time.
package zipstream

import (
	"bufio"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io"
	"math"
	"strings"
	"time"
)

// Entry describes a file or a folder in an archive.
type Entry struct {
	Name     string // from a Namer; the name of a folder ends with a slash
	Size     int64  // in bytes; 0 for a folder
	Modified int64  // in Unix seconds
}

// IsFolder reports whether the entry is a folder.
func (e Entry) IsFolder() bool { return strings.HasSuffix(e.Name, "/") }

// ErrSize means that the content written to an archive does not match the sizes of its entries.
var ErrSize = errors.New("the content does not have the announced size")

// Length returns the number of bytes that a Writer produces for the entries.
func Length(entries []Entry) int64 {
	var offset, directory int64
	for _, e := range entries {
		directory += int64(len(e.directoryRecord(offset, 0)))
		offset += e.storedLength()
	}
	return offset + directory + int64(len(endRecords(len(entries), offset, directory)))
}

// Writer writes one archive. For each entry in turn, the caller calls Next and then writes the content. After
// any error, all methods fail, so an incomplete archive never gets a central directory. A Writer is not safe
// for concurrent use.
type Writer struct {
	out       *bufio.Writer
	entries   []Entry
	checksums []uint32 // of the entries that have begun
	remaining int64    // bytes that the current entry still lacks
	err       error
}

// NewWriter returns a Writer of the entries. They must not change afterwards, except for the Modified of an entry
// that has not begun, which does not affect the archive's length.
func NewWriter(w io.Writer, entries []Entry) *Writer {
	return &Writer{out: bufio.NewWriter(w), entries: entries, checksums: make([]uint32, 0, len(entries))}
}

// Next begins the next entry.
func (w *Writer) Next() error {
	if w.checkSize(w.remaining == 0 && len(w.checksums) < len(w.entries)) {
		e := w.entries[len(w.checksums)]
		w.checksums, w.remaining = append(w.checksums, 0), e.Size
		w.emit(e.localHeader())
	}
	return w.err
}

// Write appends to the content of the current entry.
func (w *Writer) Write(p []byte) (int, error) {
	if !w.checkSize(int64(len(p)) <= w.remaining) || len(p) == 0 {
		return 0, w.err
	}
	i := len(w.checksums) - 1
	w.checksums[i] = crc32.Update(w.checksums[i], crc32.IEEETable, p)
	w.emit(p)
	w.remaining -= int64(len(p))
	if w.remaining == 0 {
		w.emit(w.entries[i].dataDescriptor(w.checksums[i]))
	}
	if w.err != nil {
		return 0, w.err
	}
	return len(p), nil
}

// Finish writes the central directory, provided that all entries are complete.
func (w *Writer) Finish() error {
	if !w.checkSize(w.remaining == 0 && len(w.checksums) == len(w.entries)) {
		return w.err
	}
	var offset, directory int64
	for i, e := range w.entries {
		r := e.directoryRecord(offset, w.checksums[i])
		w.emit(r)
		offset, directory = offset+e.storedLength(), directory+int64(len(r))
	}
	w.emit(endRecords(len(w.entries), offset, directory))
	return w.out.Flush() // also returns the error of an earlier write
}

// checkSize records ErrSize unless ok is true, and reports whether the Writer is still usable.
func (w *Writer) checkSize(ok bool) bool {
	if !ok && w.err == nil {
		w.err = ErrSize
	}
	return w.err == nil
}

func (w *Writer) emit(p []byte) {
	if w.err == nil {
		_, w.err = w.out.Write(p)
	}
}

const (
	// A field with its maximum value refers the reader to a ZIP64 record.
	overflow16 = math.MaxUint16
	overflow32 = math.MaxUint32

	versionPlain = 20
	versionZip64 = 45
	madeByUnix   = 3<<8 | versionZip64

	flagDescriptor = 1 << 3
	flagUTF8       = 1 << 11

	tagZip64     = 0x0001
	tagTimestamp = 0x5455

	attributesFile   = 0o100644 << 16
	attributesFolder = 0o040755<<16 | 0x10
)

// record builds a sequence of little-endian fields.
type record []byte

func (r record) u16(v int) record     { return binary.LittleEndian.AppendUint16(r, uint16(v)) }
func (r record) u32(v int64) record   { return binary.LittleEndian.AppendUint32(r, uint32(v)) }
func (r record) u64(v int64) record   { return binary.LittleEndian.AppendUint64(r, uint64(v)) }
func (r record) text(s string) record { return append(r, s...) }

// storedLength returns the distance from the entry's local header to the next one.
func (e Entry) storedLength() int64 {
	return int64(len(e.localHeader())+len(e.dataDescriptor(0))) + e.Size
}

// localHeader returns the record that precedes the content. The checksum is not known yet, and follows in the
// data descriptor. The size is given anyway, as Info-ZIP does, because nothing else marks the end of
// uncompressed content for a reader that cannot seek.
func (e Entry) localHeader() record {
	var zip64 record
	if e.Size >= overflow32 {
		zip64 = zip64.u16(tagZip64).u16(16).u64(e.Size).u64(e.Size)
	}
	r, extra := e.appendSharedFields(record("PK\x03\x04"), 0, zip64)
	return append(r.text(e.Name), extra...)
}

// dataDescriptor returns the record that follows the content. An empty entry has none.
func (e Entry) dataDescriptor(checksum uint32) record {
	if e.Size == 0 {
		return nil
	}
	r := record("PK\x07\x08").u32(int64(checksum))
	if e.Size >= overflow32 {
		return r.u64(e.Size).u64(e.Size)
	}
	return r.u32(e.Size).u32(e.Size)
}

// directoryRecord returns the entry's part of the central directory. offset is that of its local header.
func (e Entry) directoryRecord(offset int64, checksum uint32) record {
	var zip64 record
	if e.Size >= overflow32 || offset >= overflow32 {
		zip64, offset = zip64.u16(tagZip64).u16(24).u64(e.Size).u64(e.Size).u64(offset), overflow32
	}
	attributes := int64(attributesFile)
	if e.IsFolder() {
		attributes = attributesFolder
	}
	r, extra := e.appendSharedFields(record("PK\x01\x02").u16(madeByUnix), checksum, zip64)
	r = r.u16(0).u16(0).u16(0) // comment length, disk number, internal attributes
	return append(r.u32(attributes).u32(offset).text(e.Name), extra...)
}

// appendSharedFields appends the fields that the local header and the central directory have in common. It also
// returns the extra fields, which follow the name. zip64 is the ZIP64 extra field, or nil.
func (e Entry) appendSharedFields(r record, checksum uint32, zip64 record) (_, extra record) {
	version := versionPlain
	size := e.Size
	flags := flagUTF8
	if zip64 != nil {
		version, size = versionZip64, overflow32
	}
	if e.Size > 0 {
		flags |= flagDescriptor
	}

	// The MS-DOS time has no zone and starts in 1980. Most readers prefer the Unix time in the extra field.
	const (
		year1980            = 315532800
		hasModificationTime = "\x01"
		methodStore         = 0
	)
	seconds := min(max(e.Modified, 0), math.MaxUint32)
	extra = zip64.u16(tagTimestamp).u16(5).text(hasModificationTime).u32(seconds)
	t := time.Unix(max(seconds, year1980), 0).UTC()

	r = r.u16(version).u16(flags).u16(methodStore)
	r = r.u16(t.Hour()<<11 | t.Minute()<<5 | t.Second()/2).u16((t.Year()-1980)<<9 | int(t.Month())<<5 | t.Day())
	return r.u32(int64(checksum)).u32(size).u32(size).u16(len(e.Name)).u16(len(extra)), extra
}

// endRecords returns the end of an archive whose central directory has the given entry count, offset and
// length. The zeros are disk numbers, and the length of the comment.
func endRecords(count int, offset, length int64) (r record) {
	if count >= overflow16 || offset+length >= overflow32 {
		const restOfRecord, disks = 44, 1
		r = r.text("PK\x06\x06").u64(restOfRecord).u16(madeByUnix).u16(versionZip64).u32(0).u32(0)
		r = r.u64(int64(count)).u64(int64(count)).u64(length).u64(offset)
		r = r.text("PK\x06\x07").u32(0).u64(offset + length).u32(disks)
		count = overflow16
		offset = overflow32
		length = overflow32
	}
	return r.text("PK\x05\x06").u16(0).u16(0).u16(count).u16(count).u32(length).u32(offset).u16(0)
}

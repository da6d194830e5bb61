package diskfs

import (
	"bytes"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"granary/prod/internal/system/durable"
	"granary/prod/internal/system/encryption"
	"granary/prod/internal/system/failpoint"
)

// The DISK file consists of a header and of lines of the form "NAME VALUE", in any order. A later version may add
// lines that this one can safely ignore; any other change needs a new number in the header.
const (
	markerName   = "DISK"
	markerMagic  = "granary disk "
	markerHeader = markerMagic + "2\n"
	packsHeader  = markerMagic + "3\n"
	chachaHeader = markerMagic + "4\n"
)

// diskFormat is the number in the header of the DISK file. Each format includes the earlier ones, and a disk keeps the
// lowest that its content allows, so that older versions can use it for as long as possible.
type diskFormat int32

const (
	formatBlockFiles diskFormat = 2
	formatPacks      diskFormat = 3 // the disk may have packs
	formatChaCha     diskFormat = 4 // its blocks may be encrypted with ChaCha20-Poly1305
)

// markerHeaders holds the first line of the DISK file for each supported format.
var markerHeaders = [...]string{
	formatBlockFiles: markerHeader,
	formatPacks:      packsHeader,
	formatChaCha:     chachaHeader,
}

// diskMarker is the content of the DISK file.
type diskMarker struct {
	id     ID
	format diskFormat
	// keyCheck is the ID, encrypted like a block, or nil if the disk is not encrypted. It lets a node recognize its
	// disk even if the master key of wrappedKey was discarded while the disk was absent.
	keyCheck   []byte
	wrappedKey []byte // see Options.WrappedKey
	unknown    string // lines of later versions, which a rewrite preserves
}

func (m diskMarker) encode() string {
	text := markerHeader + "id " + m.id.String() + "\n"
	if m.format > formatBlockFiles {
		text = markerHeaders[m.format] + strings.TrimPrefix(text, markerHeader)
	}
	if m.keyCheck != nil {
		text += "key-check " + hex.EncodeToString(m.keyCheck) + "\n"
	}
	if m.wrappedKey != nil {
		text += "data-key " + hex.EncodeToString(m.wrappedKey) + "\n"
	}
	return text + m.unknown
}

// cutHeader splits the text of a DISK file into its format and the remaining lines. If it does not begin with the
// header of a supported format, the format is zero and rest is the whole text.
func cutHeader(text string) (format diskFormat, rest string) {
	for format = formatBlockFiles; int(format) < len(markerHeaders); format++ {
		if rest, ok := strings.CutPrefix(text, markerHeaders[format]); ok {
			return format, rest
		}
	}
	return 0, text
}

// isEqualButForFormat reports whether two files have the same text, apart from the format in the header of a DISK file.
func isEqualButForFormat(a, b string) bool {
	formatA, restA := cutHeader(a)
	formatB, restB := cutHeader(b)
	return restA == restB && (formatA == 0) == (formatB == 0)
}

func parseMarker(text string) (m diskMarker, err error) {
	var rest string
	m.format, rest = cutHeader(text)
	valid := m.format != 0
	if header, _, _ := strings.Cut(text, "\n"); !valid && strings.HasPrefix(header, markerMagic) {
		return m, fmt.Errorf("%w: its format is %.40q, but this version supports %q: use the version of granary "+
			"that wrote it", ErrWrongDisk, header, strings.TrimSpace(markerHeaders[len(markerHeaders)-1]))
	}

	var id []byte
	fields := map[string]*[]byte{"id": &id, "key-check": &m.keyCheck, "data-key": &m.wrappedKey}
	for line := range strings.Lines(rest) {
		name, value, _ := strings.Cut(strings.TrimSuffix(line, "\n"), " ")
		field, known := fields[name]
		if !known {
			m.unknown += line
			continue
		}
		repeated := *field != nil
		*field, err = hex.DecodeString(value)
		valid = valid && err == nil && value != "" && !repeated
	}

	// A damaged name looks like an unknown line, and must not make an encrypted disk pass for a plain one.
	valid = valid && (m.keyCheck != nil || m.wrappedKey == nil)
	if !valid || !strings.HasSuffix(text, "\n") || len(id) != len(m.id) || ID(id) == (ID{}) {
		return diskMarker{}, fmt.Errorf("%w: the %s file is damaged: %.60q", ErrWrongDisk, markerName, text)
	}
	m.id = ID(id)
	return m, nil
}

// ReadWrappedKey returns the wrapped data key of the disk in a directory, or nil if the disk is not encrypted.
//
// Errors: ErrWrongDisk if the DISK file is missing or corrupt, or block.ErrDisk.
func ReadWrappedKey(root string) ([]byte, error) {
	m, err := readMarker(byPath, root)
	switch {
	case err != nil:
		return nil, err
	case m.id == ID{}:
		return nil, fmt.Errorf("%w: the directory has no %s file", ErrWrongDisk, markerName)
	case m.keyCheck != nil && m.wrappedKey == nil:
		return nil, fmt.Errorf("%w: the %s file lacks the data key", ErrWrongDisk, markerName)
	}
	return m.wrappedKey, nil
}

// ReadDataKey returns the value of Options.Encryption for the disk in a directory, given only master keys.
//
// Errors: those of ReadWrappedKey, or encryption.ErrDecrypt if no master key fits.
func ReadDataKey(root string, masters []*encryption.Key) (*encryption.Key, error) {
	wrapped, err := ReadWrappedKey(root)
	if wrapped == nil {
		return nil, err
	}
	key, _, err := encryption.UnwrapDataKey(masters, wrapped)
	return key, err
}

// updateWrappedKey rewrites a verified DISK file unless it already has Options.WrappedKey. It ignores
// Options.NoSync, because a torn DISK file would cost the whole disk.
func (d *Disk) updateWrappedKey(dir durable.Dir, m diskMarker) error {
	if d.opts.WrappedKey == nil || bytes.Equal(m.wrappedKey, d.opts.WrappedKey) {
		return nil
	}
	d.wrappedKeyErr = d.readOnly.Get()
	if d.wrappedKeyErr != nil {
		return nil
	}
	m.wrappedKey = d.opts.WrappedKey
	err := dir.WriteFile(filepath.Join(d.opts.Root, markerName), []byte(m.encode()),
		func(step string) error { return failpoint.Pass("diskfs/marker-" + step) })
	if err != nil && !durable.IsOutOfSpace(err) && !isRefusal(err) {
		return wrapDiskError(err)
	}
	d.wrappedKeyErr = err // a full or read-only disk must still serve reads
	return nil
}

// WrappedKeyError returns the error that prevented Open from storing Options.WrappedKey, or nil.
func (d *Disk) WrappedKeyError() error { return d.wrappedKeyErr }

// ReadDiskID returns the ID of the disk in a directory, or the zero ID if there is none. It modifies nothing.
//
// Errors: ErrWrongDisk if the DISK file is corrupt, or block.ErrDisk.
func ReadDiskID(root string) (ID, error) {
	m, err := readMarker(byPath, root)
	return m.id, err
}

// readMarker reads the DISK file in root. It returns the zero marker if the file does not exist.
func readMarker(dir durable.Dir, root string) (diskMarker, error) {
	raw, err := dir.ReadFile(filepath.Join(root, markerName))
	if errors.Is(err, os.ErrNotExist) {
		return diskMarker{}, nil
	}
	if err != nil {
		return diskMarker{}, wrapDiskError(err)
	}
	return parseMarker(string(raw))
}

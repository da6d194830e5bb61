package codec

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"

	"granary/core/rt"
)

// Kind identifies the type of a stored value. Each package registers its kinds in a range of sixteen codes:
// 0x01 cluster and node, 0x10 layout, 0x20 table, 0x30 object, 0x40 block, 0x50 bucket, 0x60 paxos, 0x70 k2v,
// 0x80 job; tests use 0xf0 to 0xff. Zero is invalid. The meaning of a released code never changes.
type Kind uint8

const (
	headerSize   = 2 // kind, version
	checksumSize = crc32.Size
	// SealSize is the number of bytes that Seal adds to a value.
	SealSize = headerSize + checksumSize
)

// kinds is the registry of kinds. It is written only during package initialization, before any task runs.
var kinds [256]struct {
	name   string
	newest uint8
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Register records the name of a kind and the newest version (at least 1) that this program can read, and
// returns the kind. Call it from a package-level variable declaration: `var kindRow = codec.Register(0x30, 1,
// "object row")`. It panics with rt.Broken if the code is zero or already registered.
func Register(code Kind, newest uint8, name string) Kind {
	k := &kinds[code]
	if code == 0 || newest == 0 || name == "" || k.name != "" {
		rt.Break("codec: kind %#x %q version %d: zero, or taken by %q", uint8(code), name, newest, k.name)
	}
	k.name, k.newest = name, newest
	return code
}

// String returns the name that the kind was registered with.
func (k Kind) String() string {
	if name := kinds[k].name; name != "" {
		return name
	}
	return fmt.Sprintf("kind %#x", uint8(k))
}

// NewestVersion returns the newest version of the kind that this program can read, or zero if the kind is not
// registered.
func (k Kind) NewestVersion() uint8 { return kinds[k].newest }

// Seal encodes v for storage: a header with the kind and version, the CBOR encoding of v, and a CRC-32C
// checksum. It does not encrypt. It panics with rt.Broken if this program could not read that version.
//
// Errors: as Marshal.
func Seal(kind Kind, version uint8, v any) ([]byte, error) {
	return AppendSeal(nil, kind, version, v)
}

// AppendSeal appends Seal's result to dst and returns the extended slice; on an error it returns dst.
func AppendSeal(dst []byte, kind Kind, version uint8, v any) ([]byte, error) {
	if version == 0 || version > kind.NewestVersion() {
		rt.Break("codec: seal %v version %d, newest known is %d", kind, version, kind.NewestVersion())
	}
	b := getEncodeBuffer()
	defer putEncodeBuffer(b)
	b.WriteByte(byte(kind))
	b.WriteByte(version)
	if err := encodeChecked(b, v); err != nil {
		return dst, err
	}
	sum := crc32.Checksum(b.Bytes(), castagnoli)
	if dst == nil {
		dst = make([]byte, 0, b.Len()+checksumSize)
	}
	dst = append(dst, b.Bytes()...)
	return binary.BigEndian.AppendUint32(dst, sum), nil
}

// Open verifies the checksum, kind and version of a value produced by Seal, and returns its version and its
// undecoded CBOR payload. The payload aliases data.
//
// Errors, in the order checked: ErrLimit, ErrCorrupt or ErrReadFailed, ErrKind, ErrVersion.
func Open(data []byte, kind Kind) (version uint8, payload []byte, err error) {
	openError := func(is error, format string, args ...any) (uint8, []byte, error) {
		cause := fmt.Errorf(format, args...)
		return 0, nil, &Error{Op: "open", Subject: kind.String(), Kind: is, Cause: cause}
	}

	if len(data) > SizeMax {
		return openError(ErrLimit, "%d bytes, at most %d", len(data), SizeMax)
	}
	if len(data) <= SealSize {
		return openError(ErrCorrupt, "%d bytes, at least %d", len(data), SealSize+1)
	}

	body, want := data[:len(data)-checksumSize], binary.BigEndian.Uint32(data[len(data)-checksumSize:])
	if have := crc32.Checksum(body, castagnoli); have != want {
		if IsReadErrorPlaceholder(data) {
			return 0, nil, &Error{Op: "open", Subject: kind.String(), Kind: ErrReadFailed}
		}
		return openError(ErrCorrupt, "checksum of %d bytes is %08x, stored checksum is %08x", len(body), have, want)
	}
	if got := Kind(body[0]); got != kind {
		return openError(ErrKind, "stored as %v", got)
	}

	version = body[1]
	if version == 0 || version > kind.NewestVersion() {
		_, _, err := openError(ErrVersion, "stored as version %d, newest known is %d", version, kind.NewestVersion())
		err.(*Error).Hint = upgradeHint
		return version, nil, err
	}
	return version, body[headerSize:], nil
}

// Load verifies a sealed value and decodes its payload. Use it for kinds whose versions all decode into T.
//
// Errors: as Open and Unmarshal.
func Load[T any](data []byte, kind Kind) (T, error) {
	var v T
	_, payload, err := Open(data, kind)
	if err != nil {
		return v, err
	}
	if err := Unmarshal(payload, &v); err != nil {
		return *new(T), fmt.Errorf("%v: %w", kind, err)
	}
	return v, nil
}

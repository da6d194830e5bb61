package auth

import (
	"crypto/md5"
	"crypto/sha1"
	"crypto/sha256"
	"crypto/sha512"
	"encoding/base64"
	"hash"
	"hash/crc32"
	"strconv"
	"strings"

	"github.com/cespare/xxhash/v2"
	"github.com/minio/crc64nvme"
	"github.com/zeebo/xxh3"
)

// Algorithm is an S3 checksum algorithm. Zero means no checksum. The values are persisted and must never
// change.
type Algorithm uint8

// The supported checksum algorithms.
const (
	NoAlgorithm Algorithm = 0
	CRC32       Algorithm = 1
	CRC32C      Algorithm = 2
	CRC64NVME   Algorithm = 3
	SHA1        Algorithm = 4
	SHA256      Algorithm = 5
	SHA512      Algorithm = 6
	MD5         Algorithm = 7
	XXHash64    Algorithm = 8
	XXHash3     Algorithm = 9 // the 64-bit variant
	XXHash128   Algorithm = 10
)

// algorithmInfo describes an Algorithm.
type algorithmInfo struct {
	name      string
	header    string // in canonical case
	size      int    // bytes
	full      bool   // multipart uploads may use FULL_OBJECT
	composite bool   // multipart uploads may use COMPOSITE
	newHash   func() hash.Hash
}

var algorithms = [...]algorithmInfo{
	CRC32:     {"CRC32", "X-Amz-Checksum-Crc32", 4, true, true, anyHash(crc32.NewIEEE)},
	CRC32C:    {"CRC32C", "X-Amz-Checksum-Crc32c", 4, true, true, newCRC32C},
	CRC64NVME: {"CRC64NVME", "X-Amz-Checksum-Crc64nvme", 8, true, false, anyHash(crc64nvme.New)},
	SHA1:      {"SHA1", "X-Amz-Checksum-Sha1", 20, false, true, sha1.New},
	SHA256:    {"SHA256", "X-Amz-Checksum-Sha256", 32, false, true, sha256.New},
	SHA512:    {"SHA512", "X-Amz-Checksum-Sha512", 64, false, true, sha512.New},
	MD5:       {"MD5", "X-Amz-Checksum-Md5", 16, false, true, md5.New},
	XXHash64:  {"XXHASH64", "X-Amz-Checksum-Xxhash64", 8, false, true, anyHash(xxhash.New)},
	XXHash3:   {"XXHASH3", "X-Amz-Checksum-Xxhash3", 8, false, true, anyHash(xxh3.New)},
	XXHash128: {"XXHASH128", "X-Amz-Checksum-Xxhash128", 16, false, true, anyHash(xxh3.New128)},
}

// algorithmsHint is the error hint that lists the supported algorithms.
const algorithmsHint = "use CRC32, CRC32C, CRC64NVME, SHA1, SHA256, SHA512, MD5, XXHASH64, XXHASH3 or XXHASH128"

// Algorithms iterates over all checksum algorithms in numeric order.
func Algorithms(yield func(Algorithm) bool) {
	for a := CRC32; int(a) < len(algorithms) && yield(a); a++ {
	}
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// info returns the description of the algorithm, which is zero for NoAlgorithm and for unknown values.
func (a Algorithm) info() *algorithmInfo {
	if int(a) >= len(algorithms) {
		a = NoAlgorithm
	}
	return &algorithms[a]
}

// String returns the algorithm's S3 name, or "" for NoAlgorithm.
func (a Algorithm) String() string { return a.info().name }

// HeaderName returns the canonical name of the algorithm's HTTP header, or "" for NoAlgorithm.
func (a Algorithm) HeaderName() string { return a.info().header }

// Size returns the length of the algorithm's checksum in bytes, or 0 for NoAlgorithm.
func (a Algorithm) Size() int { return a.info().size }

// anyHash converts the constructor of a particular hash to that of a hash.Hash.
func anyHash[H hash.Hash](newHash func() H) func() hash.Hash {
	return func() hash.Hash { return newHash() }
}

func newCRC32C() hash.Hash { return crc32.New(castagnoli) }

// ParseAlgorithm parses the value of x-amz-checksum-algorithm or x-amz-sdk-checksum-algorithm, ignoring case.
// The empty string yields NoAlgorithm.
//
// Errors: ErrUnknownAlgorithm.
func ParseAlgorithm(s string) (Algorithm, error) {
	if s == "" {
		return NoAlgorithm, nil
	}
	for a := range Algorithms {
		if strings.EqualFold(s, algorithms[a].name) {
			return a, nil
		}
	}
	return 0, checksumError(ErrUnknownAlgorithm, "checksum algorithm", algorithmsHint)
}

// algorithmOfHeader returns the algorithm for an x-amz-checksum-* header name, ignoring case.
func algorithmOfHeader(lower string) (Algorithm, bool) {
	for a := range Algorithms {
		if strings.EqualFold(lower, algorithms[a].header) {
			return a, true
		}
	}
	return 0, false
}

// checksumError returns an Error for an invalid or mismatched digest.
func checksumError(kind Kind, subject, hint string) *Error {
	return &Error{Op: "check digest", Kind: kind, Subject: subject, Hint: hint}
}

// ChecksumType is the way in which the checksum of a multipart object is computed. The values are persisted.
type ChecksumType uint8

// The checksum types. An object uploaded in a single request is always FullObject.
const (
	UnsetType  ChecksumType = 0
	FullObject ChecksumType = 1 // checksum of the object's bytes
	Composite  ChecksumType = 2 // checksum of the parts' checksums
)

// String returns the type's S3 name, "" when unset.
func (t ChecksumType) String() string {
	return [...]string{"", "FULL_OBJECT", "COMPOSITE", ""}[t&3]
}

// ParseChecksumType parses the value of x-amz-checksum-type for an algorithm. The empty string selects S3's
// default: FULL_OBJECT for CRC64NVME, COMPOSITE for other algorithms, and UnsetType for NoAlgorithm.
//
// Errors: ErrUnknownAlgorithm if the type is unknown or the algorithm does not support it.
func ParseChecksumType(s string, a Algorithm) (ChecksumType, error) {
	var t ChecksumType
	switch {
	case s == "" && a == NoAlgorithm:
		return UnsetType, nil
	case strings.EqualFold(s, "FULL_OBJECT"), s == "" && a == CRC64NVME:
		t = FullObject
	case strings.EqualFold(s, "COMPOSITE"), s == "":
		t = Composite
	}
	if of := a.info(); (t == FullObject && of.full) || (t == Composite && of.composite) {
		return t, nil
	}
	return 0, checksumError(ErrUnknownAlgorithm, "checksum type",
		"CRC64NVME requires FULL_OBJECT, CRC32 and CRC32C allow either type, all others require COMPOSITE")
}

// Checksum is a checksum value together with its algorithm. It is comparable, and the zero value means no
// checksum.
type Checksum struct {
	Algorithm Algorithm
	// Value holds the checksum in its first Algorithm.Size() bytes, with integers in big-endian order. The
	// remaining bytes are zero.
	Value [64]byte
}

// Bytes returns the checksum's bytes.
func (c *Checksum) Bytes() []byte { return c.Value[:c.Algorithm.Size()] }

// String returns the value in base64, the form used in headers.
func (c Checksum) String() string { return base64.StdEncoding.EncodeToString(c.Bytes()) }

// ParseChecksum parses a base64 checksum value of algorithm a.
//
// Errors: ErrMalformedChecksum if s is not base64 or has the wrong length.
func ParseChecksum(a Algorithm, s string) (Checksum, error) {
	c := Checksum{Algorithm: a}
	if !decodeBase64(c.Bytes(), s) {
		return Checksum{}, checksumError(ErrMalformedChecksum, strings.ToLower(a.HeaderName()),
			"must be the base64 encoding of "+strconv.Itoa(a.Size())+" bytes")
	}
	return c, nil
}

// decodeBase64 strictly decodes s into dst, and reports whether s encodes exactly len(dst) > 0 bytes.
func decodeBase64(dst []byte, s string) bool {
	if len(dst) == 0 || len(s) != base64.StdEncoding.EncodedLen(len(dst)) {
		return false
	}
	raw, err := base64.StdEncoding.Strict().DecodeString(s)
	return err == nil && len(raw) == len(dst) && copy(dst, raw) == len(dst)
}

// headerChecksum returns the value of a request's x-amz-checksum-<algorithm> header, or the zero Checksum if
// it has none.
//
// Errors: ErrMalformedChecksum for multiple headers or an invalid value; ErrUnknownAlgorithm.
func headerChecksum(header map[string][]string) (Checksum, error) {
	const prefix = "X-Amz-Checksum-"
	var sum Checksum
	count, unknown := 0, false
	for name := range header { //det:ok counts, and reads the one value only when the count is one
		if !strings.HasPrefix(name, prefix) {
			continue
		}
		switch name[len(prefix):] {
		case "Algorithm", "Type", "Mode":
			continue
		}
		a, ok := algorithmOfHeader(name)
		if !ok {
			unknown = true
		}
		sum.Algorithm = a
		count += len(header[name])
	}

	switch {
	case unknown:
		return Checksum{}, checksumError(ErrUnknownAlgorithm, "x-amz-checksum-*", algorithmsHint)
	case count == 0:
		return Checksum{}, nil
	case count > 1:
		return Checksum{}, checksumError(ErrMalformedChecksum, "x-amz-checksum-*", "send only one checksum header")
	}
	return ParseChecksum(sum.Algorithm, header[sum.Algorithm.HeaderName()][0])
}

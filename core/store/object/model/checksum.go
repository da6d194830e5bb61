package model

import (
	"encoding/base64"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"granary/core/lib/codec"
)

// Checksum is an S3 additional checksum of an object or part. A write fails unless the fields are spelled exactly
// as in S3's responses.
type Checksum struct {
	Algo  string // S3 algorithm name, such as "CRC32" or "SHA256"
	Value string // base64, with the suffix "-N" for a composite checksum
	Type  string // "FULL_OBJECT", "COMPOSITE", or empty for a part
}

// checksumAlgorithm and checksumType are the stored forms of S3's names: indexes into the lists below.
type (
	checksumAlgorithm uint8
	checksumType      uint8
)

var (
	checksumAlgorithmNames = []string{
		1:  "CRC32",
		2:  "CRC32C",
		3:  "CRC64NVME",
		4:  "SHA1",
		5:  "SHA256",
		6:  "SHA512",
		7:  "MD5",
		8:  "XXHASH64",
		9:  "XXHASH3",
		10: "XXHASH128",
	}
	checksumTypeNames = []string{1: "FULL_OBJECT", 2: "COMPOSITE"}
)

// Known implements codec.Enum.
func (a checksumAlgorithm) Known() bool { return int(a) < len(checksumAlgorithmNames) }

// Known implements codec.Enum.
func (t checksumType) Known() bool { return int(t) < len(checksumTypeNames) }

// String returns the algorithm's name in S3, or "" if there is none.
func (a checksumAlgorithm) String() string {
	if !a.Known() {
		return ""
	}
	return checksumAlgorithmNames[a]
}

// String returns the type's name in S3, or "" if there is none.
func (t checksumType) String() string {
	if !t.Known() {
		return ""
	}
	return checksumTypeNames[t]
}

// storedChecksum is the stored form of a Checksum.
type storedChecksum struct {
	Algo   checksumAlgorithm `cbor:"1,keyasint"`
	Digest []byte            `cbor:"2,keyasint"`
	Type   checksumType      `cbor:"3,keyasint,omitempty"`
	Parts  uint16            `cbor:"4,keyasint,omitempty"` // the N of a composite checksum
}

// ParseChecksumNames returns the stored form of the names of a checksum algorithm and type. Either may be empty.
func ParseChecksumNames(algo, typ string) (checksumAlgorithm, checksumType, error) {
	a, t := slices.Index(checksumAlgorithmNames, algo), slices.Index(checksumTypeNames, typ)
	if a < 0 || t < 0 {
		return 0, 0, fmt.Errorf("unknown checksum algorithm %.40q or type %.40q", algo, typ)
	}
	return checksumAlgorithm(a), checksumType(t), nil
}

// toStored returns the stored form of the checksum, or an error if that form would read back differently.
func (c Checksum) toStored() (s storedChecksum, err error) {
	if s.Algo, s.Type, err = ParseChecksumNames(c.Algo, c.Type); err != nil {
		return s, err
	}
	digest, suffix, composite := strings.Cut(c.Value, "-")
	if composite {
		parts, _ := strconv.ParseUint(suffix, 10, 16) // the comparison below detects an error
		s.Parts = uint16(parts)
	}
	if s.Digest, err = base64.StdEncoding.DecodeString(digest); err != nil || s.toChecksum() != c {
		return s, fmt.Errorf("malformed %s checksum %.100q", c.Algo, c.Value)
	}
	return s, nil
}

func (s storedChecksum) toChecksum() Checksum {
	c := Checksum{Algo: s.Algo.String(), Value: base64.StdEncoding.EncodeToString(s.Digest), Type: s.Type.String()}
	if s.Parts > 0 {
		c.Value += "-" + strconv.Itoa(int(s.Parts))
	}
	return c
}

// MarshalCBOR encodes the checksum as numbers and raw bytes.
func (c Checksum) MarshalCBOR() ([]byte, error) {
	s, err := c.toStored()
	if err != nil {
		return nil, err
	}
	return codec.Marshal(s)
}

// EncodedAs implements codec.Wrapper.
func (Checksum) EncodedAs() any { return storedChecksum{} }

// UnmarshalCBOR is the inverse of MarshalCBOR.
func (c *Checksum) UnmarshalCBOR(data []byte) error {
	var s storedChecksum
	if err := codec.Unmarshal(data, &s); err != nil {
		return err
	}
	*c = s.toChecksum()
	return nil
}

package auth

import (
	"encoding/base64"
	"encoding/binary"
	"strconv"
)

// crcField is the ring of polynomials over GF(2) modulo the polynomial of a reflected CRC. Bit width-1 of a
// value is the coefficient of x^0, as in the CRC registers themselves.
type crcField struct {
	width uint
	poly  uint64
}

// crcFields holds the polynomial ring of each CRC algorithm.
var crcFields = [...]crcField{
	CRC32:     {32, 0xedb88320},
	CRC32C:    {32, 0x82f63b78},
	CRC64NVME: {64, 0x9a6c9329ac4bc9b5},
}

// multiply returns the product of two polynomials modulo the CRC polynomial.
func (f crcField) multiply(a, b uint64) uint64 {
	var product uint64
	for bit := uint64(1) << (f.width - 1); bit != 0; bit >>= 1 {
		if a&bit != 0 {
			product ^= b
		}
		carry := b & 1
		b >>= 1
		if carry != 0 {
			b ^= f.poly
		}
	}
	return product
}

// shiftFactor returns x^(8·n), the factor that advances a CRC past n bytes.
func (f crcField) shiftFactor(n uint64) uint64 {
	power := uint64(1) << (f.width - 1) // x^0
	for square := power >> 8; n > 0; n >>= 1 {
		if n&1 != 0 {
			power = f.multiply(power, square)
		}
		square = f.multiply(square, square)
	}
	return power
}

// PartChecksum is the checksum and size of one part of a multipart upload.
type PartChecksum struct {
	Checksum Checksum
	Size     int64 // bytes
}

// FullObjectChecksum computes the FULL_OBJECT checksum of a multipart object from the checksums of its parts, in
// order.
//
// Errors: ErrUnknownAlgorithm if there are no parts or they do not all use the same CRC.
// Cost: about 2·log2(Size) multiplications of 32 or 64 steps for each part.
// Source: the linearity of CRCs over GF(2); their initial and final inversions cancel out.
func FullObjectChecksum(parts []PartChecksum) (Checksum, error) {
	if len(parts) == 0 {
		return Checksum{}, checksumError(ErrUnknownAlgorithm, "full object checksum", "there are no parts")
	}
	sum := Checksum{Algorithm: parts[0].Checksum.Algorithm}
	if sum.Algorithm < CRC32 || sum.Algorithm > CRC64NVME {
		return Checksum{}, checksumError(ErrUnknownAlgorithm, "full object checksum",
			"supported only for CRC algorithms")
	}

	f := crcFields[sum.Algorithm]
	padding := 64 - f.width // the zero bits that follow a shorter CRC in Checksum.Value
	var crc uint64          // of no bytes
	for _, p := range parts {
		if p.Checksum.Algorithm != sum.Algorithm || p.Size < 0 {
			return Checksum{}, checksumError(ErrUnknownAlgorithm, "combine",
				"only CRCs of the same algorithm can be combined")
		}
		crc = f.multiply(f.shiftFactor(uint64(p.Size)), crc) ^ (binary.BigEndian.Uint64(p.Checksum.Value[:]) >> padding)
	}
	binary.BigEndian.PutUint64(sum.Value[:], crc<<padding)
	return sum, nil
}

// CompositeChecksum computes the COMPOSITE checksum of a multipart object from the checksums of its parts, in
// order. It returns S3's text form: the base64 value, "-" and the number of parts.
//
// Errors: ErrUnknownAlgorithm if there are no parts or they do not all use the same algorithm.
func CompositeChecksum(parts []PartChecksum) (string, error) {
	if len(parts) == 0 || parts[0].Checksum.Algorithm.Size() == 0 {
		return "", checksumError(ErrUnknownAlgorithm, "composite checksum", "parts need checksums")
	}

	algorithm := parts[0].Checksum.Algorithm
	h := algorithms[algorithm].newHash()
	for _, p := range parts {
		if p.Checksum.Algorithm != algorithm {
			return "", checksumError(ErrUnknownAlgorithm, "composite checksum", "parts differ in algorithm")
		}
		h.Write(p.Checksum.Bytes())
	}
	return base64.StdEncoding.EncodeToString(h.Sum(nil)) + "-" + strconv.Itoa(len(parts)), nil
}

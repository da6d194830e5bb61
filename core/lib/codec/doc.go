// Package codec encodes all values that granary stores or sends.
//
// Values are encoded as CBOR in the core deterministic form of RFC 8949 §4.2: shortest integers and lengths,
// and map keys in bytewise order. Each value therefore has exactly one encoding, so replicas that agree hold
// identical bytes and can be compared by digest. Structs use small integer keys (`cbor:"1,keyasint"`), whose
// meaning never changes. Marshal and Unmarshal handle the wire form. Seal and Open add a header and a
// checksum for storage:
//
//	0      1         2                          n-4      n
//	+------+---------+--------------------------+--------+
//	| kind | version | payload (one CBOR value) | crc32c |
//	+------+---------+--------------------------+--------+
//	|<------------- checksummed ------------->|  big endian, Castagnoli
//
// The contract with the caller:
//
//  1. Fields may be added under new keys at any time. A reader ignores unknown keys, and decodes missing
//     fields as zero values. Any other change requires a new version of the kind.
//  2. A version may be written only when every member of the cluster can read it. That depends on the
//     cluster's feature level, so the caller passes the version. Open rejects versions newer than the
//     registered version with ErrVersion.
//  3. A Go string is text and must be valid UTF-8. Marshal rejects other strings, so that every stored row
//     can be read back. Use []byte or [N]byte for binary data.
//  4. Values that exceed a limit of this package are rejected on both encoding and decoding.
//  5. Decoding rejects duplicate keys, tags, indefinite lengths and trailing bytes.
//  6. The CBOR library truncates a byte string that is longer than its [N]byte field, and pads a shorter
//     string with zeros. Types for which this matters must check the length themselves.
//  7. Types may implement MarshalCBOR and UnmarshalCBOR. MarshalBinary and MarshalText are ignored.
//
// All functions are pure and safe for concurrent use.
//
// This package is part of granary's public API.
package codec

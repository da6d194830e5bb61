// Package codec encodes all values that granary stores or sends.
//
// A value is CBOR in the core deterministic form of RFC 8949 §4.2: shortest integers and lengths, map keys in
// bytewise order. One value has one encoding. So replicas that agree hold equal bytes, and digests of bytes
// are digests of values. Structs use small integer keys (`cbor:"1,keyasint"`), which keep their meaning for
// ever. Marshal and Unmarshal are the wire form. Seal and Open add a header and a checksum for storage:
//
//	0      1         2                          n-4      n
//	+------+---------+--------------------------+--------+
//	| kind | version | payload (one CBOR value) | crc32c |
//	+------+---------+--------------------------+--------+
//	|<------------- checksummed ------------->|  big endian, Castagnoli
//
// The contract with the caller:
//
//  1. Fields may be added under new keys at any time. A reader ignores unknown keys, and gets the zero value
//     of fields that the writer did not know. Every other change is a new version of the kind.
//  2. A version is written only once every member of the cluster can read it. The caller passes the version,
//     since the feature level decides. Open refuses versions newer than the registered one (ErrVersion).
//  3. A Go string is text and must be valid UTF-8. Marshal refuses others, so that every stored row can be
//     read back. Other bytes are []byte or [N]byte.
//  4. Values over a limit of this package are refused when written and when read.
//  5. Duplicate keys, tags, indefinite lengths and trailing bytes are refused when read.
//  6. The CBOR library cuts a byte string that is longer than its [N]byte field, and fills a shorter one with
//     zeros. Types for which that matters check the length themselves.
//  7. Types may have MarshalCBOR and UnmarshalCBOR. MarshalBinary and MarshalText are ignored.
//
// All functions are pure, and may be called concurrently.
package codec

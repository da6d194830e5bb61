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
//  1. Decoding is strict. An unknown key, or an unknown value of an [Enum], fails with ErrUnsupported at any
//     depth, and a newer version of a kind with ErrVersion. Values are merged, hashed and signed by encoding
//     them again, so a reader that ignored a field would destroy it. A missing key decodes as the zero value.
//  2. A new meaning takes a new key or a new enum value, and a new field is omitted while it is zero. It may be
//     written only once the cluster's feature level shows that every member can read it. Only writers test the
//     level: a reader accepts everything that its program knows.
//  3. A Go string is text and must be valid UTF-8. Marshal rejects other strings, so that every stored row
//     can be read back. Use []byte or [N]byte for binary data.
//  4. Values that exceed a limit of this package are rejected on both encoding and decoding.
//  5. Decoding rejects duplicate keys, tags, indefinite lengths and trailing bytes.
//  6. Arrays such as [N]byte, and structs encoded as tuples (toarray), must have their exact length. A tuple
//     can therefore never gain a field.
//  7. Types may implement MarshalCBOR and UnmarshalCBOR, which must be strict too. MarshalBinary and
//     MarshalText are ignored. Code that reads an encoding without decoding it calls [Check] first.
//  8. Only ErrCorrupt means that a stored value is damaged. After any other error the value is intact but not
//     understood, and must not be overwritten, deleted or treated as absent. Records that a node can recompute
//     or do without, such as the position of a job, are exempt.
//  9. [UnmarshalEnvelope] is the one exception to rule 1. It is for RPC responses and pings, whose outermost
//     struct may gain fields that are safe to ignore.
//
// All functions are pure and safe for concurrent use.
//
// This package is part of granary's public API.
package codec

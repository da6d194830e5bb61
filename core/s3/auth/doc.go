// Package auth authenticates HTTP requests and verifies their bodies. It implements all forms of AWS
// Signature Version 4 and, where enabled, Version 2. It decodes signed and unsigned aws-chunked bodies, and
// verifies content digests and checksums.
//
// The package does no I/O and reads no clock: the caller supplies the time and a [SecretLookup].
//
// The contract with the caller:
//
//  1. A [Request] must carry the path and query exactly as they appeared on the request line, still escaped.
//     Decoding and re-encoding a path can change it, so that the signature no longer matches.
//  2. [Verifier.Verify] verifies everything except the body. Its result identifies the signer (or
//     [Anonymous]) and includes a [Payload], which describes how the signature covers the body.
//  3. The body must be read through [NewBodyVerifier] with that Payload until io.EOF. Bytes are returned
//     before their signature is verified, so they must not be committed until Read has returned io.EOF. Any
//     other error means that the bytes are incomplete or differ from the signed bytes.
//  4. Every rejection is an [*Error] with a [Kind], for errors.Is, and an S3 error code ([Error.Code]).
//  5. A [SecretLookup] error other than [ErrUnknownKey] or [ErrKeyExpired] is returned wrapped, without a
//     Kind, because it is a failure of the store rather than of the client.
//
// Authorization is not part of this package; it is decided by grants and policies (see package bucket).
//
// A [Verifier] is safe for concurrent use. A [BodyVerifier], [ChunkParser], [Hasher] or [ChunkSigner] must be
// used by a single task.
//
// This package is not public API, and may change at any time.
package auth

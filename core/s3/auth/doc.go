// Package auth authenticates HTTP requests and verifies their bodies. It implements AWS Signature Version 4
// in all its forms, and Version 2 where it is allowed. It reads bodies in signed and unsigned chunks, and
// checks the digests and checksums of stored content.
//
// The package is pure. It reads no clock, no socket and no store; the caller passes the time and a [Lookup].
//
// The contract with the caller:
//
//  1. A [Request] carries the path and the query as they stood on the request line, still escaped. A path
//     that was decoded and encoded again is another path, and its signature will not match.
//  2. [Verifier.Verify] decides everything but the body. Its result names the signer (or [Anonymous]) and a
//     [Payload], the promise that the signature makes about the body.
//  3. The body must be read through [NewBody] with that Payload until io.EOF. Bytes are handed out before the
//     signature over them is checked; nothing read may be committed before Read has returned io.EOF. Any
//     other error means that the bytes are incomplete or differ from those that were signed.
//  4. Every refusal is an [*Error] with a [Kind] (for errors.Is) and its S3 code ([Error.Code]).
//  5. An error of a [Lookup] other than [ErrUnknownKey] is returned wrapped, without a Kind: the store
//     failed, not the client.
//
// This package authorizes nothing: grants and policies do that (package bucket).
//
// A [Verifier] is safe for concurrent use; a [Body], a [ChunkParser], a [Hasher] and a [ChunkSigner] belong
// to one task.
package auth

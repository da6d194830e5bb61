// Package object keeps objects: versions with their content in a row or in blocks, multipart uploads,
// listings and copies.
//
// An object row holds the winning version. The bytes are in a content row of the same batch, up to InlineMax
// bytes, or blocks listed by owners: the version itself for a plain object, one attempt of an UploadPart for
// a part. The contract:
//
//  1. A write becomes visible with one row batch, merged only when everything it refers to is durable. That
//     batch does not depend on the client any more.
//  2. A read joins a read quorum of rows, and delivers only verified content of the version that won.
//     What cannot be delivered whole ends in an error, never early.
//  3. A replaced version's blocks are noted as garbage in the transaction that replaced it.
//  4. Garbage goes when all replicas know what replaced it, and all reads from before have ended; see
//     DESIGN.md.
//
// Memory is bounded by the buffers of package block; nothing holds a whole object.
package object

// Package object implements the S3 object model on top of replicated tables and the block store: reads,
// writes, conditional writes, copies, listings, multipart uploads, versioning, object lock and SSE-C encryption.
//
// Store is the entry point. A node calls model.RegisterTables, creates the Store with New, and calls Store.Start to
// run its background job. Any node can coordinate a request for any bucket. [Store.WithOptions] selects the
// consistency level of a request.
//
// Store itself reads, writes, amends and deletes the object at a key. The other subjects build on that, and each has
// a type, which the Store's method of the same name returns:
//
//   - [Lister] lists objects and versions.
//   - [Copier] copies and moves objects.
//   - [Uploads] provides multipart uploads.
//   - [Lifecycle] carries out the actions of lifecycle rules.
//   - [Restorer] writes the versions of a backup, and repairs content from one.
//   - [LostContent] confirms and discards versions whose content no node has.
//
// Package model defines the rows. The change feed, lifecycle rules and the release of blocks have the packages
// changefeed, expiry and reclaim, which a request never calls.
//
// # Data model
//
// Each key has an object row that holds its current version; a versioned bucket also has one row per version.
// An object of up to InlineMax bytes is stored inline, in a content row written in the same batch. A larger
// object is split into blocks (package block), and its content rows list the block hashes. Every block list
// and block reference belongs to an owner: the version for a single-part object, or one UploadPart attempt
// for a part of a multipart upload. To amend a version is to change its tags or its lock without creating a
// new version.
//
// A write takes its content from a [Body], which also reports the content's ETag and checksums as
// [BodyDigests]. Quotas count the content plus a charge for the metadata: the approximate size of the rows
// that describe it (see [Usage]), so that empty objects are not free. An [Inventory] lists the blocks and
// rows that a node holds, for tests that look for leaks.
//
// # Guarantees
//
//  1. A write becomes visible atomically through one row batch, which replicas merge only when all data it
//     refers to is durable. That batch no longer depends on the client.
//  2. A read merges the rows of a read quorum and returns only verified content of the winning version. A
//     failed read returns an error, never a truncated body.
//  3. The blocks of an overwritten version are recorded as garbage in the transaction that overwrites it.
//  4. Garbage is collected only after all replicas have the overwriting version and all earlier reads have
//     ended.
//
// Memory use is bounded by the buffers of package block; a large object is never held in memory as a whole.
// Costs are given in round trips to a quorum of replicas. DESIGN.md describes the invariants and protocols.
//
// This package is not public API, and may change at any time.
package object

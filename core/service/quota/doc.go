// Package quota tracks the storage used by buckets and refuses writes that would exceed a quota.
//
// A bucket can have quotas for its bytes and its number of objects. An access key can have a quota for the
// total bytes of the buckets it owns. Bytes include all versions, the parts of multipart uploads in progress,
// and K2V values. Every row except a tombstone is also charged, so that rows without content, such as delete
// markers, cannot fill the metadata store.
//
// Replicas update their usage totals in each transaction, so fetching them takes one round trip. A node
// caches the result for ten seconds and adds the writes it has admitted since. A quota can therefore be
// exceeded by at most the writes that other nodes admit within ten seconds, plus their requests in progress.
// The sum for an access key with more than 16 buckets takes several round trips. It is refreshed in the background, and
// may be older by three times the duration of its fetch.
//
// Writes that do not grow a bucket are never refused. These are deletions that add no delete marker, and
// overwrites with an object that is no larger. The S3 API also admits the delete marker of an existing object.
// An overwrite may have to be retried if those in progress on its node add up to more than the quota.
//
// # The allowance of a trash
//
// Once the replicas count a place's noncurrent versions and delete markers separately,
// these count toward an allowance of the same size as the quota, and no longer toward the quota. A write is refused
//
//   - while the trash is full, unless it is a rename;
//   - if it would take the current files above the quota; or
//   - if it would take the files and the trash together above twice the quota.
//
// Deletions and restorations are never refused, so either amount can exceed its limit. They only shift bytes between
// the two, however, so the last rule bounds the size of the place. The first two would not: restoring a full trash
// would make room in it for overwrites, which add nothing to the files. Package trashapi limits the delete markers that
// restorations leave behind.
//
// This package is not public API, and may change at any time.
package quota

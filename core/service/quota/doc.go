// Package quota knows how full buckets are, and refuses writes that a quota does not allow.
//
// A bucket has a quota for its bytes and one for its objects. An access key has one for the bytes of all
// buckets that it owns. The bytes are those of all versions, of the parts of uploads in progress and of K2V
// values. Each row that is not a tombstone is charged too, so that rows without content, such as delete
// markers, cannot fill the metadata store.
//
// Replicas count their rows in each transaction, so asking them costs one round trip. A node keeps the answer
// for ten seconds, and adds the writes that it has admitted since. So a quota is exceeded by at most what
// other nodes admit in ten seconds, and by their requests in progress.
//
// What makes a bucket smaller, or leaves it as it is, is never refused: deletions that add no delete marker,
// and the replacement of an object by one that is no larger.
package quota

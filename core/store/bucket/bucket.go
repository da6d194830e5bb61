// Package bucket keeps buckets with their CORS rules, access keys, grants and the tokens of operators in
// global tables. Every node has them all, so looking one up needs no round trip.
//
// A positive answer comes from the local copy, while a lease proves that it has all writes acknowledged until
// shortly before (table.Fresh). So a revocation soon holds on every node; a node without a lease answers
// nothing, and ends the requests that are running. A negative answer needs a quorum of the voters, so that a
// bucket or key that another node has just created is found. For requests that prove no identity, a rate
// limiter bounds these confirmations.
//
// A Paxos register decides who owns a bucket name, so one of two concurrent creations wins. The bucket's row
// is published from the register's decision.
//
// A bucket is deleted behind its write lock. That is a row which every replica of objects and items checks in
// the transaction of every write. The steps:
//
//  1. The register decides to lock the bucket.
//  2. The lock is written to a write quorum of every partition.
//  3. The bucket is checked to be empty.
//  4. The register decides the deletion, unless the lock has changed since step 1.
//
// So of a concurrent write and deletion, one fails. A lock that an interrupted deletion left is released by
// any node after some minutes.
//
// The certificates of the endpoints are here too: small files that every node has, and locks, so that one
// node at a time requests a new certificate.
package bucket

import (
	"cmp"
	"encoding/hex"
	"errors"
	"time"

	"granary/core/s3/cors"
	"granary/core/s3/lifecycle"
	"granary/core/s3/policy"
	"granary/core/s3/tagging"
	"granary/core/s3/website"
	"granary/core/store/table"
)

// BucketID names a bucket for ever; it is the partition key of everything in the bucket.
type BucketID [16]byte

// String returns the id in hexadecimal.
func (b BucketID) String() string { return hex.EncodeToString(b[:]) }

// Bucket is a bucket with its settings.
type Bucket struct {
	ID      BucketID
	Name    string
	Owner   KeyID
	Created time.Time // UTC, ms
	Grants  []Grant   // ordered by Key
	// Consistency is the default consistency of requests to its objects.
	Consistency table.Consistency
	// CORS are the rules for pages of other origins; nil for none.
	CORS cors.Rules
	// Policy grants or denies access beside Grants; nil for none.
	Policy *policy.Policy
	// Block is the public access block; nil if it was never set.
	Block *policy.PublicAccessBlock
	// Site configures the bucket as a web site; nil: it is none.
	Site *website.Site
	// Tags are the client's own notes; nothing here depends on them.
	Tags tagging.Set
	// Lifecycle are the rules by which objects expire; nil for none.
	Lifecycle lifecycle.Rules
	// Versioning says what becomes of replaced objects.
	Versioning Versioning
	// ObjectLock is nil if the bucket has none.
	ObjectLock *ObjectLock
	// MaxRetentionDays limits new retentions; 0 means that only the cluster's maximum applies.
	MaxRetentionDays int
	// Notification says which webhook is told of changes; nil: none is.
	Notification *Notification
	// Quota bounds its content.
	Quota Quota
	// CopyTo is where the bucket is copied to; nil: nowhere.
	CopyTo *CopyTo
	// Source has the objects that an import has not brought yet; nil: there are none.
	Source *Source
}

// Quota bounds content. 0: no bound.
type Quota struct {
	Bytes   int64 `cbor:"1,keyasint,omitempty"`
	Objects int64 `cbor:"2,keyasint,omitempty"`
}

// KeyID is the public half of an access key, as in the Authorization header.
type KeyID string

// Compare orders ids by their bytes.
func (k KeyID) Compare(o KeyID) int { return cmp.Compare(k, o) }

// Grant is the permissions of a key in a bucket.
type Grant struct {
	Key   KeyID
	Read  bool // get, head, list
	Write bool // put, delete, multipart
	Owner bool // delete the bucket, change its grants; implies nothing else
}

// Kinds of errors, for errors.Is.
var (
	ErrNoSuchBucket      = errors.New("no such bucket")
	ErrBucketExists      = errors.New("bucket already exists")
	ErrBucketOwned       = errors.New("bucket already owned by you")
	ErrBucketNotEmpty    = errors.New("bucket is not empty")
	ErrInvalidName       = errors.New("invalid bucket name")
	ErrNoSuchKey         = errors.New("no such access key")
	ErrKeyEnded          = errors.New("the access key has expired")
	ErrInvalidKey        = errors.New("invalid access key")
	ErrDenied            = errors.New("access denied")
	ErrInvalidQuota      = errors.New("invalid quota")
	ErrInvalidVersioning = errors.New("invalid versioning")
	ErrInvalidCopy       = errors.New("invalid copy")
	ErrPublicBlocked     = errors.New("the public access block (BlockPublicPolicy) refuses a public policy")
)

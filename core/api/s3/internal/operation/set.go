package operation

import "slices"

// Set is a set of operations, given by its membership test.
type Set func(*Operation) bool

// Has reports whether an operation is in the set. No set has nil, the operation of a request that is not routed.
func (s Set) Has(o *Operation) bool { return o != nil && s(o) }

// Of returns the set of the given operations.
func Of(members ...*Operation) Set {
	return func(o *Operation) bool { return slices.Contains(members, o) }
}

// Or returns the union of s and t.
func (s Set) Or(t Set) Set { return func(o *Operation) bool { return s(o) || t(o) } }

// With returns s with the given operations added.
func (s Set) With(members ...*Operation) Set { return s.Or(Of(members...)) }

// Without returns s with the given operations removed.
func (s Set) Without(members ...*Operation) Set {
	return func(o *Operation) bool { return s(o) && !slices.Contains(members, o) }
}

// The sets that follow from the fields of the table, which a new operation joins by itself.
var (
	All    Set = func(*Operation) bool { return true }
	Writes Set = (*Operation).Writes

	copies        Set = func(o *Operation) bool { return o.CopySource }
	withContent   Set = func(o *Operation) bool { return o.Body == Content }
	withDocument  Set = func(o *Operation) bool { return o.Body == Document }
	withVersionID Set = func(o *Operation) bool { return o.Versioned }
	settings      Set = func(o *Operation) bool { return o.Setting }
	settingGets   Set = func(o *Operation) bool { return o.Setting && o.Method == get }
	settingPuts   Set = func(o *Operation) bool { return o.Setting && o.Method == put }
)

// The sets of operations that share headers or parameters.
var (
	ObjectReads = Of(GetObject, HeadObject)
	PartUploads = Of(UploadPart, UploadPartCopy)
	// ConditionalWrites are the writes that can depend on the existing object.
	ConditionalWrites = withIfNoneMatch.With(DeleteObject)
	// WithACLHeaders are the operations that accept an ACL in their headers.
	WithACLHeaders = storingHeaders.With(PutBucketAcl, PutObjectAcl, CreateBucket)
	// WithCustomerKey are the operations that accept an SSE-C key, because they write or read object data or its
	// checksums.
	WithCustomerKey = conditionalReads.Or(storingHeaders).Or(PartUploads).With(CompleteMultipartUpload)

	// storingHeaders are the operations that store headers with an object.
	storingHeaders   = Of(PutObject, PostObject, CopyObject, CreateMultipartUpload)
	conditionalReads = ObjectReads.With(GetObjectAttributes)
	withIfNoneMatch  = Of(PutObject, CopyObject, CompleteMultipartUpload)
	deletions        = Of(DeleteObject, DeleteObjects)
	withUploadID     = PartUploads.With(CompleteMultipartUpload, AbortMultipartUpload, ListParts)
	listings         = Of(ListObjects, ListObjectsV2, ListObjectVersions, ListMultipartUploads)
	// withModifiedDate are the operations that accept an explicit modification date. HeadBucket only checks the
	// permission, so that an import can fail before it copies anything.
	withModifiedDate = Of(PutObject, CreateMultipartUpload, DeleteObject, HeadBucket)
)

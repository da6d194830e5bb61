package s3lat

// Operation names a measured operation. GetFirstByte and PutLastByte are phases of a request, and are
// measured together with the whole request.
type Operation string

// The S3 requests, and phases of requests, whose latency can be measured.
const (
	ListBuckets  Operation = "ListBuckets"
	ListObjects  Operation = "ListObjects"
	GetObject    Operation = "GetObject"
	GetFirstByte Operation = "GetObject first byte"      // from the request until the first byte of the body
	PutObject    Operation = "PutObject"                 // the whole request, including the body
	PutLastByte  Operation = "PutObject after last byte" // from the end of the body until the response
	RemoveObject Operation = "RemoveObject"
	// ReplaceObject is a conditional PutObject that succeeds only if the object exists.
	ReplaceObject Operation = "PutObject If-Match"
)

// Operations are all operations, in the order of the tables.
var Operations = []Operation{ListBuckets, GetObject, GetFirstByte, PutObject, PutLastByte, ReplaceObject,
	ListObjects, RemoveObject}

// ListPrefix returns the prefix that ListObjects uses for an object: its key without the last character. The
// listing then has at most ten objects and fits into one packet, so it is subject to jitter only once. A
// response of several packets would be delayed by the worst of their jitters.
func ListPrefix(key string) string { return key[:max(len(key)-1, 0)] }

// QuorumRounds returns the number of sequential round trips to a majority of zones that the operation
// requires: none for data that every node stores, and otherwise one. Large objects need no second round,
// because a zone that has both the row and the data can acknowledge them together.
func (o Operation) QuorumRounds() int {
	if o == ListBuckets {
		return 0
	}
	return 1
}

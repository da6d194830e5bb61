package workload

import (
	"fmt"
	"math/rand/v2"
	"net/http"
)

// Flags in the ID of an operation that change the content that it writes.
const (
	// sharedContent makes the content equal to that of other operations with this flag, except for the first
	// eight bytes. Such objects have all full blocks but the first in common.
	sharedContent = 1 << 40
	// compressibleContent makes a quarter of the content zero.
	compressibleContent = 1 << 41
)

// DrawStorageClasses modifies ops so that about codedPercent of the writes and copies name a storage class other
// than STANDARD. It also makes some of the written objects share blocks, and some of them compressible.
func DrawStorageClasses(r *rand.Rand, ops []Op, codedPercent int) {
	for i := range ops {
		op := &ops[i]
		switch op.Kind {
		case Put, Abandon, Multipart, Abort, Copy:
		default:
			continue
		}
		if r.IntN(100) < codedPercent {
			op.Class = []string{"STANDARD_IA", "GLACIER_IR"}[r.IntN(2)]
		}
		if r.IntN(3) == 0 {
			op.ID |= sharedContent
		}
		if r.IntN(4) == 0 {
			op.ID |= compressibleContent
		}
	}
}

// setStorageClass adds the operation's storage class, if it has one, to the request headers.
func (op *Op) setStorageClass(h http.Header) http.Header {
	if op.Class != "" {
		h.Set("X-Amz-Storage-Class", op.Class)
	}
	return h
}

// SetTransitionRule replaces the bucket's lifecycle rules by one that moves the objects under prefix to the
// class STANDARD_IA from day 0 on. Its size filter overrides the default minimum of 128 KiB.
func (in BucketInspector) SetTransitionRule(prefix string) error {
	_, err := in.doRequest(request{method: http.MethodPut, query: "lifecycle="}.withTextBody(fmt.Sprintf(
		"<LifecycleConfiguration><Rule><ID>cold</ID><Status>Enabled</Status><Filter><And><Prefix>%s</Prefix>"+
			"<ObjectSizeGreaterThan>1</ObjectSizeGreaterThan></And></Filter>"+
			"<Transition><Days>0</Days><StorageClass>STANDARD_IA</StorageClass></Transition></Rule>"+
			"</LifecycleConfiguration>", escapeXML(prefix))))
	return err
}

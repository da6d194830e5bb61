package operation

import (
	"net/http"

	"granary/core/s3/policy"
)

// Level is the kind of resource that a request addresses.
type Level uint8

// The levels of resources.
const (
	AtService Level = iota
	AtBucket
	AtObject
)

// Body is the kind of body that a request carries. It determines which digest headers apply.
type Body uint8

// The kinds of bodies. The zero value is for no body, or one with rules of its own.
const (
	Document Body = iota + 1 // a document that is read into memory
	Content                  // object data
)

const (
	get  = http.MethodGet
	head = http.MethodHead
	put  = http.MethodPut
	post = http.MethodPost
	del  = http.MethodDelete
)

// Operation describes an S3 operation and the requests that select it. Operations are compared by address.
type Operation struct {
	Name string // as in the S3 API reference, the metrics and the audit log

	Method     string
	Level      Level
	Param      string // the sub-resource parameter, such as "cors"; empty for the resource itself
	CopySource bool   // the request has the header x-amz-copy-source
	AlsoPost   bool   // a read that also accepts POST, for arguments that do not fit in a URL

	// Action is the permission that the operation requires; see core/s3/policy/action.go. It is empty if the
	// operation is not implemented.
	Action    policy.Action
	Body      Body
	Versioned bool // the parameter versionId applies

	// Setting marks the bucket settings that share their header and parameter rules. The compatibility page calls
	// them GetBucketSetting, PutBucketSetting and DeleteBucketSetting.
	Setting bool
	Fixed   *FixedSetting // nil unless the setting cannot be changed
}

// Writes reports whether the operation modifies stored state.
func (o *Operation) Writes() bool { return o.Method != get && o.Method != head }

// IsImplemented reports whether the operation is served.
func (o *Operation) IsImplemented() bool { return o.Action != "" }

// FixedSetting is an S3 bucket setting that has a fixed value in granary. Get returns the value, and a Put of
// exactly that value succeeds, as does Delete, which restores the default. Any other Put is rejected.
type FixedSetting struct {
	Param     string // the sub-resource parameter
	Action    string // the required policy action, without the prefix s3:Get or s3:Put
	Name      string // of its operations, without the verb
	HasDelete bool   // S3 has a Delete operation besides Get and Put
	// Document is the setting's value, without namespaces and whitespace. It is empty if no document describes
	// granary's behavior.
	Document string
	// Code is the error code that Get returns instead of Document, if S3 defines one for a missing setting.
	Code string
	Note string // the explanation for the compatibility page and for error messages
}

// The index of table.go. It does not change after initialization.
var (
	implemented []*Operation
	byParam     = map[string][]*Operation{}
)

// define adds an operation to the index.
func define(o Operation) *Operation {
	if o.IsImplemented() {
		implemented = append(implemented, &o)
	}
	byParam[o.Param] = append(byParam[o.Param], &o)
	return &o
}

// subresource describes a part of a bucket or an object that GET reads, PUT replaces with a document, and DELETE
// removes.
type subresource struct {
	Operation // what these operations share; Name lacks the verb
	// The actions that they require. Delete is empty if S3 has no such operation.
	Get, Put, Delete policy.Action
}

// defineSubresource adds the operations of a sub-resource to the index. deleteOp is nil if it has none.
func defineSubresource(s subresource) (getOp, putOp, deleteOp *Operation) {
	defineVerb := func(verb, method string, action policy.Action, body Body) *Operation {
		o := s.Operation
		o.Name = verb + s.Name
		o.Method = method
		o.Action = action
		o.Body = body
		return define(o)
	}
	getOp = defineVerb("Get", get, s.Get, 0)
	putOp = defineVerb("Put", put, s.Put, Document)
	if s.Delete != "" {
		deleteOp = defineVerb("Delete", del, s.Delete, 0)
	}
	return getOp, putOp, deleteOp
}

func init() {
	for _, o := range NotImplemented {
		define(o)
	}
	for i := range FixedSettings {
		fixed := &FixedSettings[i]
		s := subresource{
			Name:    fixed.Name,
			Level:   AtBucket,
			Param:   fixed.Param,
			Setting: true,
			Fixed:   fixed,
			Get:     policy.Action("s3:Get" + fixed.Action),
			Put:     policy.Action("s3:Put" + fixed.Action),
		}
		if fixed.HasDelete {
			s.Delete = s.Put
		}
		defineSubresource(s)
	}
}

// Implemented returns the implemented operations in the order of the table. The caller must not modify them.
func Implemented() []*Operation { return implemented }

// IsSubresource reports whether a query parameter selects an operation.
func IsSubresource(param string) bool { return param != "" && byParam[param] != nil }

// Find returns the operation that a request selects, or nil if there is none. param is the request's sub-resource
// parameter, or empty. As in S3, an operation that has no copying variant is selected in spite of a copy source.
func Find(method string, level Level, param string, hasCopySource bool) (found *Operation) {
	for _, o := range byParam[param] {
		switch {
		case o.Level != level || (o.Method != method && !(o.AlsoPost && method == post)):
		case o.CopySource == hasCopySource:
			return o
		case !o.CopySource:
			found = o
		}
	}
	return found
}

package policy

import (
	"net/http"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"granary/core/s3/tagging"
)

// Request holds the properties of a request that a policy can test. Missing properties are zero; conditions
// on them are false, except with negated operators.
type Request struct {
	Key string // ID of the principal: an access key, user/NAME or role/NAME; empty for an anonymous request
	// Aliases holds the other IDs under which a Principal element can name the sender: those of its groups, and of
	// the access key that acts for it.
	Aliases []string
	// PossibleGroups holds the IDs of the groups to which the sender may or may not belong. They count only in the
	// Principal element of a Deny.
	PossibleGroups []string

	Action Action
	Bucket string
	Object string // object key, for an object action

	Peer   netip.Addr // the client's address
	TLS    bool
	Time   time.Time
	Header http.Header // keyed by canonical name
	// PeerIsProxy is the result of IsFromProxy.
	PeerIsProxy bool
	// TLSVersion is the protocol version of the connection, such as "1.3", or empty if it is unknown.
	TLSVersion string
	Signature  Signature
	// UploadHeaders is set for the parts and the completion of a multipart upload. It holds the headers named in
	// UploadHeaderNames that the upload was created with, which then replace the request's own.
	UploadHeaders http.Header
	// PreparesUpload is set for the requests of a multipart upload that do not create the object yet.
	PreparesUpload bool
	// Param returns a query parameter and whether it was sent. If nil, the request has no parameters.
	Param func(name string) (value string, sent bool)
	// Tags returns the object's existing tags. It is called only if a condition refers to them, and may be
	// nil if they are unknown.
	Tags func() tagging.Set
	// PublicRead reports whether the object exists and has the canned ACL public-read. Policies do not use it.
	// Package bucket calls it only if the result decides the request, and treats nil as false.
	PublicRead func() bool
	// NamedOnly ignores Allow statements that do not name Key explicitly, such as statements for the
	// principal "*".
	NamedOnly bool
	// Bound, unless it is Exact, makes Object the prefix of a range of keys or listings.
	Bound Bound

	matcher wildcardMatcher
}

// Signature describes how a request was signed. It is zero for an anonymous request.
type Signature struct {
	AuthType string // REST-HEADER, REST-QUERY-STRING or POST
	Version  string // AWS for Signature Version 2, or AWS4-HMAC-SHA256
	Payload  string // the signed hash of the body, or a constant such as UNSIGNED-PAYLOAD; empty if there is none
	// Age is the time from the signing of a presigned URL or form to the request. It is valid only if HasAge is set.
	Age    time.Duration
	HasAge bool
}

// Effect is the result of evaluating a policy for a request.
type Effect uint8

// The effects. None means that no statement applies to the request.
const (
	None Effect = iota
	Allow
	Deny
)

// arnPrefix is the prefix of the ARNs of buckets and objects.
const arnPrefix = "arn:aws:s3:::"

// unparsableName takes the place of a statement's name if a policy denies everything because it cannot be parsed.
const unparsableName = "the policy as a whole, which this node cannot parse,"

// Evaluate returns the policy's effect on a request, and the name of the deciding statement for use in
// messages. A nil policy returns None.
//
// A request is denied if matching its patterns takes more than stepsMax steps, counted over all policies
// that are evaluated with the same r.
func (p *Policy) Evaluate(r *Request) (effect Effect, decidedBy string) {
	if p == nil {
		return None, ""
	}
	if p.unparsable {
		return Deny, unparsableName
	}

	action, resource := strings.ToLower(string(r.Action)), arnPrefix+r.Bucket
	if r.Object != "" {
		resource += "/" + r.Object
	}

	for i := range p.statements {
		s := &p.statements[i]
		if r.NamedOnly && !s.deny && !s.principals.names(r) {
			continue
		}
		if (s.deny || effect == None) && s.appliesTo(r, action, resource) {
			effect, decidedBy = Allow, s.displayName(i)
			if s.deny {
				return Deny, decidedBy
			}
		}
		if r.matcher.steps > stepsMax {
			return Deny, s.displayName(i) + ", whose patterns take too long to compare with this request,"
		}
	}
	return effect, decidedBy
}

// statement is a parsed policy statement.
type statement struct {
	sid        string
	deny       bool
	principals principalSet
	actions    patternSet // in lower case
	resources  patternSet
	conditions []condition
}

// displayName returns the name used in messages for the statement at index i.
func (s *statement) displayName(i int) string {
	name := "statement " + strconv.Itoa(i+1)
	if s.sid != "" {
		name += " (" + s.sid + ")"
	}
	return name
}

// appliesTo reports whether a request matches the statement's principals, actions, resources and conditions.
func (s *statement) appliesTo(r *Request, action, resource string) bool {
	switch {
	case !s.appliesToSender(r) || !s.actions.contains(r, action):
		return false
	case r.Bound != Exact:
		return s.appliesToRange(r)
	case !s.resources.contains(r, resource):
		return false
	}
	for i := range s.conditions {
		if !s.isConditionMet(&s.conditions[i], r) {
			return false
		}
	}
	return true
}

// appliesToSender reports whether the sender of a request is among the statement's principals.
func (s *statement) appliesToSender(r *Request) bool {
	if s.principals.contains(r) {
		return true
	}

	// A membership that is uncertain can take access away, but never grant it.
	deniesNamedPrincipals := s.deny && !s.principals.negated
	return deniesNamedPrincipals &&
		slices.ContainsFunc(r.PossibleGroups, func(id string) bool { return slices.Contains(s.principals.keys, id) })
}

// principalSet is the set of access keys in a Principal element or, if negated, the keys not in a
// NotPrincipal element.
type principalSet struct {
	negated  bool
	everyone bool // includes anonymous requests
	keys     []string
}

// userPrefix starts the ID of a user.
const userPrefix = "user/"

// contains reports whether the set includes the sender of a request.
func (p *principalSet) contains(r *Request) bool { return (p.everyone || p.names(r)) != p.negated }

// names reports whether the element lists one of the sender's IDs. A name without a slash stands for both the
// access key and the user of that name, because they have the same ARN.
func (p *principalSet) names(r *Request) bool {
	return r.Key != "" && slices.ContainsFunc(p.keys, func(id string) bool {
		return id == r.Key || id == strings.TrimPrefix(r.Key, userPrefix) || slices.Contains(r.Aliases, id)
	})
}

// NamesSender reports whether an Allow statement explicitly names one of the IDs of the sender of r.
func (p *Policy) NamesSender(r *Request) bool {
	return p != nil && slices.ContainsFunc(p.statements, func(s statement) bool {
		return !s.deny && s.principals.names(r)
	})
}

// NamesAccessKey reports whether an Allow statement explicitly names the access key.
func (p *Policy) NamesAccessKey(key string) bool { return p.NamesSender(&Request{Key: key}) }

// AccessKeys returns the IDs of the principals named in the policy, sorted and without duplicates.
func (p *Policy) AccessKeys() (keys []string) {
	if p == nil {
		return nil
	}
	for _, s := range p.statements {
		keys = append(keys, s.principals.keys...)
	}
	slices.Sort(keys)
	return slices.Compact(keys)
}

// PublicAccessBlock prevents unintended public access to a bucket.
//
// Source: "Blocking public access" in the S3 user guide.
type PublicAccessBlock struct {
	// BlockPublicAcls rejects requests that set a public ACL.
	BlockPublicAcls bool `cbor:"1,keyasint,omitempty"`
	// IgnorePublicAcls keeps existing public ACLs from granting access.
	IgnorePublicAcls bool `cbor:"2,keyasint,omitempty"`
	// BlockPublicPolicy rejects requests that set a public bucket policy.
	BlockPublicPolicy bool `cbor:"3,keyasint,omitempty"`
	// RestrictPublicBuckets limits a public policy to the access keys that it names explicitly.
	RestrictPublicBuckets bool `cbor:"4,keyasint,omitempty"`
	// BlockShareLinks refuses all requests of share links. Clients cannot choose it: from feature level 2, it is
	// stored together with RestrictPublicBuckets. Older blocks lack it, so that the upgrade ends no link.
	BlockShareLinks bool `cbor:"5,keyasint,omitempty" json:"-" xml:"-"`
}

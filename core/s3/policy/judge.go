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

// Request is a request for a policy to judge. Missing properties are zero; conditions on them do not hold,
// except for negating ones.
type Request struct {
	Key    string // id of the access key; empty for an unsigned request
	Action Action
	Bucket string
	Object string // key of the object, for an action on one

	Peer   netip.Addr // the client's address
	TLS    bool
	Time   time.Time
	Header http.Header // by canonical names
	// Param returns a query parameter, and whether it was sent. Nil: there is none.
	Param func(name string) (value string, sent bool)
	// Tags returns those of the object. It is called only if a condition names one. Nil: none is known.
	Tags func() tagging.Set
	// NamedOnly ignores Allow statements that do not name Key, such as those for everybody.
	NamedOnly bool

	matcher matcher
}

// Effect is the effect of a policy on a request.
type Effect uint8

// The effects. None is that of a policy that does not mention the request.
const (
	None Effect = iota
	Allow
	Deny
)

// arn is the prefix of buckets and objects in policies.
const arn = "arn:aws:s3:::"

// Judge returns the effect of the policy on a request, and the name of the deciding statement for messages. A
// nil policy has no effect.
//
// A request whose patterns take more than stepsMax steps is denied.
func (p *Policy) Judge(r *Request) (effect Effect, by string) {
	if p == nil {
		return None, ""
	}
	if p.unreadable {
		return Deny, "the policy as a whole, which this node does not understand,"
	}
	action, resource := strings.ToLower(string(r.Action)), arn+r.Bucket
	if r.Object != "" {
		resource += "/" + r.Object
	}
	r.matcher = matcher{}
	for i := range p.statements {
		s := &p.statements[i]
		if r.NamedOnly && !s.deny && !slices.Contains(s.principals.keys, r.Key) {
			continue
		}
		if (s.deny || effect == None) && s.covers(r, action, resource) {
			if effect, by = Allow, s.name(i); s.deny {
				return Deny, by
			}
		}
		if r.matcher.steps > stepsMax {
			return Deny, s.name(i) + ", whose patterns take too long to compare with this request,"
		}
	}
	return effect, by
}

// statement is one statement of a policy.
type statement struct {
	sid        string
	deny       bool
	principals principals
	actions    set // in lower case
	resources  set
	conditions []condition
}

// name returns the name of the i-th statement for messages.
func (s *statement) name(i int) string {
	name := "statement " + strconv.Itoa(i+1)
	if s.sid != "" {
		name += " (" + s.sid + ")"
	}
	return name
}

// covers reports whether the statement applies to a request.
func (s *statement) covers(r *Request, action, resource string) bool {
	if !s.principals.has(r.Key) || !s.actions.has(&r.matcher, action) ||
		!s.resources.has(&r.matcher, resource) {
		return false
	}
	for i := range s.conditions {
		if !s.conditions[i].holds(r) {
			return false
		}
	}
	return true
}

// principals are access keys, or with not all other keys.
type principals struct {
	not      bool
	everyone bool // also those without a key
	keys     []string
}

// has reports whether a key, or the empty key of unsigned requests, is one of them.
func (p *principals) has(key string) bool {
	return (p.everyone || key != "" && slices.Contains(p.keys, key)) != p.not
}

// Names reports whether a statement allows something to this key by name.
func (p *Policy) Names(key string) bool {
	return p != nil && slices.ContainsFunc(p.statements, func(s statement) bool {
		return !s.deny && slices.Contains(s.principals.keys, key)
	})
}

// Keys returns the access keys that the policy names, sorted, each once.
func (p *Policy) Keys() (keys []string) {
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
	// BlockPublicAcls refuses access control lists that make something public.
	BlockPublicAcls bool `cbor:"1,keyasint,omitempty"`
	// IgnorePublicAcls changes nothing: no access control list allows anything here.
	IgnorePublicAcls bool `cbor:"2,keyasint,omitempty"`
	// BlockPublicPolicy refuses policies that make something public.
	BlockPublicPolicy bool `cbor:"3,keyasint,omitempty"`
	// RestrictPublicBuckets lets a public policy allow requests only to the keys that it names.
	RestrictPublicBuckets bool `cbor:"4,keyasint,omitempty"`
}

package acl

import (
	"maps"
	"slices"
	"strings"

	"granary/core/api/s3/internal/access"
	"granary/core/api/s3/internal/operation"
	"granary/core/api/s3/internal/request"
	"granary/core/api/s3/internal/s3err"
	"granary/core/api/s3/internal/s3xml"
	"granary/core/s3/policy"
	"granary/core/store/bucket"
	"granary/core/store/object"
)

// authenticatedUsersGroup is the ACL grantee that stands for all signed requests. S3 counts it as public too.
const authenticatedUsersGroup = "http://acs.amazonaws.com/groups/global/AuthenticatedUsers"

// authorizePublicRead authorizes the action that makes a bucket or object public. The policy sees the header
// "x-amz-acl: public-read" even if the ACL came as a document, which would otherwise evade its conditions.
func authorizePublicRead(r *request.Request, a *access.Authorization, action policy.Action) error {
	fields := maps.Clone(r.Headers)
	fields[object.HeaderACL] = []string{object.ACLPublicRead}
	return a.RequireWithHeaders(action, fields)
}

// authorizeReadWithoutACL checks that a grant or the policy lets the client read the request's object. Without
// this check, a key that may only write could read any object by making it public. The current ACL does not
// count, because a private object may replace a public one before the new ACL is stored.
func authorizeReadWithoutACL(r *request.Request, a *access.Authorization) error {
	b := a.Bucket
	b.Ownership = bucket.OwnerEnforced
	return a.Evaluate(&b, access.ActionForVersion("s3:GetObject", r.Version), r.Key, r.Headers,
		a.LazyTags(&b, r.Key, r.Version))
}

// defaultACLs are the values of x-amz-acl that ask for the ACL that every new object has. Many clients always send
// one, so they do not need s3:PutObjectAcl.
var defaultACLs = []string{"", "private", "bucket-owner-full-control"}

// ApplyToNewObject returns the headers of a new object with the ACL of the request. As in S3, a copy
// never keeps the ACL of its source.
func ApplyToNewObject(r *request.Request, a *access.Authorization, headers []object.Header) ([]object.Header, error) {
	isDefault := len(r.ACLGrants) == 0 && slices.Contains(defaultACLs, r.Headers.Get(object.HeaderACL))
	public, err := ParseHeaders(r, a)
	if err == nil && public {
		err = authorizePublicRead(r, a, "s3:PutObjectAcl")
	} else if err == nil && !isDefault {
		err = a.Require("s3:PutObjectAcl")
	}
	return object.WithPublicRead(headers, public), err
}

// parseACLDocument validates an ACL document, and reports whether the ACL to store is public-read. Entries for
// access keys cannot change anything, so they must already be in effect.
func parseACLDocument(r *request.Request, a *access.Authorization, b []byte) (public bool, err error) {
	var x struct {
		Owner struct{ ID, DisplayName string }
		Grant []struct {
			Grantee    struct{ ID, URI, EmailAddress, DisplayName, Type string }
			Permission string
		} `xml:"AccessControlList>Grant"`
	}

	if err := s3xml.UnmarshalConfig(b, "AccessControlPolicy", &x); err != nil {
		return false, s3err.Wrap("MalformedACLError", s3err.From(err, false).Message, err)
	}
	if id := strings.TrimSpace(x.Owner.ID); id != "" && id != string(a.Bucket.Owner) {
		return false, s3err.InvalidArgument("CanonicalUser/ID", s3err.Sanitize(id), "An ACL cannot change the owner.")
	}

	var wanted []request.ACLGrant
	for _, g := range x.Grant {
		grantee := strings.TrimSpace(g.Grantee.ID + g.Grantee.URI + g.Grantee.EmailAddress)
		wanted = append(wanted, request.ACLGrant{Grantee: grantee, Permission: strings.TrimSpace(g.Permission)})
	}
	return checkGrants(r, a, withoutKeyGrants(r, a, wanted)...)
}

// withoutKeyGrants returns the requested ACL entries that the bucket's grants do not already cover.
func withoutKeyGrants(r *request.Request, a *access.Authorization, wanted []request.ACLGrant) []request.ACLGrant {
	keys := keyGrants(r, a)
	if r.Op == operation.CreateBucket {
		keys = []request.ACLGrant{{Grantee: string(a.Caller.ID()), Permission: "FULL_CONTROL"}}
	}
	return slices.DeleteFunc(slices.Clone(wanted), func(g request.ACLGrant) bool {
		return slices.Contains(keys, g) || slices.Contains(keys, request.ACLGrant{
			Grantee:    g.Grantee,
			Permission: "FULL_CONTROL",
		})
	})
}

// parseCannedACL validates the x-amz-acl header, and reports whether the ACL to store is public-read. As in S3,
// a private ACL grants nothing and does not revoke access that the policy allows.
func parseCannedACL(r *request.Request, a *access.Authorization) (public bool, err error) {
	// The value must be exactly the one that the conditions of a policy see, so it is not trimmed.
	switch value := strings.Join(r.Headers[object.HeaderACL], ","); value {
	case "", "private", "bucket-owner-read", "bucket-owner-full-control":
		return false, nil
	case object.ACLPublicRead:
		return checkGrants(r, a, request.PublicReadGrant)
	case "public-read-write":
		if r.Key != "" { // the WRITE permission has no meaning for objects
			return checkGrants(r, a, request.PublicReadGrant)
		}
		return checkGrants(r, a, request.PublicReadGrant, request.ACLGrant{
			Grantee:    request.AllUsersGroup,
			Permission: "WRITE",
		})
	case "authenticated-read":
		return checkGrants(r, a, request.ACLGrant{Grantee: authenticatedUsersGroup, Permission: "READ"})
	case "aws-exec-read", "log-delivery-write":
		return false, errACLNotSupported(value)
	default:
		return false, s3err.InvalidArgument("x-amz-acl", s3err.Sanitize(value), "The value is not a canned ACL.")
	}
}

// checkGrants validates requested ACL entries that the bucket's grants do not cover, and reports whether the
// ACL to store is public-read. While ACLs are disabled, it accepts only entries that the policy already allows.
func checkGrants(r *request.Request, a *access.Authorization, wanted ...request.ACLGrant) (public bool, err error) {
	for _, g := range wanted {
		isPublic := g.Grantee == request.AllUsersGroup || g.Grantee == authenticatedUsersGroup
		switch block := a.Bucket.PublicAccessBlock; {
		case isPublic && block != nil && block.BlockPublicAcls:
			return false, s3err.New("AccessDenied",
				"The bucket's public access block (BlockPublicAcls) does not allow public ACLs.")
		case isPublic && slices.Contains(policyGrants(r, a), request.ACLGrant{
			Grantee:    request.AllUsersGroup,
			Permission: g.Permission,
		}):
		case g != request.PublicReadGrant:
			return false, errACLNotSupported(s3err.Sanitize(g.Permission) + " for " + s3err.Sanitize(g.Grantee))
		case a.Bucket.Ownership.EnablesACLs():
			public = true
		case r.Op == operation.CreateBucket:
			return false, s3err.New("InvalidBucketAclWithObjectOwnership", "ACLs are disabled by default: to create "+
				"a bucket with a public ACL, also send x-amz-object-ownership: ObjectWriter.")
		default:
			return false, s3err.New("AccessControlListNotSupported", "The bucket has ACLs disabled. Enable them with "+
				"PutBucketOwnershipControls or granary bucket acls "+r.BucketName+" --enable, or make a prefix "+
				"public with granary bucket public "+r.BucketName+" --prefix FOLDER/.")
		}
	}
	return public, nil
}

// errACLNotSupported returns the error for an ACL that is neither private nor public-read.
func errACLNotSupported(acl string) error {
	return s3err.New("AccessControlListNotSupported", "Only the ACLs private and public-read are supported, not "+
		acl+": use grants (granary bucket allow) or PutBucketPolicy.")
}

// ParseHeaders validates the ACL in the request's headers, and reports whether the ACL to store is public-read.
func ParseHeaders(r *request.Request, a *access.Authorization) (public bool, err error) {
	if len(r.ACLGrants) > 0 {
		return checkGrants(r, a, withoutKeyGrants(r, a, r.ACLGrants)...)
	}
	return parseCannedACL(r, a)
}

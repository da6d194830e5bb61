package acl

import (
	"granary/core/api/s3/internal/access"
	"granary/core/api/s3/internal/request"
	"granary/core/api/s3/internal/response"
	"granary/core/api/s3/internal/s3err"
	"granary/core/api/s3/internal/s3xml"
	"granary/core/s3/policy"
	"granary/core/store/identity"
	"granary/core/store/object"
)

// bodyMax limits the size of an ACL document, in bytes.
const bodyMax = 16 << 10

// keyGrants derives the ACL entries of access keys for the request's bucket or object from the bucket's grants.
func keyGrants(r *request.Request, a *access.Authorization) (list []request.ACLGrant) {
	for _, g := range a.Bucket.Grants {
		if g.Read && g.Write && g.Owner {
			list = append(list, request.ACLGrant{Grantee: string(g.Key), Permission: "FULL_CONTROL"})
			continue
		}
		if g.Read {
			list = append(list, request.ACLGrant{Grantee: string(g.Key), Permission: "READ"})
		}
		if g.Write && r.Key == "" {
			list = append(list, request.ACLGrant{Grantee: string(g.Key), Permission: "WRITE"})
		}
		if g.Owner {
			list = append(list, request.ACLGrant{Grantee: string(g.Key), Permission: "READ_ACP"},
				request.ACLGrant{Grantee: string(g.Key), Permission: "WRITE_ACP"})
		}
	}
	return list
}

// policyGrants derives the ACL entries of request.AllUsersGroup for the request's bucket or object from the bucket's
// policy. They are reported only while ACLs are disabled. Otherwise a client that copies an ACL would turn them
// into a stored ACL, which outlives the policy.
func policyGrants(r *request.Request, a *access.Authorization) (list []request.ACLGrant) {
	if a.Bucket.Ownership.EnablesACLs() {
		return nil
	}
	if isPublicRead(r, a) {
		list = append(list, request.PublicReadGrant)
	}
	if r.Key == "" && isPublic(r, a, "s3:PutObject", placeholderKey) {
		list = append(list, request.ACLGrant{Grantee: request.AllUsersGroup, Permission: "WRITE"})
	}
	return list
}

// placeholderKey is a placeholder object key for testing whether a policy allows an action on arbitrary objects.
const placeholderKey object.Key = "any"

// isPublic reports whether the bucket allows anonymous requests to perform the action on the key.
func isPublic(r *request.Request, a *access.Authorization, action policy.Action, key object.Key) bool {
	var anonymous *identity.Caller
	return a.Bucket.Decide(anonymous, policy.Request{
		Action: action,
		Object: string(key),
		Time:   r.Env.Wall(),
	}).Allowed
}

// isPublicRead reports whether anonymous requests may read the request's object or, if there is none, list
// the bucket.
func isPublicRead(r *request.Request, a *access.Authorization) bool {
	if r.Key != "" {
		return isPublic(r, a, "s3:GetObject", r.Key)
	}
	return isPublic(r, a, "s3:ListBucket", "")
}

// readStoredACL reports whether the stored ACL of the request's bucket or object is public-read, regardless of
// whether it is in effect.
func readStoredACL(r *request.Request, a *access.Authorization) (public bool, err error) {
	if r.Key == "" {
		return a.Bucket.PublicRead, nil
	}
	info, err := a.Objects.Head(r.Context, a.Bucket.ID, r.Key, r.Version)
	return object.IsPublicRead(info.Headers), err
}

// getACL handles GetBucketAcl and GetObjectAcl. As in S3, it reports only the entries that are in effect.
func getACL(w *response.Writer, r *request.Request, a *access.Authorization) error {
	public, err := readStoredACL(r, a)
	if err != nil {
		return err
	}
	list := append(keyGrants(r, a), policyGrants(r, a)...)
	if public && a.Bucket.HonorsPublicACLs() {
		list = append(list, request.PublicReadGrant)
	}

	return w.SendXMLResult("AccessControlPolicy", func(d *s3xml.Writer) {
		d.WriteOwner("Owner", string(a.Bucket.Owner))
		d.Open("AccessControlList")
		for _, g := range list {
			d.Open("Grant")
			writeGrantee(d, g.Grantee)
			d.WriteText("Permission", g.Permission)
			d.Close("Grant")
		}
		d.Close("AccessControlList")
	})
}

// writeGrantee appends a Grantee element with its xsi:type attribute.
func writeGrantee(d *s3xml.Writer, grantee string) {
	typ, name := "CanonicalUser", "ID"
	if grantee == request.AllUsersGroup {
		typ, name = "Group", "URI"
	}
	d.Buf = append(d.Buf, `<Grantee xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance" xsi:type="`+typ+`">`...)
	d.WriteText(name, grantee)
	d.Close("Grantee")
}

// putACL handles PutBucketAcl and PutObjectAcl, which take an ACL either in headers or as a document.
func (h *Handlers) putACL(_ *response.Writer, r *request.Request, a *access.Authorization) error {
	b, err := a.ReadDocument(bodyMax, request.DigestsChecked)
	if err != nil {
		return err
	}

	var public bool
	switch inHeaders := r.Headers.Get(object.HeaderACL) != "" || len(r.ACLGrants) > 0; {
	case inHeaders && len(b) > 0:
		return s3err.New("UnexpectedContent", "A request with an ACL in its headers must not have a body.")
	case inHeaders:
		public, err = ParseHeaders(r, a)
	case len(b) > 0:
		public, err = parseACLDocument(r, a, b)
	default:
		return s3err.New("MissingSecurityHeader", "The request needs either x-amz-acl or a body.").
			AddDetail("MissingHeaderName", "x-amz-acl")
	}

	if err == nil && public {
		err = authorizePublicRead(r, a, access.ActionForVersion(r.Op.Action, r.Version))
	}
	if err == nil && public && r.Key != "" {
		err = authorizeReadWithoutACL(r, a)
	}
	if err == nil {
		err = h.storeACL(r, a, public)
	}
	return err
}

// storeACL sets the ACL of the request's bucket or object. It does so even while ACLs are disabled, so that an
// object that was made private stays private when they are enabled again.
func (h *Handlers) storeACL(r *request.Request, a *access.Authorization, public bool) error {
	if r.Key == "" { // this node's copy of the bucket may be too old to skip the write
		return h.Buckets.SetPublicRead(r.Context, a.Bucket, public)
	}
	stored, err := readStoredACL(r, a)
	if err != nil {
		return err
	}
	if stored == public {
		return nil
	}
	return a.Objects.SetPublicRead(r.Context, &a.Bucket, r.Key, r.Version, public)
}

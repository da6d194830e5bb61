package s3

import (
	"maps"
	"net/http"
	"slices"
	"strings"

	"granary/core/s3/policy"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/core/store/object"
)

// allUsersGroup is the ACL grantee that stands for anonymous requests.
const allUsersGroup = "http://acs.amazonaws.com/groups/global/AllUsers"

// authenticatedUsersGroup is the ACL grantee that stands for all signed requests. S3 counts it as public too.
const authenticatedUsersGroup = "http://acs.amazonaws.com/groups/global/AuthenticatedUsers"

// aclGrant is an ACL entry: one permission of an access key or of a group.
type aclGrant struct{ grantee, permission string }

// publicReadGrant is the entry that distinguishes the canned ACL public-read from private.
var publicReadGrant = aclGrant{allUsersGroup, "READ"}

// keyGrants derives the ACL entries of access keys for the request's bucket or object from the bucket's grants.
func (c *request) keyGrants() (list []aclGrant) {
	for _, g := range c.bucket.Grants {
		if g.Read && g.Write && g.Owner {
			list = append(list, aclGrant{string(g.Key), "FULL_CONTROL"})
			continue
		}
		if g.Read {
			list = append(list, aclGrant{string(g.Key), "READ"})
		}
		if g.Write && c.key == "" {
			list = append(list, aclGrant{string(g.Key), "WRITE"})
		}
		if g.Owner {
			list = append(list, aclGrant{string(g.Key), "READ_ACP"}, aclGrant{string(g.Key), "WRITE_ACP"})
		}
	}
	return list
}

// policyGrants derives the ACL entries of allUsersGroup for the request's bucket or object from the bucket's
// policy. They are reported only while ACLs are disabled. Otherwise a client that copies an ACL would turn them
// into a stored ACL, which outlives the policy.
func (c *request) policyGrants() (list []aclGrant) {
	if c.bucket.Ownership.EnablesACLs() {
		return nil
	}
	if c.isPublicRead() {
		list = append(list, publicReadGrant)
	}
	if c.key == "" && c.isPublic("s3:PutObject", placeholderKey) {
		list = append(list, aclGrant{allUsersGroup, "WRITE"})
	}
	return list
}

// placeholderKey is a placeholder object key for testing whether a policy allows an action on arbitrary objects.
const placeholderKey object.Key = "any"

// isPublic reports whether the bucket allows anonymous requests to perform the action on the key.
func (c *request) isPublic(action policy.Action, key object.Key) bool {
	var anonymous *identity.Caller
	return c.bucket.Decide(anonymous, policy.Request{Action: action, Object: string(key),
		Time: c.h.env.Wall()}).Allowed
}

// isPublicRead reports whether anonymous requests may read the request's object or, if there is none, list
// the bucket.
func (c *request) isPublicRead() bool {
	if c.key != "" {
		return c.isPublic("s3:GetObject", c.key)
	}
	return c.isPublic("s3:ListBucket", "")
}

// readStoredACL reports whether the stored ACL of the request's bucket or object is public-read, regardless of
// whether it is in effect.
func (c *request) readStoredACL() (public bool, err error) {
	if c.key == "" {
		return c.bucket.PublicRead, nil
	}
	info, err := c.objects.Head(c.ctx, c.bucket.ID, c.key, c.version)
	return object.IsPublicRead(info.Headers), err
}

// getACL handles GetBucketAcl and GetObjectAcl. As in S3, it reports only the entries that are in effect.
func (c *request) getACL() error {
	public, err := c.readStoredACL()
	if err != nil {
		return err
	}
	list := append(c.keyGrants(), c.policyGrants()...)
	if public && c.bucket.HonorsPublicACLs() {
		list = append(list, publicReadGrant)
	}
	return c.sendXMLResult(func(d *xmlWriter) {
		d.openRoot("AccessControlPolicy")
		d.writeOwner("Owner", string(c.bucket.Owner))
		d.open("AccessControlList")
		for _, g := range list {
			d.open("Grant")
			d.writeGrantee(g.grantee)
			d.writeText("Permission", g.permission)
			d.close("Grant")
		}
		d.close("AccessControlList")
		d.close("AccessControlPolicy")
	})
}

// writeGrantee appends a Grantee element with its xsi:type attribute.
func (d *xmlWriter) writeGrantee(grantee string) {
	typ, name := "CanonicalUser", "ID"
	if grantee == allUsersGroup {
		typ, name = "Group", "URI"
	}
	d.b = append(d.b, `<Grantee xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance" xsi:type="`+typ+`">`...)
	d.writeText(name, grantee)
	d.close("Grantee")
}

// putACL handles PutBucketAcl and PutObjectAcl, which take an ACL either in headers or as a document.
func (c *request) putACL() error {
	b, err := c.readBufferedBody(aclBodyMax, digestsChecked)
	if err != nil {
		return err
	}
	var public bool
	switch inHeaders := c.headers.Get(object.HeaderACL) != "" || len(c.headerGrants) > 0; {
	case inHeaders && len(b) > 0:
		return newError("UnexpectedContent", "A request with an ACL in its headers must not have a body.")
	case inHeaders:
		public, err = c.parseACLHeaders()
	case len(b) > 0:
		public, err = c.parseACLDocument(b)
	default:
		return newError("MissingSecurityHeader", "The request needs either x-amz-acl or a body.").
			addDetail("MissingHeaderName", "x-amz-acl")
	}
	if err == nil && public {
		err = c.authorizePublicRead(actionForVersion(c.op.action, c.version))
	}
	if err == nil && public && c.key != "" {
		err = c.authorizeReadWithoutACL()
	}
	if err == nil {
		err = c.storeACL(public)
	}
	if err != nil {
		return err
	}
	return c.sendEmpty(http.StatusOK)
}

// storeACL sets the ACL of the request's bucket or object. It does so even while ACLs are disabled, so that an
// object that was made private stays private when they are enabled again.
func (c *request) storeACL(public bool) error {
	if c.key == "" { // this node's copy of the bucket may be too old to skip the write
		return c.h.buckets.SetPublicRead(c.ctx, c.bucket, public)
	}
	if stored, err := c.readStoredACL(); err != nil || stored == public {
		return err
	}
	return c.objects.SetPublicRead(c.ctx, &c.bucket, c.key, c.version, public)
}

// authorizePublicRead authorizes the action that makes a bucket or object public. The policy sees the header
// "x-amz-acl: public-read" even if the ACL came as a document, which would otherwise evade its conditions.
func (c *request) authorizePublicRead(action policy.Action) error {
	fields := maps.Clone(c.headers)
	fields[object.HeaderACL] = []string{object.ACLPublicRead}
	return c.authorizeExtraActionWithHeaders(action, fields)
}

// authorizeReadWithoutACL checks that a grant or the policy lets the client read the request's object. Without
// this check, a key that may only write could read any object by making it public. The current ACL does not
// count, because a private object may replace a public one before the new ACL is stored.
func (c *request) authorizeReadWithoutACL() error {
	b := c.bucket
	b.Ownership = bucket.OwnerEnforced
	return c.evaluatePolicy(&b, actionForVersion("s3:GetObject", c.version), c.key, c.headers,
		c.lazyTagsOf(&b, c.key, c.version))
}

// defaultACLs are the values of x-amz-acl that ask for the ACL that every new object has. Many clients always send
// one, so they do not need s3:PutObjectAcl.
var defaultACLs = []string{"", "private", "bucket-owner-full-control"}

// withRequestedACL returns the headers of a new object with the ACL of the request. As in S3, a copy
// never keeps the ACL of its source.
func (c *request) withRequestedACL(headers []object.Header) ([]object.Header, error) {
	isDefault := len(c.headerGrants) == 0 && slices.Contains(defaultACLs, c.headers.Get(object.HeaderACL))
	public, err := c.parseACLHeaders()
	if err == nil && public {
		err = c.authorizePublicRead("s3:PutObjectAcl")
	} else if err == nil && !isDefault {
		err = c.authorizeExtraAction("s3:PutObjectAcl")
	}
	return object.WithPublicRead(headers, public), err
}

// parseACLDocument validates an ACL document, and reports whether the ACL to store is public-read. Entries for
// access keys cannot change anything, so they must already be in effect.
func (c *request) parseACLDocument(b []byte) (public bool, err error) {
	var x struct {
		Owner struct{ ID, DisplayName string }
		Grant []struct {
			Grantee    struct{ ID, URI, EmailAddress, DisplayName, Type string }
			Permission string
		} `xml:"AccessControlList>Grant"`
	}
	if err := unmarshalConfig(b, "AccessControlPolicy", &x); err != nil {
		return false, wrapError("MalformedACLError", toAPIError(err, false).message, err)
	}
	if id := strings.TrimSpace(x.Owner.ID); id != "" && id != string(c.bucket.Owner) {
		return false, invalidArgument("CanonicalUser/ID", sanitizeForMessage(id), "An ACL cannot change the owner.")
	}
	var wanted []aclGrant
	for _, g := range x.Grant {
		grantee := strings.TrimSpace(g.Grantee.ID + g.Grantee.URI + g.Grantee.EmailAddress)
		wanted = append(wanted, aclGrant{grantee, strings.TrimSpace(g.Permission)})
	}
	return c.checkGrants(c.withoutKeyGrants(wanted)...)
}

// withoutKeyGrants returns the requested ACL entries that the bucket's grants do not already cover.
func (c *request) withoutKeyGrants(wanted []aclGrant) []aclGrant {
	keys := c.keyGrants()
	if c.opID == opCreateBucket {
		keys = []aclGrant{{string(c.caller.ID()), "FULL_CONTROL"}}
	}
	return slices.DeleteFunc(slices.Clone(wanted), func(g aclGrant) bool {
		return slices.Contains(keys, g) || slices.Contains(keys, aclGrant{g.grantee, "FULL_CONTROL"})
	})
}

// parseCannedACL validates the x-amz-acl header, and reports whether the ACL to store is public-read. As in S3,
// a private ACL grants nothing and does not revoke access that the policy allows.
func (c *request) parseCannedACL() (public bool, err error) {
	// The value must be exactly the one that the conditions of a policy see, so it is not trimmed.
	switch value := strings.Join(c.headers[object.HeaderACL], ","); value {
	case "", "private", "bucket-owner-read", "bucket-owner-full-control":
		return false, nil
	case object.ACLPublicRead:
		return c.checkGrants(publicReadGrant)
	case "public-read-write":
		if c.key != "" { // the WRITE permission has no meaning for objects
			return c.checkGrants(publicReadGrant)
		}
		return c.checkGrants(publicReadGrant, aclGrant{allUsersGroup, "WRITE"})
	case "authenticated-read":
		return c.checkGrants(aclGrant{authenticatedUsersGroup, "READ"})
	case "aws-exec-read", "log-delivery-write":
		return false, errACLNotSupported(value)
	default:
		return false, invalidArgument("x-amz-acl", sanitizeForMessage(value), "The value is not a canned ACL.")
	}
}

// checkGrants validates requested ACL entries that the bucket's grants do not cover, and reports whether the
// ACL to store is public-read. While ACLs are disabled, it accepts only entries that the policy already allows.
func (c *request) checkGrants(wanted ...aclGrant) (public bool, err error) {
	for _, g := range wanted {
		isPublic := g.grantee == allUsersGroup || g.grantee == authenticatedUsersGroup
		switch block := c.bucket.PublicAccessBlock; {
		case isPublic && block != nil && block.BlockPublicAcls:
			return false, newError("AccessDenied",
				"The bucket's public access block (BlockPublicAcls) does not allow public ACLs.")
		case isPublic && slices.Contains(c.policyGrants(), aclGrant{allUsersGroup, g.permission}):
		case g != publicReadGrant:
			return false, errACLNotSupported(sanitizeForMessage(g.permission) + " for " + sanitizeForMessage(g.grantee))
		case c.bucket.Ownership.EnablesACLs():
			public = true
		case c.opID == opCreateBucket:
			return false, newError("InvalidBucketAclWithObjectOwnership", "ACLs are disabled by default: to create "+
				"a bucket with a public ACL, also send x-amz-object-ownership: ObjectWriter.")
		default:
			return false, newError("AccessControlListNotSupported", "The bucket has ACLs disabled. Enable them with "+
				"PutBucketOwnershipControls or granary bucket acls "+c.bucketName+" --enable, or make a prefix "+
				"public with granary bucket public "+c.bucketName+" --prefix FOLDER/.")
		}
	}
	return public, nil
}

// errACLNotSupported returns the error for an ACL that is neither private nor public-read.
func errACLNotSupported(acl string) error {
	return newError("AccessControlListNotSupported", "Only the ACLs private and public-read are supported, not "+
		acl+": use grants (granary bucket allow) or PutBucketPolicy.")
}

package s3

import (
	"net/http"
	"slices"
	"strings"

	"granary/core/s3/policy"
	"granary/core/store/object"
)

// allUsersGroup is the ACL grantee that stands for anonymous requests.
const allUsersGroup = "http://acs.amazonaws.com/groups/global/AllUsers"

// aclGrant is an ACL entry: one permission of an access key or of allUsersGroup.
type aclGrant struct{ grantee, permission string }

// effectiveACL derives the ACL of the request's bucket or object. Entries for access keys come from the
// bucket's grants, and entries for allUsersGroup from its policy.
func (c *request) effectiveACL() (list []aclGrant) {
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
	if c.isPublicRead() {
		list = append(list, aclGrant{allUsersGroup, "READ"})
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
	return c.bucket.Authorize(policy.Request{Action: action, Object: string(key), Time: c.h.env.Wall()}).Allowed
}

// isPublicRead reports whether anonymous requests may read the request's object or, if there is none, list
// the bucket.
func (c *request) isPublicRead() bool {
	if c.key != "" {
		return c.isPublic("s3:GetObject", c.key)
	}
	return c.isPublic("s3:ListBucket", "")
}

// getACL handles GetBucketAcl and GetObjectAcl.
func (c *request) getACL() error {
	if c.key != "" {
		if _, err := c.h.objects.Head(c.ctx, c.bucket.ID, c.key, c.version); err != nil {
			return err
		}
	}
	return c.sendXMLResult(func(d *xmlWriter) {
		d.openRoot("AccessControlPolicy")
		d.writeOwner("Owner", string(c.bucket.Owner))
		d.open("AccessControlList")
		for _, g := range c.effectiveACL() {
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

// putACL handles PutBucketAcl and PutObjectAcl. It changes nothing, and accepts only grants that are already
// in effect. checkCannedACL has already validated the x-amz-acl header.
func (c *request) putACL() error {
	b, err := c.readBufferedBody(createBucketBodyMax, digestsChecked)
	if err != nil {
		return err
	}
	if c.key != "" {
		if _, err := c.h.objects.Head(c.ctx, c.bucket.ID, c.key, c.version); err != nil {
			return err
		}
	}
	if len(b) > 0 {
		if err := c.checkACLDocument(b); err != nil {
			return err
		}
	}
	return c.sendEmpty(http.StatusOK)
}

// checkACLDocument rejects an ACL document that contains grants that are not already in effect.
func (c *request) checkACLDocument(b []byte) error {
	var x struct {
		Grant []struct {
			ID         string `xml:"Grantee>ID"`
			URI        string `xml:"Grantee>URI"`
			Permission string
		} `xml:"AccessControlList>Grant"`
	}
	if err := unmarshalXML(b, "AccessControlPolicy", &x); err != nil {
		return err
	}
	effective := c.effectiveACL()
	for _, g := range x.Grant {
		grantee := strings.TrimSpace(g.ID + g.URI)
		want := aclGrant{grantee, strings.TrimSpace(g.Permission)}
		if !slices.Contains(effective, want) && !slices.Contains(effective, aclGrant{grantee, "FULL_CONTROL"}) {
			return c.errACLNotSupported(sanitizeForMessage(want.permission)+" for "+sanitizeForMessage(grantee),
				grantee == allUsersGroup)
		}
	}
	return nil
}

// checkCannedACL validates the canned ACL in the x-amz-acl header. As in S3, a private ACL grants nothing and does
// not revoke access that the policy allows.
func (c *request) checkCannedACL() error {
	value := strings.TrimSpace(c.headers.Get("X-Amz-Acl"))
	if !headerIndex.isUsed("X-Amz-Acl", c.opID) {
		return nil
	}
	switch value {
	case "", "private", "bucket-owner-read", "bucket-owner-full-control":
		return nil
	case "public-read", "authenticated-read":
		if c.isPublicRead() {
			return nil
		}
	case "public-read-write":
		if c.isPublicRead() && (c.key != "" || c.isPublic("s3:PutObject", placeholderKey)) {
			return nil
		}
	default:
		return c.errACLNotSupported(sanitizeForMessage(value), false)
	}
	return c.errACLNotSupported(value, true)
}

// errACLNotSupported returns the error for a rejected ACL, with advice on how to achieve the same effect.
func (c *request) errACLNotSupported(acl string, public bool) error {
	if public && c.bucket.PublicAccessBlock != nil && c.bucket.PublicAccessBlock.BlockPublicAcls {
		return newError("AccessDenied",
			"The bucket's public access block (BlockPublicAcls) does not allow "+acl+".")
	}
	remedy := "use grants (granary bucket allow) or PutBucketPolicy"
	if public {
		remedy = "make the bucket or a prefix public first: granary bucket public " + c.bucketName +
			" --prefix FOLDER/, or PutBucketPolicy"
	}
	return newError("AccessControlListNotSupported", "ACLs cannot change permissions, and "+acl+
		" is not already in effect: "+remedy+".")
}

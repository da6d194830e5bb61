package s3

import (
	"net/http"
	"slices"
	"strings"

	"granary/core/s3/policy"
	"granary/core/store/object"
)

// everybody is the group of requests without a signature, in access control lists.
const everybody = "http://acs.amazonaws.com/groups/global/AllUsers"

// aclGrant is an entry of an access control list: the permissions of a key, or of everybody.
type aclGrant struct{ grantee, permission string }

// acl returns the access control list of the request's bucket or object: keys by their grants, and everybody
// by the policy.
func (c *call) acl() (list []aclGrant) {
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
	if c.publicRead() {
		list = append(list, aclGrant{everybody, "READ"})
	}
	if c.key == "" && c.public("s3:PutObject", anyKey) {
		list = append(list, aclGrant{everybody, "WRITE"})
	}
	return list
}

// anyKey stands for any object.
const anyKey object.Key = "any"

// public reports whether everybody has any access to the bucket.
func (c *call) public(action policy.Action, key object.Key) bool {
	return c.bucket.Decide(policy.Request{Action: action, Object: string(key), Time: c.h.env.Wall()}).Allowed
}

// publicRead reports whether everybody may read the object that the request is about, or list the bucket.
func (c *call) publicRead() bool {
	if c.key != "" {
		return c.public("s3:GetObject", c.key)
	}
	return c.public("s3:ListBucket", "")
}

// getACL answers GetBucketAcl and GetObjectAcl.
func (c *call) getACL() error {
	if c.key != "" {
		if _, err := c.h.objects.Head(c.ctx, c.bucket.ID, c.key, c.version); err != nil {
			return err
		}
	}
	return c.document(func(d *doc) {
		d.begin("AccessControlPolicy")
		d.owner("Owner", string(c.bucket.Owner))
		d.open("AccessControlList")
		for _, g := range c.acl() {
			d.open("Grant")
			d.grantee(g.grantee)
			d.text("Permission", g.permission)
			d.close("Grant")
		}
		d.close("AccessControlList")
		d.close("AccessControlPolicy")
	})
}

// grantee adds a Grantee, whose type is an attribute.
func (d *doc) grantee(who string) {
	typ, name := "CanonicalUser", "ID"
	if who == everybody {
		typ, name = "Group", "URI"
	}
	d.b = append(d.b, `<Grantee xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance" xsi:type="`+typ+`">`...)
	d.text(name, who)
	d.close("Grantee")
}

// putACL answers PutBucketAcl and PutObjectAcl: it accepts only what holds already. A list by the header
// x-amz-acl was checked before.
func (c *call) putACL() error {
	b, err := c.readDocument(createMax, digestsChecked)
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
	return c.empty(http.StatusOK)
}

// checkACLDocument refuses a list with grants that do not hold.
func (c *call) checkACLDocument(b []byte) error {
	var x struct {
		Grant []struct {
			ID         string `xml:"Grantee>ID"`
			URI        string `xml:"Grantee>URI"`
			Permission string
		} `xml:"AccessControlList>Grant"`
	}
	if err := unmarshal(b, "AccessControlPolicy", &x); err != nil {
		return err
	}
	now := c.acl()
	for _, g := range x.Grant {
		who := strings.TrimSpace(g.ID + g.URI)
		want := aclGrant{who, strings.TrimSpace(g.Permission)}
		if !slices.Contains(now, want) && !slices.Contains(now, aclGrant{who, "FULL_CONTROL"}) {
			return c.refuseACL(printable(want.permission)+" for "+printable(who), who == everybody)
		}
	}
	return nil
}

// checkACL checks the header x-amz-acl. A private list grants nothing, and removes nothing that the policy
// allows, as at S3.
func (c *call) checkACL() error {
	value := strings.TrimSpace(c.fields.Get("X-Amz-Acl"))
	if !headerIndex.uses("X-Amz-Acl", c.opID) {
		return nil
	}
	switch value {
	case "", "private", "bucket-owner-read", "bucket-owner-full-control":
		return nil
	case "public-read", "authenticated-read":
		if c.publicRead() {
			return nil
		}
	case "public-read-write":
		if c.publicRead() && (c.key != "" || c.public("s3:PutObject", anyKey)) {
			return nil
		}
	default:
		return c.refuseACL(printable(value), false)
	}
	return c.refuseACL(value, true)
}

// refuseACL refuses an access control list, and names the request that has its effect.
func (c *call) refuseACL(what string, public bool) error {
	if public && c.bucket.Block != nil && c.bucket.Block.BlockPublicAcls {
		return refuse("AccessDenied",
			"The public access block of the bucket (BlockPublicAcls) refuses "+what+".")
	}
	remedy := "use grants (granary bucket allow) or PutBucketPolicy"
	if public {
		remedy = "make the bucket or a folder of it public first: granary bucket public " + c.bucketName +
			" --prefix FOLDER/, or PutBucketPolicy"
	}
	return refuse("AccessControlListNotSupported", "Access control lists change nothing here, and "+what+
		" is not so: "+remedy+".")
}

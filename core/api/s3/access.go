package s3

import (
	"errors"
	"maps"
	"net/http"
	"net/netip"

	"granary/core/api/signer"
	"granary/core/s3/auth"
	"granary/core/s3/cors"
	"granary/core/s3/policy"
	"granary/core/s3/website"
	"granary/core/store/bucket"
	"granary/core/store/object"
	"granary/core/store/table"
)

// signed returns the request as the signature covers it.
func (c *call) signed() auth.Request {
	return auth.Request{
		Method: c.http.Method, Path: c.path, Query: c.query, Host: c.http.Host, Header: c.http.Header,
		ContentLength: c.http.ContentLength, TransferEncoding: c.http.TransferEncoding,
		HostBucket: c.hostBucket(),
	}
}

// authenticate verifies the signature and finds the signer.
func (c *call) authenticate() error {
	v, err := c.verify()
	if err != nil {
		if a, f := (*auth.Error)(nil), (*failure)(nil); errors.As(err, &a) || errors.As(err, &f) {
			return err
		}
		f := classify(err, false) // the store failed; an unverified client is not told why
		f.message = ""
		return f
	}
	c.verified = v
	return nil
}

// identify gives the client its name wherever clients share something, and counts the request.
func (c *call) identify() (err error) {
	c.ctx, err = c.h.rates.Identify(c.ctx, c.verified.Credential())
	return err
}

// verify verifies the signature, of the request or of the form in its body.
func (c *call) verify() (auth.Verified, error) {
	if c.opID == opPostObject {
		return c.verifyForm()
	}
	r := c.signed()
	return c.h.verifier.Verify(&r, c.h.env.Wall(), signer.Lookup(c.ctx, c.h.buckets, &c.signer))
}

// anonymous reports whether the request has no signature.
func (c *call) anonymous() bool { return c.verified.Mechanism == auth.Anonymous }

// errUnsigned refuses a request without a signature. It does not reveal whether the bucket exists.
func errUnsigned() error {
	return refuse("AccessDenied",
		"This is not public: sign the request, or have the owner allow it to everybody.")
}

// enterBucket finds the bucket and checks access to it.
func (c *call) enterBucket() error {
	if c.op.action.Permissions() == 0 {
		return c.enterNone()
	}
	b, err := c.findBucket()
	if err != nil {
		return err
	}
	if c.opID == opCopyObject && !c.replacesTags() { // the copy has the source's, so no policy counts these
		c.fields = maps.Clone(c.fields)
		delete(c.fields, object.HeaderTagging)
	}
	c.judged = c.tags(&b, c.key, versionIn(&b, c.params.get("versionId")))
	if err := c.mayEnter(&b, c.judged); err != nil {
		return err
	}
	if err := c.expectOwner(b, "X-Amz-Expected-Bucket-Owner"); err != nil {
		return err
	}
	c.bucket = b
	if !cors.CrossOrigin(c.http.Header) { // else it is done
		b.CORS.Answer(c.w.Header(), c.http.Header, c.http.Method)
	}
	if err := c.checkACL(); err != nil {
		return err
	}
	if err := c.checkReadThroughOff(); err != nil {
		return err
	}
	if err := c.takeVersion(); err != nil {
		return err
	}
	return c.setConsistency()
}

// mayEnter checks access to the bucket of the request.
func (c *call) mayEnter(b *bucket.Bucket, tags *judgedTags) (err error) {
	// The keys of a DeleteObjects, the tags of a PutObjectTagging and the date of a PutObjectRetention are in
	// the body. Only a policy can distinguish them.
	inBody := c.opID == opDeleteObjects || c.opID == opPutObjectTagging ||
		c.opID == opPutObjectRetention && b.ObjectLock != nil && !c.anonymous()
	if !inBody || b.Policy == nil {
		action := actionOn(c.op.action, versionIn(b, c.params.get("versionId")))
		err = c.judge(b, action, c.key, c.fields, tags)
	}
	if err != nil && c.opID == opHeadBucket { // it reveals no more than the location does
		err = c.allow(b, "s3:GetBucketLocation", "")
	}
	return err
}

// enterNone checks a request that needs no existing bucket.
func (c *call) enterNone() error {
	switch {
	case c.anonymous():
		return errUnsigned()
	case c.op.action == policy.CreateBucket && !c.signer.CreateBuckets:
		return refuse("AccessDenied", "This key may not create buckets.")
	}
	c.bucket.Name = c.bucketName
	return c.checkACL()
}

// findBucket finds the bucket of the request. Without a signature it uses only this node's rows, so that
// refusing needs no round trip.
func (c *call) findBucket() (bucket.Bucket, error) {
	if !c.anonymous() {
		return c.h.buckets.ByName(c.ctx, c.bucketName)
	}
	if c.opID == opDeleteObjects || c.opID == opPutObjectTagging { // a body that may be refused as a whole
		return bucket.Bucket{}, errUnsigned()
	}
	if website.IsValidationKey(string(c.key)) && c.hostBucket() != "" {
		return bucket.Bucket{}, errUnsigned()
	}
	b, err := c.h.buckets.Local(c.ctx, c.bucketName)
	if errors.Is(err, bucket.ErrNoSuchBucket) {
		err = errUnsigned()
	}
	return b, err
}

// headerConsistency is the header with the consistency of one request. Its default is the bucket's.
const headerConsistency = "X-Granary-Consistency"

// setConsistency sets the consistency of the request. Writes never depend on an eventual read.
func (c *call) setConsistency() error {
	level := c.bucket.Consistency
	if values := c.fields[headerConsistency]; len(values) > 0 {
		var err error
		if level, err = table.ParseConsistency(values[0]); err != nil {
			return invalidArgument(headerConsistency, printable(values[0]), sentence(err.Error()))
		}
	}
	if level == table.Eventual && c.op.writes {
		level = table.ReadAfterWrite
	}
	c.ctx = table.WithConsistency(c.ctx, level)
	return nil
}

// allow checks access to a bucket, or to an object if key is not empty.
func (c *call) allow(b *bucket.Bucket, action policy.Action, key object.Key) error {
	return c.judge(b, action, key, c.fields, c.tags(b, key, ""))
}

// need is an action that a request needs beside that of its operation, such as that for tags in a header.
type need struct {
	action policy.Action
	fields http.Header
	tags   *judgedTags
	next   *need
}

// require checks a further action on the request's object, now and while the request runs.
func (c *call) require(action policy.Action) error { return c.requireWith(action, c.fields) }

// requireWith is require for a request with other headers.
func (c *call) requireWith(action policy.Action, fields http.Header) error {
	tags := c.tags(&c.bucket, c.key, "")
	if err := c.judge(&c.bucket, action, c.key, fields, tags); err != nil {
		return err
	}
	c.needs.Store(&need{action, fields, tags, c.needs.Load()})
	return nil
}

// stillAllowed reports whether a bucket's present grants and policy allow the running request. Another task
// calls it.
func (c *call) stillAllowed(b *bucket.Bucket) bool {
	for n := c.needs.Load(); n != nil; n = n.next {
		if c.judge(b, n.action, c.key, n.fields, n.tags.known()) != nil {
			return false
		}
	}
	return c.mayEnter(b, c.judged.known()) == nil
}

// renewRights takes the present grants and policy of the bucket, or without one the rights of the key. What a
// body asks for is judged by them, since the client chooses when its body ends.
func (c *call) renewRights() error {
	if c.bucket.ID == (bucket.BucketID{}) {
		k, _, err := c.h.buckets.Secrets(c.ctx, c.signer.ID)
		gone := errors.Is(err, bucket.ErrNoSuchKey) || errors.Is(err, bucket.ErrKeyEnded)
		if gone || err == nil && !k.CreateBuckets {
			return refuse("AccessDenied", "This key may not create buckets any more.")
		}
		return err
	}
	b, err := c.findBucket()
	if err == nil && b.ID == c.bucket.ID {
		c.bucket.Grants, c.bucket.Policy, c.bucket.Block = b.Grants, b.Policy, b.Block
	}
	return err
}

// allowVersion is allow for a version of an object in the request's bucket; empty: the object as it is.
func (c *call) allowVersion(action policy.Action, key object.Key, version string) error {
	return c.judge(&c.bucket, actionOn(action, version), key, c.fields, c.tags(&c.bucket, key, version))
}

// judge is allow for a request with these headers, on an object with these tags.
func (c *call) judge(b *bucket.Bucket, action policy.Action, key object.Key, fields http.Header,
	tags *judgedTags) error {
	d := b.Decide(policy.Request{Key: string(c.signer.ID), Action: action, Object: string(key),
		Peer: peer(c.http), TLS: c.http.TLS != nil, Time: c.h.env.Wall(), Header: fields,
		Param: c.params.lookup, Tags: tags.get})
	switch {
	case tags.err != nil:
		return tags.err
	case d.Allowed:
		return nil
	case c.anonymous():
		return errUnsigned()
	}
	return refuse("AccessDenied",
		"This key may not do "+string(action)+" here in bucket "+b.Name+": "+d.Rule+".")
}

// peer returns the client's address, the zero one if it is unknown.
func peer(r *http.Request) netip.Addr {
	from, err := netip.ParseAddrPort(r.RemoteAddr)
	if err != nil {
		return netip.Addr{}
	}
	return from.Addr().Unmap().WithZone("")
}

// expectOwner compares a bucket's owner with the one in a header.
func (c *call) expectOwner(b bucket.Bucket, header string) error {
	for _, want := range c.fields[header] {
		if bucket.KeyID(want) != b.Owner {
			return refuse("AccessDenied", "The bucket "+b.Name+" has another owner than expected.")
		}
	}
	return nil
}

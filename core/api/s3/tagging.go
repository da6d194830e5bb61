package s3

import (
	"errors"
	"maps"
	"net/http"
	"strings"

	"granary/core/s3/policy"
	"granary/core/s3/tagging"
	"granary/core/store/bucket"
	"granary/core/store/object"
)

// lazyTags holds the object tags that a bucket policy is evaluated against, and the object's ACL. They are
// read from the store only if the policy refers to a tag, or if only the ACL can allow the request.
type lazyTags struct {
	read   func() (object.Info, error) // nil if the tags can no longer be read
	loaded bool
	set    tagging.Set
	public bool // the object's ACL is public-read
	err    error
}

// errTagsUnread denies a running request if a new policy refers to object tags that the previous policy did
// not need.
var errTagsUnread = errors.New("the new policy depends on the object's tags, which had not been read")

// get returns the tags, reading them on first use. A read error is stored in t.err.
func (t *lazyTags) get() tagging.Set {
	if t.loaded {
		return t.set
	}
	t.loaded, t.err = true, errTagsUnread
	if t.read != nil {
		var info object.Info
		var marker *object.DeleteMarkerError
		if info, t.err = t.read(); errors.Is(t.err, object.ErrNoSuchKey) || errors.As(t.err, &marker) ||
			errors.Is(t.err, object.ErrNoSuchVersion) || errors.Is(t.err, object.ErrBadVersion) {
			t.err = nil // treat as untagged and private, so as not to reveal that the object is missing
		}
		t.set, t.public = tagsOf(&info), object.IsPublicRead(info.Headers)
	}
	return t.set
}

// isPublicRead reports whether the object's ACL is public-read. Like get, it reads the object on first use.
func (t *lazyTags) isPublicRead() bool {
	t.get()
	return t.public
}

// loadedTags returns the tags and the ACL of an object that has already been read.
func loadedTags(info *object.Info) *lazyTags {
	return &lazyTags{loaded: true, set: tagsOf(info), public: object.IsPublicRead(info.Headers)}
}

// snapshot returns a copy of the tags loaded so far. The copy never reads from the store, so another task can
// use it.
func (t *lazyTags) snapshot() *lazyTags {
	return &lazyTags{loaded: t.loaded, set: t.set, public: t.public}
}

// lazyTagsOf returns the tags of an object or version, to be read when a policy refers to them.
func (c *request) lazyTagsOf(b *bucket.Bucket, key object.Key, version string) *lazyTags {
	return &lazyTags{read: func() (object.Info, error) {
		return c.objects.Head(c.ctx, b.ID, key, version)
	}}
}

// reauthorizeIfTagsChanged authorizes the request again if the decision depended on the object's tags or ACL,
// and those of the object that was read differ, because it was overwritten or changed in the meantime.
func (c *request) reauthorizeIfTagsChanged(b *bucket.Bucket, action policy.Action, info *object.Info,
	earlier *lazyTags) error {
	if !earlier.loaded {
		return nil
	}
	current := loadedTags(info)
	if earlier.set.String() == current.set.String() && earlier.public == current.public {
		return nil
	}
	return c.evaluatePolicy(b, action, info.Key, c.headers, current)
}

// tagsOf returns the tags of an object.
func tagsOf(info *object.Info) tagging.Set {
	tags, _ := tagging.Parse(object.TaggingOf(info.Headers)) // stored tags are always well-formed
	return tags
}

// checkTags validates the tags of an object or bucket, which may have at most maxTags.
func checkTags(tags tagging.Set, maxTags int) error {
	if len(tags) > maxTags && maxTags == tagging.ObjectMax {
		return newError("BadRequest", "Object tags cannot be greater than "+itoa(int64(maxTags)))
	} else if len(tags) > maxTags {
		return newError("BadRequest", "Bucket tag count cannot be greater than "+itoa(int64(maxTags)))
	}
	return tags.Check()
}

// newObjectHeaders returns the headers to store with a new object, including its tags and ACL.
func (c *request) newObjectHeaders() ([]object.Header, error) {
	headers, err := c.storedHeaders()
	if err == nil {
		headers, err = c.withRequestedACL(headers)
	}
	if err != nil {
		return nil, err
	}
	tags, err := c.requestTags()
	return object.WithTagging(headers, tags), err
}

// requestTags parses and authorizes the x-amz-tagging header, and returns the tags in their stored encoding.
func (c *request) requestTags() (string, error) {
	tags, err := tagging.Parse(strings.Join(c.headers[object.HeaderTagging], "&"))
	if err == nil {
		err = checkTags(tags, tagging.ObjectMax)
	}
	if err != nil || len(tags) == 0 {
		return "", err
	}
	return tags.String(), c.authorizeExtraAction("s3:PutObjectTagging")
}

// copiedTags returns the tags of a copy, taken from the request or the source according to
// x-amz-tagging-directive.
func (c *request) copiedTags(from *bucket.Bucket, version string, source *object.Info) (string, error) {
	if c.replacesTags() {
		return c.requestTags()
	}
	tags := object.TaggingOf(source.Headers)
	if tags == "" {
		return "", nil
	}
	if err := c.evaluatePolicy(from, actionForVersion("s3:GetObjectTagging", version), source.Key, c.headers,
		loadedTags(source)); err != nil {
		return "", err
	}
	return tags, c.authorizeExtraActionWithHeaders("s3:PutObjectTagging", c.headersWithTags(tags))
}

// headersWithTags returns a copy of the request headers with x-amz-tagging set to tags, for policy
// evaluation.
func (c *request) headersWithTags(tags string) http.Header {
	fields := maps.Clone(c.headers)
	fields[object.HeaderTagging] = []string{tags}
	return fields
}

// replacesTags reports whether a copy takes its tags from the request instead of the source.
func (c *request) replacesTags() bool { return c.headers.Get("X-Amz-Tagging-Directive") == "REPLACE" }

// setTagCountHeader sets x-amz-tagging-count if the client is allowed to read the object's tags.
func (c *request) setTagCountHeader(info *object.Info) {
	if n := len(tagsOf(info)); n > 0 && c.isActionAllowed("s3:GetObjectTagging", info) {
		c.setHeader("X-Amz-Tagging-Count", itoa(int64(n)))
	}
}

// isActionAllowed reports whether the client may perform an action on the object that the request has read.
func (c *request) isActionAllowed(action policy.Action, info *object.Info) bool {
	return c.evaluatePolicy(&c.bucket, actionForVersion(action, c.version), c.key, c.headers, loadedTags(info)) == nil
}

// getObjectTags handles the S3 GetObjectTagging operation.
func (c *request) getObjectTags() error {
	info, err := c.objects.Head(c.ctx, c.bucket.ID, c.key, c.version)
	if err == nil {
		err = c.reauthorizeIfTagsChanged(&c.bucket, actionForVersion(c.op.action, c.version), &info, c.policyTags)
	}
	if err != nil {
		return taggingError(err)
	}
	c.setVersionHeader(info.VersionName)
	return c.sendXMLResult(func(d *xmlWriter) { d.writeTagging(tagsOf(&info)) })
}

// putObjectTags handles PutObjectTagging. It authorizes the request after reading the body, because the
// policy may depend on the new tags.
func (c *request) putObjectTags() error {
	tags, err := c.readTags(tagging.ObjectMax)
	if err != nil {
		return err
	}
	if err := c.evaluatePolicy(&c.bucket, actionForVersion(c.op.action, c.version), c.key,
		c.headersWithTags(tags.String()),
		c.lazyTagsOf(&c.bucket, c.key, c.version)); err != nil {
		return err
	}
	return c.setTags(tags, http.StatusOK)
}

// deleteObjectTags handles the S3 DeleteObjectTagging operation.
func (c *request) deleteObjectTags() error {
	return c.setTags(nil, http.StatusNoContent)
}

// setTags replaces the tags of the requested object or version, and responds with the given status.
func (c *request) setTags(tags tagging.Set, status int) error {
	if err := c.reserveTagQuota(tags.String()); err != nil {
		return err
	}
	name, err := c.objects.SetTags(c.ctx, &c.bucket, c.key, c.version, tags.String())
	if err != nil {
		return taggingError(err)
	}
	c.setVersionHeader(name)
	return c.sendEmpty(status)
}

// taggingError returns the error of an object tagging operation. As in S3, these operations report a delete marker
// as MethodNotAllowed even if it is the current version.
func taggingError(err error) error {
	if _, ok := errors.AsType[*object.DeleteMarkerError](err); ok {
		return wrapError("MethodNotAllowed", "", err)
	}
	return err
}

// getBucketTags handles the S3 GetBucketTagging operation.
func (c *request) getBucketTags() error {
	if len(c.bucket.Tags) == 0 {
		return newError("NoSuchTagSet", "").addDetail("BucketName", c.bucketName)
	}
	return c.sendXMLResult(func(d *xmlWriter) { d.writeTagging(c.bucket.Tags) })
}

// putBucketTags handles the S3 PutBucketTagging operation.
func (c *request) putBucketTags() error {
	tags, err := c.readTags(tagging.BucketMax)
	if err != nil {
		return err
	}
	if err := c.h.buckets.SetTags(c.ctx, c.bucket, tags); err != nil {
		return err
	}
	return c.sendEmpty(http.StatusNoContent)
}

// deleteBucketTags handles the S3 DeleteBucketTagging operation.
func (c *request) deleteBucketTags() error {
	if err := c.h.buckets.SetTags(c.ctx, c.bucket, nil); err != nil {
		return err
	}
	return c.sendEmpty(http.StatusNoContent)
}

// readTags reads and parses a Tagging request body with at most maxTags tags.
func (c *request) readTags(maxTags int) (tagging.Set, error) {
	b, err := c.readBufferedBody(taggingBodyMax, digestsChecked)
	if err != nil {
		return nil, err
	}
	return parseTagging(b, maxTags)
}

// tagElement is a Tag element in an XML document.
type tagElement struct {
	Key   *string `xml:"Key"`
	Value *string `xml:"Value"`
}

// toTagSet converts Tag elements to tags, without validating their text. Both Key and Value are required.
func toTagSet(elements []tagElement) (tags tagging.Set, err error) {
	for _, x := range elements {
		if x.Key == nil || x.Value == nil {
			return nil, errInvalidConfig("A Tag needs a Key and a Value.")
		}
		tags = append(tags, tagging.Tag{Key: *x.Key, Value: *x.Value})
	}
	return tags, nil
}

// parseTagging parses and validates a Tagging document.
func parseTagging(b []byte, maxTags int) (tagging.Set, error) {
	var x struct {
		Set *struct {
			Tag []tagElement `xml:"Tag"`
		} `xml:"TagSet"`
	}
	if err := unmarshalConfig(b, "Tagging", &x); err != nil {
		return nil, err
	}
	if x.Set == nil {
		return nil, errMalformedXML(errors.New("no TagSet"))
	}
	tags, err := toTagSet(x.Set.Tag)
	if err != nil {
		return nil, err
	}
	return tags, checkTags(tags, maxTags)
}

// writeTagging appends a Tagging document.
func (d *xmlWriter) writeTagging(tags tagging.Set) {
	d.openRoot("Tagging")
	d.open("TagSet")
	for _, t := range tags {
		d.writeTag(t)
	}
	d.close("TagSet")
	d.close("Tagging")
}

// writeTag appends a Tag element.
func (d *xmlWriter) writeTag(t tagging.Tag) {
	d.open("Tag")
	d.writeText("Key", t.Key)
	d.writeText("Value", t.Value)
	d.close("Tag")
}

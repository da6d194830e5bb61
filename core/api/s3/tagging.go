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

// judgedTags are the tags of an object by which a policy judged a request. They are read when a policy names
// one.
type judgedTags struct {
	read func() (object.Info, error) // nil: they cannot be read now
	done bool
	set  tagging.Set
	err  error
}

// errTagsUnread refuses a running request if a new policy names tags that the former one did not need.
var errTagsUnread = errors.New("the policy names the object's tags, which were not read before")

// get returns the tags. Its error is kept.
func (t *judgedTags) get() tagging.Set {
	if t.done {
		return t.set
	}
	t.done, t.err = true, errTagsUnread
	if t.read != nil {
		var info object.Info
		var marker *object.DeleteMarker
		if info, t.err = t.read(); errors.Is(t.err, object.ErrNoSuchKey) || errors.As(t.err, &marker) ||
			errors.Is(t.err, object.ErrNoSuchVersion) || errors.Is(t.err, object.ErrBadVersion) {
			t.err = nil // there are no tags; whether that may be known is not decided yet
		}
		t.set = tagsOf(&info)
	}
	return t.set
}

// known returns a copy that reads nothing, for another task.
func (t *judgedTags) known() *judgedTags { return &judgedTags{done: t.done, set: t.set} }

// tags returns those of an object, or of a version of it, for a policy that names one.
func (c *call) tags(b *bucket.Bucket, key object.Key, version string) *judgedTags {
	return &judgedTags{read: func() (object.Info, error) {
		return c.h.objects.Head(c.ctx, b.ID, key, version)
	}}
}

// seen judges a request again if its policy named tags, and the object that was read has others: it was
// replaced, or tagged, in between.
func (c *call) seen(b *bucket.Bucket, action policy.Action, info *object.Info, judged *judgedTags) error {
	now := tagsOf(info)
	if !judged.done || judged.set.String() == now.String() {
		return nil
	}
	return c.judge(b, action, info.Key, c.fields, &judgedTags{done: true, set: now})
}

// tagsOf returns the tags of an object.
func tagsOf(info *object.Info) tagging.Set {
	tags, _ := tagging.Parse(object.TaggingOf(info.Headers)) // SetTags and writes store none that is malformed
	return tags
}

// checkTags checks the tags of an object or a bucket, which may have so many.
func checkTags(tags tagging.Set, most int) error {
	if len(tags) > most && most == tagging.ObjectMax {
		return refuse("BadRequest", "Object tags cannot be greater than "+itoa(int64(most)))
	} else if len(tags) > most {
		return refuse("BadRequest", "Bucket tag count cannot be greater than "+itoa(int64(most)))
	}
	return tags.Check()
}

// newHeaders returns the headers to store with a new object, with its tags.
func (c *call) newHeaders() ([]object.Header, error) {
	headers, err := c.storedHeaders()
	if err != nil {
		return nil, err
	}
	tags, err := c.sentTags()
	return object.WithTagging(headers, tags), err
}

// sentTags returns the tags that the request's header gives an object, in the form of the stored one.
func (c *call) sentTags() (string, error) {
	tags, err := tagging.Parse(strings.Join(c.fields[object.HeaderTagging], "&"))
	if err == nil {
		err = checkTags(tags, tagging.ObjectMax)
	}
	if err != nil || len(tags) == 0 {
		return "", err
	}
	return tags.String(), c.require("s3:PutObjectTagging")
}

// copiedTags returns the tags of a copy, from the request or from the source.
func (c *call) copiedTags(from *bucket.Bucket, version string, source *object.Info) (string, error) {
	if c.replacesTags() {
		return c.sentTags()
	}
	tags := object.TaggingOf(source.Headers)
	if tags == "" {
		return "", nil
	}
	if err := c.judge(from, actionOn("s3:GetObjectTagging", version), source.Key, c.fields,
		&judgedTags{done: true, set: tagsOf(source)}); err != nil {
		return "", err
	}
	return tags, c.requireWith("s3:PutObjectTagging", c.tagged(tags))
}

// tagged returns the headers of the request as if they gave the object these tags.
func (c *call) tagged(tags string) http.Header {
	fields := maps.Clone(c.fields)
	fields[object.HeaderTagging] = []string{tags}
	return fields
}

// replacesTags reports whether a copy has the tags of the request.
func (c *call) replacesTags() bool { return c.fields.Get("X-Amz-Tagging-Directive") == "REPLACE" }

// countTags sets the header with the number of tags, if the client may see these.
func (c *call) countTags(info *object.Info) {
	if n := len(tagsOf(info)); n > 0 && c.maySee("s3:GetObjectTagging", info) {
		c.set("X-Amz-Tagging-Count", itoa(int64(n)))
	}
}

// maySee reports whether the client may do something with the object that the request has read.
func (c *call) maySee(action policy.Action, info *object.Info) bool {
	return c.judge(&c.bucket, actionOn(action, c.version), c.key, c.fields,
		&judgedTags{done: true, set: tagsOf(info)}) == nil
}

// getObjectTags answers GetObjectTagging.
func (c *call) getObjectTags() error {
	info, err := c.h.objects.Head(c.ctx, c.bucket.ID, c.key, c.version)
	if err == nil {
		err = c.seen(&c.bucket, actionOn(c.op.action, c.version), &info, c.judged)
	}
	if err != nil {
		return err
	}
	c.tellVersion(info.VersionName)
	return c.document(func(d *doc) { d.tagging(tagsOf(&info)) })
}

// putObjectTags answers PutObjectTagging. Only its body says which tags the policy has to judge.
func (c *call) putObjectTags() error {
	tags, err := c.readTags(tagging.ObjectMax)
	if err != nil {
		return err
	}
	if err := c.judge(&c.bucket, actionOn(c.op.action, c.version), c.key, c.tagged(tags.String()),
		c.tags(&c.bucket, c.key, c.version)); err != nil {
		return err
	}
	return c.setTags(tags, http.StatusOK)
}

// deleteObjectTags answers DeleteObjectTagging.
func (c *call) deleteObjectTags() error {
	return c.setTags(nil, http.StatusNoContent)
}

// setTags replaces the tags of the object, or of the version that the request names.
func (c *call) setTags(tags tagging.Set, status int) error {
	if err := c.admitTags(tags.String()); err != nil {
		return err
	}
	if err := c.h.objects.SetTags(c.ctx, &c.bucket, c.key, c.version, tags.String()); err != nil {
		return err
	}
	if c.version != "" {
		c.tellVersion(c.version)
	}
	return c.empty(status)
}

// getBucketTags answers GetBucketTagging.
func (c *call) getBucketTags() error {
	if len(c.bucket.Tags) == 0 {
		return refuse("NoSuchTagSet", "").with("BucketName", c.bucketName)
	}
	return c.document(func(d *doc) { d.tagging(c.bucket.Tags) })
}

// putBucketTags answers PutBucketTagging.
func (c *call) putBucketTags() error {
	tags, err := c.readTags(tagging.BucketMax)
	if err != nil {
		return err
	}
	if err := c.h.buckets.SetTags(c.ctx, c.bucket, tags); err != nil {
		return err
	}
	return c.empty(http.StatusNoContent)
}

// deleteBucketTags answers DeleteBucketTagging.
func (c *call) deleteBucketTags() error {
	if err := c.h.buckets.SetTags(c.ctx, c.bucket, nil); err != nil {
		return err
	}
	return c.empty(http.StatusNoContent)
}

// readTags reads the document of the request, with at most so many tags.
func (c *call) readTags(most int) (tagging.Set, error) {
	b, err := c.readDocument(taggingMax, digestsChecked)
	if err != nil {
		return nil, err
	}
	return parseTagging(b, most)
}

// tagElement is one tag of a document.
type tagElement struct {
	Key   *string `xml:"Key"`
	Value *string `xml:"Value"`
}

// tag returns the tag; both its elements must be there.
func (x *tagElement) tag() (tagging.Tag, error) {
	if x.Key == nil || x.Value == nil {
		return tagging.Tag{}, malformed(errors.New("a tag needs Key and Value"))
	}
	return tagging.Tag{Key: *x.Key, Value: *x.Value}, nil
}

// parseTagging parses and checks a document with tags.
func parseTagging(b []byte, most int) (tagging.Set, error) {
	var x struct {
		Set *struct {
			Tag []tagElement `xml:"Tag"`
		} `xml:"TagSet"`
	}
	if err := unmarshal(b, "Tagging", &x); err != nil {
		return nil, err
	}
	if x.Set == nil {
		return nil, malformed(errors.New("no TagSet"))
	}
	var tags tagging.Set
	for i := range x.Set.Tag {
		t, err := x.Set.Tag[i].tag()
		if err != nil {
			return nil, err
		}
		tags = append(tags, t)
	}
	return tags, checkTags(tags, most)
}

// tagging adds the document with tags.
func (d *doc) tagging(tags tagging.Set) {
	d.begin("Tagging")
	d.open("TagSet")
	for _, t := range tags {
		d.tag(t)
	}
	d.close("TagSet")
	d.close("Tagging")
}

// tag adds one tag.
func (d *doc) tag(t tagging.Tag) {
	d.open("Tag")
	d.text("Key", t.Key)
	d.text("Value", t.Value)
	d.close("Tag")
}

package s3

import (
	"errors"
	"net/http"
	"strings"

	"granary/core/s3/policy"
	"granary/core/store/bucket"
	"granary/core/store/object"
)

// actionOn returns the action for a version of an object, or for the object if version is empty.
func actionOn(a policy.Action, version string) policy.Action {
	if version != "" {
		return a.OnVersion()
	}
	return a
}

// versionIn returns the version of an object that a version id names, empty for the object as it is: in a
// bucket that never had versions, that is the null version.
func versionIn(b *bucket.Bucket, id string) string {
	if b.Versioning == bucket.Unversioned && id == object.NullVersion {
		return ""
	}
	return id
}

// takeVersion reads which version of the object the request is about.
func (c *call) takeVersion() error {
	id, ok := c.params.lookup("versionId")
	if ok && id == "" {
		return invalidArgument("versionId", "", "A version id cannot be empty.")
	}
	c.version = versionIn(&c.bucket, id)
	return nil
}

// tellVersion sends the id of a version, if it has one.
func (c *call) tellVersion(name string) {
	if id := versionIDOf(&c.bucket, name); id != "" {
		c.set("X-Amz-Version-Id", id)
	}
}

// versionIDOf returns the id under which clients know a version, or "" for an object in a bucket that never
// had versioning. The name of the version takes precedence over the bucket's settings, because this node's
// copy of those may be some seconds older than the ones by which the replicas accepted the write.
func versionIDOf(b *bucket.Bucket, name string) string {
	if name == "" && b.Versioning != bucket.Unversioned {
		return object.NullVersion
	}
	return name
}

// tellMarker sends what an error says of a delete marker.
func (c *call) tellMarker(err error) {
	var m *object.DeleteMarker
	if !errors.As(err, &m) || c.opID == opCopyObject || c.opID == opUploadPartCopy {
		return
	}
	c.set("X-Amz-Delete-Marker", "true")
	c.tellVersion(m.Version)
	if m.Asked {
		c.set("Allow", http.MethodDelete)
		c.set("Last-Modified", httpTime(m.Stamp.Time()))
	}
}

// getVersioning answers GetBucketVersioning.
func (c *call) getVersioning() error {
	return c.document(func(d *doc) {
		d.begin("VersioningConfiguration")
		if c.bucket.Versioning != bucket.Unversioned {
			d.text("Status", c.bucket.Versioning.String())
		}
		d.close("VersioningConfiguration")
	})
}

// putVersioning answers PutBucketVersioning.
func (c *call) putVersioning() error {
	b, err := c.readDocument(settingMax, digestsChecked)
	if err != nil {
		return err
	}
	to, err := parseVersioning(b)
	if err != nil {
		return err
	}
	err = c.h.buckets.SetVersioning(c.ctx, c.bucket, to)
	if errors.Is(err, bucket.ErrVersionsNeeded) {
		return refuseCause("InvalidBucketState", "An Object Lock configuration is present on this bucket, "+
			"so the versioning state cannot be changed.", err)
	}
	if err != nil {
		return err
	}
	return c.empty(http.StatusOK)
}

// parseVersioning parses the document of a PutBucketVersioning.
func parseVersioning(b []byte) (bucket.Versioning, error) {
	var x struct {
		Status    string `xml:"Status"`
		MfaDelete string `xml:"MfaDelete"`
	}
	if err := unmarshal(b, "VersioningConfiguration", &x); err != nil {
		return 0, err
	}
	if mfa := strings.TrimSpace(x.MfaDelete); mfa != "" && mfa != "Disabled" {
		return 0, refuse("NotImplemented", "MfaDelete is not supported: there are no devices for a second "+
			"factor. Deny s3:DeleteObjectVersion in the bucket's policy.").with("Element", "MfaDelete")
	}
	for _, v := range []bucket.Versioning{bucket.Versioned, bucket.Suspended} {
		if strings.TrimSpace(x.Status) == v.String() {
			return v, nil
		}
	}
	return 0, malformed(errors.New("the Status is neither Enabled nor Suspended"))
}

// listVersions answers ListObjectVersions.
func (c *call) listVersions() error {
	l, err := c.listing()
	if err != nil {
		return err
	}
	q := object.VersionsQuery{Prefix: l.query.Prefix, Delimiter: l.query.Delimiter, Max: l.most,
		KeyMarker: c.params.get("key-marker"), VersionMarker: c.params.get("version-id-marker")}
	if q.VersionMarker != "" && q.KeyMarker == "" {
		return invalidArgument("version-id-marker", printable(q.VersionMarker),
			"Send it with the key-marker.")
	}
	page, err := c.h.objects.ListVersions(c.ctx, c.bucket.ID, q)
	if err != nil {
		return err
	}
	return c.document(func(d *doc) {
		d.url = l.urls
		d.begin("ListVersionsResult")
		d.text("Name", c.bucket.Name)
		d.key("Prefix", q.Prefix)
		d.key("KeyMarker", q.KeyMarker)
		d.text("VersionIdMarker", q.VersionMarker)
		if page.Truncated {
			d.key("NextKeyMarker", page.NextKey)
			d.some("NextVersionIdMarker", page.NextVersion)
		}
		l.head(d, page.Truncated)
		l.owner.owner("Owner", string(c.bucket.Owner))
		for i := range page.Versions {
			d.version(&page.Versions[i], l.owner)
		}
		d.prefixes(page.Prefixes)
		d.close("ListVersionsResult")
	})
}

// version adds an entry of a listing of versions.
func (d *doc) version(v *object.VersionEntry, owner doc) {
	name := "Version"
	if v.Marker {
		name = "DeleteMarker"
	}
	d.open(name)
	d.key("Key", string(v.Key))
	d.text("VersionId", v.Version)
	d.bool("IsLatest", v.Latest)
	if v.Marker {
		d.time("LastModified", v.Modified)
		d.b = append(d.b, owner.b...)
	} else {
		d.content(&v.Entry, owner)
	}
	d.close(name)
}

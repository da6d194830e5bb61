package client

import (
	"context"
	"encoding/xml"
	"errors"
	"net/http"
	"slices"
	"time"

	"granary/core/s3/tagging"
)

// objectSubresource describes a document that belongs to an object version.
type objectSubresource struct {
	param string
	roots []string // the root element in S3, and then the name of the document in the model of the AWS SDKs
	// absentCodes are the error codes with which a store that knows the sub-resource reports that a version has no
	// such document. Their HTTP status varies: MinIO sends 400, and others 404.
	absentCodes []string
}

var (
	noLockCodes = []string{"NoSuchObjectLockConfiguration", // S3 and MinIO
		"ObjectLockConfigurationNotFoundError", "NoSuchObjectLegalHold"} // SeaweedFS

	objectTags      = objectSubresource{"tagging", []string{"Tagging"}, []string{"NoSuchTagSet"}}
	objectRetention = objectSubresource{"retention", []string{"Retention", "ObjectLockRetention"}, noLockCodes}
	objectLegalHold = objectSubresource{"legal-hold", []string{"LegalHold", "ObjectLockLegalHold"}, noLockCodes}
)

// readSubresource decodes a sub-resource of an object, or of one version if id is not empty. It leaves into unchanged
// if the store reports that there is no such document.
func (b *Bucket) readSubresource(ctx context.Context, s objectSubresource, key, id string, into any) error {
	q := request{method: http.MethodGet, key: key, query: versionQuery(id, s.param)}
	err := b.requestDocument(ctx, q, into, s.roots...)
	if e, ok := errors.AsType[*Error](err); ok && e.Status/100 == 4 && slices.Contains(s.absentCodes, e.Code) {
		return nil
	}
	return err
}

// writeSubresource replaces a sub-resource of an object or version with doc, or deletes it if doc is nil. h holds
// additional headers, and may be nil.
//
// It first reads the sub-resource, and writes nothing unless that succeeds. A store that ignored the parameter would
// overwrite the object with doc or delete it, and report success.
func (b *Bucket) writeSubresource(ctx context.Context, s objectSubresource, key, id string, h http.Header,
	doc any) error {
	if err := b.readSubresource(ctx, s, key, id, &struct{}{}); err != nil {
		return err
	}

	q := request{method: http.MethodDelete, key: key, query: versionQuery(id, s.param), header: h}
	if doc != nil {
		raw, err := xml.Marshal(doc)
		if err != nil {
			return err
		}
		q = asDocumentPut(q, raw)
	}
	return b.doRequest(ctx, q, nil)
}

// TaggingDocument is the XML form of the tags of an object or a bucket.
type TaggingDocument struct {
	XMLName xml.Name    `xml:"Tagging"`
	Tags    tagging.Set `xml:"TagSet>Tag"`
}

// withTags calls request, unless the store is known to have no tags. The error then satisfies IsUnsupported.
func (b *Bucket) withTags(request func() error) error {
	if b.Traits != nil && b.Traits.NoTags.Load() {
		return errIgnoredSubresource
	}
	err := request()
	if b.Traits != nil && IsUnsupported(err) {
		b.Traits.NoTags.Store(true)
	}
	return err
}

// Tags returns the tags of an object, or of a version.
func (b *Bucket) Tags(ctx context.Context, key, id string) (tagging.Set, error) {
	var doc TaggingDocument
	if err := b.withTags(func() error { return b.readSubresource(ctx, objectTags, key, id, &doc) }); err != nil {
		return nil, err
	}
	return doc.Tags, nil
}

// SetTags replaces the tags of an object, or of a version. Like SetRetention and SetLegalHold, it takes two requests
// and needs the permission to read what it writes.
func (b *Bucket) SetTags(ctx context.Context, key, id string, tags tagging.Set) error {
	var doc any // nil deletes them
	if len(tags) > 0 {
		doc = TaggingDocument{Tags: tags}
	}
	return b.withTags(func() error { return b.writeSubresource(ctx, objectTags, key, id, nil, doc) })
}

// VersionLock is the Object Lock state of a version. The zero value does not protect it.
type VersionLock struct {
	Mode            string // GOVERNANCE, COMPLIANCE or empty
	RetainUntilDate time.Time
	LegalHold       bool
	EventHold       bool // the version is protected beyond RetainUntilDate, until some time after a release
}

// ReadLock returns the retention and legal hold of a version. Unlike Head, which omits them if the access key
// may not read them, it then fails. Cost: two requests.
func (b *Bucket) ReadLock(ctx context.Context, key, id string) (VersionLock, error) {
	var retention struct {
		Mode, EventHold string
		RetainUntilDate time.Time
	}
	var hold struct{ Status string }
	err := b.readSubresource(ctx, objectRetention, key, id, &retention)
	if err == nil {
		err = b.readSubresource(ctx, objectLegalHold, key, id, &hold)
	}
	return VersionLock{
		Mode:            retention.Mode,
		RetainUntilDate: retention.RetainUntilDate,
		LegalHold:       hold.Status == "ON",
		EventHold:       retention.EventHold == "ON",
	}, err
}

type retentionDocument struct {
	XMLName               xml.Name `xml:"Retention"`
	Mode, RetainUntilDate string
}

// SetRetention sets the Object Lock retention of a version. mode and until have the format of the
// corresponding headers.
func (b *Bucket) SetRetention(ctx context.Context, key, id, mode, until string) error {
	return b.writeSubresource(ctx, objectRetention, key, id, nil, retentionDocument{Mode: mode, RetainUntilDate: until})
}

// OverrideRetention is like SetRetention, but bypasses a retention in governance mode, as S3 requires for a change
// of the mode.
func (b *Bucket) OverrideRetention(ctx context.Context, key, id, mode, until string) error {
	return b.writeSubresource(ctx, objectRetention, key, id, http.Header{"X-Amz-Bypass-Governance-Retention": {"true"}},
		retentionDocument{Mode: mode, RetainUntilDate: until})
}

// SetLegalHold places or removes a legal hold on a version.
func (b *Bucket) SetLegalHold(ctx context.Context, key, id string, on bool) error {
	return b.writeSubresource(ctx, objectLegalHold, key, id, nil, struct {
		XMLName xml.Name `xml:"LegalHold"`
		Status  string
	}{Status: map[bool]string{true: "ON", false: "OFF"}[on]})
}

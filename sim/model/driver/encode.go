package driver

import (
	"crypto/md5"
	"encoding/base64"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"

	"granary/sim/model"
)

// newMessage returns a request of the owner to the S3 endpoint.
func (d *Driver) newMessage(method, target string) Message {
	return Message{API: S3, Key: d.owner, Method: method, Target: target, Header: http.Header{}}
}

// withDocument returns m with an XML body.
func withDocument(m Message, format string, args ...any) Message {
	m.Body = fmt.Appendf(nil, format, args...)
	sum := md5.Sum(m.Body)
	m.Header.Set("Content-MD5", base64.StdEncoding.EncodeToString(sum[:]))
	return m
}

// element returns an XML element, or nothing if v is the zero value.
func element[T comparable](name string, v T) string {
	if v == *new(T) {
		return ""
	}
	return fmt.Sprintf("<%s>%v</%s>", name, v, name)
}

// encode returns the HTTP request for r.
func (d *Driver) encode(r *model.Request) Message {
	if r.Key == "" {
		return d.encodeBucketRequest(r)
	}

	var m Message
	begin := func(method string, parameters ...string) {
		if r.VersionID != "" && r.Source == "" {
			parameters = append(parameters, "versionId="+url.QueryEscape(r.VersionID))
		}
		if r.Upload != "" {
			parameters = append(parameters, "uploadId="+url.QueryEscape(r.Upload))
		}
		target := "/" + r.Bucket + "/" + r.Key + "?" + strings.Join(parameters, "&")
		m = d.newMessage(method, strings.TrimSuffix(target, "?"))
		d.setHeaders(m.Header, r)
	}

	switch r.Kind {
	case model.PutObject, model.CopyObject, model.MoveObject:
		begin(http.MethodPut)
	case model.GetObject, model.ListParts:
		begin(http.MethodGet)
	case model.DeleteObject, model.AbortUpload:
		begin(http.MethodDelete)
	case model.GetTagging:
		begin(http.MethodGet, "tagging")
	case model.PutTagging:
		if begin(http.MethodPut, "tagging"); r.Tags == "" {
			m.Method = http.MethodDelete
			return m
		}
		return withDocument(m, "<Tagging><TagSet>%s</TagSet></Tagging>", tagElements(r.Tags))
	case model.PutRetention:
		begin(http.MethodPut, "retention")
		return withDocument(m, "<Retention>%s%s</Retention>", element("Mode", r.Lock.Mode),
			element("RetainUntilDate", d.formatDate(r.Lock.Until)))
	case model.PutLegalHold:
		begin(http.MethodPut, "legal-hold")
		status := map[bool]string{true: "ON", false: "OFF"}[r.Lock.Hold]
		return withDocument(m, "<LegalHold><Status>%s</Status></LegalHold>", status)
	case model.CreateUpload:
		begin(http.MethodPost, "uploads")
	case model.UploadPart, model.UploadPartCopy:
		begin(http.MethodPut, fmt.Sprint("partNumber=", r.Part))
	case model.CompleteUpload:
		begin(http.MethodPost)
		parts := ""
		for _, p := range r.Parts {
			parts += element("Part", element("PartNumber", p.Number)+element("ETag", p.ETag))
		}
		return withDocument(m, "<CompleteMultipartUpload>%s</CompleteMultipartUpload>", parts)
	default:
		panic("driver: cannot encode " + r.Kind)
	}
	m.Body = d.contents[r.Content.MD5].bytes()
	return m
}

func (d *Driver) setHeaders(h http.Header, r *model.Request) {
	set := func(name, value string, enabled bool) {
		if enabled {
			h.Set(name, value)
		}
	}
	set("If-Match", `"`+r.IfMatch+`"`, r.IfMatch != "")
	set("If-None-Match", "*", r.IfNoneMatch)
	set("x-amz-bypass-governance-retention", "true", r.Bypass)
	set("x-amz-copy-source", "/"+r.Bucket+"/"+r.Source, r.Source != "")
	set("x-amz-copy-source", "/"+r.Bucket+"/"+r.Source+"?versionId="+r.VersionID, r.Source != "" && r.VersionID != "")
	set("x-amz-metadata-directive", "MOVE", r.Kind == model.MoveObject)
	if r.Kind != model.PutObject && r.Kind != model.CopyObject && r.Kind != model.CreateUpload {
		return
	}
	set("x-amz-tagging", r.Tags, r.Tags != "")
	set("x-amz-tagging-directive", "REPLACE", r.Tags != "" && r.Kind == model.CopyObject)
	set("x-amz-object-lock-mode", string(r.Lock.Mode), r.Lock.Mode != "")
	set("x-amz-object-lock-retain-until-date", d.formatDate(r.Lock.Until), r.Lock.Mode != "")
	set("x-amz-object-lock-legal-hold", "ON", r.Lock.Hold)
}

func (d *Driver) formatDate(t time.Duration) string {
	_, start := d.cluster.Now()
	return start.Add(t).UTC().Format(time.RFC3339Nano)
}

func tagElements(tags string) (all string) {
	for tag := range strings.SplitSeq(tags, "&") {
		key, value, _ := strings.Cut(tag, "=")
		all += element("Tag", element("Key", key)+element("Value", value))
	}
	return all
}

func (d *Driver) encodeBucketRequest(r *model.Request) Message {
	path, s := "/"+r.Bucket, r.Settings
	switch r.Kind {
	case model.CreateBucket:
		m := d.newMessage(http.MethodPut, path)
		if s.ObjectLock.Enabled {
			m.Header.Set("x-amz-bucket-object-lock-enabled", "true")
		}
		return m
	case model.DeleteBucket:
		return d.newMessage(http.MethodDelete, path)
	case model.GetVersioning:
		return d.newMessage(http.MethodGet, path+"?versioning")
	case model.GetObjectLock:
		return d.newMessage(http.MethodGet, path+"?object-lock")
	case model.GetLifecycle:
		return d.newMessage(http.MethodGet, path+"?lifecycle")
	case model.PutVersioning:
		return withDocument(d.newMessage(http.MethodPut, path+"?versioning"),
			"<VersioningConfiguration><Status>%s</Status></VersioningConfiguration>", s.Versioning)
	case model.PutObjectLock:
		retention := element("DefaultRetention", element("Mode", s.ObjectLock.Mode)+element("Days", s.ObjectLock.Days))
		return withDocument(d.newMessage(http.MethodPut, path+"?object-lock"),
			"<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled>%s</ObjectLockConfiguration>",
			element("Rule", retention))
	case model.PutLifecycle:
		if len(s.Lifecycle) == 0 {
			return d.newMessage(http.MethodDelete, path+"?lifecycle")
		}
		return withDocument(d.newMessage(http.MethodPut, path+"?lifecycle"),
			"<LifecycleConfiguration>%s</LifecycleConfiguration>", ruleElements(s.Lifecycle))
	}
	panic("driver: cannot encode " + r.Kind)
}

func ruleElements(rules []model.Rule) (all string) {
	for i, r := range rules {
		filter := element("Prefix", r.Prefix)
		if r.Tag != "" {
			filter = element("And", filter+tagElements(r.Tag))
		}
		all += element("Rule", element("ID", i+1)+element("Status", "Enabled")+element("Filter", filter)+
			element("Expiration", element("Days", r.Days)+element("ExpiredObjectDeleteMarker", r.Markers))+
			element("NoncurrentVersionExpiration",
				element("NoncurrentDays", r.NoncurrentDays)+element("NewerNoncurrentVersions", r.KeepNoncurrent))+
			element("AbortIncompleteMultipartUpload", element("DaysAfterInitiation", r.UploadDays)))
	}
	return all
}

package driver

import (
	"cmp"
	"encoding/json"
	"encoding/xml"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"granary/sim/model"
	"granary/sim/model/checker"
)

// exchange sends a message for the step with the given ID, and classifies the result. code is the error code of the
// response, or describes why there is none.
func (d *Driver) exchange(id, node int, m Message) (reply Reply, outcome checker.Outcome, code string) {
	m.Node, m.Header = node%d.cluster.Nodes(), m.Header.Clone()
	m.Header.Set("Amz-Sdk-Invocation-Id", fmt.Sprint("step-", id))
	if d.history.Level != "" && m.API == S3 {
		m.Header.Set("X-Granary-Consistency", string(d.history.Level))
	}
	reply, err := d.cluster.Send(m)
	switch {
	case errors.Is(err, ErrNotSent):
		return Reply{}, checker.Refused, err.Error()
	case err != nil:
		return Reply{}, checker.Unknown, err.Error()
	}

	// A slow copy or completion begins its response with the status 200, and may end it with an error.
	var document struct {
		XMLName       xml.Name
		Code, Message string
	}
	if m.Method != http.MethodGet || reply.Status >= 300 {
		if xml.Unmarshal(reply.Body, &document) == nil && document.XMLName.Local == "Error" {
			code = document.Code
		} else if m.API == K2V && reply.Status >= 400 && json.Unmarshal(reply.Body, &document) == nil {
			code = document.Code
		} else if reply.Status >= 400 {
			code = http.StatusText(reply.Status)
		}
	}

	outcome, code = classify(reply.Status, code, document.Message)
	return reply, outcome, code
}

// classify returns the outcome of a response with the given status and error code. Unless that is checker.Answered,
// it adds the message to the code.
func classify(status int, code, message string) (checker.Outcome, string) {
	switch code {
	case "ServiceUnavailable", "SlowDown", "OperationAborted", "RequestTimeTooSkewed", "RequestTimeout", model.Conflict,
		"DiskReadError":
		return checker.Refused, code + ": " + message
	}
	if status >= 500 || code == "OutcomeUnknown" || code == "InternalError" {
		return checker.Unknown, code + ": " + message
	}
	return checker.Answered, code
}

// document has the elements of all responses that the model knows, except listings.
type document struct {
	ETag     string
	UploadID string `xml:"UploadId"`
	Tags     []tag  `xml:"TagSet>Tag"`
	Parts    []struct {
		PartNumber, Size int
		ETag             string
	} `xml:"Part"`

	Status            model.Versioning
	ObjectLockEnabled string
	Rules             []struct {
		Mode         model.Mode `xml:"DefaultRetention>Mode"`
		RetainedDays int        `xml:"DefaultRetention>Days"`

		Prefix         string `xml:"Filter>Prefix"`
		TagPrefix      string `xml:"Filter>And>Prefix"`
		Tags           []tag  `xml:"Filter>And>Tag"`
		Days           int    `xml:"Expiration>Days"`
		Markers        bool   `xml:"Expiration>ExpiredObjectDeleteMarker"`
		NoncurrentDays int    `xml:"NoncurrentVersionExpiration>NoncurrentDays"`
		KeepNoncurrent int    `xml:"NoncurrentVersionExpiration>NewerNoncurrentVersions"`
		UploadDays     int    `xml:"AbortIncompleteMultipartUpload>DaysAfterInitiation"`
	} `xml:"Rule"`
}

type tag struct{ Key, Value string }

func joinTags(tags []tag) string {
	var all []string
	for _, t := range tags {
		all = append(all, t.Key+"="+t.Value)
	}
	return strings.Join(all, "&")
}

func unquote(etag string) string { return strings.Trim(etag, `"`) }

// malformed returns a response that the model never gives.
func malformed(err error) model.Response {
	return model.Response{Error: "malformed response: " + err.Error()}
}

// decode returns the response to r, which the store has answered.
func (d *Driver) decode(r *model.Request, reply Reply, code string) (response model.Response) {
	switch code {
	case "", "NoSuchLifecycleConfiguration", "ObjectLockConfigurationNotFoundError": // a setting that is not set
	default:
		return model.Response{Error: code}
	}

	var doc document
	if code == "" && len(reply.Body) > 0 && r.Kind != model.GetObject {
		if err := xml.Unmarshal(reply.Body, &doc); err != nil {
			return malformed(err)
		}
	}

	id, etag := cmp.Or(reply.Header.Get("x-amz-version-id"), model.Null), cmp.Or(doc.ETag, reply.Header.Get("ETag"))
	v := &response.Version
	switch r.Kind {
	case model.PutObject, model.CopyObject, model.MoveObject, model.CompleteUpload:
		v.ID, v.ETag = id, unquote(etag)
	case model.UploadPart, model.UploadPartCopy:
		v.ETag = unquote(etag)
	case model.CreateUpload:
		v.ID = doc.UploadID
	case model.DeleteObject:
		if r.VersionID == "" {
			v.ID, v.Marker = id, reply.Header.Get("x-amz-delete-marker") == "true"
		}
	case model.GetTagging:
		v.ID, v.Tags = id, joinTags(doc.Tags)
	case model.GetObject:
		v.ID, v.Content = id, model.Content{ETag: unquote(etag), MD5: hashOf(reply.Body), Size: len(reply.Body)}
		var err error
		if v.Lock, err = d.decodeLock(reply.Header); err != nil {
			return malformed(err)
		}
	case model.ListParts:
		for _, p := range doc.Parts {
			response.Parts = append(response.Parts, model.Part{
				Upload:  r.Upload,
				Number:  p.PartNumber,
				Content: model.Content{ETag: unquote(p.ETag), MD5: unquote(p.ETag), Size: p.Size},
			})
		}
	case model.GetVersioning, model.GetObjectLock, model.GetLifecycle:
		response.Settings = doc.settings()
		response.Settings.Trash = reply.Header.Get("X-Granary-Trash") == "true"
	}
	return response
}

func (d *Driver) decodeLock(h http.Header) (model.Lock, error) {
	l := model.Lock{
		Mode: model.Mode(h.Get("x-amz-object-lock-mode")),
		Hold: h.Get("x-amz-object-lock-legal-hold") == "ON",
	}
	if l.Mode == "" {
		return l, nil
	}
	date, err := time.Parse(time.RFC3339, h.Get("x-amz-object-lock-retain-until-date"))
	_, start := d.cluster.Now()
	if l.Until = date.Sub(start).Round(time.Second); l.Until > model.Day/2 {
		l.Until = l.Until.Round(model.Day) // the model counts distant dates in whole days
	}
	return l, err
}

func (doc *document) settings() (s model.Settings) {
	s.Versioning, s.ObjectLock.Enabled = doc.Status, doc.ObjectLockEnabled == "Enabled"
	for _, r := range doc.Rules {
		if s.ObjectLock.Enabled {
			s.ObjectLock.Mode, s.ObjectLock.Days = r.Mode, r.RetainedDays
			continue
		}
		s.Lifecycle = append(s.Lifecycle, model.Rule{
			Prefix:         r.Prefix + r.TagPrefix,
			Tag:            joinTags(r.Tags),
			Days:           r.Days,
			Markers:        r.Markers,
			NoncurrentDays: r.NoncurrentDays,
			KeepNoncurrent: r.KeepNoncurrent,
			UploadDays:     r.UploadDays,
		})
	}
	return s
}

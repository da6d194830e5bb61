package buckets

import (
	"net/http"
	"strings"

	"granary/core/api/s3/internal/access"
	"granary/core/api/s3/internal/request"
	"granary/core/api/s3/internal/response"
	"granary/core/api/s3/internal/s3err"
	"granary/core/api/s3/internal/s3xml"
)

// serveFixedSetting handles all operations on a bucket setting that cannot be changed in granary.
func serveFixedSetting(w *response.Writer, r *request.Request, a *access.Authorization) error {
	switch r.Op.Method {
	case http.MethodGet:
		return getFixedSetting(w, r)
	case http.MethodPut:
		return putFixedSetting(w, r, a)
	}
	return w.SendEmpty(http.StatusNoContent) // a Delete restores the default, which is the fixed value
}

// getFixedSetting responds with the value of a bucket setting that cannot be changed in granary, such as
// transfer acceleration.
func getFixedSetting(w *response.Writer, r *request.Request) error {
	s := r.Op.Fixed
	if s.Code != "" {
		return s3err.New(s.Code, s3err.Sentence(s.Note)).AddDetail("BucketName", r.BucketName)
	}
	if _, one := r.Params.Lookup("id"); one {
		return s3err.New("NoSuchConfiguration", s3err.Sentence(s.Note))
	}
	root, rest, _ := strings.Cut(strings.TrimPrefix(s.Document, "<"), ">")
	content := strings.TrimSuffix(rest, "</"+root+">")
	return w.SendXMLResult(root, func(d *s3xml.Writer) { d.Buf = append(d.Buf, content...) })
}

// putFixedSetting handles a Put of a bucket setting that cannot be changed in granary. It succeeds only if
// the body equals the fixed value.
func putFixedSetting(w *response.Writer, r *request.Request, a *access.Authorization) error {
	s := r.Op.Fixed
	b, err := a.ReadDocument(s3xml.SettingBodyMax, request.DigestsChecked)
	if err != nil {
		return err
	}
	wanted, err := s3xml.Canonicalize(b)
	if err != nil {
		return err
	}
	if s.Document == "" || wanted != s.Document {
		message := "This setting cannot be changed: " + s.Note + "."
		if s.Document != "" {
			message += " The only accepted value is " + s.Document + "."
		}
		return s3err.New("NotImplemented", message).AddDetail("Operation", r.OpName)
	}
	return w.SendEmpty(http.StatusOK)
}

package objects

import (
	"cmp"
	"net/http"
	"net/url"
	"strings"

	"granary/core/api/s3/internal/access"
	"granary/core/api/s3/internal/request"
	"granary/core/api/s3/internal/response"
	"granary/core/api/s3/internal/s3xml"
	"granary/core/s3/auth"
	"granary/core/store/object"
)

// putObject handles the S3 PutObject and PostObject operations.
func (h *Handlers) putObject(w *response.Writer, r *request.Request, a *access.Authorization) error {
	o, err := h.Ingester.PrepareObject(r, a)
	if err != nil {
		return err
	}

	reservation := h.Ingester.NewReservation(r, a)
	defer reservation.Release()
	if err := reservation.ReserveObject(o.Headers, o.MaxSize); err != nil {
		return err
	}
	info, err := a.Objects.Put(r.Context, &a.Bucket, r.Key, o.Headers, o.Body.Size, o.Body, o.Options)
	if err != nil {
		return o.Body.PreferReadError(err)
	}

	w.SetHeader("Etag", response.QuoteETag(info.ETag))
	w.SetNewVersionHeader(info.VersionName)
	w.SetChecksumHeaders(info.Checksums)
	w.SetExpirationHeader(&a.Bucket, &info)
	if r.Form != nil {
		return writePostResponse(w, r, &info)
	}
	return w.SendEmpty(http.StatusOK)
}

// writePostResponse responds to PostObject with a redirect, an XML document or an empty body, as the form's
// fields request.
func writePostResponse(w *response.Writer, r *request.Request, info *object.Info) error {
	target := cmp.Or(r.Form.Get("success_action_redirect"), r.Form.Get("redirect"))
	u, err := url.Parse(target)
	if err == nil && u.Host != "" && (u.Scheme == "http" || u.Scheme == "https") {
		if u.RawQuery != "" { // the target's own query may be signed, so it is kept as written
			u.RawQuery += "&"
		}
		u.RawQuery += "bucket=" + url.QueryEscape(r.BucketName) + "&key=" + url.QueryEscape(string(r.Key)) +
			"&etag=" + url.QueryEscape(response.QuoteETag(info.ETag))
		w.SetHeader("Location", u.String())
		return w.SendEmpty(http.StatusSeeOther)
	}

	location := strings.TrimSuffix(r.URL(), "/") + "/" + auth.EscapePath(string(r.Key))
	w.SetHeader("Location", location)
	switch r.Form.Get("success_action_status") {
	case "200":
		return w.SendEmpty(http.StatusOK)
	case "201":
		d := s3xml.Writer{Buf: make([]byte, 0, 1024)}
		d.Buf = append(d.Buf, s3xml.Declaration...)
		d.Open("PostResponse")
		d.WriteText("Location", location)
		d.WriteText("Bucket", r.BucketName)
		d.WriteText("Key", string(r.Key))
		d.WriteETag(info.ETag)
		d.Close("PostResponse")
		return w.SendXML(http.StatusCreated, &d)
	}
	return w.SendEmpty(http.StatusNoContent)
}

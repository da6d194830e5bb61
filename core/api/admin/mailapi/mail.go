package mailapi

import (
	"io"
	"maps"
	"net/http"
	"net/url"
	"strings"

	"granary/core/api/admin/route"
	"granary/core/service/nodeinfo"
)

// MailProxyPath is the path prefix for proxied requests to the mail buckets. It is followed by s3 or k2v, and then
// by the path at that endpoint.
const MailProxyPath = "/v1/mail/"

// MailProxyHeader marks responses under MailProxyPath that come from S3 or K2V. Responses without it are admin API
// errors.
const MailProxyHeader = "X-Granary-Mail"

// GetMailConfig serves GET /v1/mail.
func (h *Handler) GetMailConfig(r route.Request, _ route.NoBody) (nodeinfo.MailConfig, error) {
	return h.ProcessInfo(r.Ctx).Mail, nil
}

// ProxyMailS3 serves /v1/mail/s3/.
func (h *Handler) ProxyMailS3(w http.ResponseWriter, r *http.Request, _ route.Unparsed) error {
	return h.proxyMail(w, r, "s3")
}

// ProxyMailK2V serves /v1/mail/k2v/.
func (h *Handler) ProxyMailK2V(w http.ResponseWriter, r *http.Request, _ route.Unparsed) error {
	return h.proxyMail(w, r, "k2v")
}

// proxyMail forwards a request through the mail gateway and streams the response to the client.
func (h *Handler) proxyMail(w http.ResponseWriter, r *http.Request, host string) error {
	resp, err := h.roundTripMail(r, host)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	route.AuditRequest(h.Audit, r, true, &route.Error{Status: resp.StatusCode})
	maps.Copy(w.Header(), resp.Header)
	w.Header().Set(MailProxyHeader, host)
	w.WriteHeader(resp.StatusCode)
	if _, err := io.Copy(w, h.Auth.ReauthorizeOnRead(r, route.ScopeAdmin, resp.Body)); err != nil {
		panic(http.ErrAbortHandler)
	}
	return nil
}

func (h *Handler) roundTripMail(r *http.Request, host string) (*http.Response, error) {
	if h.Mail == nil {
		return nil, route.ErrMissingComponent("has no mail server")
	}
	if err := h.Mail.Prepare(r.Context()); err != nil {
		return nil, err
	}
	target, err := url.Parse("http://" + host + strings.TrimPrefix(r.URL.RequestURI(), MailProxyPath+host))
	if err != nil || target.Host != host {
		return nil, route.BadRequest("the path is malformed")
	}
	inner := &http.Request{
		Method:        r.Method,
		URL:           target,
		Host:          host,
		Header:        r.Header,
		Body:          r.Body,
		ContentLength: r.ContentLength,
	}
	return h.Mail.Do(inner.WithContext(r.Context()))
}

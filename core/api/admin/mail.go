package admin

import (
	"context"
	"io"
	"maps"
	"net/http"
	"net/url"
	"strings"

	"granary/core/store/bucket"
	"granary/core/store/identity"
)

// MailProxyPath is the path prefix for proxied requests to the mail buckets. It is followed by s3 or k2v, and then
// by the path at that endpoint.
const MailProxyPath = "/v1/mail/"

// MailProxyHeader marks responses under MailProxyPath that come from S3 or K2V. Responses without it are admin API
// errors.
const MailProxyHeader = "X-Granary-Mail"

// MailConfig describes the configuration of a node's mail server.
type MailConfig struct {
	Host string `json:"host"`
	// Listen maps each protocol (imap, imaps, lmtp, submission, submissions) to its listen address.
	Listen             map[string]string `json:"listen,omitempty"`
	MessageMax         int64             `json:"max_message_bytes"`
	KeepDeletedSeconds int64             `json:"keep_deleted_seconds"`
}

// MailGateway sends S3 and K2V requests signed with the mail access key. The mail commands use it so that
// they can encrypt and decrypt in their own process, and passwords never reach the admin API.
type MailGateway interface {
	// Prepare creates the mail access key if it does not exist.
	Prepare(context.Context) error
	// Do signs a request for the host s3 or k2v and returns the response of that endpoint.
	Do(*http.Request) (*http.Response, error)
}

func (h *Handler) getMailConfig(r request, _ NoBody) (MailConfig, error) {
	return h.ProcessInfo(r.ctx).Mail, nil
}

func (h *Handler) proxyMailS3(w http.ResponseWriter, r *http.Request, _ Unparsed) error {
	return h.proxyMail(w, r, "s3")
}

func (h *Handler) proxyMailK2V(w http.ResponseWriter, r *http.Request, _ Unparsed) error {
	return h.proxyMail(w, r, "k2v")
}

// proxyMail forwards a request through the mail gateway and streams the response to the client.
func (h *Handler) proxyMail(w http.ResponseWriter, r *http.Request, host string) error {
	resp, err := h.roundTripMail(r, host)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	h.auditRequest(r, true, &Error{Status: resp.StatusCode})
	maps.Copy(w.Header(), resp.Header)
	w.Header().Set(MailProxyHeader, host)
	w.WriteHeader(resp.StatusCode)
	if _, err := io.Copy(w, h.reauthorizeOnRead(r, ScopeAdmin, resp.Body)); err != nil {
		panic(http.ErrAbortHandler)
	}
	return nil
}

func (h *Handler) roundTripMail(r *http.Request, host string) (*http.Response, error) {
	if h.Mail == nil {
		return nil, errMissingComponent("has no mail server")
	}
	if err := h.Mail.Prepare(r.Context()); err != nil {
		return nil, err
	}
	target, err := url.Parse("http://" + host + strings.TrimPrefix(r.URL.RequestURI(), MailProxyPath+host))
	if err != nil || target.Host != host {
		return nil, badRequest("the path is malformed")
	}
	inner := &http.Request{Method: r.Method, URL: target, Host: host, Header: r.Header, Body: r.Body,
		ContentLength: r.ContentLength}
	return h.Mail.Do(inner.WithContext(r.Context()))
}

// checkMailKeyUnused returns an error if id is the mail access key and still owns buckets. Deleting the key
// would lock users out of their mail.
func (h *Handler) checkMailKeyUnused(id identity.KeyID) error {
	if id != h.MailKey {
		return nil
	}
	owned, err := h.Buckets.CountBuckets(bucket.OwnedBy(id))
	if err != nil || owned == 0 {
		return err
	}
	return &Error{Status: http.StatusConflict, Code: "mail_key",
		Message: "the mail server needs this key for its buckets",
		Hint:    "if its secret has leaked, run granary key rotate " + string(id)}
}

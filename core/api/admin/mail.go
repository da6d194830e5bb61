package admin

import (
	"context"
	"io"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"granary/core/store/bucket"
)

// MailKey is the id of the access key that owns the buckets of mail.
const MailKey = bucket.MailKey

// MailPath begins the paths that lead to the buckets of mail. s3 or k2v follows, then the path there.
const MailPath = "/v1/mail/"

// MailHeader marks the answers of S3 and K2V below MailPath. All others are refusals of the admin API.
const MailHeader = "X-Granary-Mail"

// Mail is the mail server of a node.
type Mail struct {
	Host string `json:"host"`
	// Listen has the addresses of the listeners by protocol: imap, imaps, lmtp, submission, submissions.
	Listen             map[string]string `json:"listen,omitempty"`
	MessageMax         int64             `json:"message_max"`
	KeepDeletedSeconds int64             `json:"keep_deleted_seconds"`
}

// MailGateway makes requests with the access key of mail. The commands for mail use it, so they encrypt and
// decrypt in their own process, and no password reaches the admin API.
type MailGateway interface {
	// Prepare creates the key, unless it exists.
	Prepare(context.Context) error
	// Do signs a request for the host s3 or k2v, and lets that endpoint answer.
	Do(*http.Request) (*http.Response, error)
}

func (h *Handler) mailRoutes() {
	route(h, ScopeRead, "GET /v1/mail", func(r request, _ none) (Mail, error) {
		return h.Facts(r.ctx).Mail, nil
	})
	for _, host := range []string{"s3", "k2v"} {
		h.handle(ScopeAdmin, MailPath+host+"/", func(w http.ResponseWriter, r *http.Request) {
			h.passOn(w, r, host)
		})
	}
}

// passOn answers a request by an endpoint of the mail gateway.
func (h *Handler) passOn(w http.ResponseWriter, r *http.Request, host string) {
	got, err := h.askMail(r, host)
	if err != nil {
		h.refuse(w, r, refusal(err))
		return
	}
	defer got.Body.Close()
	h.note(r, true, &Error{Status: got.StatusCode})
	maps.Copy(w.Header(), got.Header)
	w.Header().Set(MailHeader, host)
	w.WriteHeader(got.StatusCode)
	if _, err := io.Copy(w, h.whileAdmitted(r, ScopeAdmin, got.Body)); err != nil {
		panic(http.ErrAbortHandler)
	}
}

func (h *Handler) askMail(r *http.Request, host string) (*http.Response, error) {
	if h.Mail == nil {
		return nil, errAbsent("has no mail")
	}
	if err := h.Mail.Prepare(r.Context()); err != nil {
		return nil, err
	}
	target, err := url.Parse("http://" + host + strings.TrimPrefix(r.URL.RequestURI(), MailPath+host))
	if err != nil || target.Host != host {
		return nil, badRequest("the path is malformed")
	}
	inner := &http.Request{Method: r.Method, URL: target, Host: host, Header: r.Header, Body: r.Body,
		ContentLength: r.ContentLength}
	return h.Mail.Do(inner.WithContext(r.Context()))
}

// keepMailKey refuses to delete the access key of mail while that would lock users out of their buckets.
func (h *Handler) keepMailKey(id bucket.KeyID) error {
	if id != MailKey {
		return nil
	}
	all, err := h.Buckets.All()
	if err != nil || !slices.ContainsFunc(all, func(b bucket.Bucket) bool { return b.Owner == id }) {
		return err
	}
	return &Error{Status: http.StatusConflict, Code: "mail_key",
		Message: "the mail server needs this key for its buckets",
		Hint:    "if its secret is known to others: granary key rotate " + MailKey}
}

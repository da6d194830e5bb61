// Package share serves the page behind share links, which let anybody read a file or a folder, or upload to one.
//
// A link has the form S3_URL/.share#ID.CODE, where CODE derives from the secret of the link's row. Browsers do not
// send the fragment, so it appears in no log. The page presents it as a bearer token to POST /.share, which signs
// one S3 request with the link's secret. The S3 endpoint then authorizes that request like any other, so this
// package checks only the link's password. It keeps the secret from the link's holder, who therefore cannot bypass
// the password, choose the type of a response, or exceed the size limit of an upload.
//
// The page shares its origin with stored objects. It keeps its secrets in memory, never in cookies or web storage.
//
// This package is not public API, and may change at any time.
package share

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"

	"granary/core/api/audit"
	"granary/core/api/redact"
	"granary/core/lib/limit"
	"granary/core/lib/password"
	"granary/core/rt"
	"granary/core/store/bucket"
	"granary/core/store/identity"
)

// Path is the path of the page at the S3 endpoint. No bucket can have this name.
const Path = "/.share"

// bodyMax is the maximum size of a request body, in bytes.
const bodyMax = 8 << 10

// URL returns the secret URL of a share link at an S3 endpoint.
func URL(endpoint string, link identity.Key) string {
	return endpoint + Path + "#" + string(link.ID) + "." + linkCode(link)
}

// linkCode returns the part of a link's URL that proves its possession.
func linkCode(link identity.Key) string {
	// Version 0.1 knows neither files nor passwords. It rejects their codes, even if it gets the row from a backup.
	switch {
	case link.Share.File:
		return deriveCode(link, "granary share link to a file 1")
	case link.Share.Password != "":
		return deriveCode(link, "granary share link with password 1")
	}
	return deriveCode(link, "granary share link 1")
}

// deriveCode derives a value for one purpose from a link's secret.
func deriveCode(link identity.Key, purpose string) string {
	mac := hmac.New(sha256.New, []byte(link.Secret))
	io.WriteString(mac, purpose)
	return base64.RawURLEncoding.EncodeToString(mac.Sum(nil)[:24])
}

// Config holds the dependencies of a Handler. Rates and Audit may be nil.
type Config struct {
	Env       rt.Env
	Buckets   *bucket.Store
	Keys      *identity.Store
	Passwords *password.Hasher
	// Region and Domains are the S3 endpoint's region and the base domains of its virtual hosts.
	Region  string
	Domains []string
	Ready   func() error // returns nil if the node serves requests
	Rates   *limit.ClientRateLimiter
	Audit   audit.Sink
}

// Handler serves share links beside an S3 endpoint. It is safe for concurrent use.
type Handler struct{ Config }

// New returns a Handler.
func New(c Config) *Handler { return &Handler{c} }

// namesBucket reports whether a host is that of a bucket, where Path is an object key.
func (h *Handler) namesBucket(host string) bool {
	host, names := strings.TrimSuffix(strings.ToLower((&url.URL{Host: host}).Hostname()), "."), false
	for _, domain := range h.Domains {
		domain = strings.ToLower(strings.Trim(domain, "."))
		if host == domain {
			return false
		}
		names = names || strings.HasSuffix(host, "."+domain)
	}
	return names
}

// Matches reports whether a request to the S3 endpoint's address is for this handler.
func (h *Handler) Matches(r *http.Request) bool {
	return r.URL != nil && r.URL.Path == Path && !h.namesBucket(r.Host)
}

// ServeHTTP serves a request that Matches: it sends the page, or signs an S3 request for it.
func (h *Handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	header := w.Header()
	header.Set("Content-Security-Policy", contentPolicy)
	header.Set("X-Content-Type-Options", "nosniff")
	header.Set("Cache-Control", "no-store")

	switch r.Method {
	case http.MethodGet, http.MethodHead:
		header.Set("Content-Type", "text/html; charset=utf-8")
		header.Set("Cross-Origin-Opener-Policy", "same-origin")
		header.Set("Referrer-Policy", "no-referrer")
		io.WriteString(w, page)
	case http.MethodPost:
		h.serveSigning(w, r)
	default:
		header.Set("Allow", "GET, HEAD, POST")
		w.WriteHeader(http.StatusMethodNotAllowed)
	}
}

// refusal is an error with its HTTP status, and a message for the holder of the link.
type refusal struct {
	status  int
	code    string
	Message string `json:"message"`
}

// Error returns the message.
func (r *refusal) Error() string { return r.Message }

func badRequest(format string, args ...any) *refusal {
	return &refusal{http.StatusBadRequest, "InvalidRequest", fmt.Sprintf(format, args...)}
}

// errInvalidLink does not give the reason, since the holder of a link may be a stranger to its owner.
var errInvalidLink = &refusal{http.StatusForbidden, "AccessDenied",
	"This link is incomplete, has expired or was revoked."}

// serveSigning responds with one signed S3 request.
func (h *Handler) serveSigning(w http.ResponseWriter, r *http.Request) {
	entry := audit.Entry{API: "s3", From: r.RemoteAddr, Operation: "UseShareLink", Status: http.StatusOK}
	var out any
	err := rt.Guard(h.Env, "share request", func() error {
		link, err := h.authenticate(limit.ContextForRequest(r), r.Header.Get("Authorization"))
		if err != nil {
			return err
		}
		entry.Key = string(link.ID)
		entry.Principal = string(link.Parent)
		entry.Verified = true
		entry.Bucket = link.Share.Bucket
		var in signingRequest
		if err := json.NewDecoder(io.LimitReader(r.Body, bodyMax)).Decode(&in); err != nil {
			return badRequest("Invalid JSON in the request body: %v.", err)
		}
		proof, err := h.checkPassword(limit.ContextForRequest(r), link, in)
		if err != nil {
			return err
		}
		signed, err := h.signRequest(link, r.Host, in)
		signed.Proof = proof
		out = signed
		return err
	})
	if err != nil {
		e, ok := errors.AsType[*refusal](err)
		if !ok {
			e = &refusal{http.StatusServiceUnavailable, "ServiceUnavailable",
				"The server is busy. Try again later." + redact.Log(h.Env, "share request failed", "err", err)}
		}
		out = e
		entry.Status = e.status
		entry.Error = e.code
	}

	if h.Audit != nil {
		h.Audit(entry)
	}

	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(entry.Status)
	json.NewEncoder(w).Encode(out)
}

// authenticate returns the share link that an Authorization header proves, if the link and its owner are valid.
func (h *Handler) authenticate(ctx context.Context, authorization string) (link identity.Key, err error) {
	ctx, err = h.Rates.AdmitByAddress(ctx)
	if err := errors.Join(h.Ready(), err); err != nil {
		return link, err
	}

	id, code, ok := strings.Cut(strings.TrimPrefix(authorization, "Bearer "), ".")
	if !ok || id == "" || len(id) > identity.KeyIDMax {
		return link, errInvalidLink
	}

	ctx, cancel := h.Env.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	c, err := h.Keys.CallerFor(ctx, identity.KeyID(id), "")
	switch {
	case errors.Is(err, identity.ErrNoSuchKey), errors.Is(err, identity.ErrKeyExpired),
		errors.Is(err, identity.ErrDenied):
		return link, errInvalidLink
	case err != nil:
		return link, err
	case c.Key.Share == nil || !hmac.Equal([]byte(code), []byte(linkCode(c.Key))):
		return link, errInvalidLink
	}

	// The S3 endpoint enforces these rules. Without this check, guests would still see the folder's name and an
	// upload form, and could try passwords.
	b, err := h.Buckets.ByName(ctx, c.Key.Share.Bucket)
	switch {
	case err != nil && !errors.Is(err, bucket.ErrNoSuchBucket):
		return link, err
	case err != nil, !c.Key.OpensBucket(b.Created), b.BlocksShareLinks():
		return link, errInvalidLink
	}
	return c.Key, nil
}

package accessapi

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"strings"

	"granary/core/api/admin/route"
	"granary/core/api/internal/signer"
	"granary/core/s3/auth"
	"granary/core/store/identity"
)

// OperatorS3Path is the path at which the admin API serves S3 requests.
const OperatorS3Path = "/v1/s3"

// OperatorS3Query addresses an S3 request that is sent through the admin API.
type OperatorS3Query struct {
	// Request is the escaped path and the query of the S3 request. It is a parameter because routers and browsers
	// would normalize the object keys in a path.
	Request string `query:"request" json:"-"`
	// Owner is the ID or name of the access key that owns a bucket that the request creates. It may be empty if
	// exactly one key exists.
	Owner string `query:"owner" json:"-"`
}

// MayChangeAccess implements route.AccessClassifier. It is true for changes of a bucket and of an object's ACL.
func (q OperatorS3Query) MayChangeAccess(method string) bool {
	target, err := url.ParseRequestURI(q.Request)
	if err != nil {
		return false
	}
	if method != http.MethodPut && method != http.MethodDelete {
		return false
	}
	_, key, _ := strings.Cut(strings.TrimPrefix(target.Path, "/"), "/")
	return key == "" || target.Query().Has("acl")
}

// operatorKeyID identifies the S3 requests that arrive over the local socket. For requests with a token, a colon
// and the token's name follow.
const operatorKeyID = "operator"

// isOperatorKeyID reports whether an access key ID is reserved for operators.
func isOperatorKeyID(id string) bool {
	return id == operatorKeyID || strings.HasPrefix(id, operatorKeyID+":")
}

// SendS3Request passes a request to the S3 handler. This grants no extra privilege, because the keys scope can
// already create an access key and give it any permission. The S3 handler writes the audit log entry.
func (h *Handler) SendS3Request(w http.ResponseWriter, r *http.Request, q OperatorS3Query) error {
	target, err := url.ParseRequestURI(q.Request)
	if err != nil || !strings.HasPrefix(q.Request, "/") {
		return route.BadRequest("request=%.80q: want the path and query of an S3 request", q.Request)
	}
	if h.S3 == nil {
		return route.ErrMissingComponent("does not serve S3")
	}
	if identity.IsConsoleBearer(route.BearerSecret(r)) { // Operator.Revoked must not block, and a person's lookup can
		return route.Forbidden("the session of a person cannot send S3 requests through the admin API",
			"use an admin token")
	}

	as := signer.Operator{
		ID:      operatorKeyID,
		Revoked: func() bool { return false },
		ChooseOwner: func(ctx context.Context, name string) (identity.KeyID, error) {
			id, err := h.ChooseOwner(ctx, name, q.Owner)
			if err != nil {
				err = errors.New(strings.ReplaceAll(route.ToError(err).Error(), "\n", ": "))
			}
			return id, err
		},
	}

	inner := r.WithContext(r.Context())
	inner.URL, inner.RequestURI = target, q.Request
	if token := route.TokenOf(r); token.Name != "" {
		secret := route.BearerSecret(r)
		as.ID += identity.KeyID(":" + auth.EscapeQuery(token.Name))
		as.Revoked = func() bool { return !h.Auth.IsTokenValid(secret) }
	}
	h.S3.ServeOperator(&operatorWriter{ResponseWriter: w}, inner, as)
	return nil
}

// operatorWriter makes an S3 response safe for the console's origin. It changes the header last, because the S3
// handler sets the same fields.
type operatorWriter struct {
	http.ResponseWriter
	wroteHeader bool
}

// WriteHeader forbids the response to run scripts, and caches to serve it without the request's token. They
// otherwise may, if the object's Cache-Control is public.
func (w *operatorWriter) WriteHeader(status int) {
	w.wroteHeader = true
	w.Header().Set("Content-Security-Policy", "sandbox")
	w.Header().Add("Vary", "Authorization")
	w.ResponseWriter.WriteHeader(status)
}

// Write sends status 200 first, unless a status was sent.
func (w *operatorWriter) Write(p []byte) (int, error) {
	if !w.wroteHeader {
		w.WriteHeader(http.StatusOK)
	}
	return w.ResponseWriter.Write(p)
}

// Unwrap lets an http.ResponseController flush the response and set deadlines.
func (w *operatorWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

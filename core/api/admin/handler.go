package admin

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"reflect"
	"sync/atomic"
	"time"

	"granary/core/api/audit"
	"granary/core/lib/limit"
	"granary/core/rt"
)

// Handler serves the admin API of one node. It is safe for concurrent use.
type Handler struct {
	Config
	mux    *http.ServeMux
	scopes map[string]Scope // required scope by route pattern

	sessions  sessionStore
	logins    *limit.Limiter // sign-ins by address
	creations *limit.Limiter // keys, share links and sessions by user

	garbage atomic.Pointer[garbageSample]
}

// New returns a Handler. It panics if a required field of the Config is not set.
func New(c Config) *Handler {
	if c.Env == nil || c.Cluster == nil || c.Buckets == nil || c.Keys == nil || c.ProcessInfo == nil {
		rt.Break("admin: Env, Cluster, Buckets, Keys and ProcessInfo must be set")
	}
	h := &Handler{Config: c, mux: http.NewServeMux(), scopes: map[string]Scope{}}
	if h.Ready == nil {
		h.Ready = func() error { return nil }
	}
	if h.GarbageBytes == nil {
		h.GarbageBytes = func() int64 { return 0 }
	}
	if h.Recent == nil {
		h.Recent = audit.NewRecentRequests(c.Env)
	}
	h.sessions = sessionStore{env: c.Env, lock: c.Env.NewLock()}
	h.logins, h.creations = limit.NewLimiter(c.Env, 1, loginBurst*time.Second), limit.NewLimiter(c.Env, 1, time.Hour)
	for _, d := range Operations() {
		h.addHandler(d.Scope, d.Pattern(), func(w http.ResponseWriter, r *http.Request) { d.serve(h, w, r) })
	}
	h.addHandler(ScopeMetrics, "/", func(w http.ResponseWriter, r *http.Request) {
		writeJSON(w, nil, &Error{Status: http.StatusNotFound, Code: "no_such_path",
			Message: "no such endpoint: " + r.Method + " " + r.URL.Path})
	})
	if h.Peers != nil {
		h.Peers.local.Store(h)
	}
	return h
}

// addHandler registers an HTTP handler together with the scope that it requires.
func (h *Handler) addHandler(needed Scope, pattern string, f http.HandlerFunc) {
	h.scopes[pattern] = needed
	h.mux.HandleFunc(pattern, f)
}

func writeText(w http.ResponseWriter, status int, text string) {
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	w.WriteHeader(status)
	io.WriteString(w, text+"\n")
}

func (h *Handler) serveLivez(w http.ResponseWriter, _ *http.Request, _ Unparsed) error {
	writeText(w, http.StatusOK, "ok")
	return nil
}

func (h *Handler) serveReadyz(w http.ResponseWriter, _ *http.Request, _ Unparsed) error {
	status, text := http.StatusOK, "ok"
	if err := h.Ready(); err != nil {
		status, text = http.StatusServiceUnavailable, err.Error()
	}
	writeText(w, status, text)
	return nil
}

func (h *Handler) serveMetrics(w http.ResponseWriter, r *http.Request, _ Unparsed) error {
	if h.Metrics == nil {
		writeText(w, http.StatusNotFound, "metrics are not enabled")
	} else {
		h.Metrics(hasScope(r, ScopeMetrics)).ServeHTTP(w, r)
	}
	return nil
}

func (h *Handler) serveOpenAPI(w http.ResponseWriter, r *http.Request, _ NoBody) error {
	if h.OpenAPI == "" {
		return errMissingComponent("has no OpenAPI document")
	}
	h.auditRequest(r, true, nil)
	w.Header().Set("Content-Type", MediaJSON)
	io.WriteString(w, h.OpenAPI)
	return nil
}

// request holds the HTTP request of an admin operation and a context with its deadline.
type request struct {
	ctx  context.Context
	http *http.Request
}

// finishOperation records a JSON operation in the audit log and writes its response.
func (h *Handler) finishOperation(w http.ResponseWriter, r *http.Request, in, out any, err error) {
	if err == nil {
		h.auditOperation(r, in, out, nil)
		writeJSON(w, out, nil)
		return
	}
	e := toError(err)
	h.auditOperation(r, in, nil, e)
	if e.Status >= http.StatusInternalServerError {
		h.Env.Warn("admin request failed", "method", r.Method, "path", r.URL.Path, "code", e.Code, "err", err)
	}
	writeJSON(w, nil, e)
}

// decodeBody decodes the JSON request body into in. It rejects unknown fields, trailing data and bodies
// larger than BodyMax. An operation without a body also accepts an empty object.
func (d *Description) decodeBody(r *http.Request, in any) error {
	raw, err := io.ReadAll(io.LimitReader(r.Body, BodyMax+1))
	if refused, ok := errors.AsType[*Error](err); ok {
		return refused
	} else if err != nil {
		return badRequest("cannot read the request body: %v", err)
	}
	if len(raw) > BodyMax {
		return &Error{Status: http.StatusRequestEntityTooLarge, Code: "body_too_large",
			Message: "the request body is too large"}
	}
	if len(raw) == 0 && (d.Body == nil || d.BodyOptional) {
		return nil
	}
	if d.Body == nil {
		in = &struct{}{}
	}
	decoder := json.NewDecoder(bytes.NewReader(raw))
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(in); err != nil {
		return badRequest("invalid JSON in the request body: %v", err)
	}
	if _, err := decoder.Token(); !errors.Is(err, io.EOF) {
		return badRequest("unexpected data after the JSON in the request body")
	}
	return nil
}

// writeJSON writes out as the response, or failure if that is not nil.
func writeJSON(w http.ResponseWriter, out any, failure *Error) {
	status := http.StatusOK
	if failure != nil {
		status, out = failure.Status, failure
	}
	raw, err := json.Marshal(out)
	if err != nil { // for example NaN, which JSON cannot represent
		http.Error(w, fmt.Sprintf("cannot encode the response of type %T: %v", out, err),
			http.StatusInternalServerError)
		return
	}
	if v := reflect.ValueOf(out); v.Kind() == reflect.Slice && v.IsNil() {
		raw = []byte("[]") // the OpenAPI document promises a list
	}
	header := w.Header()
	header.Set("Content-Type", MediaJSON)
	header.Set("Cache-Control", "no-store")
	header.Set("X-Content-Type-Options", "nosniff")
	w.WriteHeader(status)
	w.Write(append(raw, '\n'))
}

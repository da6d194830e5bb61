package admin

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"

	"granary/core/api/audit"
	"granary/core/rt"
)

// Handler is the admin API of one node. Safe for concurrent use.
type Handler struct {
	Config
	mux    *http.ServeMux
	scopes map[string]Scope // of routes, by pattern

	sessions sessions
}

// New returns a Handler. It panics if a required field is not set.
func New(c Config) *Handler {
	if c.Env == nil || c.Cluster == nil || c.Buckets == nil || c.Facts == nil {
		rt.Break("admin: Env, Cluster, Buckets and Facts must be set")
	}
	h := &Handler{Config: c, mux: http.NewServeMux(), scopes: map[string]Scope{}}
	if h.Ready == nil {
		h.Ready = func() error { return nil }
	}
	if h.Garbage == nil {
		h.Garbage = func() int64 { return 0 }
	}
	if h.Recent == nil {
		h.Recent = audit.NewRecent(c.Env)
	}
	h.sessions = sessions{env: c.Env, lock: c.Env.NewLock()}
	h.routes()
	h.healthRoutes()
	h.consoleRoutes()
	h.mailRoutes()
	h.objectLockRoutes()
	return h
}

// handle adds a route, and the scope that it needs.
func (h *Handler) handle(needed Scope, pattern string, f http.HandlerFunc) {
	h.scopes[pattern] = needed
	h.mux.HandleFunc(pattern, f)
}

func (h *Handler) routes() {
	h.handle(ScopeNone, "GET /livez", livez)
	h.handle(ScopeNone, "GET /readyz", h.readyz)
	h.handle(ScopeMetrics, "GET /metrics", h.metrics)
	h.handle(ScopeMetrics, "/", func(w http.ResponseWriter, r *http.Request) {
		answer(w, nil, &Error{Status: http.StatusNotFound, Code: "no_such_path",
			Message: "there is no " + r.Method + " " + r.URL.Path})
	})
	route(h, ScopeRead, "GET /v1/status", h.status)
	route(h, ScopeRead, "GET /v1/buckets", h.listBuckets)
	route(h, ScopeKeys, "POST /v1/buckets", h.createBucket)
	route(h, ScopeRead, "GET /v1/buckets/{name}", h.bucketInfo)
	route(h, ScopeKeys, "DELETE /v1/buckets/{name}", h.deleteBucket)
	route(h, ScopeKeys, "POST /v1/buckets/{name}/allow", h.allow)
	route(h, ScopeKeys, "POST /v1/buckets/{name}/deny", h.deny)
	route(h, ScopeKeys, "PUT /v1/buckets/{name}/cors", h.setCORS)
	route(h, ScopeRead, "GET /v1/buckets/{name}/lifecycle/preview", h.previewLifecycle)
	route(h, ScopeKeys, "PUT /v1/buckets/{name}/policy", h.setPolicy)
	route(h, ScopeRead, "POST /v1/buckets/{name}/explain", h.explainAccess)
	route(h, ScopeKeys, "PUT /v1/buckets/{name}/consistency", h.setConsistency)
	route(h, ScopeKeys, "PUT /v1/buckets/{name}/quota", h.setQuota)
	route(h, ScopeKeys, "GET /v1/buckets/{name}/notification", h.notification)
	route(h, ScopeAdmin, "PUT /v1/buckets/{name}/notification", h.setNotification)
	route(h, ScopeAdmin, "DELETE /v1/buckets/{name}/notification", h.deleteNotification)
	route(h, ScopeRead, "GET /v1/buckets/{name}/copy", h.copyState)
	route(h, ScopeAdmin, "PUT /v1/buckets/{name}/copy", h.setCopy)
	route(h, ScopeAdmin, "DELETE /v1/buckets/{name}/copy", h.endCopy)
	route(h, ScopeAdmin, "PUT /v1/buckets/{name}/read-through", h.setSource)
	route(h, ScopeAdmin, "DELETE /v1/buckets/{name}/read-through", h.endSource)
	route(h, ScopeKeys, "PUT /v1/buckets/{name}/site", h.setSite)
	route(h, ScopeRead, "GET /v1/keys", h.listKeys)
	route(h, ScopeKeys, "POST /v1/keys", h.createKey)
	route(h, ScopeKeys, "POST /v1/keys/import", h.importKey)
	route(h, ScopeRead, "GET /v1/keys/{id}", h.keyInfo)
	route(h, ScopeKeys, "GET /v1/keys/{id}/secret", h.keySecret)
	route(h, ScopeKeys, "POST /v1/keys/{id}/rotate", h.rotateKey)
	route(h, ScopeKeys, "PUT /v1/keys/{id}/quota", h.setKeyQuota)
	route(h, ScopeKeys, "DELETE /v1/keys/{id}", h.deleteKey)
	route(h, ScopeRead, "GET /v1/layout", h.layout)
	route(h, ScopeAdmin, "POST /v1/layout/assign", h.assign)
	route(h, ScopeAdmin, "POST /v1/layout/remove", h.retire)
	route(h, ScopeAdmin, "POST /v1/layout/params", h.stageParams)
	route(h, ScopeAdmin, "POST /v1/layout/revert", h.revert)
	route(h, ScopeRead, "GET /v1/layout/history", h.layoutHistory)
	route(h, ScopeRead, "GET /v1/layout/plan", h.planNext)
	route(h, ScopeRead, "GET /v1/layout/explain", h.explain)
	route(h, ScopeRead, "GET /v1/layout/explain/{node}", h.explain)
	route(h, ScopeRead, "POST /v1/layout/simulate", h.simulate)
	route(h, ScopeRead, "POST /v1/layout/buy", h.buy)
	route(h, ScopeAdmin, "POST /v1/layout/apply", h.apply)
	route(h, ScopeAdmin, "POST /v1/layout/rebalance", h.rebalance)
	route(h, ScopeRead, "GET /v1/blocks/lost", h.lostBlocks)
	route(h, ScopeAdmin, "POST /v1/blocks/mark-lost", h.markBlocksLost)
	route(h, ScopeRead, "GET /v1/scrub", h.scrub)
	route(h, ScopeAdmin, "POST /v1/scrub", h.startScrub)
	route(h, ScopeAdmin, "POST /v1/reclaim", h.reclaimNow)
	route(h, ScopeRead, "GET /v1/jobs", h.listJobs)
	route(h, ScopeAdmin, "POST /v1/jobs/{name}/pause", h.pauseJob)
	route(h, ScopeAdmin, "POST /v1/jobs/{name}/resume", h.resumeJob)
	route(h, ScopeAdmin, "POST /v1/jobs/{name}/speed", h.speedJob)
	route(h, ScopeRead, "GET /v1/nodes", h.listNodes)
	route(h, ScopeAdmin, "DELETE /v1/nodes/{node}", h.removeNode)
	route(h, ScopeAdmin, "POST /v1/nodes/{node}/remove-now", h.removeNow)
	route(h, ScopeAdmin, "POST /v1/nodes/{node}/accept-loss", h.acceptLoss)
	route(h, ScopeAdmin, "POST /v1/nodes", h.invite)
	route(h, ScopeAdmin, "POST /v1/upgrade/finish", h.finishUpgrade)
	route(h, ScopeRead, "GET /v1/tokens", h.listTokens)
	route(h, ScopeAdmin, "POST /v1/tokens", h.createToken)
	route(h, ScopeAdmin, "DELETE /v1/tokens/{name}", h.deleteToken)
	route(h, ScopeAdmin, "GET /v1/backup", h.backup)
	route(h, ScopeAdmin, "POST /v1/backup", h.load)
	route(h, ScopeAdmin, "POST /v1/init", h.init)
	route(h, ScopeAdmin, "POST /v1/join", h.join)
}

// healthRoutes adds the routes that say how full the cluster is, whether all is intact, and what may stop.
func (h *Handler) healthRoutes() {
	route(h, ScopeRead, "GET /v1/usage", h.fullness)
	route(h, ScopeRead, "GET /v1/verify", h.verifications)
	route(h, ScopeAdmin, "POST /v1/verify", h.beginVerification)
	route(h, ScopeAdmin, "DELETE /v1/verify", h.cancelVerification)
	route(h, ScopeRead, "GET /v1/stop-check", h.stopCheck)
	route(h, ScopeAdmin, "POST /v1/stop-check", h.stopCheck)
	route(h, ScopeAdmin, "POST /v1/nodes/{node}/restart", h.restartNode)
}

func plain(w http.ResponseWriter, status int, text string) {
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	w.WriteHeader(status)
	io.WriteString(w, text+"\n")
}

func livez(w http.ResponseWriter, _ *http.Request) { plain(w, http.StatusOK, "ok") }

func (h *Handler) readyz(w http.ResponseWriter, _ *http.Request) {
	if err := h.Ready(); err != nil {
		plain(w, http.StatusServiceUnavailable, err.Error())
		return
	}
	plain(w, http.StatusOK, "ok")
}

func (h *Handler) metrics(w http.ResponseWriter, r *http.Request) {
	if h.Metrics == nil {
		plain(w, http.StatusNotFound, "no metrics are kept")
		return
	}
	h.Metrics.ServeHTTP(w, r)
}

// request is the context of an operation.
type request struct {
	ctx  context.Context
	http *http.Request
}

// route adds an operation. In is parsed from the body, which must be empty if In is none.
func route[In, Out any](h *Handler, needed Scope, pattern string, f func(request, In) (Out, error)) {
	h.handle(needed, pattern, func(w http.ResponseWriter, r *http.Request) {
		var in In
		var out Out
		err := rt.Guard(h.Env, "admin request", func() error {
			if err := decode(r, &in); err != nil {
				return err
			}
			ctx, cancel := h.Env.WithTimeout(r.Context(), requestTimeout)
			defer cancel()
			var err error
			out, err = f(request{ctx, r}, in)
			return err
		})
		if err == nil {
			h.noteOperation(r, in, out, nil)
			answer(w, out, nil)
			return
		}
		e := refusal(err)
		h.noteOperation(r, in, nil, e)
		if e.Status >= http.StatusInternalServerError {
			h.Env.Warn("admin request failed", "method", r.Method, "path", r.URL.Path, "code", e.Code,
				"err", err)
		}
		answer(w, nil, e)
	})
}

// none is the argument of operations without one.
type none struct{}

// optional marks arguments whose body may be absent.
type optional interface{ optional() }

func (none) optional()   {}
func (Apply) optional()  {}
func (Revert) optional() {}

// decode reads the body.
func decode(r *http.Request, in any) error {
	raw, err := io.ReadAll(io.LimitReader(r.Body, BodyMax+1))
	if refused, ok := errors.AsType[*Error](err); ok {
		return refused
	} else if err != nil {
		return badRequest("the body could not be read: %v", err)
	}
	if len(raw) > BodyMax {
		return &Error{Status: http.StatusRequestEntityTooLarge, Code: "body_too_large",
			Message: "the body is too large"}
	}
	if _, ok := in.(optional); ok && len(raw) == 0 {
		return nil
	}
	d := json.NewDecoder(strings.NewReader(string(raw)))
	d.DisallowUnknownFields()
	if err := d.Decode(in); err != nil {
		return badRequest("the body is not the JSON that is expected here: %v", err)
	}
	if _, err := d.Token(); !errors.Is(err, io.EOF) {
		return badRequest("the body goes on after its JSON")
	}
	return nil
}

// answer writes out, or the error.
func answer(w http.ResponseWriter, out any, refused *Error) {
	status := http.StatusOK
	if refused != nil {
		status, out = refused.Status, refused
	}
	raw, err := json.Marshal(out)
	if err != nil { // a number that JSON does not have
		http.Error(w, fmt.Sprintf("the answer, a %T, cannot be encoded: %v", out, err),
			http.StatusInternalServerError)
		return
	}
	header := w.Header()
	header.Set("Content-Type", "application/json")
	header.Set("Cache-Control", "no-store")
	header.Set("X-Content-Type-Options", "nosniff")
	w.WriteHeader(status)
	w.Write(append(raw, '\n'))
}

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

// Handler serves the admin API of one node. It is safe for concurrent use.
type Handler struct {
	Config
	mux    *http.ServeMux
	scopes map[string]Scope // required scope by route pattern

	sessions sessionStore
}

// New returns a Handler. It panics if a required field of the Config is not set.
func New(c Config) *Handler {
	if c.Env == nil || c.Cluster == nil || c.Buckets == nil || c.ProcessInfo == nil {
		rt.Break("admin: Env, Cluster, Buckets and ProcessInfo must be set")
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
	h.addRoutes()
	h.addHealthRoutes()
	h.addConsoleRoutes()
	h.addMailRoutes()
	h.addObjectLockRoutes()
	return h
}

// addHandler registers an HTTP handler together with the scope that it requires.
func (h *Handler) addHandler(needed Scope, pattern string, f http.HandlerFunc) {
	h.scopes[pattern] = needed
	h.mux.HandleFunc(pattern, f)
}

func (h *Handler) addRoutes() {
	h.addHandler(ScopeNone, "GET /livez", serveLivez)
	h.addHandler(ScopeNone, "GET /readyz", h.serveReadyz)
	h.addHandler(ScopeMetrics, "GET /metrics", h.serveMetrics)
	h.addHandler(ScopeMetrics, "/", func(w http.ResponseWriter, r *http.Request) {
		writeJSON(w, nil, &Error{Status: http.StatusNotFound, Code: "no_such_path",
			Message: "no such endpoint: " + r.Method + " " + r.URL.Path})
	})
	addRoute(h, ScopeRead, "GET /v1/status", h.getStatus)
	addRoute(h, ScopeRead, "GET /v1/buckets", h.listBuckets)
	addRoute(h, ScopeKeys, "POST /v1/buckets", h.createBucket)
	addRoute(h, ScopeRead, "GET /v1/buckets/{name}", h.bucketInfo)
	addRoute(h, ScopeKeys, "DELETE /v1/buckets/{name}", h.deleteBucket)
	addRoute(h, ScopeKeys, "POST /v1/buckets/{name}/allow", h.grantPermissions)
	addRoute(h, ScopeKeys, "POST /v1/buckets/{name}/deny", h.revokePermissions)
	addRoute(h, ScopeKeys, "PUT /v1/buckets/{name}/cors", h.setCORS)
	addRoute(h, ScopeRead, "GET /v1/buckets/{name}/lifecycle/preview", h.previewLifecycle)
	addRoute(h, ScopeKeys, "PUT /v1/buckets/{name}/policy", h.setPolicy)
	addRoute(h, ScopeKeys, "PUT /v1/buckets/{name}/acls", h.setACLs)
	addRoute(h, ScopeRead, "POST /v1/buckets/{name}/explain", h.explainAccess)
	addRoute(h, ScopeKeys, "PUT /v1/buckets/{name}/consistency", h.setConsistency)
	addRoute(h, ScopeAdmin, "PUT /v1/buckets/{name}/offline-reads", h.setOfflineReads)
	addRoute(h, ScopeKeys, "PUT /v1/buckets/{name}/quota", h.setQuota)
	addRoute(h, ScopeKeys, "GET /v1/buckets/{name}/notification", h.notificationStatus)
	addRoute(h, ScopeAdmin, "PUT /v1/buckets/{name}/notification", h.setNotification)
	addRoute(h, ScopeAdmin, "DELETE /v1/buckets/{name}/notification", h.deleteAllNotifications)
	addRoute(h, ScopeAdmin, "POST /v1/buckets/{name}/notification/remove", h.removeNotification)
	addRoute(h, ScopeKeys, "GET /v1/webhooks", h.listWebhooks)
	addRoute(h, ScopeAdmin, "PUT /v1/webhooks/{name}", h.setWebhook)
	addRoute(h, ScopeAdmin, "DELETE /v1/webhooks/{name}", h.deleteWebhook)
	addRoute(h, ScopeRead, "GET /v1/buckets/{name}/copy", h.replicationStatus)
	addRoute(h, ScopeAdmin, "PUT /v1/buckets/{name}/copy", h.setReplication)
	addRoute(h, ScopeAdmin, "DELETE /v1/buckets/{name}/copy", h.disableReplication)
	addRoute(h, ScopeAdmin, "PUT /v1/buckets/{name}/read-through", h.setImportSource)
	addRoute(h, ScopeAdmin, "GET /v1/buckets/{name}/read-through/unlisted", h.listUnlistedKeys)
	addRoute(h, ScopeAdmin, "DELETE /v1/buckets/{name}/read-through", h.clearImportSource)
	addRoute(h, ScopeKeys, "PUT /v1/buckets/{name}/site", h.setWebsite)
	addRoute(h, ScopeRead, "GET /v1/keys", h.listKeys)
	addRoute(h, ScopeKeys, "POST /v1/keys", h.createKey)
	addRoute(h, ScopeKeys, "POST /v1/keys/import", h.importKey)
	addRoute(h, ScopeRead, "GET /v1/keys/{id}", h.keyInfo)
	addRoute(h, ScopeKeys, "GET /v1/keys/{id}/secret", h.keySecret)
	addRoute(h, ScopeKeys, "POST /v1/keys/{id}/rotate", h.rotateKey)
	addRoute(h, ScopeKeys, "PUT /v1/keys/{id}/quota", h.setKeyQuota)
	addRoute(h, ScopeKeys, "DELETE /v1/keys/{id}", h.deleteKey)
	addRoute(h, ScopeRead, "GET /v1/layout", h.getLayout)
	addRoute(h, ScopeAdmin, "POST /v1/layout/assign", h.assignRole)
	addRoute(h, ScopeAdmin, "POST /v1/layout/remove", h.retireNode)
	addRoute(h, ScopeAdmin, "POST /v1/layout/params", h.stageParams)
	addRoute(h, ScopeAdmin, "POST /v1/layout/revert", h.revertLayout)
	addRoute(h, ScopeRead, "GET /v1/layout/history", h.layoutHistory)
	addRoute(h, ScopeRead, "GET /v1/layout/plan", h.planStagedLayout)
	addRoute(h, ScopeRead, "GET /v1/layout/explain", h.explainLayout)
	addRoute(h, ScopeRead, "GET /v1/layout/explain/{node}", h.explainLayout)
	addRoute(h, ScopeRead, "POST /v1/layout/simulate", h.simulateLayout)
	addRoute(h, ScopeRead, "POST /v1/layout/buy", h.planPurchase)
	addRoute(h, ScopeAdmin, "POST /v1/layout/apply", h.applyLayout)
	addRoute(h, ScopeAdmin, "POST /v1/layout/rebalance", h.rebalanceLayout)
	addRoute(h, ScopeRead, "GET /v1/blocks/lost", h.lostBlocks)
	addRoute(h, ScopeAdmin, "POST /v1/blocks/mark-lost", h.markBlocksLost)
	addRoute(h, ScopeRead, "GET /v1/scrub", h.scrubStatus)
	addRoute(h, ScopeAdmin, "POST /v1/scrub", h.startScrub)
	addRoute(h, ScopeAdmin, "POST /v1/reclaim", h.reclaimNow)
	addRoute(h, ScopeRead, "GET /v1/jobs", h.listJobs)
	addRoute(h, ScopeAdmin, "POST /v1/jobs/{name}/pause", h.pauseJob)
	addRoute(h, ScopeAdmin, "POST /v1/jobs/{name}/resume", h.resumeJob)
	addRoute(h, ScopeAdmin, "POST /v1/jobs/{name}/speed", h.setJobSpeed)
	addRoute(h, ScopeRead, "GET /v1/nodes", h.listNodes)
	addRoute(h, ScopeAdmin, "DELETE /v1/nodes/{node}", h.removeNode)
	addRoute(h, ScopeAdmin, "POST /v1/nodes/{node}/remove-now", h.removeNodeNow)
	addRoute(h, ScopeAdmin, "POST /v1/nodes/{node}/accept-loss", h.acceptNodeLoss)
	addRoute(h, ScopeAdmin, "POST /v1/nodes", h.inviteNode)
	addRoute(h, ScopeAdmin, "POST /v1/upgrade/finish", h.finishUpgrade)
	addRoute(h, ScopeRead, "GET /v1/tokens", h.listTokens)
	addRoute(h, ScopeAdmin, "POST /v1/tokens", h.createToken)
	addRoute(h, ScopeAdmin, "DELETE /v1/tokens/{name}", h.deleteToken)
	addRoute(h, ScopeAdmin, "GET /v1/backup", h.createBackup)
	addRoute(h, ScopeAdmin, "POST /v1/backup", h.restoreBackupEntry)
	addRoute(h, ScopeAdmin, "POST /v1/init", h.initCluster)
	addRoute(h, ScopeAdmin, "POST /v1/join", h.joinCluster)
}

// addHealthRoutes registers the routes for space usage, verification and safe restarts.
func (h *Handler) addHealthRoutes() {
	addRoute(h, ScopeRead, "GET /v1/usage", h.usageReport)
	addRoute(h, ScopeRead, "GET /v1/verify", h.getIntegrity)
	addRoute(h, ScopeAdmin, "POST /v1/verify", h.beginVerification)
	addRoute(h, ScopeAdmin, "DELETE /v1/verify", h.cancelVerification)
	addRoute(h, ScopeRead, "GET /v1/stop-check", h.handleStopCheck)
	addRoute(h, ScopeAdmin, "POST /v1/stop-check", h.handleStopCheck)
	addRoute(h, ScopeAdmin, "POST /v1/nodes/{node}/restart", h.restartNode)
}

func writeText(w http.ResponseWriter, status int, text string) {
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	w.WriteHeader(status)
	io.WriteString(w, text+"\n")
}

func serveLivez(w http.ResponseWriter, _ *http.Request) { writeText(w, http.StatusOK, "ok") }

func (h *Handler) serveReadyz(w http.ResponseWriter, _ *http.Request) {
	if err := h.Ready(); err != nil {
		writeText(w, http.StatusServiceUnavailable, err.Error())
		return
	}
	writeText(w, http.StatusOK, "ok")
}

func (h *Handler) serveMetrics(w http.ResponseWriter, r *http.Request) {
	if h.Metrics == nil {
		writeText(w, http.StatusNotFound, "metrics are not enabled")
		return
	}
	h.Metrics.ServeHTTP(w, r)
}

// request holds the HTTP request of an admin operation and a context with its deadline.
type request struct {
	ctx  context.Context
	http *http.Request
}

// addRoute registers a JSON operation. The request body is decoded into In, and may be empty if In implements
// optionalBody.
func addRoute[In, Out any](h *Handler, needed Scope, pattern string, f func(request, In) (Out, error)) {
	h.addHandler(needed, pattern, func(w http.ResponseWriter, r *http.Request) {
		var in In
		var out Out
		err := rt.Guard(h.Env, "admin request", func() error {
			if err := decodeBody(r, &in); err != nil {
				return err
			}
			ctx, cancel := h.Env.WithTimeout(r.Context(), requestTimeout)
			defer cancel()
			var err error
			out, err = f(request{ctx, r}, in)
			return err
		})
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
	})
}

// noBody is the input type of operations that take no request body.
type noBody struct{}

// optionalBody marks input types for which the request body may be empty.
type optionalBody interface{ optional() }

func (noBody) optional()        {}
func (ApplyRequest) optional()  {}
func (RevertRequest) optional() {}

// decodeBody decodes the JSON request body into in. It rejects unknown fields, trailing data and bodies
// larger than BodyMax.
func decodeBody(r *http.Request, in any) error {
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
	if _, ok := in.(optionalBody); ok && len(raw) == 0 {
		return nil
	}
	d := json.NewDecoder(strings.NewReader(string(raw)))
	d.DisallowUnknownFields()
	if err := d.Decode(in); err != nil {
		return badRequest("invalid JSON in the request body: %v", err)
	}
	if _, err := d.Token(); !errors.Is(err, io.EOF) {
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
	header := w.Header()
	header.Set("Content-Type", "application/json")
	header.Set("Cache-Control", "no-store")
	header.Set("X-Content-Type-Options", "nosniff")
	w.WriteHeader(status)
	w.Write(append(raw, '\n'))
}

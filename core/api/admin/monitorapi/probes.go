package monitorapi

import (
	"cmp"
	"io"
	"net/http"

	"granary/core/api/admin/route"
)

func writeText(w http.ResponseWriter, status int, text string) {
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	w.WriteHeader(status)
	io.WriteString(w, text+"\n")
}

// CheckLiveness serves GET /livez.
func (h *Handler) CheckLiveness(w http.ResponseWriter, _ *http.Request, _ route.Unparsed) error {
	writeText(w, http.StatusOK, "ok")
	return nil
}

// CheckReadiness serves GET /readyz.
func (h *Handler) CheckReadiness(w http.ResponseWriter, _ *http.Request, _ route.Unparsed) error {
	status, text := http.StatusOK, "ok"
	if err := cmp.Or(h.Ready(), h.Cluster.CheckRestored()); err != nil {
		status, text = http.StatusServiceUnavailable, err.Error()
	}
	writeText(w, status, text)
	return nil
}

// GetMetrics serves GET /metrics.
func (h *Handler) GetMetrics(w http.ResponseWriter, r *http.Request, _ route.Unparsed) error {
	if h.Metrics == nil {
		writeText(w, http.StatusNotFound, "metrics are not enabled")
	} else {
		h.Metrics(route.HasScope(r, route.ScopeMetrics)).ServeHTTP(w, r)
	}
	return nil
}

// GetOpenAPI serves GET /v1/openapi.json.
func (h *Handler) GetOpenAPI(w http.ResponseWriter, r *http.Request, _ route.NoBody) error {
	if h.OpenAPI == "" {
		return route.ErrMissingComponent("has no OpenAPI document")
	}
	route.AuditRequest(h.Audit, r, true, nil)
	w.Header().Set("Content-Type", route.MediaJSON)
	io.WriteString(w, h.OpenAPI)
	return nil
}

package admin

import "net/http"

// ExpediteGCRequest is a request to reclaim the space of overwritten and deleted data within minutes. Yes
// confirms that long-running requests may fail in the meantime.
type ExpediteGCRequest struct {
	Yes bool `json:"yes"`
}

func (h *Handler) expediteGC(r request, in ExpediteGCRequest) (EmptyResponse, error) {
	if h.Rows == nil {
		return EmptyResponse{}, &Error{Status: http.StatusNotFound, Code: "no_metadata",
			Message: "this node stores no metadata"}
	}
	if !in.Yes {
		return EmptyResponse{},
			badRequest("for 15 minutes, uploads and downloads that take longer than a minute would " +
				"fail: confirmation is required")
	}
	return EmptyResponse{}, h.Rows.ExpediteClusterGC(r.ctx)
}

package repairapi

import "granary/core/api/admin/route"

// ExpediteGCRequest is a request to reclaim the space of overwritten and deleted data within minutes. Yes
// confirms that long-running requests may fail in the meantime.
type ExpediteGCRequest struct {
	Yes bool `json:"yes"`
}

// ExpediteGC serves POST /v1/gc.
func (h *Handler) ExpediteGC(r route.Request, in ExpediteGCRequest) (route.EmptyResponse, error) {
	if !in.Yes {
		return route.EmptyResponse{},
			route.BadRequest("for 15 minutes, uploads and downloads that take longer than a minute would " +
				"fail: confirmation is required")
	}
	return route.EmptyResponse{}, h.Tables.ExpediteClusterGC(r.Ctx)
}

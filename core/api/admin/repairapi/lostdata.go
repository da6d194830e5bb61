package repairapi

import (
	"errors"
	"net/http"

	"granary/core/api/admin/route"
	"granary/core/service/loss"
	"granary/core/store/table/repair"
)

// LostDataQuery selects a page of the lost data.
type LostDataQuery struct {
	Cursor string `query:"cursor" json:"-"` // value of next in the previous page
}

// DiscardLostRequest is a request for one step of discarding the responding node's lost rows.
type DiscardLostRequest struct {
	Cursor string `json:"cursor,omitempty"` // value of next in the previous response
	// Yes confirms that the rows are given up, together with any object locks that they hold.
	Yes bool `json:"yes"`
	// DespiteReadErrors also gives up the rows that a disk fails to read, although they may be intact.
	DespiteReadErrors bool `json:"despite_read_errors,omitempty"`
}

// ListLostData serves GET /v1/lost.
func (h *Handler) ListLostData(r route.Request, q LostDataQuery) (loss.Page, error) {
	page, err := h.Losses.List(r.Ctx, q.Cursor)
	return page, explainBadCursor(err)
}

// DiscardLostRows is served only on the local socket, because a lost row may have held an object lock, or the setting
// that enables object lock for its bucket.
func (h *Handler) DiscardLostRows(r route.Request, in DiscardLostRequest) (result loss.DiscardResult, err error) {
	switch {
	case route.TokenOf(r.HTTP).Name != "":
		return result, &route.Error{Status: http.StatusConflict, Code: "not_local",
			Message: "lost rows can be discarded only on the node's own machine",
			Hint:    "run granary lost discard on that machine, without an admin token"}
	case !in.Yes:
		e := route.BadRequest(
			"this node's lost rows would be given up for good, with any object locks in them, and bucket " +
				"replication may then delete their objects at its destination: confirmation is required")
		e.Hint = "granary lost list shows what is lost; first copy back any damaged file that a snapshot has"
		return result, e
	}

	mode := repair.DiscardLost
	if in.DespiteReadErrors {
		mode = repair.DiscardDespiteReadErrors
	}
	result, err = h.Losses.Discard(r.Ctx, in.Cursor, mode)
	return result, explainBadCursor(err)
}

func explainBadCursor(err error) error {
	if errors.Is(err, loss.ErrBadCursor) {
		return route.BadRequest("%v: want the value of next in the previous response", err)
	}
	return err
}

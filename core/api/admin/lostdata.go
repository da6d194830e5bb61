package admin

import (
	"errors"
	"net/http"

	"granary/core/service/loss"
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
}

func (h *Handler) listLostData(r request, q LostDataQuery) (loss.Page, error) {
	if h.Losses == nil {
		return loss.Page{}, errMissingComponent("stores no metadata")
	}
	page, err := h.Losses.List(r.ctx, q.Cursor)
	return page, explainBadCursor(err)
}

// discardLostRows is served only on the local socket, because a lost row may have held an object lock, or the setting
// that enables object lock for its bucket.
func (h *Handler) discardLostRows(r request, in DiscardLostRequest) (result loss.DiscardResult, err error) {
	switch {
	case h.Losses == nil:
		return result, errMissingComponent("stores no metadata")
	case requestToken(r.http).Name != "":
		return result, &Error{Status: http.StatusConflict, Code: "not_local",
			Message: "lost rows can be discarded only on the node's own machine",
			Hint:    "run granary lost discard on that machine, without an admin token"}
	case !in.Yes:
		e := badRequest("this node's lost rows would be given up for good, with any object locks in them, and bucket " +
			"replication may then delete their objects at its destination: confirmation is required")
		e.Hint = "granary lost list shows what is lost; first copy back any damaged file that a snapshot has"
		return result, e
	}
	result, err = h.Losses.Discard(r.ctx, in.Cursor)
	return result, explainBadCursor(err)
}

func explainBadCursor(err error) error {
	if errors.Is(err, loss.ErrBadCursor) {
		return badRequest("%v: want the value of next in the previous response", err)
	}
	return err
}

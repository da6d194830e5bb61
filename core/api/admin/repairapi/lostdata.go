package repairapi

import (
	"encoding/hex"
	"errors"

	"granary/core/api/admin/route"
	"granary/core/service/loss"
	"granary/core/store/object"
	"granary/core/store/object/model"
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
		return result, newNotLocalError("rows")
	case !in.Yes:
		e := route.BadRequest(
			"this node's lost rows would be given up for good, with any object locks in them, and bucket " +
				"replication may then delete their objects at its destination: confirmation is required")
		e.Hint = "granary lost list shows what is lost; first copy back any damaged file that a snapshot has, " +
			"and then repeat with --yes"
		return result, e
	}

	mode := repair.DiscardLost
	if in.DespiteReadErrors {
		mode = repair.DiscardDespiteReadErrors
	}
	result, err = h.Losses.Discard(r.Ctx, in.Cursor, mode)
	return result, explainBadCursor(err)
}

// DiscardVersionRequest names a version to discard, with the fields of its entry in the list of lost data.
type DiscardVersionRequest struct {
	Bucket  string `json:"bucket"`
	Key     string `json:"key"`
	Version string `json:"version,omitempty"`
	WriteID string `json:"write_id"`
	Block   string `json:"block,omitempty"`
}

// DiscardedVersion is the response to a DiscardVersionRequest.
type DiscardedVersion struct {
	// Kept is the reason why the version was not discarded, such as its lock. It is absent if the version is gone.
	Kept string `json:"kept,omitempty"`
}

// DiscardLostVersion serves POST /v1/lost/discard-version. Only somebody at the machine can know that a replaced disk
// will not return, so it is served only on the local socket.
func (h *Handler) DiscardLostVersion(r route.Request, in DiscardVersionRequest) (out DiscardedVersion, err error) {
	if route.TokenOf(r.HTTP).Name != "" {
		return out, newNotLocalError("versions")
	}
	b, err := h.Buckets.ByName(r.Ctx, in.Bucket)
	if err != nil {
		return out, err
	}

	l := object.SuspectedLoss{Bucket: b.ID, Key: object.Key(in.Key), Version: in.Version}
	id, err := hex.DecodeString(in.WriteID)
	if err != nil || len(id) != len(l.ID) {
		return out, route.BadRequest("write_id %.80q: want the value from the list of lost data", in.WriteID)
	}
	l.ID = object.VersionID(id)
	if in.Block != "" {
		hashes, err := parseHashes([]string{in.Block})
		if err != nil {
			return out, err
		}
		l.Block = hashes[0]
	}

	err = h.Objects.LostContent().DiscardLostVersion(r.Ctx, &b, l)
	hasChanged := errors.Is(err, model.ErrStateChanged) || errors.Is(err, object.ErrConflict)
	switch {
	case errors.Is(err, object.ErrLocked), errors.Is(err, object.ErrLossUnproven), hasChanged:
		return DiscardedVersion{Kept: err.Error()}, nil
	case errors.Is(err, object.ErrBadKey), errors.Is(err, object.ErrBadVersion):
		return out, route.BadRequest("%v", err)
	case errors.Is(err, object.ErrNoSuchKey): // a client has just deleted it
		return out, nil
	case err != nil:
		return out, err
	}
	h.Env.Warn("an operator discarded a lost version", "bucket", b.Name, "write", in.WriteID)
	return out, nil
}

func newNotLocalError(subject string) error {
	return route.NotLocal("lost "+subject+" can be discarded only on the node's own machine",
		"run granary lost discard on that machine, without an admin token")
}

func explainBadCursor(err error) error {
	if errors.Is(err, loss.ErrBadCursor) {
		return route.BadRequest("%v: want the value of next in the previous response", err)
	}
	return err
}

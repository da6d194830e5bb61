package repairapi

import (
	"granary/core/api/admin/route"
	"granary/core/service/verify"
)

// VerifyRequest starts a verification with POST /v1/verify. The response is the report so far.
type VerifyRequest struct {
	Bucket string `json:"bucket,omitempty"` // empty for all buckets
	// Full reads all data, however long that takes. Otherwise a spot check runs for less than a minute.
	Full bool `json:"full,omitempty"`
}

// BodyIsOptional implements [route.OptionalBody].
func (VerifyRequest) BodyIsOptional() {}

// StartVerification serves POST /v1/verify.
func (h *Handler) StartVerification(r route.Request, in VerifyRequest) (*verify.Report, error) {
	return h.Verifier.BeginVerification(r.Ctx, in.Bucket, in.Full)
}

// CancelVerification serves DELETE /v1/verify.
func (h *Handler) CancelVerification(r route.Request, _ route.NoBody) (route.EmptyResponse, error) {
	return route.EmptyResponse{}, h.Verifier.Cancel(r.Ctx)
}

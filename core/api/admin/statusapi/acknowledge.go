package statusapi

import (
	"fmt"
	"net/http"
	"slices"

	"granary/core/api/admin/route"
	"granary/core/lib/phrase"
	"granary/core/service/health"
	"granary/core/service/warning"
)

// Acknowledgement is the result of acknowledging a kind of warning.
type Acknowledgement struct {
	// Warnings lists the warnings to which the acknowledgement applies.
	Warnings health.Warnings `json:"warnings"`
	// ReturnsIf completes the sentence "The warning returns if".
	ReturnsIf string `json:"returns_if"`
}

// checkAcknowledgeable returns an error unless a kind of warning can be acknowledged.
func checkAcknowledgeable(kind string) error {
	var allowed []string
	for _, spec := range warning.All() {
		if spec.AcknowledgedUntil != "" {
			allowed = append(allowed, spec.Code)
		}
	}
	if slices.Contains(allowed, kind) {
		return nil
	}
	slices.Sort(allowed)
	return route.BadRequest("%.40q cannot be acknowledged: only the warnings about a deliberate choice can, which "+
		"are %s", kind, phrase.JoinNames(allowed))
}

// AcknowledgeWarning serves PUT /v1/warnings/{kind}/acknowledgement.
func (h *Handler) AcknowledgeWarning(r route.Request, _ route.NoBody) (Acknowledgement, error) {
	kind := r.HTTP.PathValue("kind")
	if err := checkAcknowledgeable(kind); err != nil {
		return Acknowledgement{}, err
	}

	list, err := h.Diagnosis.AllWarnings(r.Ctx)
	if err != nil {
		return Acknowledgement{}, err
	}
	list = slices.DeleteFunc(list, func(w health.Warning) bool { return w.Kind != kind })
	if len(list) == 0 {
		return Acknowledgement{}, &route.Error{
			Status:  http.StatusNotFound,
			Code:    "no_such_warning",
			Message: fmt.Sprintf("no node has the warning %s now, so there is nothing to acknowledge", kind),
		}
	}

	if err := h.Diagnosis.Acknowledgements().Add(r.Ctx, kind, list); err != nil {
		return Acknowledgement{}, err
	}
	h.Diagnosis.Acknowledgements().Apply(list)
	return Acknowledgement{Warnings: list, ReturnsIf: warning.Lookup(kind).AcknowledgedUntil}, nil
}

// UnacknowledgeWarning serves DELETE /v1/warnings/{kind}/acknowledgement.
func (h *Handler) UnacknowledgeWarning(r route.Request, _ route.NoBody) (route.EmptyResponse, error) {
	kind := r.HTTP.PathValue("kind")
	if err := checkAcknowledgeable(kind); err != nil {
		return route.EmptyResponse{}, err
	}
	return route.EmptyResponse{}, h.Diagnosis.Acknowledgements().Remove(r.Ctx, kind)
}

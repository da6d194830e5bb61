package clusterapi

import (
	"time"

	"granary/core/api/admin/route"
)

// DateConfirmation is an operator's statement of the current date.
type DateConfirmation struct {
	// Date is today's date in UTC, as YYYY-MM-DD. The cluster's clocks must show the same date.
	Date string `json:"date"`
}

// ConfirmedDate is the result of confirming the date.
type ConfirmedDate struct {
	// Time is the time that the cluster's clocks showed.
	Time time.Time `json:"time"`
}

// ConfirmDate serves POST /v1/clock/confirm.
func (h *Handler) ConfirmDate(r route.Request, in DateConfirmation) (ConfirmedDate, error) {
	day, err := time.Parse(time.DateOnly, in.Date)
	if err != nil {
		return ConfirmedDate{}, route.BadRequest("the date %.40q is not of the form YYYY-MM-DD", in.Date)
	}
	now, err := h.Cluster.Clocks().ConfirmDate(r.Ctx, day)
	return ConfirmedDate{now}, err
}

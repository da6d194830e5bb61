package layoutapi

import (
	"slices"

	"granary/core/api/admin/route"
	"granary/core/layout"
	"granary/core/layout/plan"
)

// WithCode returns p with the requested erasure code and number of replicas. Either may be nil, which leaves it
// unchanged. A code determines the number of replicas, so a different number is an error.
func WithCode(p layout.Params, code *string, replicas *int) (layout.Params, error) {
	if code != nil {
		var err error
		if p, err = p.WithCode(*code); err != nil {
			return p, route.BadRequest("%v", err)
		}
	}
	if replicas == nil {
		return p, nil
	}
	if p.HasCode() && *replicas != p.Replicas {
		e := route.BadRequest("the erasure code %s needs %d replicas, not %d", p.CodeName(), p.Replicas, *replicas)
		e.Hint = "set a different code, or remove it with the code " + layout.NoCode
		return p, e
	}
	p.Replicas = *replicas
	return p, nil
}

// CheckInitialCode returns an error if the erasure code of a new cluster needs a confirmation that was not given.
// The first layout is applied automatically, so the check assumes the fewest zones that the parameters allow.
func CheckInitialCode(p layout.Params, confirmed []string) error {
	return requireConfirmation(plan.CheckDurability(p, p.Replicas-max(1, p.MinZones)+1), confirmed)
}

// requireConfirmation returns an error for the first of the warnings whose code is not confirmed.
func requireConfirmation(warnings []plan.Notice, confirmed []string) error {
	for _, n := range warnings {
		if !slices.Contains(confirmed, string(n.Code)) {
			notices := []plan.Notice{n}
			e := route.ConfirmationRequired(formatNotices(notices),
				"if this is intended, confirm it with --confirm "+string(n.Code))
			e.Notices = notices
			return e
		}
	}
	return nil
}

package accessapi

import (
	"granary/core/api/admin/route"
	"granary/core/lib/phrase"
)

// SizeQuery is a size as a person has typed it.
type SizeQuery struct {
	Text string `query:"text" json:"-"` // such as 500G or 1.5 TB
}

// Size is the meaning of a SizeQuery.
type Size struct {
	Bytes int64 `json:"bytes"`
}

// ParseSize serves GET /v1/size.
func (h *Handler) ParseSize(_ route.Request, q SizeQuery) (Size, error) {
	bytes, err := phrase.ParseSize(q.Text)
	if err != nil {
		return Size{}, route.BadRequest("%v", err)
	}
	return Size{bytes}, nil
}

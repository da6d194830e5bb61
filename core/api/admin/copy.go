package admin

import (
	"time"

	"granary/core/store/bucket"
)

// CopyTo is a bucket of another store, to which a bucket is copied.
type CopyTo struct {
	Endpoint string `json:"endpoint,omitempty"` // empty: the bucket is not copied
	Bucket   string `json:"bucket,omitempty"`   // there
	Region   string `json:"region,omitempty"`
	Key      string `json:"key,omitempty"`    // of access, there
	Secret   string `json:"secret,omitempty"` // only in requests
	Prefix   string `json:"prefix,omitempty"` // before all keys there
	// Deletions says that what is deleted here is deleted there, too.
	Deletions bool `json:"deletions,omitempty"`
	// AllowDotSegments also forwards keys with a "." or ".." segment.
	AllowDotSegments bool `json:"allow_dot_segments,omitempty"`
	// State is only in the answer to GET.
	State *CopyState `json:"state,omitempty"`
}

// CopyState says what of a bucket is not at the other store yet.
type CopyState struct {
	Waiting int64     `json:"waiting"`     // changes
	Lag     int64     `json:"lag_seconds"` // age of the oldest of them
	Late    []LateKey `json:"late"`        // the first of them; empty for the scope read
	// Listing says that the first copy has not come to all objects yet, and Listed to how many it has.
	Listing bool     `json:"listing,omitempty"`
	Listed  int64    `json:"listed,omitempty"`
	Failed  int      `json:"failed,omitempty"`   // keys that are tried again
	Error   string   `json:"error,omitempty"`    // that stops all of it
	NotKept []string `json:"not_kept,omitempty"` // by the other store: versions, locks, tags
}

// LateKey is a key that the other store does not have as it is here.
type LateKey struct {
	Key   string    `json:"key"`
	Since time.Time `json:"since"`
	Error string    `json:"error,omitempty"` // of the last try
}

func copyOf(c *bucket.CopyTo) CopyTo {
	if c == nil {
		return CopyTo{}
	}
	return CopyTo{Endpoint: c.Endpoint, Bucket: c.Bucket, Region: c.Region, Key: c.Key, Prefix: c.Prefix,
		Deletions: c.Deletions, AllowDotSegments: c.AllowDotSegments}
}

// copyState says where a bucket is copied to, and what is not there yet.
func (h *Handler) copyState(r request, _ none) (CopyTo, error) {
	b, err := h.Buckets.ByName(r.ctx, r.http.PathValue("name"))
	if err != nil || b.CopyTo == nil || h.Copies == nil {
		return CopyTo{}, err
	}
	s, err := h.Copies.State(r.ctx, b.ID)
	if err != nil {
		return CopyTo{}, err
	}
	out := copyOf(b.CopyTo)
	out.State = &CopyState{Waiting: s.Waiting, Late: []LateKey{}, Listing: s.Listing, Listed: s.Listed,
		Failed: s.Failed, Error: s.Error, NotKept: s.Lost}
	if s.Since > 0 {
		out.State.Lag = max(0, h.Env.Wall().UnixMilli()-s.Since) / 1000
	}
	if !hasScope(r.http, ScopeKeys) { // error messages name objects, too
		if s.Error != "" {
			out.State.Error = "the reason is shown only to the scope keys or admin"
		}
		return out, nil
	}
	for _, l := range s.Late {
		since := time.UnixMilli(l.Since).UTC()
		out.State.Late = append(out.State.Late, LateKey{string(l.Key), since, l.Error})
	}
	return out, nil
}

func (h *Handler) setCopy(r request, in CopyTo) (CopyTo, error) {
	to := &bucket.CopyTo{Endpoint: in.Endpoint, Bucket: in.Bucket, Region: in.Region, Key: in.Key,
		Secret: in.Secret, Prefix: in.Prefix, Deletions: in.Deletions, AllowDotSegments: in.AllowDotSegments}
	return copyOf(to), h.changeCopy(r, to)
}

func (h *Handler) endCopy(r request, _ none) (Done, error) { return Done{}, h.changeCopy(r, nil) }

func (h *Handler) changeCopy(r request, to *bucket.CopyTo) error {
	b, err := h.Buckets.ByName(r.ctx, r.http.PathValue("name"))
	if err != nil {
		return err
	}
	return h.Copies.Set(r.ctx, b, to)
}

package admin

import (
	"granary/core/store/bucket"
)

// Backup is what a cluster needs to begin again without its objects. It has secrets.
type Backup struct {
	Layout Layout `json:"layout"`
	// Saved are all access keys, and then all buckets.
	Saved []Saved `json:"saved"`
}

// Saved is an access key or a bucket, with all its settings.
type Saved struct {
	Key    string `json:"key,omitempty"`
	Bucket string `json:"bucket,omitempty"`
	Row    []byte `json:"row"`
}

// Loaded answers to a Saved. The bucket is not copied to another store any more.
type Loaded struct {
	// CopiedTo is the other store, which may have the objects.
	CopiedTo *CopyTo `json:"copied_to,omitempty"`
}

func (h *Handler) backup(r request, _ none) (Backup, error) {
	l, err := h.layout(r, none{})
	if err != nil {
		return Backup{}, err
	}
	all, err := h.Buckets.Save(r.ctx)
	out := Backup{Layout: l, Saved: []Saved{}}
	for _, one := range all {
		out.Saved = append(out.Saved, Saved{Key: string(one.Key), Bucket: one.Bucket, Row: one.Row})
	}
	return out, err
}

func (h *Handler) load(r request, in Saved) (Loaded, error) {
	if (in.Key == "") == (in.Bucket == "") {
		return Loaded{}, badRequest("want a key or a bucket")
	}
	was, err := h.Buckets.Load(r.ctx, bucket.Saved{Key: bucket.KeyID(in.Key), Bucket: in.Bucket, Row: in.Row})
	if err != nil || was == nil {
		return Loaded{}, err
	}
	to := copyOf(was)
	return Loaded{CopiedTo: &to}, nil
}

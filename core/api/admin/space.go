package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"granary/core/cluster/membership"
	"granary/core/rt"
	"granary/core/service/health"
	"granary/core/store/bucket"
)

// Fullness answers how full everything is. It is the answer of GET /v1/usage.
type Fullness struct {
	*health.Space
	Buckets []Share `json:"buckets"` // the largest first
	// Keys has the access keys, each with the buckets that it owns; the largest first.
	Keys     []Share  `json:"keys"`
	Warnings []string `json:"warnings"`
}

// Share is what a bucket or an access key holds, without replicas and compression.
type Share struct {
	ID      string `json:"id"`
	Name    string `json:"name"`
	Objects int64  `json:"objects"`
	Bytes   int64  `json:"bytes"` // as quotas count them: see Usage.ChargedBytes
	Quota
	// Room is how much more it can take: the least that its quota, its owner's and the cluster leave.
	Room  int64  `json:"room_bytes"`
	Error string `json:"error,omitempty"` // why the numbers are not known
}

const (
	// warnDays is the forecast from which operators are warned.
	warnDays = 14
	// sharesTasks buckets are asked for their usage at a time, for sharesTimeout at most.
	sharesTasks   = 64
	sharesTimeout = 20 * time.Second
)

func (h *Handler) survey(ctx context.Context) (health.Survey, error) {
	if h.Health == nil {
		return health.Survey{}, errAbsent("measures nothing")
	}
	return h.Health.Survey(ctx)
}

// surveyed returns the state of the cluster, with the blocks that nodes lack if that is known.
func (h *Handler) surveyed(ctx context.Context) membership.Status {
	if h.Health != nil {
		return h.Health.Status(ctx)
	}
	return h.Cluster.Status()
}

// addHealth adds to a status how full the cluster is, and whether all is intact.
func (h *Handler) addHealth(ctx context.Context, to *Status) error {
	s, err := h.survey(ctx)
	if h.Health == nil || errors.Is(err, membership.ErrNoLayout) {
		return nil
	}
	if err != nil {
		return err
	}
	to.Space, to.Integrity = s.Space(), h.integrity(s)
	if to.Survival != nil && to.Survival.Loss == "" { // it is still connecting
		to.Integrity.Text = "not known yet"
	}
	to.Warnings = append(append(to.Warnings, spaceWarnings(to.Space)...), to.Integrity.warnings()...)
	return nil
}

// spaceWarnings tells of the nodes that are full, or will be.
func spaceWarnings(s *health.Space) []string {
	list := []string{}
	for _, n := range s.Nodes {
		if n.Percent < health.WarnPercent && (n.Days == 0 || n.Days > warnDays) {
			continue
		}
		text := fmt.Sprintf("node %s is %d %% full", n.Name, n.Percent)
		switch {
		case n.Free == 0:
			text += ", and takes no more data"
		case n.Days == 1:
			text += ", and will be full within a day"
		case n.Days > 1:
			text += fmt.Sprintf(", and will be full within %d days", n.Days)
		}
		remedy := "enlarge its disks"
		switch {
		case n.Used+n.Free >= n.Capacity:
			remedy = "raise its capacity by granary layout assign " + n.Name + " --capacity SIZE"
		case n.Other > n.Used:
			remedy = "remove other files from its disks, which take more there than granary"
		}
		list = append(list, text+": delete objects, add a node, or "+remedy)
	}
	return list
}

func (h *Handler) fullness(r request, _ none) (out Fullness, err error) {
	s, err := h.survey(r.ctx)
	if err != nil {
		return out, err
	}
	out.Space = s.Space()
	out.Warnings = spaceWarnings(out.Space)
	buckets, err := h.Buckets.All()
	if err != nil {
		return out, err
	}
	keys, err := h.Buckets.Keys()
	if err != nil {
		return out, err
	}
	if out.Buckets, err = h.sharesOf(r.ctx, buckets); err != nil {
		return out, err
	}
	owners := map[bucket.KeyID]Share{}
	for i, b := range buckets {
		owners[b.Owner] = owners[b.Owner].plus(out.Buckets[i])
	}
	out.Keys = make([]Share, len(keys))
	for i, k := range keys {
		owners[k.ID] = Share{ID: string(k.ID), Name: k.Name, Quota: Quota{Bytes: h.keyOf(k).QuotaBytes}}.
			plus(owners[k.ID])
		out.Keys[i] = owners[k.ID].within(out.Room)
	}
	for i, b := range buckets {
		out.Buckets[i] = out.Buckets[i].within(owners[b.Owner].within(out.Room).Room)
	}
	largest := func(a, b Share) int { return cmp.Compare(b.Bytes, a.Bytes) }
	slices.SortStableFunc(out.Buckets, largest)
	slices.SortStableFunc(out.Keys, largest)
	return out, nil
}

// sharesOf asks what buckets hold.
func (h *Handler) sharesOf(ctx context.Context, buckets []bucket.Bucket) ([]Share, error) {
	ctx, cancel := h.Env.WithTimeout(ctx, sharesTimeout)
	defer cancel()
	list := make([]Share, len(buckets))
	return list, rt.Each(ctx, h.Env, "usage", sharesTasks, len(list), func(ctx context.Context, i int) error {
		b := h.withUsage(ctx, buckets[i])
		list[i] = Share{ID: b.ID, Name: b.Name, Quota: b.Quota, Error: b.UsageError}
		if u := b.Usage; u != nil {
			list[i].Objects, list[i].Bytes = u.Objects, u.ChargedBytes
		}
		return nil
	})
}

// plus returns s with the content of another share.
func (s Share) plus(o Share) Share {
	s.Objects, s.Bytes, s.Error = s.Objects+o.Objects, s.Bytes+o.Bytes, cmp.Or(s.Error, o.Error)
	return s
}

// within returns s with its Room, if there is so much around it.
func (s Share) within(room int64) Share {
	if s.Room = room; s.Quota.Bytes > 0 {
		s.Room = max(0, min(room, s.Quota.Bytes-s.Bytes))
	}
	if s.Quota.Objects > 0 && s.Objects >= s.Quota.Objects {
		s.Room = 0
	}
	return s
}

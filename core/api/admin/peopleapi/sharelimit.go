package peopleapi

import (
	"fmt"
	"time"

	"granary/core/api/admin/route"
	"granary/core/lib/phrase"
	"granary/core/s3/policy"
	"granary/core/store/bucket"
	"granary/core/store/identity"
)

// ShareLimits holds the cluster's limits on share links.
type ShareLimits struct {
	// MaxLifetimeSeconds is the longest time from the creation of a link to its end. 0 means no limit.
	MaxLifetimeSeconds int64 `json:"max_lifetime_seconds"`
}

// GetShareLimits serves GET /v1/share-limits.
func (h *Handler) GetShareLimits(route.Request, route.NoBody) (ShareLimits, error) {
	seconds, err := h.Buckets.Cluster().MaxLinkSeconds()
	return ShareLimits{seconds}, err
}

// SetShareLimits serves PUT /v1/share-limits.
func (h *Handler) SetShareLimits(r route.Request, in ShareLimits) (ShareLimits, error) {
	if _, err := h.Access.ExpiryAfter(in.MaxLifetimeSeconds); err != nil {
		return in, err
	}
	return in, h.Buckets.Cluster().SetMaxLinkSeconds(r.Ctx, in.MaxLifetimeSeconds)
}

// GetMyShareLimits serves GET /v1/my/share-limits.
func (h *Handler) GetMyShareLimits(r route.Request, _ *identity.Caller, in route.NoBody) (ShareLimits, error) {
	return h.GetShareLimits(r, in)
}

// DescribeLifetime formats the maximum lifetime, such as "30 days".
func (l ShareLimits) DescribeLifetime() string {
	const day = 24 * 3600
	switch seconds := l.MaxLifetimeSeconds; {
	case seconds == 0:
		return "unlimited"
	case seconds%day == 0:
		return phrase.Count(seconds/day, "day")
	}
	return (time.Duration(l.MaxLifetimeSeconds) * time.Second).String()
}

// checkPublishing checks that the owner's policies, the bucket and the cluster permit a new share link.
func (h *Handler) checkPublishing(r route.Request, owner *identity.Caller, b *bucket.Bucket, validSeconds int64) error {
	// The ARN of an access key without a user also has the form user/NAME.
	subject := identity.UserID(owner.ID().Name())
	connection := policy.DescribeConnection(r.HTTP, h.Env.Wall())
	if err := owner.CheckIssuing(connection, subject, policy.CreateShareLink); err != nil {
		return route.Forbidden(fmt.Sprintf("%s may not create share links: %v", owner.ID().Name(), err), "")
	}
	if b.BlocksShareLinks() {
		return route.Forbidden(b.Name+" blocks public access, so its files cannot be shared by link", "")
	}
	limits, err := h.GetShareLimits(r, nil)
	if err == nil && limits.MaxLifetimeSeconds > 0 && validSeconds > limits.MaxLifetimeSeconds {
		return route.BadRequest(
			"a share link can be valid for at most %s: choose a shorter time, or raise the limit with "+
				"granary share max-lifetime", limits.DescribeLifetime())
	}
	return err
}

// describeLink describes a link, with the effects of the maximum lifetime and of its bucket's state. b is the bucket
// that has the name in the link, or nil.
func (h *Handler) describeLink(k identity.Key, b *bucket.Bucket) (link ShareLink, err error) {
	link = shareLinkOf(k)
	link.BucketDeleted = b == nil || !k.OpensBucket(b.Created)
	link.Blocked = !link.BucketDeleted && b.BlocksShareLinks()
	link.Expires, err = h.Keys.LinkExpiry(k)
	link.Expired = !h.Env.Wall().Before(link.Expires)
	switch guest, reason := h.Keys.LocalCaller(k.ID); {
	case link.Expired:
		link.InactiveReason = "it has expired"
	case link.BucketDeleted:
		link.InactiveReason = "its bucket was deleted"
	case link.Blocked:
		link.InactiveReason = "its bucket blocks public access"
	case guest != nil && len(b.DescribeAccess(guest)) == 0:
		link.InactiveReason = "its owner has lost access to the files"
	default:
		link.InactiveReason = reason
	}
	return link, err
}

// describeLinks calls describeLink for links to any buckets.
func (h *Handler) describeLinks(links []identity.Key) (out []ShareLink, err error) {
	buckets, err := h.Buckets.LocalBuckets()
	byName := map[string]*bucket.Bucket{}
	for i := range buckets {
		byName[buckets[i].Name] = &buckets[i]
	}
	for i := 0; i < len(links) && err == nil; i++ {
		var link ShareLink
		link, err = h.describeLink(links[i], byName[links[i].Share.Bucket])
		out = append(out, link)
	}
	return out, err
}

package peopleapi

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"
	"unicode"

	"granary/core/api/admin/accessapi"
	"granary/core/api/admin/bucketapi"
	"granary/core/api/admin/route"
	"granary/core/s3/auth"
	"granary/core/s3/policy"
	"granary/core/store/bucket"
	"granary/core/store/identity"
)

// creationInterval limits the keys and share links that one person creates through one node: an hour's worth at
// once, and then one per interval. Each is a row that every node stores.
const creationInterval = time.Minute

// Account describes the person who has signed in.
type Account struct {
	User   string   `json:"user"` // the user's ID, such as user/anna
	Groups []string `json:"groups,omitempty"`
	// Scope is the highest scope of the user's groups, up to that of the inviter. It is absent if the user is not
	// an operator, at the members' listener, and from 12 hours after the sign-in.
	Scope    string `json:"scope,omitempty"`
	S3URL    string `json:"s3_url"`
	S3Region string `json:"s3_region"`
	// Password is set if the person has used the built-in sign-in, and not an OpenID provider.
	Password bool `json:"password,omitempty"`
}

// MyBucket is a bucket as the person who has signed in sees it.
type MyBucket struct {
	Name       string `json:"name"`
	Versioning string `json:"versioning"` // off, enabled or suspended
	// Folders lists the prefixes that the person's policies name. The empty prefix is the whole bucket.
	Folders []string `json:"folders"`
	// TrashDays is the number of days for which the trash keeps files. It is absent if there is no trash.
	TrashDays int `json:"trash_days,omitempty"`
	// Shared is set if the bucket is the place of a group.
	Shared bool `json:"shared,omitempty"`
	// PublicAccess lists the permissions of anonymous requests.
	PublicAccess []bucket.FolderAccess `json:"public_access,omitempty"`
}

// CreateMyKeyRequest is a request for an access key that acts as the person who has signed in.
type CreateMyKeyRequest struct {
	Name         string `json:"name"`
	ValidSeconds int64  `json:"valid_seconds,omitempty"` // 0 means no expiry
}

// AsPerson adapts a handler that acts for the person who has signed in.
func AsPerson[In, Out any](
	handle func(*Handler, route.Request, *identity.Caller, In) (Out, error)) func(*Handler, route.Request, In) (Out,
	error) {
	return func(h *Handler, r route.Request, in In) (out Out, err error) {
		c, err := h.Auth.FindPerson(r.Ctx, r.HTTP)
		if err != nil {
			return out, err
		}
		return handle(h, r, c, in)
	}
}

func (h *Handler) accountOf(ctx context.Context, c *identity.Caller) Account {
	out := Account{
		User:     string(c.Principal.ID),
		Scope:    route.SessionScope(ctx, c),
		S3URL:    h.Console.S3,
		S3Region: h.ProcessInfo(ctx).S3Region,
		Password: c.HasPassword(),
	}
	for _, g := range c.Groups {
		out.Groups = append(out.Groups, string(g.ID))
	}
	return out
}

// GetMyAccount serves GET /v1/my/account.
func (h *Handler) GetMyAccount(r route.Request, c *identity.Caller, _ route.NoBody) (Account, error) {
	return h.accountOf(r.Ctx, c), nil
}

// EndMySession serves DELETE /v1/my/session.
func (h *Handler) EndMySession(r route.Request, c *identity.Caller, _ route.NoBody) (route.EmptyResponse, error) {
	return route.EmptyResponse{}, h.Keys.ConsoleSessions.End(r.Ctx, c)
}

// EndMySessions keeps the temporary credentials of the person's access keys, so that leaving the console does not
// interrupt their programs.
func (h *Handler) EndMySessions(r route.Request, c *identity.Caller, _ route.NoBody) (route.EmptyResponse, error) {
	_, err := h.Keys.RotateKey(r.Ctx, c.Principal.ID, 0)
	return route.EmptyResponse{}, err
}

// ListMyBuckets serves GET /v1/my/buckets.
func (h *Handler) ListMyBuckets(r route.Request, c *identity.Caller, _ route.NoBody) (out []MyBucket, err error) {
	all, err := h.Buckets.BucketsVisibleTo(r.Ctx, c, bucket.Page{})
	for _, b := range all {
		folders := b.Folders(c)
		if len(folders) == 0 { // access comes from a grant
			folders = []string{""}
		}
		out = append(out, MyBucket{
			Name:         b.Name,
			Versioning:   bucketapi.VersioningNames[b.Versioning],
			Folders:      folders,
			TrashDays:    bucketapi.TrashDaysOf(&b),
			Shared:       b.Place && b.Owner.Kind() == identity.KindGroup,
			PublicAccess: b.DescribeAccess(nil),
		})
	}
	return out, err
}

// PresignMyURL signs an S3 request with temporary credentials of the person. It checks no permission, because the
// S3 endpoint does so when the URL is used. The URL outlasts neither the person's session nor
// route.SessionLifetime.
func (h *Handler) PresignMyURL(r route.Request, c *identity.Caller, q accessapi.PresignQuery) (
	out accessapi.PresignedRequest, err error) {
	if q.Key != "" {
		return out, route.BadRequest("key=%.40q: the request is signed as %s", q.Key, c.Principal.ID)
	}
	now := h.Env.Wall()
	validMax := min(c.Session.Expires.Sub(now), route.SessionLifetime)
	valid := min(time.Duration(cmp.Or(q.Seconds, 60))*time.Second, validMax)
	q.Seconds = uint32(max(valid/time.Second, 1))
	return h.Access.PresignWith(r, q, func(expires time.Time) (auth.Signer, error) {
		if q.Op == "zip" || q.Op == "zip-selection" { // such a download ends when its credentials expire
			expires = now.Add(validMax)
		}
		s, err := h.Keys.ConsoleSessions.DeriveS3Session(c, expires)
		return auth.Signer{Key: auth.KeyID(s.ID), Secret: auth.Secret(s.Secret), Token: s.Token}, err
	})
}

// admitCreation counts a new key or share link against a person's rate limit.
func (h *Handler) admitCreation(c *identity.Caller) error {
	if _, ok := h.Limits.creations.Reserve(string(c.Principal.ID), int(creationInterval/time.Second), 0); !ok {
		return route.SlowDown(
			fmt.Sprintf("a user can create %d keys and share links in an hour", time.Hour/creationInterval),
			"try again in a minute")
	}
	return nil
}

// childrenOf returns a person's access keys or share links.
func (h *Handler) childrenOf(c *identity.Caller, kind identity.Kind) ([]identity.Key, error) {
	all, err := h.Keys.Children(c.Principal.ID)
	return slices.DeleteFunc(all, func(k identity.Key) bool { return k.Kind() != kind }), err
}

// deleteChild deletes one of a person's access keys or share links. The error for another's equals that for an
// unknown ID.
func (h *Handler) deleteChild(r route.Request, c *identity.Caller, kind identity.Kind) (route.EmptyResponse, error) {
	id := identity.KeyID(r.HTTP.PathValue("id"))
	k, err := h.Keys.Key(r.Ctx, id)
	if err != nil && !errors.Is(err, identity.ErrKeyExpired) && !errors.Is(err, identity.ErrNoSuchKey) {
		return route.EmptyResponse{}, err
	}
	if k.Parent != c.Principal.ID || k.Kind() != kind {
		return route.EmptyResponse{}, &route.Error{
			Status:  http.StatusNotFound,
			Code:    "no_such_key",
			Message: fmt.Sprintf("%s has no %s %.40q", c.Principal.ID, kind, id),
		}
	}
	return route.EmptyResponse{}, h.Keys.DeleteKey(r.Ctx, id)
}

// ListMyKeys serves GET /v1/my/keys.
func (h *Handler) ListMyKeys(_ route.Request, c *identity.Caller, _ route.NoBody) (out []accessapi.Key, err error) {
	all, err := h.childrenOf(c, identity.KindAccessKey)
	for _, k := range all {
		out = append(out, h.Access.DescribeKey(k))
	}
	return out, err
}

// CreateMyKey serves POST /v1/my/keys.
func (h *Handler) CreateMyKey(r route.Request, c *identity.Caller, in CreateMyKeyRequest) (accessapi.Key, error) {
	expires, err := h.Access.ExpiryAfter(in.ValidSeconds)
	if err == nil && (strings.TrimSpace(in.Name) == "" || strings.ContainsFunc(in.Name, unicode.IsControl)) {
		err = route.BadRequest("the key needs a name without control characters")
	}
	connection := policy.DescribeConnection(r.HTTP, h.Env.Wall())
	denial := c.CheckIssuing(connection, c.ID(), policy.CreateAccessKey, policy.CreateServiceAccount)
	if err := cmp.Or(err, denial, h.admitCreation(c)); err != nil {
		return accessapi.Key{}, err
	}
	k, err := h.Keys.IssueKey(r.Ctx, c, identity.Key{Parent: c.Principal.ID, Name: in.Name, Expires: expires})
	return h.Access.DescribeKeyWithSecret(k), err
}

// DeleteMyKey serves DELETE /v1/my/keys/{id}.
func (h *Handler) DeleteMyKey(r route.Request, c *identity.Caller, _ route.NoBody) (route.EmptyResponse, error) {
	return h.deleteChild(r, c, identity.KindAccessKey)
}

// SignOut serves DELETE /v1/session.
func (h *Handler) SignOut(r route.Request, _ route.NoBody) (route.EmptyResponse, error) {
	if identity.IsConsoleBearer(route.BearerSecret(r.HTTP)) {
		return AsPerson((*Handler).EndMySession)(h, r, nil)
	}
	h.Auth.Sessions.Remove(route.BearerSecret(r.HTTP))
	return route.EmptyResponse{}, nil
}

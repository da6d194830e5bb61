package accessapi

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"granary/core/api/admin/route"
	"granary/core/s3/policy"
	"granary/core/store/bucket"
	"granary/core/store/identity"
)

// ChooseOwner returns the access key that is to own a new bucket: the one with the given ID or name or, if that
// is empty, the only key.
func (h *Handler) ChooseOwner(ctx context.Context, bucketName, key string) (identity.KeyID, error) {
	owner, err := h.ResolveKeyID(key)
	if err != nil {
		return "", err
	}

	if owner == "" {
		keys, err := h.Keys.Keys()
		if err != nil {
			return "", err
		}
		if len(keys) != 1 || keys[0].Parent != "" {
			e := route.BadRequest("bucket %q: no owner specified, and there are %d access keys", bucketName, len(keys))
			e.Hint = "choose the owner with --owner KEY (see granary key list), or create a key with granary " +
				"key create"
			return "", e
		}
		owner = keys[0].ID
	}

	k, err := h.Keys.Key(ctx, owner)
	if k.Kind() == identity.KindGroup || k.Kind() == identity.KindShareLink {
		return "", route.BadRequest("a %s cannot own a bucket", k.Kind())
	}
	return cmp.Or(k.Parent, owner), err
}

// Length limits for the IDs and secrets of imported access keys and for key names, in bytes.
const (
	keyIDMin   = 3
	keyIDMax   = 128
	secretMin  = 8 // as in MinIO; the status warns below identity.RecommendedSecretLength
	secretMax  = 128
	keyNameMax = 128
)

// mailKeyID is the access key that the mail server creates for itself, with a secret that nobody has chosen.
const mailKeyID = "granary-mail"

// ValidateNewKey validates the name, ID and secret of a new access key.
func ValidateNewKey(in CreateKeyRequest) error {
	if len(in.Name) > keyNameMax {
		return route.BadRequest("the name is %d bytes long; the maximum is %d", len(in.Name), keyNameMax)
	}
	if in.ID == "" && in.Secret == "" {
		return nil
	}
	if len(in.ID) < keyIDMin || len(in.ID) > keyIDMax || !isVisibleASCII(in.ID, "/,=&?%") {
		return route.BadRequest("key id %.40q: want %d to %d visible characters without / , = & ? %%", in.ID,
			keyIDMin, keyIDMax)
	}
	if isOperatorKeyID(in.ID) {
		return route.BadRequest("key id %q is reserved for the S3 requests of operators", in.ID)
	}
	if in.ID == mailKeyID {
		return route.BadRequest("key id %q is reserved for the mail server", in.ID)
	}

	if len(in.Secret) < secretMin || len(in.Secret) > secretMax || !isVisibleASCII(in.Secret, "") {
		return route.BadRequest("invalid secret for key %s: want %d to %d visible characters", in.ID, secretMin,
			secretMax)
	}
	return nil
}

// isVisibleASCII reports whether s consists of visible ASCII characters that are not in forbidden.
func isVisibleASCII(s, forbidden string) bool {
	return !strings.ContainsAny(s, forbidden) &&
		!strings.ContainsFunc(s, func(r rune) bool { return r <= ' ' || r > '~' })
}

// DescribeKey returns the description of an access key, without its secret.
func (h *Handler) DescribeKey(k identity.Key) Key {
	out := Key{
		ID:               string(k.ID),
		Name:             k.Name,
		CreateBuckets:    k.CreateBuckets,
		Created:          k.Created,
		Expires:          k.Expires,
		QuotaBytes:       k.QuotaBytes,
		EnableObjectLock: k.EnableObjectLock,
		SetDates:         k.SetDates,
		User:             k.Parent.Name(),
		Limit:            k.Limit,
		Disabled:         k.Disabled,
	}
	if k.PreviousSecretUntil.After(h.Env.Wall()) {
		out.OldSecretExpires = k.PreviousSecretUntil
	}
	return out
}

// DescribeKeyWithSecret describes an access key like DescribeKey, but includes its secret.
func (h *Handler) DescribeKeyWithSecret(k identity.Key) Key {
	out := h.DescribeKey(k)
	out.Secret = k.Secret
	return out
}

// ListKeys serves GET /v1/keys.
func (h *Handler) ListKeys(route.Request, route.NoBody) ([]Key, error) {
	all, err := h.Keys.Keys()
	if err != nil {
		return nil, err
	}
	list := []Key{}
	for _, k := range all {
		list = append(list, h.DescribeKey(k))
	}
	return list, nil
}

// CreateKey serves POST /v1/keys.
func (h *Handler) CreateKey(r route.Request, in CreateKeyRequest) (Key, error) {
	if in.ID != "" || in.Secret != "" {
		return Key{}, route.BadRequest(
			"the node generates the ID and secret of a new key; use import to supply your own")
	}
	if err := ValidateNewKey(in); err != nil {
		return Key{}, err
	}
	if err := h.checkKeyNameUnused(in.Name); err != nil && in.User == "" {
		return Key{}, err
	}
	expires, err := h.ExpiryAfter(in.ValidSeconds)
	if err != nil {
		return Key{}, err
	}

	if err := in.checkNewLimit(); err != nil {
		return Key{}, err
	}
	k, err := h.Keys.PutKey(r.Ctx, identity.Key{
		Name:             in.Name,
		CreateBuckets:    in.CreateBuckets,
		Expires:          expires,
		EnableObjectLock: in.EnableObjectLock,
		SetDates:         in.SetDates,
		Parent:           in.parent(),
		Limit:            in.Limit,
		Disabled:         in.Disabled,
	})
	if err != nil {
		return Key{}, err
	}
	return h.DescribeKeyWithSecret(k), nil
}

// checkNewLimit applies the checks that only new policies must pass. The store reports a limit that does not parse.
func (r CreateKeyRequest) checkNewLimit() error {
	return policy.ParseIdentityOrDenyAll(r.Limit).CheckConditionKeys(nil)
}

// parent returns the ID of the user that a new key belongs to, or "".
func (r CreateKeyRequest) parent() identity.KeyID {
	if r.User == "" {
		return ""
	}
	return identity.UserID(strings.TrimPrefix(r.User, "user/"))
}

// checkKeyNameUnused rejects a name that would make commands ambiguous. It consults only this node's copy of the
// keys, so simultaneous requests to different nodes can still choose the same name.
func (h *Handler) checkKeyNameUnused(name string) error {
	all, err := h.Keys.Keys()
	if name != "" && slices.ContainsFunc(all, func(k identity.Key) bool { return k.Name == name && k.Parent == "" }) {
		return &route.Error{
			Status:  http.StatusConflict,
			Code:    "key_exists",
			Message: "an access key named " + name + " already exists",
			Hint:    "choose another name, or give that key a new secret with granary key rotate",
		}
	}
	return err
}

// ImportKey serves POST /v1/keys/import.
func (h *Handler) ImportKey(r route.Request, in CreateKeyRequest) (Key, error) {
	if in.ID == "" || in.Secret == "" {
		return Key{}, route.BadRequest("importing a key requires an ID and a secret")
	}
	if err := ValidateNewKey(in); err != nil {
		return Key{}, err
	}
	expires, err := h.ExpiryAfter(in.ValidSeconds)
	if err != nil {
		return Key{}, err
	}

	old, err := h.findKey(r.Ctx, in.ID)
	if err == nil {
		// This node's copy may be outdated, so writing it back could undo a change of the quota or the expiry.
		update := func(k *identity.Key) error { return h.reimportKey(k, in, expires) }
		old, err = h.Keys.UpdateIdentity(r.Ctx, old.ID, update,
			identity.FieldCreateBuckets, identity.FieldEnableObjectLock, identity.FieldSetDates)
	}
	if err == nil {
		return h.DescribeKey(old), nil
	}
	if route.ToError(err).Code != "no_such_key" {
		return h.DescribeKey(old), err
	}

	if err := in.checkNewLimit(); err != nil {
		return Key{}, err
	}
	if !in.ReuseName {
		if err := h.CheckReusedName(identity.Key{ID: identity.KeyID(in.ID)}); err != nil {
			return Key{}, err
		}
	}
	k, err := h.Keys.PutKey(r.Ctx, identity.Key{
		ID:               identity.KeyID(in.ID),
		Secret:           in.Secret,
		Name:             in.Name,
		CreateBuckets:    in.CreateBuckets,
		EnableObjectLock: in.EnableObjectLock,
		SetDates:         in.SetDates,
		Parent:           in.parent(),
		Limit:            in.Limit,
		Disabled:         in.Disabled,
		Expires:          expires,
		ReuseName:        in.ReuseName,
	})
	return h.DescribeKey(k), err
}

// reimportKey applies a repeated import to an existing key. It keeps the key's status, previous secret and quota,
// and its expiry if expires is zero.
func (h *Handler) reimportKey(k *identity.Key, in CreateKeyRequest, expires time.Time) error {
	switch {
	case k.Secret != in.Secret:
		return &route.Error{
			Status:  http.StatusConflict,
			Code:    "key_exists",
			Message: "key " + in.ID + " already exists with a different secret",
			Hint:    "delete it first: granary key delete",
		}
	case k.Parent != in.parent() || k.Limit != in.Limit:
		return fmt.Errorf("%w: %s exists with another user or limit, which cannot change: delete it first",
			identity.ErrInvalidKey, k.Describe())
	case !expires.IsZero():
		k.Expires = expires
	case !k.Expires.IsZero() && !h.Env.Wall().Before(k.Expires):
		return &route.Error{
			Status:  http.StatusConflict,
			Code:    "key_expired",
			Message: "key " + in.ID + " already exists and has expired",
			Hint:    "set a new expiry with --expires",
		}
	}
	k.Name = in.Name
	k.CreateBuckets = in.CreateBuckets
	k.EnableObjectLock = in.EnableObjectLock
	k.SetDates = in.SetDates
	return nil
}

// ResolveKeyID returns the ID of the access key that text identifies, either by ID or by a unique name. The
// keys of users are found only by ID. The ID of a user, group or role is returned unchanged.
func (h *Handler) ResolveKeyID(text string) (identity.KeyID, error) {
	if text == "" || identity.KeyID(text).Kind() != identity.KindAccessKey {
		return identity.KeyID(text), nil
	}
	all, err := h.Keys.Keys()
	var named []identity.KeyID
	for _, k := range all {
		if string(k.ID) == text {
			return k.ID, nil
		}
		if k.Name == text && k.Parent == "" { // people name their own keys, and could pick an operator's name
			named = append(named, k.ID)
		}
	}

	switch {
	case len(named) > 1:
		return "", &route.Error{
			Status:  http.StatusConflict,
			Code:    "ambiguous_key",
			Message: "more than one access key is named " + text,
			Hint:    "use the key's ID: see granary key list",
		}
	case len(named) == 1:
		return named[0], nil
	}
	return identity.KeyID(text), err // possibly a new key that has not reached this node yet
}

// findKey looks up an access key by ID, even if the key has expired.
func (h *Handler) findKey(ctx context.Context, id string) (identity.Key, error) {
	k, err := h.Keys.Key(ctx, identity.KeyID(id))
	if errors.Is(err, identity.ErrKeyExpired) {
		err = nil
	}
	if k.Kind() != identity.KindAccessKey { // the secrets of other rows are never shown
		return identity.Key{}, route.BadRequest("%s is a %s, not an access key", id, k.Kind())
	}
	return k, err
}

// resolveAccessKey is like ResolveKeyID, but refuses the IDs of users, groups, roles and share links.
func (h *Handler) resolveAccessKey(ctx context.Context, text string) (identity.KeyID, error) {
	id, err := h.ResolveKeyID(text)
	if kind := id.Kind(); kind != identity.KindAccessKey {
		return "", route.BadRequest("%.80s is a %s, not an access key", id, kind)
	}
	if err == nil && strings.HasPrefix(string(id), "GL") { // an imported access key may have this prefix too
		if _, err = h.findKey(ctx, string(id)); errors.Is(err, identity.ErrNoSuchKey) {
			err = nil
		}
	}
	return id, err
}

// GetKey serves GET /v1/keys/{id}.
func (h *Handler) GetKey(r route.Request, _ route.NoBody) (Key, error) {
	return h.describeRequestedKey(r, h.DescribeKey)
}

// GetKeySecret serves GET /v1/keys/{id}/secret.
func (h *Handler) GetKeySecret(r route.Request, _ route.NoBody) (Key, error) {
	return h.describeRequestedKey(r, h.DescribeKeyWithSecret)
}

// describeRequestedKey returns the access key named in the request path, with the buckets it has grants on.
func (h *Handler) describeRequestedKey(r route.Request, as func(identity.Key) Key) (Key, error) {
	id, err := h.resolveAccessKey(r.Ctx, r.HTTP.PathValue("id"))
	if err != nil {
		return Key{}, err
	}
	k, err := h.findKey(r.Ctx, string(id))
	if err != nil {
		return Key{}, err
	}
	out := as(k)
	if out.SettingsToReview, err = h.findSettingsToReview(r.Ctx, k.ID); err != nil {
		return Key{}, err
	}
	all, err := h.Buckets.Search(bucket.SearchQuery{Key: k.ID})
	for _, b := range all {
		if _, ok := b.Grant(k.ID); ok {
			out.Buckets = append(out.Buckets, b.Name)
		}
	}
	return out, err
}

// findSettingsToReview returns Key.SettingsToReview.
func (h *Handler) findSettingsToReview(ctx context.Context, id identity.KeyID) (found []BucketSettings, err error) {
	caller, err := h.Keys.CallerIfEnabled(ctx, id)
	if errors.Is(err, identity.ErrDenied) { // the interrupted deletion of its user has left the key behind
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	buckets, err := h.Buckets.BucketsWithinReach(ctx, caller)
	for _, b := range buckets {
		if settings := b.ListLastingSettings(caller); len(settings) > 0 {
			found = append(found, BucketSettings{Bucket: b.Name, Settings: settings})
		}
	}
	return found, err
}

// RotateKey serves POST /v1/keys/{id}/rotate.
func (h *Handler) RotateKey(r route.Request, in RotateKeyRequest) (Key, error) {
	if in.OverlapSeconds < 0 || in.OverlapSeconds > validitySecondsMax {
		return Key{}, route.BadRequest("overlap of %d seconds: want 0 to %d", in.OverlapSeconds,
			int64(validitySecondsMax))
	}
	id, err := h.resolveAccessKey(r.Ctx, r.HTTP.PathValue("id"))
	if err != nil {
		return Key{}, err
	}
	k, err := h.Keys.RotateKey(r.Ctx, id, time.Duration(in.OverlapSeconds)*time.Second)
	if err != nil {
		return Key{}, err
	}
	return h.DescribeKeyWithSecret(k), nil
}

// DeleteKey serves DELETE /v1/keys/{id}.
func (h *Handler) DeleteKey(r route.Request, _ route.NoBody) (route.EmptyResponse, error) {
	id, err := h.resolveAccessKey(r.Ctx, r.HTTP.PathValue("id"))
	if err != nil {
		return route.EmptyResponse{}, err
	}
	if err := h.checkMailKeyUnused(id); err != nil {
		return route.EmptyResponse{}, err
	}
	return route.EmptyResponse{}, h.Keys.DeleteKey(r.Ctx, id)
}

// Key is an access key.
type Key struct {
	ID            string    `json:"id"`
	Secret        string    `json:"secret,omitempty"`
	Name          string    `json:"name,omitempty"`
	CreateBuckets bool      `json:"create_buckets"`
	Created       time.Time `json:"created"`
	Expires       time.Time `json:"expires,omitzero"` // absent if it never expires
	// OldSecretExpires is when the secret replaced by the last rotation expires. It is absent if no previous
	// secret is valid.
	OldSecretExpires time.Time `json:"old_secret_expires,omitzero"`
	Buckets          []string  `json:"buckets,omitempty"` // buckets on which the key has a grant
	// QuotaBytes limits the total size of the buckets that the key owns. 0 means no limit.
	QuotaBytes int64 `json:"quota_bytes,omitempty"`
	// EnableObjectLock allows the key to enable object lock on a bucket.
	EnableObjectLock bool `json:"enable_object_lock,omitempty"`
	// SetDates allows the key to set the modification dates of new objects.
	SetDates bool `json:"set_dates,omitempty"`
	// User is the name of the user that the key acts as.
	User string `json:"user,omitempty"`
	// Limit is the JSON text of a policy that narrows the user's rights for this key.
	Limit    string `json:"limit,omitempty"`
	Disabled bool   `json:"disabled,omitempty"`
	// SettingsToReview lists the bucket settings that whoever holds the key may have made, and that stay in effect
	// after its rotation or deletion. It is set only in the description of a single key.
	SettingsToReview []BucketSettings `json:"settings_to_review,omitempty"`
}

// BucketSettings names some settings of a bucket.
type BucketSettings struct {
	Bucket string `json:"bucket"`
	// Settings has any of "public access", "policy", "expiration rules", "webhooks", "website" and "object ACLs".
	Settings []string `json:"settings"`
}

// RotateKeyRequest is a request to replace the secret of an access key.
type RotateKeyRequest struct {
	// OverlapSeconds is how long the current secret stays valid.
	OverlapSeconds int64 `json:"overlap_seconds"`
}

// CreateKeyRequest is a request to create or import an access key. ID and Secret are set only for an import.
type CreateKeyRequest struct {
	ID            string `json:"id,omitempty"`
	Secret        string `json:"secret,omitempty"`
	Name          string `json:"name,omitempty"`
	CreateBuckets bool   `json:"create_buckets,omitempty"`
	ValidSeconds  int64  `json:"valid_seconds,omitempty"` // 0 means no expiry
	// EnableObjectLock allows the key to enable object lock on a bucket.
	EnableObjectLock bool `json:"enable_object_lock,omitempty"`
	// SetDates allows the key to set the modification dates of new objects.
	SetDates bool `json:"set_dates,omitempty"`
	// User is the name of a user that the key acts as. Such a key has no permissions of its own.
	User string `json:"user,omitempty"`
	// Limit is the JSON text of a policy that narrows the user's rights for this key.
	Limit string `json:"limit,omitempty"`
	// Disabled creates the key in the disabled state.
	Disabled bool `json:"disabled,omitempty"`
	// ReuseName confirms that an imported key may have a name that was deleted, and inherit the access that policies
	// gave to its former holder. Without it, such a request fails with the code confirmation_required.
	ReuseName bool `json:"reuse_name,omitempty"`
}

// checkMailKeyUnused returns an error if id is the mail access key and still owns buckets. Deleting the key
// would lock users out of their mail.
func (h *Handler) checkMailKeyUnused(id identity.KeyID) error {
	if id != mailKeyID {
		return nil
	}
	owned, err := h.Buckets.CountBuckets(bucket.OwnedBy(id))
	if err != nil {
		return err
	}
	if owned == 0 {
		return nil
	}
	return &route.Error{
		Status:  http.StatusConflict,
		Code:    "mail_key",
		Message: "the mail server needs this key for its buckets",
		Hint:    "if its secret has leaked, run granary key rotate " + string(id),
	}
}

// SetKeyQuotaRequest limits the total bytes of all buckets that an access key owns. 0 means no limit.
type SetKeyQuotaRequest struct {
	Bytes int64 `json:"quota_bytes"`
}

// SetKeyQuota serves PUT /v1/keys/{id}/quota.
func (h *Handler) SetKeyQuota(r route.Request, in SetKeyQuotaRequest) (Key, error) {
	id, err := h.ResolveKeyID(r.HTTP.PathValue("id"))
	if err != nil {
		return Key{}, err
	}
	k, err := h.Buckets.SetKeyQuota(r.Ctx, id, in.Bytes)
	return h.DescribeKey(k), err
}

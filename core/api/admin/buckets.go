package admin

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"reflect"
	"slices"
	"strings"
	"time"

	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/core/store/table"
)

func (h *Handler) bucketOf(b bucket.Bucket) Bucket {
	out := Bucket{Name: b.Name, ID: b.ID.String(), Owner: string(b.Owner), Created: b.Created,
		Grants: []Grant{}, Consistency: b.Consistency.String(), CORS: CORS{b.CORS},
		Policy: json.RawMessage(b.Policy.Document()), Public: b.Policy.IsPublic(),
		PublicAccessBlock: b.PublicAccessBlock, BlocksShareLinks: b.BlocksShareLinks(),
		Lifecycle: b.Lifecycle, Quota: Quota{b.Quota.Bytes, b.Quota.Objects}}
	out.ReadThrough, out.Website = importSourceOf(b.Source), websiteOf(b.Website)
	out.OfflineReads = offlineReadsOf(b.OfflineReads)
	h.describeStorageClass(&b, &out)
	out.ACLs, out.PublicList = b.Ownership.EnablesACLs(), b.PublicRead && b.HonorsPublicACLs()
	out.ObjectLock, out.MaxRetentionDays = b.ObjectLock != nil, b.MaxRetentionDays
	out.OwnerName, out.Versioning = h.Keys.KeyName(b.Owner), versioningNames[b.Versioning]
	out.DefaultRetention, out.Tags = retentionOf(b.ObjectLock), tagsOf(b.Tags)
	out.BlockSSEC, out.Notifications = b.Encryption.Blocked == bucket.BlockedSSEC, summarizeNotifications(&b)
	h.describePrefixGrants(&b, &out)
	if b.Replication != nil {
		to := replicationTargetOf(b.Replication)
		out.Replication = &to
	}
	for _, g := range b.Grants {
		out.Grants = append(out.Grants, Grant{Key: string(g.Key), KeyName: h.Keys.KeyName(g.Key), Read: g.Read,
			Write: g.Write, Owner: g.Owner})
	}
	return out
}

func (h *Handler) listBuckets(request, NoBody) ([]Bucket, error) {
	all, err := h.Buckets.LocalBuckets()
	if err != nil {
		return nil, err
	}
	list := []Bucket{}
	for _, b := range all {
		list = append(list, h.bucketOf(b))
	}
	return list, nil
}

func (h *Handler) createBucket(r request, in CreateBucketRequest) (Bucket, error) {
	if err := bucket.CheckName(in.Name); err != nil {
		return Bucket{}, err
	}
	owner, err := h.chooseOwner(r.ctx, in.Name, in.Owner)
	if err != nil {
		return Bucket{}, err
	}
	b, err := h.Buckets.Create(r.ctx, in.Name, owner)
	return h.bucketOf(b), err
}

// chooseOwner returns the access key that is to own a new bucket: the one with the given ID or name or, if that
// is empty, the only key.
func (h *Handler) chooseOwner(ctx context.Context, bucketName, key string) (identity.KeyID, error) {
	owner, err := h.resolveKeyID(key)
	if err != nil {
		return "", err
	}
	if owner == "" {
		keys, err := h.Keys.Keys()
		if err != nil {
			return "", err
		}
		if len(keys) != 1 || keys[0].Parent != "" {
			e := badRequest("bucket %q: no owner specified, and there are %d access keys", bucketName, len(keys))
			e.Hint = "choose the owner with --owner KEY (see granary key list), or create a key with granary " +
				"key create"
			return "", e
		}
		owner = keys[0].ID
	}
	k, err := h.Keys.Key(ctx, owner)
	if k.Kind() == identity.KindGroup || k.Kind() == identity.KindShareLink {
		return "", badRequest("a %s cannot own a bucket", k.Kind())
	}
	return cmp.Or(k.Parent, owner), err
}

func (h *Handler) bucketInfo(r request, _ NoBody) (Bucket, error) {
	b, err := h.Buckets.ByName(r.ctx, r.http.PathValue("name"))
	if err != nil {
		return Bucket{}, err
	}
	return h.describeBucketWithUsage(r.ctx, b), nil
}

func (h *Handler) deleteBucket(r request, _ NoBody) (EmptyResponse, error) {
	b, err := h.Buckets.ByName(r.ctx, r.http.PathValue("name"))
	if err != nil {
		return EmptyResponse{}, err
	}
	return EmptyResponse{}, h.Buckets.Delete(r.ctx, b)
}

func (h *Handler) setCORS(r request, in CORS) (Bucket, error) {
	b, err := h.Buckets.ByName(r.ctx, r.http.PathValue("name"))
	if err != nil {
		return Bucket{}, err
	}
	if err := h.Buckets.SetCORS(r.ctx, b, in.Rules); err != nil {
		return Bucket{}, err
	}
	b.CORS = in.Rules
	return h.bucketOf(b), nil
}

func (h *Handler) setConsistency(r request, in SetConsistencyRequest) (Bucket, error) {
	level, err := table.ParseConsistency(in.Level)
	if err != nil {
		return Bucket{}, err
	}
	b, err := h.Buckets.ByName(r.ctx, r.http.PathValue("name"))
	if err != nil {
		return Bucket{}, err
	}
	if err := h.Buckets.SetConsistency(r.ctx, b, level); err != nil {
		return Bucket{}, err
	}
	b.Consistency = level
	return h.bucketOf(b), nil
}

func (h *Handler) grantPermissions(r request, in Grant) (Bucket, error) {
	id, err := h.resolveKeyID(in.Key)
	if err == nil {
		_, err = h.Keys.Key(r.ctx, id)
	}
	if err != nil {
		return Bucket{}, err
	}
	if in.DeleteVersions {
		return h.changeVersionDeletion(r, id, in, true)
	}
	if in.Prefix != "" {
		return h.changePrefixGrant(r, id, in, true)
	}
	return h.updateGrant(r, id, in, func(g *bucket.Grant) {
		g.Read, g.Write, g.Owner = g.Read || in.Read, g.Write || in.Write, g.Owner || in.Owner
	})
}

func (h *Handler) revokePermissions(r request, in Grant) (Bucket, error) {
	id, err := h.resolveKeyID(in.Key)
	if err != nil {
		return Bucket{}, err
	}
	if in.DeleteVersions {
		return h.changeVersionDeletion(r, id, in, false)
	}
	if in.Prefix != "" {
		return h.changePrefixGrant(r, id, in, false)
	}
	hadGrant := false
	b, err := h.updateGrant(r, id, in, func(g *bucket.Grant) {
		hadGrant = g.Read || g.Write || g.Owner
		g.Read, g.Write, g.Owner = g.Read && !in.Read, g.Write && !in.Write, g.Owner && !in.Owner
	})
	if err == nil && !hadGrant { // the grant of a deleted key can be revoked, but a mistyped name must not pass
		_, err = h.Keys.Key(r.ctx, id)
	}
	return b, err
}

// updateGrant applies change to an access key's grant on a bucket and returns the updated bucket.
func (h *Handler) updateGrant(r request, id identity.KeyID, in Grant, change func(*bucket.Grant)) (Bucket, error) {
	if id == "" {
		return Bucket{}, badRequest("no access key specified")
	}
	if !in.Read && !in.Write && !in.Owner {
		e := badRequest("no permission specified")
		e.Hint = "specify at least one of read, write and owner"
		return Bucket{}, e
	}
	b, err := h.Buckets.ChangeGrant(r.ctx, r.http.PathValue("name"), id, change)
	return h.bucketOf(b), err
}

// Length limits for the IDs and secrets of imported access keys and for key names, in bytes.
const (
	keyIDMin   = 3
	keyIDMax   = 128
	secretMin  = 16
	secretMax  = 128
	keyNameMax = 128
)

// validateNewKey validates the name, ID and secret of a new access key.
func validateNewKey(in CreateKeyRequest) error {
	if len(in.Name) > keyNameMax {
		return badRequest("the name is %d bytes long; the maximum is %d", len(in.Name), keyNameMax)
	}
	if in.ID == "" && in.Secret == "" {
		return nil
	}
	if len(in.ID) < keyIDMin || len(in.ID) > keyIDMax || !isVisibleASCII(in.ID, "/,=&?%") {
		return badRequest("key id %.40q: want %d to %d visible characters without / , = & ? %%", in.ID,
			keyIDMin, keyIDMax)
	}
	if isOperatorKeyID(in.ID) {
		return badRequest("key id %q is reserved for the S3 requests of operators", in.ID)
	}
	if len(in.Secret) < secretMin || len(in.Secret) > secretMax || !isVisibleASCII(in.Secret, "") {
		return badRequest("invalid secret for key %s: want %d to %d visible characters", in.ID, secretMin, secretMax)
	}
	return nil
}

// isVisibleASCII reports whether s consists of visible ASCII characters that are not in forbidden.
func isVisibleASCII(s, forbidden string) bool {
	return !strings.ContainsAny(s, forbidden) &&
		!strings.ContainsFunc(s, func(r rune) bool { return r <= ' ' || r > '~' })
}

func (h *Handler) keyOf(k identity.Key) Key {
	out := Key{ID: string(k.ID), Name: k.Name, CreateBuckets: k.CreateBuckets, Created: k.Created,
		Expires: k.Expires, QuotaBytes: k.QuotaBytes, EnableObjectLock: k.EnableObjectLock, SetDates: k.SetDates,
		User: k.Parent.Name(), Limit: k.Limit, Disabled: k.Disabled}
	if k.PreviousSecretUntil.After(h.Env.Wall()) {
		out.OldSecretExpires = k.PreviousSecretUntil
	}
	return out
}

// keyWithSecret describes an access key like keyOf, but includes its secret.
func (h *Handler) keyWithSecret(k identity.Key) Key {
	out := h.keyOf(k)
	out.Secret = k.Secret
	return out
}

func (h *Handler) listKeys(request, NoBody) ([]Key, error) {
	all, err := h.Keys.Keys()
	if err != nil {
		return nil, err
	}
	list := []Key{}
	for _, k := range all {
		list = append(list, h.keyOf(k))
	}
	return list, nil
}

func (h *Handler) createKey(r request, in CreateKeyRequest) (Key, error) {
	if in.ID != "" || in.Secret != "" {
		return Key{}, badRequest("the node generates the ID and secret of a new key; use import to supply your own")
	}
	if err := validateNewKey(in); err != nil {
		return Key{}, err
	}
	if err := h.checkKeyNameUnused(in.Name); err != nil && in.User == "" {
		return Key{}, err
	}
	expires, err := h.expiryAfter(in.ValidSeconds)
	if err != nil {
		return Key{}, err
	}
	k, err := h.Keys.PutKey(r.ctx, identity.Key{Name: in.Name, CreateBuckets: in.CreateBuckets,
		Expires: expires, EnableObjectLock: in.EnableObjectLock, SetDates: in.SetDates, Parent: in.parent(),
		Limit: in.Limit, Disabled: in.Disabled})
	if err != nil {
		return Key{}, err
	}
	return h.keyWithSecret(k), nil
}

// parent returns the ID of the user that a new key belongs to, or "".
func (in CreateKeyRequest) parent() identity.KeyID {
	if in.User == "" {
		return ""
	}
	return identity.UserID(strings.TrimPrefix(in.User, "user/"))
}

// checkKeyNameUnused rejects a name that would make commands ambiguous. It consults only this node's copy of the
// keys, so simultaneous requests to different nodes can still choose the same name.
func (h *Handler) checkKeyNameUnused(name string) error {
	all, err := h.Keys.Keys()
	if name != "" && slices.ContainsFunc(all, func(k identity.Key) bool { return k.Name == name && k.Parent == "" }) {
		return &Error{Status: http.StatusConflict, Code: "key_exists",
			Message: "an access key named " + name + " already exists",
			Hint:    "choose another name, or give that key a new secret with granary key rotate"}
	}
	return err
}

func (h *Handler) importKey(r request, in CreateKeyRequest) (Key, error) {
	if in.ID == "" || in.Secret == "" {
		return Key{}, badRequest("importing a key requires an ID and a secret")
	}
	if err := validateNewKey(in); err != nil {
		return Key{}, err
	}
	expires, err := h.expiryAfter(in.ValidSeconds)
	if err != nil {
		return Key{}, err
	}
	old, err := h.findKey(r.ctx, in.ID)
	if err == nil && old.Secret != in.Secret {
		return Key{}, &Error{Status: http.StatusConflict, Code: "key_exists",
			Message: "key " + in.ID + " already exists with a different secret",
			Hint:    "delete it first: granary key delete"}
	}
	if err != nil && toError(err).Code != "no_such_key" {
		return Key{}, err
	}
	k := old // a repeated import keeps the expiry, previous secret and quota
	k.ID, k.Secret, k.Name, k.CreateBuckets = identity.KeyID(in.ID), in.Secret, in.Name, in.CreateBuckets
	k.EnableObjectLock, k.SetDates = in.EnableObjectLock, in.SetDates
	k.Parent, k.Limit, k.Disabled = in.parent(), in.Limit, k.Disabled || in.Disabled
	if !expires.IsZero() {
		k.Expires = expires
	} else if !k.Expires.IsZero() && !h.Env.Wall().Before(k.Expires) {
		return Key{}, &Error{Status: http.StatusConflict, Code: "key_expired",
			Message: "key " + in.ID + " already exists and has expired",
			Hint:    "set a new expiry with --expires"}
	}
	if !reflect.DeepEqual(k, old) { // a redundant write could undo a concurrent rotation
		k, err = h.Keys.PutKey(r.ctx, k)
	}
	return h.keyOf(k), err
}

// resolveKeyID returns the ID of the access key that text identifies, either by ID or by a unique name. The
// keys of users are found only by ID. The ID of a user, group or role is returned unchanged.
func (h *Handler) resolveKeyID(text string) (identity.KeyID, error) {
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
		return "", &Error{Status: http.StatusConflict, Code: "ambiguous_key",
			Message: "more than one access key is named " + text, Hint: "use the key's ID: see granary key list"}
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
		return identity.Key{}, badRequest("%s is a %s, not an access key", id, k.Kind())
	}
	return k, err
}

// resolveAccessKey is like resolveKeyID, but refuses the IDs of users, groups, roles and share links.
func (h *Handler) resolveAccessKey(ctx context.Context, text string) (identity.KeyID, error) {
	id, err := h.resolveKeyID(text)
	if kind := id.Kind(); kind != identity.KindAccessKey {
		return "", badRequest("%.80s is a %s, not an access key", id, kind)
	}
	if err == nil && strings.HasPrefix(string(id), "GL") { // an imported access key may have this prefix too
		if _, err = h.findKey(ctx, string(id)); errors.Is(err, identity.ErrNoSuchKey) {
			err = nil
		}
	}
	return id, err
}

func (h *Handler) keyInfo(r request, _ NoBody) (Key, error) { return h.describeKey(r, h.keyOf) }

func (h *Handler) keySecret(r request, _ NoBody) (Key, error) {
	return h.describeKey(r, h.keyWithSecret)
}

// describeKey returns the access key named in the request path, with the buckets it has grants on.
func (h *Handler) describeKey(r request, as func(identity.Key) Key) (Key, error) {
	id, err := h.resolveAccessKey(r.ctx, r.http.PathValue("id"))
	if err != nil {
		return Key{}, err
	}
	k, err := h.findKey(r.ctx, string(id))
	if err != nil {
		return Key{}, err
	}
	out := as(k)
	all, err := h.Buckets.Search(bucket.SearchQuery{Key: k.ID})
	for _, b := range all {
		if _, ok := b.Grant(k.ID); ok {
			out.Buckets = append(out.Buckets, b.Name)
		}
	}
	return out, err
}

func (h *Handler) rotateKey(r request, in RotateKeyRequest) (Key, error) {
	if in.OverlapSeconds < 0 || in.OverlapSeconds > validitySecondsMax {
		return Key{}, badRequest("overlap of %d seconds: want 0 to %d", in.OverlapSeconds, int64(validitySecondsMax))
	}
	id, err := h.resolveAccessKey(r.ctx, r.http.PathValue("id"))
	if err != nil {
		return Key{}, err
	}
	k, err := h.Keys.RotateKey(r.ctx, id, time.Duration(in.OverlapSeconds)*time.Second)
	if err != nil {
		return Key{}, err
	}
	return h.keyWithSecret(k), nil
}

func (h *Handler) deleteKey(r request, _ NoBody) (EmptyResponse, error) {
	id, err := h.resolveAccessKey(r.ctx, r.http.PathValue("id"))
	if err != nil {
		return EmptyResponse{}, err
	}
	if err := h.checkMailKeyUnused(id); err != nil {
		return EmptyResponse{}, err
	}
	return EmptyResponse{}, h.Keys.DeleteKey(r.ctx, id)
}

package bucketapi

import (
	"cmp"
	"encoding/json"

	"granary/core/api/admin/route"
	"granary/core/s3/lifecycle"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/core/store/table"
)

func (h *Handler) bucketOf(b bucket.Bucket) Bucket {
	out := Bucket{
		Name:                 b.Name,
		ID:                   b.ID.String(),
		Owner:                string(b.Owner),
		Created:              b.Created,
		Grants:               []Grant{},
		Consistency:          b.Consistency.String(),
		IsDefaultConsistency: b.HasDefaultConsistency,
		CORS:                 CORS{b.CORS},
		Policy:               json.RawMessage(b.Policy.Document()),
		Public:               b.Policy.IsPublic(),
		PublicAccessBlock:    b.PublicAccessBlock,
		BlocksShareLinks:     b.BlocksShareLinks(),
		Lifecycle:            b.Lifecycle,
		Quota:                Quota{b.Quota.Bytes, b.Quota.Objects},
	}
	out.ReadThrough, out.Website = importSourceOf(b.Source), websiteOf(b.Website)
	out.Aliases, _ = h.Buckets.Names().Aliases(b.ID) // the store has just returned the bucket
	out.OfflineReads = offlineReadsOf(b.OfflineReads)
	out.StorageClass, out.ErasureCoding = cmp.Or(b.StorageClass, lifecycle.ClassStandard), h.CodeEnabled()
	out.ACLs, out.PublicList = b.Ownership.EnablesACLs(), b.PublicRead && b.HonorsPublicACLs()
	out.ObjectLock, out.MaxRetentionDays = b.ObjectLock != nil, b.MaxRetentionDays
	out.OwnerName, out.Versioning = h.Keys.KeyName(b.Owner), VersioningNames[b.Versioning]
	out.DefaultRetention, out.Tags = retentionOf(b.ObjectLock), tagsOf(b.Tags)
	out.BlockSSEC, out.Notifications = b.Encryption.Blocked == bucket.BlockedSSEC, summarizeNotifications(&b)
	_, out.OwnerInactiveReason = h.Keys.LocalCaller(b.Owner)
	out.PublicAccess = b.DescribeAccess(nil)
	h.describePrefixGrants(&b, &out)
	if b.Replication != nil {
		out.Replication = new(ReplicationTargetOf(b.Replication))
	}

	out.TrashDays = TrashDaysOf(&b)
	for _, g := range b.Grants {
		if h.Buckets.IsForFormerHolder(g) {
			continue
		}
		if g.EmptyTrash {
			out.TrashEmptiers = append(out.TrashEmptiers, string(g.Key))
		}
		if g.Read || g.Write || g.Owner {
			out.Grants = append(out.Grants, Grant{
				Key:     string(g.Key),
				KeyName: h.Keys.KeyName(g.Key),
				Read:    g.Read,
				Write:   g.Write,
				Owner:   g.Owner,
			})
		}
	}
	return out
}

// ListBuckets serves GET /v1/buckets.
func (h *Handler) ListBuckets(route.Request, route.NoBody) ([]Bucket, error) {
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

// CreateBucket serves POST /v1/buckets.
func (h *Handler) CreateBucket(r route.Request, in CreateBucketRequest) (Bucket, error) {
	if err := bucket.CheckName(in.Name); err != nil {
		return Bucket{}, err
	}
	owner, err := h.Access.ChooseOwner(r.Ctx, in.Name, in.Owner)
	if err != nil {
		return Bucket{}, err
	}
	b, err := h.Buckets.Create(r.Ctx, in.Name, owner)
	return h.bucketOf(b), err
}

// GetBucket serves GET /v1/buckets/{name}.
func (h *Handler) GetBucket(r route.Request, b bucket.Bucket, _ route.NoBody) (Bucket, error) {
	return h.DescribeBucketWithUsage(r.Ctx, b), nil
}

// DeleteBucket serves DELETE /v1/buckets/{name}.
func (h *Handler) DeleteBucket(r route.Request, b bucket.Bucket, _ route.NoBody) (route.EmptyResponse, error) {
	return route.EmptyResponse{}, h.Buckets.Delete(r.Ctx, b)
}

// TransferBucket serves PUT /v1/buckets/{name}/owner.
func (h *Handler) TransferBucket(r route.Request, in TransferBucketRequest) (Bucket, error) {
	if in.Owner == "" {
		return Bucket{}, route.BadRequest("no owner specified")
	}
	name := r.HTTP.PathValue("name")
	owner, err := h.Access.ChooseOwner(r.Ctx, name, in.Owner)
	if err != nil {
		return Bucket{}, err
	}
	b, err := h.Buckets.Transfer(r.Ctx, name, owner)
	return h.bucketOf(b), err
}

// SetCORS serves PUT /v1/buckets/{name}/cors.
func (h *Handler) SetCORS(r route.Request, in CORS) (Bucket, error) {
	return h.replaceSetting(r, func(b *bucket.Bucket) error {
		b.CORS = in.Rules
		return h.Buckets.SetCORS(r.Ctx, *b, in.Rules)
	})
}

// SetConsistency serves PUT /v1/buckets/{name}/consistency.
func (h *Handler) SetConsistency(r route.Request, in SetConsistencyRequest) (Bucket, error) {
	level, err := table.ParseConsistency(in.Level)
	if err != nil {
		return Bucket{}, err
	}
	return h.replaceSetting(r, func(b *bucket.Bucket) error {
		b.Consistency, b.HasDefaultConsistency = level, false
		return h.Buckets.SetConsistency(r.Ctx, *b, level)
	})
}

// GrantPermissions serves POST /v1/buckets/{name}/allow.
func (h *Handler) GrantPermissions(r route.Request, in Grant) (Bucket, error) {
	id, err := h.Access.ResolveKeyID(in.Key)
	if err == nil {
		_, err = h.Keys.Key(r.Ctx, id)
	}
	if err != nil {
		return Bucket{}, err
	}
	if in.Initial {
		return h.addInitialGrant(r, id, in)
	}
	if in.DeleteVersions {
		return h.changeVersionDeletion(r, id, in, true)
	}
	if in.Prefix != "" {
		return h.changePrefixGrant(r, id, in, true)
	}
	return h.updateGrant(r, id, in, func(g *bucket.Grant) {
		g.Read = g.Read || in.Read
		g.Write = g.Write || in.Write
		g.Owner = g.Owner || in.Owner
	})
}

// addInitialGrant serves a request with Grant.Initial.
func (h *Handler) addInitialGrant(r route.Request, id identity.KeyID, in Grant) (Bucket, error) {
	if hasPermission := in.Read || in.Write || in.Owner; !hasPermission || in.Prefix != "" || in.DeleteVersions {
		return Bucket{}, route.BadRequest("an initial grant needs read, write or owner, on the whole bucket")
	}
	grant := bucket.Grant{Key: id, Read: in.Read, Write: in.Write, Owner: in.Owner}
	b, err := h.Buckets.AddInitialGrant(r.Ctx, r.HTTP.PathValue("name"), grant)
	return h.bucketOf(b), err
}

// RevokePermissions serves POST /v1/buckets/{name}/deny.
func (h *Handler) RevokePermissions(r route.Request, in Grant) (Bucket, error) {
	if in.Initial {
		return Bucket{}, route.BadRequest("only a request that allows permissions can be initial")
	}
	id, err := h.Access.ResolveKeyID(in.Key)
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
		g.Read = g.Read && !in.Read
		g.Write = g.Write && !in.Write
		g.Owner = g.Owner && !in.Owner
	})
	if err == nil && !hadGrant { // the grant of a deleted key can be revoked, but a mistyped name must not pass
		_, err = h.Keys.Key(r.Ctx, id)
	}
	return b, err
}

// updateGrant applies change to an access key's grant on a bucket and returns the updated bucket.
func (h *Handler) updateGrant(r route.Request, id identity.KeyID, in Grant, change func(*bucket.Grant)) (
	Bucket, error) {
	if id == "" {
		return Bucket{}, route.BadRequest("no access key specified")
	}
	if !in.Read && !in.Write && !in.Owner {
		e := route.BadRequest("no permission specified")
		e.Hint = "specify at least one of read, write and owner"
		return Bucket{}, e
	}
	b, err := h.Buckets.ChangeGrant(r.Ctx, r.HTTP.PathValue("name"), id, change)
	return h.bucketOf(b), err
}

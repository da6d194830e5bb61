package backupapi

import (
	"cmp"
	"errors"
	"slices"

	"granary/core/api/admin/bucketapi"
	"granary/core/api/admin/layoutapi"
	"granary/core/api/admin/route"
	"granary/core/cluster/quorum"
	"granary/core/lib/codec"
	"granary/core/store/bucket"
	"granary/core/store/identity"
)

// Backup holds the configuration needed to recreate a cluster without its objects. It contains secrets.
type Backup struct {
	Layout layoutapi.Layout `json:"layout"`
	// Entries lists all identity providers, groups, roles, users, access keys, share links, shared webhooks, buckets,
	// cluster settings and alert destinations, in the order in which they must be restored.
	Entries []BackupEntry `json:"entries"`
}

// BackupEntry is one entry of a Backup, with all its settings. Key also names users, groups, roles and share links.
type BackupEntry struct {
	Provider string `json:"provider,omitempty"`
	Key      string `json:"key,omitempty"`
	Webhook  string `json:"webhook,omitempty"`
	Bucket   string `json:"bucket,omitempty"`
	Alert    string `json:"alert,omitempty"`
	Setting  string `json:"setting,omitempty"`
	Row      []byte `json:"row"`
	// Deleted marks a user or access key that was deleted. Its entry keeps sign-ins from taking the name.
	Deleted bool `json:"deleted,omitempty"`
}

// RestoreResult is the response to restoring a BackupEntry. A restored bucket has replication disabled.
type RestoreResult struct {
	// ReplicatedTo is the bucket's former replication target, which may still hold its objects.
	ReplicatedTo *bucketapi.ReplicationTarget `json:"replicated_to,omitempty"`
}

// CreateBackup serves GET /v1/backup.
func (h *Handler) CreateBackup(r route.Request, _ route.NoBody) (Backup, error) {
	l, err := h.Layouts.GetLayout(r, nil)
	if err != nil {
		return Backup{}, err
	}
	all, err := h.Buckets.BackupConfig(r.Ctx)
	if err != nil {
		return Backup{}, err
	}
	out := Backup{Layout: l, Entries: []BackupEntry{}}
	for _, one := range all {
		out.Entries = append(out.Entries,
			BackupEntry{Key: string(one.Key), Webhook: one.Webhook, Bucket: one.Bucket, Row: one.Row,
				Provider: one.Provider, Deleted: one.Deleted, Setting: one.Setting})
	}

	alerts, err := h.Alerts.Destinations()
	for _, d := range alerts {
		out.Entries = append(out.Entries, BackupEntry{Alert: d.Name, Row: []byte(d.URL)})
	}
	return out, err
}

// RestoreBackupEntry serves POST /v1/backup/restore.
func (h *Handler) RestoreBackupEntry(r route.Request, in BackupEntry) (RestoreResult, error) {
	name := cmp.Or(in.Key, in.Webhook, in.Bucket, in.Alert, in.Provider, in.Setting)
	if name == "" || name != in.Key+in.Webhook+in.Bucket+in.Alert+in.Provider+in.Setting {
		return RestoreResult{}, route.BadRequest("specify either a key, a webhook, a bucket or an alert destination, " +
			"or an identity provider or a setting")
	}
	if in.Alert != "" {
		_, err := h.Monitor.PutAlertDestination(r, in.Alert, string(in.Row))
		return RestoreResult{}, err
	}

	target, err := h.Buckets.RestoreEntry(r.Ctx, bucket.BackupEntry{Key: identity.KeyID(in.Key), Bucket: in.Bucket,
		Webhook: in.Webhook, Provider: in.Provider, Setting: in.Setting, Row: in.Row})
	if isUndecodable(err) {
		e := route.BadRequest("the backup entry is invalid: %v", err)
		e.Hint = "send the entry unchanged, to the version of granary that made the backup or a later one"
		return RestoreResult{}, e
	}
	if err != nil || target == nil {
		return RestoreResult{}, err
	}
	to := bucketapi.ReplicationTargetOf(target)
	return RestoreResult{ReplicatedTo: &to}, nil
}

// isUndecodable reports whether restoring failed because the supplied row cannot be decoded, as opposed to a row
// that a replica stores.
func isUndecodable(err error) bool {
	is := func(kind error) bool { return errors.Is(err, kind) }
	return !is(quorum.ErrUnavailable) && !is(quorum.ErrUnknown) && slices.ContainsFunc([]error{codec.ErrCorrupt,
		codec.ErrVersion, codec.ErrUnsupported, codec.ErrKind, codec.ErrMalformed, codec.ErrLimit, codec.ErrText}, is)
}

package admin

import (
	"cmp"

	"granary/core/store/bucket"
)

// Backup holds the configuration needed to recreate a cluster without its objects. It contains secrets.
type Backup struct {
	Layout Layout `json:"layout"`
	// Entries lists all access keys, shared webhooks and buckets, in this order.
	Entries []BackupEntry `json:"saved"`
}

// BackupEntry is one access key, shared webhook or bucket in a Backup, with all its settings.
type BackupEntry struct {
	Key     string `json:"key,omitempty"`
	Webhook string `json:"webhook,omitempty"`
	Bucket  string `json:"bucket,omitempty"`
	Row     []byte `json:"row"`
}

// RestoreResult is the response to restoring a BackupEntry. A restored bucket has replication disabled.
type RestoreResult struct {
	// ReplicatedTo is the bucket's former replication target, which may still hold its objects.
	ReplicatedTo *ReplicationTarget `json:"replicated_to,omitempty"`
}

func (h *Handler) createBackup(r request, _ NoBody) (Backup, error) {
	l, err := h.getLayout(r, nil)
	if err != nil {
		return Backup{}, err
	}
	all, err := h.Buckets.BackupConfig(r.ctx)
	out := Backup{Layout: l, Entries: []BackupEntry{}}
	for _, one := range all {
		out.Entries = append(out.Entries,
			BackupEntry{Key: string(one.Key), Webhook: one.Webhook, Bucket: one.Bucket, Row: one.Row})
	}
	return out, err
}

func (h *Handler) restoreBackupEntry(r request, in BackupEntry) (RestoreResult, error) {
	if name := cmp.Or(in.Key, in.Webhook, in.Bucket); name == "" || name != in.Key+in.Webhook+in.Bucket {
		return RestoreResult{}, badRequest("specify either a key, a webhook or a bucket")
	}
	target, err := h.Buckets.RestoreEntry(r.ctx, bucket.BackupEntry{Key: bucket.KeyID(in.Key), Bucket: in.Bucket,
		Webhook: in.Webhook, Row: in.Row})
	if err != nil || target == nil {
		return RestoreResult{}, err
	}
	to := replicationTargetOf(target)
	return RestoreResult{ReplicatedTo: &to}, nil
}

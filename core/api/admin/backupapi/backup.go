package backupapi

import (
	"cmp"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strings"

	"granary/core/api/admin/bucketapi"
	"granary/core/api/admin/clusterapi"
	"granary/core/api/admin/layoutapi"
	"granary/core/api/admin/route"
	"granary/core/cluster/membership"
	"granary/core/cluster/quorum"
	"granary/core/lib/codec"
	"granary/core/store/bucket"
	"granary/core/store/identity"
)

// Backup holds the configuration needed to recreate a cluster without its objects. It contains secrets.
type Backup struct {
	Layout layoutapi.Layout `json:"layout"`
	// Entries lists all cluster settings, identity providers, groups, roles, users, access keys, share links, admin
	// tokens, shared webhooks, buckets and alert destinations, in the order in which they must be restored.
	Entries []BackupEntry `json:"entries"`
	// Deletions has the entries of deleted groups and roles, and of deleted access keys whose IDs are not valid as user
	// names. They must be restored before Entries. Versions up to 0.6 ignore this field, but would refuse such entries.
	Deletions []BackupEntry `json:"deletions,omitempty"`
	// Cluster is the ID of the cluster. Backups of versions up to 0.3 lack it and the following fields.
	Cluster string `json:"cluster,omitempty"`
	// RestoredFrom lists the clusters that this one has replaced by a complete and confirmed restore.
	RestoredFrom []string `json:"restored_from,omitempty"`
	// Unconfirmed is set if the cluster was created from a backup, and may be a rehearsal.
	Unconfirmed bool `json:"unconfirmed,omitempty"`
	// Encrypted is set if the responding node, or every storage node, encrypts data at rest.
	Encrypted bool `json:"encrypted,omitempty"`
	// ConfigFile is the configuration with which the responding node has started. A restore does not apply it.
	ConfigFile string `json:"config_file,omitempty"`
	// UnlistedKeys has, by bucket name, the object keys that read-through has found although the source of the import
	// does not list them. Versions up to 0.6 neither save nor restore them.
	UnlistedKeys map[string][]string `json:"unlisted_keys,omitempty"`
}

// Continues reports whether b may be added to a repository whose newest run is of the given cluster.
func (b *Backup) Continues(cluster string) bool {
	return cluster == b.Cluster || slices.Contains(b.RestoredFrom, cluster)
}

// Origin returns the origin of a cluster that restores b as a part of the given run.
func (b *Backup) Origin(run string) *clusterapi.BackupOrigin {
	return &clusterapi.BackupOrigin{Run: run, Clusters: append(strings.Fields(b.Cluster), b.RestoredFrom...)}
}

// Credential names an access key, user, group, role, share link, admin token or identity provider.
type Credential struct{ Kind, Name string }

// KindBucket is the Kind of a Credential that names a grant, the policy or the public access of a bucket.
const KindBucket = "bucket"

// Credentials returns the credentials that a restore of b revives.
func (b *Backup) Credentials() (all []Credential) {
	for _, e := range b.Entries {
		if kind, name := e.toIdentityEntry().DescribeCredential(); kind != "" {
			all = append(all, Credential{kind, name})
		}
	}
	return all
}

// DisableRevoked disables the credentials in b that one of the later backups lacks or has changed, and returns them.
// See identity.RevokedGroups for the members of such a group. It likewise removes the access to buckets that a later
// backup lacks. A bucket that has been deleted keeps its grants, but is closed to the public.
//
// Errors: those of identity.BackupEntry.DisabledRow and bucket.BackupEntry.WithoutWithdrawnAccess.
func (b *Backup) DisableRevoked(later []*Backup) (disabled []Credential, err error) {
	isRevoked := make([]bool, len(b.Entries))
	groups := identity.RevokedGroups{}
	for _, backup := range later {
		entries := map[[4]string]BackupEntry{}
		for _, e := range backup.Entries {
			entries[[4]string{e.Provider, e.Key, e.Token, e.Bucket}] = e
		}
		for i, e := range b.Entries {
			laterEntry := entries[[4]string{e.Provider, e.Key, e.Token, e.Bucket}]
			if e.Bucket != "" {
				withdrawn, err := b.Entries[i].WithdrawAccess(laterEntry)
				if err != nil {
					return nil, err
				}
				disabled = append(disabled, withdrawn...)
			}
			now := laterEntry.toIdentityEntry()
			if old := e.toIdentityEntry(); old.IsRevokedBy(now) {
				isRevoked[i] = true
				groups.Add(old, now)
			}
		}
	}

	var kept []BackupEntry
	for i, e := range b.Entries {
		isRevoked[i] = isRevoked[i] || groups.Revokes(e.toIdentityEntry())
		if isRevoked[i] {
			kind, name := e.toIdentityEntry().DescribeCredential()
			disabled = append(disabled, Credential{kind, name})
			if e.Row, err = e.toIdentityEntry().DisabledRow(); err != nil {
				return nil, fmt.Errorf("%s %s: %w", kind, name, err)
			}
		}
		if !isRevoked[i] || e.Row != nil {
			kept = append(kept, e)
		}
	}
	b.Entries = kept
	return disabled, nil
}

// BackupEntry is one entry of a Backup, with all its settings. Key also names users, groups, roles and share links.
type BackupEntry struct {
	Provider string `json:"provider,omitempty"`
	Key      string `json:"key,omitempty"`
	Token    string `json:"token,omitempty"` // hash of the secret of an admin token
	Webhook  string `json:"webhook,omitempty"`
	Bucket   string `json:"bucket,omitempty"`
	Alert    string `json:"alert,omitempty"`
	Setting  string `json:"setting,omitempty"`
	Row      []byte `json:"row"`
	// Deleted marks an access key, user, group or role that was deleted. Its entry keeps sign-ins, imports and scripts
	// from taking the name again.
	Deleted bool `json:"deleted,omitempty"`
	// Prepare is set in a request that precedes the restore of a bucket's contents. It holds back the settings that
	// would refuse or announce them, until the request is repeated without it.
	Prepare bool `json:"prepare,omitempty"`
	// UnlistedKey is set in a request that restores only this one of Backup.UnlistedKeys, for a Bucket that exists.
	UnlistedKey string `json:"unlisted_key,omitempty"`
}

// Name returns the name of the entry, whatever its kind.
func (e BackupEntry) Name() string {
	return cmp.Or(e.Key, e.Token, e.Webhook, e.Bucket, e.Alert, e.Provider, e.Setting)
}

// DecodeBucket returns the bucket of an entry as it was backed up.
func (e BackupEntry) DecodeBucket() (bucket.Bucket, error) { return e.toStoreEntry().DecodeBucket() }

// WithdrawAccess removes the access to a bucket that its later entry lacks, and returns it. If later is zero, that is
// all public access.
func (e *BackupEntry) WithdrawAccess(later BackupEntry) (withdrawn []Credential, err error) {
	row, changed, err := e.toStoreEntry().WithoutWithdrawnAccess(later.toStoreEntry())
	if err != nil {
		return nil, fmt.Errorf("bucket %s: %w", e.Bucket, err)
	}
	e.Row = row
	for _, part := range changed {
		withdrawn = append(withdrawn, Credential{KindBucket, e.Bucket + ": " + part})
	}
	return withdrawn, nil
}

func (e BackupEntry) toIdentityEntry() identity.BackupEntry {
	return identity.BackupEntry{Provider: e.Provider, Key: identity.KeyID(e.Key), Token: e.Token, Row: e.Row}
}

func (e BackupEntry) toStoreEntry() bucket.BackupEntry {
	return bucket.BackupEntry{
		Key:      identity.KeyID(e.Key),
		Token:    e.Token,
		Bucket:   e.Bucket,
		Webhook:  e.Webhook,
		Provider: e.Provider,
		Setting:  e.Setting,
		Row:      e.Row,
		Prepare:  e.Prepare,
	}
}

// RestoreResult is the response to restoring a BackupEntry.
type RestoreResult struct {
	// ReplicatedTo is the bucket's replication target, which may hold newer objects than the backup.
	ReplicatedTo *bucketapi.ReplicationTarget `json:"replicated_to,omitempty"`
	// BucketID is the ID of a bucket that was recreated in a running cluster.
	BucketID string `json:"bucket_id,omitempty"`
	// Notes describes what the operator still has to do.
	Notes []string `json:"notes,omitempty"`
}

// FinishRestoreRequest is a request to open a restored cluster to its clients.
type FinishRestoreRequest struct {
	// Incomplete states that data is missing. Bucket replication and read-through are then disabled, and the cluster
	// cannot add runs to the backup, whose complete runs they would displace.
	Incomplete bool `json:"incomplete,omitempty"`
}

// CreateBackup serves GET /v1/backup.
func (h *Handler) CreateBackup(r route.Request, _ route.NoBody) (Backup, error) {
	if err := h.Cluster.CheckRestored(); err != nil {
		return Backup{}, err
	}
	l, err := h.Layouts.GetLayout(r, nil)
	if err != nil {
		return Backup{}, err
	}
	all, err := h.Buckets.BackupConfig(r.Ctx)
	if err != nil {
		return Backup{}, err
	}

	origin := h.Cluster.Origin()
	out := Backup{
		Layout:      l,
		Entries:     []BackupEntry{},
		Cluster:     hex.EncodeToString(h.Cluster.Status().ID),
		Unconfirmed: origin.IsUnconfirmed(),
		Encrypted:   h.Cluster.Encrypted() || h.ProcessInfo(r.Ctx).Encrypted,
		ConfigFile:  h.ConfigFile,
	}
	if origin.Confirmed && !origin.Incomplete {
		out.RestoredFrom = strings.Fields(origin.Clusters)
	}
	for _, one := range all {
		entry := BackupEntry{
			Key:      string(one.Key),
			Webhook:  one.Webhook,
			Bucket:   one.Bucket,
			Row:      one.Row,
			Provider: one.Provider,
			Deleted:  one.Deleted,
			Setting:  one.Setting,
			Token:    one.Token,
		}
		if one.Deleted && !one.Key.ReservesUserName() {
			out.Deletions = append(out.Deletions, entry)
		} else {
			out.Entries = append(out.Entries, entry)
		}
	}

	if out.UnlistedKeys, err = h.listUnlistedKeys(r); err != nil {
		return Backup{}, err
	}

	alerts, err := h.Alerts.Destinations()
	for _, d := range alerts {
		out.Entries = append(out.Entries, BackupEntry{Alert: d.Name, Row: []byte(d.URL)})
	}
	return out, err
}

// listUnlistedKeys returns the value of Backup.UnlistedKeys.
func (h *Handler) listUnlistedKeys(r route.Request) (map[string][]string, error) {
	keys := map[string][]string{}
	all, err := h.Buckets.LocalBuckets()
	for _, b := range all {
		if err == nil && b.Source != nil {
			keys[b.Name], err = h.Buckets.UnlistedKeys(r.Ctx, b.ID)
		}
	}
	return keys, err
}

// RestoreBackupEntry serves POST /v1/backup/restore.
func (h *Handler) RestoreBackupEntry(r route.Request, in BackupEntry) (RestoreResult, error) {
	if !h.Cluster.Origin().IsRestoring() {
		return RestoreResult{}, membership.ErrNotRestoring
	}
	if name := in.Name(); name == "" || name != in.Key+in.Token+in.Webhook+in.Bucket+in.Alert+in.Provider+in.Setting {
		return RestoreResult{}, route.BadRequest("specify exactly one of key, token, webhook, bucket, alert, " +
			"provider and setting")
	}
	if in.Alert != "" {
		_, err := h.Monitor.PutAlertDestination(r, in.Alert, string(in.Row))
		return RestoreResult{}, err
	}
	if in.UnlistedKey != "" {
		b, err := h.Buckets.ByName(r.Ctx, in.Bucket)
		if err != nil {
			return RestoreResult{}, err
		}
		return RestoreResult{}, h.Buckets.RecordUnlistedKey(r.Ctx, b.ID, in.UnlistedKey)
	}

	target, err := h.Buckets.RestoreEntry(r.Ctx, in.toStoreEntry())
	if err != nil {
		return RestoreResult{}, explainUndecodable(err)
	}
	if in.Bucket == "" || in.Prepare {
		return RestoreResult{}, nil
	}
	out, err := h.restoreAliases(r, in)
	if err != nil {
		return out, err
	}
	if target != nil {
		out.ReplicatedTo = new(bucketapi.ReplicationTargetOf(target))
		out.Notes = append(out.Notes, fmt.Sprintf("%s may be newer than the restored bucket %s, so replication will "+
			"send only objects that change, and no deletions. To replicate everything, copy back the newer data, then "+
			"set the destination again.", target, in.Bucket))
	}
	saved, err := in.DecodeBucket()
	if saved.Source != nil {
		out.Notes = append(out.Notes, fmt.Sprintf("Bucket %s reads through to the source of its import again. If that "+
			"is retired, run granary bucket read-through %[1]s --disable.", in.Bucket))
	}
	return out, err
}

// restoreAliases gives a restored bucket its aliases, and returns a note about each that it cannot have.
func (h *Handler) restoreAliases(r route.Request, in BackupEntry) (out RestoreResult, err error) {
	refused, err := h.Buckets.Names().RestoreAliases(r.Ctx, in.toStoreEntry())
	for _, reason := range refused {
		out.Notes = append(out.Notes,
			fmt.Sprintf("Bucket %s lacks its %v. See granary bucket alias.", in.Bucket, reason))
	}
	return out, err
}

// FinishRestore serves POST /v1/backup/finish.
func (h *Handler) FinishRestore(r route.Request, in FinishRestoreRequest) (out route.EmptyResponse, err error) {
	if origin := h.Cluster.Origin(); in.Incomplete && !origin.Incomplete {
		if !origin.IsRestoring() {
			return out, membership.ErrNotRestoring
		}
		if err := h.disconnectBuckets(r); err != nil {
			return out, err
		}
	}
	return out, h.Cluster.FinishRestore(r.Ctx, in.Incomplete)
}

// disconnectBuckets disables replication and read-through. A destination may have the only copy of the missing objects,
// and a source would serve outdated ones in their place.
func (h *Handler) disconnectBuckets(r route.Request) error {
	all, err := h.Buckets.LocalBuckets()
	for _, b := range all {
		if err == nil && b.Replication != nil {
			err = h.Buckets.SetReplication(r.Ctx, b, nil)
		}
		if err == nil && b.Source != nil {
			err = h.Buckets.SetImportSource(r.Ctx, b, nil)
		}
	}
	return err
}

// explainUndecodable turns the error of an undecodable entry into a client error, and returns any other unchanged.
func explainUndecodable(err error) error {
	if !isUndecodable(err) {
		return err
	}
	e := route.BadRequest("the backup entry is invalid: %v", err)
	e.Hint = "send the entry unchanged, to the version of granary that made the backup or a later one"
	return e
}

// isUndecodable reports whether restoring failed because the supplied row cannot be decoded, as opposed to a row
// that a replica stores.
func isUndecodable(err error) bool {
	is := func(kind error) bool { return errors.Is(err, kind) }
	return !is(quorum.ErrUnavailable) && !is(quorum.ErrUnknown) && slices.ContainsFunc([]error{codec.ErrCorrupt,
		codec.ErrVersion, codec.ErrUnsupported, codec.ErrKind, codec.ErrMalformed, codec.ErrLimit, codec.ErrText}, is)
}

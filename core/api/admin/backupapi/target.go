package backupapi

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"granary/core/api/admin/route"
	"granary/core/lib/phrase"
	"granary/core/s3/policy"
	"granary/core/store/bucket"
	"granary/core/store/identity"
)

// RestoreTarget describes the bucket that has the name of a backed-up one in a running cluster.
type RestoreTarget struct {
	Exists bool `json:"exists"`
	// CreatedAnew is set if it is not the bucket that was backed up, so that it may belong to other people.
	CreatedAnew bool `json:"created_anew,omitempty"`
	// Lacks lists the protections that the backed-up bucket had and the new one does not, such as "quota".
	Lacks []string `json:"lacks,omitempty"`
	// Public lists the ways in which people without an account may reach restored objects, such as "its policy".
	Public []string `json:"public,omitempty"`
	// Expiry lists the rules that may delete restored objects, which keep their dates.
	Expiry []string `json:"expiry,omitempty"`
	// RetentionMode is GOVERNANCE or COMPLIANCE if restored objects get a default retention, which would end at
	// RetainUntil if it began now. For a missing bucket, it is the default with which the bucket would be recreated.
	RetentionMode string    `json:"retention_mode,omitempty"`
	RetainUntil   time.Time `json:"retain_until,omitzero"`
}

func (t *RestoreTarget) setRetention(lock *bucket.ObjectLock, now time.Time) {
	if lock != nil && lock.Mode != bucket.NoRetention {
		t.RetentionMode, t.RetainUntil = lock.Mode.String(), lock.DefaultRetainUntil(now).UTC()
	}
}

// InspectRestoreTarget serves POST /v1/backup/inspect.
func (h *Handler) InspectRestoreTarget(r route.Request, in BackupEntry) (RestoreTarget, error) {
	saved, err := in.DecodeBucket()
	if err != nil {
		return RestoreTarget{}, explainUndecodable(err)
	}
	b, err := h.Buckets.ByName(r.Ctx, in.Bucket)
	if errors.Is(err, bucket.ErrNoSuchBucket) {
		var out RestoreTarget
		out.setRetention(saved.ObjectLock, h.Env.Wall())
		return out, nil
	} else if err != nil {
		return RestoreTarget{}, err
	}

	// Unlike its ID, the creation time of a bucket survives the restore of its cluster.
	out := RestoreTarget{Exists: true, CreatedAnew: !b.Created.Equal(saved.Created)}
	out.setRetention(b.ObjectLock, h.Env.Wall())
	if out.CreatedAnew {
		has := listProtections(b)
		out.Lacks = slices.DeleteFunc(listProtections(saved), func(p string) bool { return slices.Contains(has, p) })
	}
	for _, rule := range b.Lifecycle {
		if !rule.Disabled && (rule.Days > 0 || rule.Date != 0) {
			out.Expiry = append(out.Expiry, fmt.Sprintf("lifecycle rule %q", rule.ID))
		}
	}
	out.Public, err = h.describePublicAccess(b)
	return out, err
}

func listProtections(b bucket.Bucket) (names []string) {
	if b.Versioning == bucket.Versioned {
		names = append(names, "versioning")
	}
	if b.ObjectLock != nil && b.ObjectLock.Mode != bucket.NoRetention {
		names = append(names, "default retention")
	}
	if b.Quota != (bucket.Quota{}) {
		names = append(names, "quota")
	}
	if b.PublicAccessBlock != nil {
		names = append(names, "public access block")
	}
	if denials, err := extractDenials(b); denials != nil || err != nil {
		names = append(names, "Deny statements")
	}
	return names
}

func (h *Handler) describePublicAccess(b bucket.Bucket) (ways []string, err error) {
	if b.Policy.IsPublic() {
		ways = append(ways, "its policy")
	}
	if b.PublicRead && b.HonorsPublicACLs() {
		ways = append(ways, "its ACL")
	}
	if b.Website != nil {
		ways = append(ways, "its website")
	}
	links, err := h.Buckets.Identities().LinksTo(b.Name)
	links = slices.DeleteFunc(links, func(k identity.Key) bool { return k.Share.Upload || !k.OpensBucket(b.Created) })
	if len(links) > 0 {
		ways = append(ways, phrase.Count(int64(len(links)), "share link"))
	}
	return ways, err
}

// RecreateBucket serves POST /v1/backup/recreate.
func (h *Handler) RecreateBucket(r route.Request, in BackupEntry) (RestoreResult, error) {
	saved, err := in.DecodeBucket()
	if err != nil {
		return RestoreResult{}, explainUndecodable(err)
	}
	denials, err := extractDenials(saved)
	if err != nil {
		return RestoreResult{}, err
	}
	if err := h.Buckets.Recreate(r.Ctx, in.toStoreEntry()); err != nil {
		return RestoreResult{}, err
	}
	b, err := h.Buckets.ByName(r.Ctx, in.Bucket)
	if err != nil {
		return RestoreResult{}, err
	}
	if denials != nil { // after a failure the bucket is empty, and InspectRestoreTarget reports what it lacks
		b.Policy = denials // so that principals which have been deleted since are accepted
		if err := h.Buckets.SetPolicy(r.Ctx, b, denials); err != nil {
			return RestoreResult{}, fmt.Errorf("the bucket was recreated without its Deny statements: %w", err)
		}
	}

	out, err := h.restoreAliases(r, in)
	if err != nil {
		return out, fmt.Errorf("the bucket was recreated without its aliases: %w", err)
	}
	note := fmt.Sprintf("Bucket %s was recreated without grants, Allow statements, ACL, website, share links, "+
		"lifecycle rules, notifications, replication, read-through and offline reads. Give access with granary "+
		"bucket allow.", in.Bucket)
	return RestoreResult{BucketID: b.ID.String(), Notes: append(out.Notes, note)}, nil
}

// extractDenials returns a policy with the Deny statements of a bucket, or nil if it has none. They matter even without
// grants, because they also restrict what identity policies allow.
func extractDenials(b bucket.Bucket) (*policy.Policy, error) {
	if b.Policy == nil {
		return nil, nil
	}
	var document map[string]any
	decoder := json.NewDecoder(strings.NewReader(b.Policy.Document()))
	decoder.UseNumber()
	if err := decoder.Decode(&document); err != nil {
		return nil, err
	}
	statements, isList := document["Statement"].([]any)
	if !isList {
		statements = []any{document["Statement"]}
	}
	statements = slices.DeleteFunc(statements, func(s any) bool {
		elements, _ := s.(map[string]any)
		return elements["Effect"] != "Deny"
	})
	if len(statements) == 0 {
		return nil, nil
	}

	document["Statement"] = statements
	text, err := json.Marshal(document)
	if err != nil {
		return nil, err
	}
	return policy.Parse(b.Name, string(text))
}

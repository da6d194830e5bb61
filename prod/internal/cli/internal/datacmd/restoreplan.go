package datacmd

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"time"

	s3client "granary/core/s3/client"
	"granary/core/store/object/model"
)

// historyEntry is a version or delete marker in the history of a key.
//
// A place with a trash removes a version when it renames or restores it, and the copy records where it was. Such a
// former version is an entry of its old key too.
type historyEntry struct {
	id       string
	modified time.Time
	// listed is the entry in the bucket's listing. For a former version, it is the copy.
	listed *s3client.Version
	// copiedAt is the time at which the version was replaced with a copy, or zero.
	copiedAt time.Time
}

// compareEntries orders entries from the newest to the oldest. The dates of former versions have whole seconds, so it
// compares granary's version IDs where both entries have one.
func compareEntries(a, b historyEntry) int {
	sortA, errA := model.VersionSortKey("", a.id)
	sortB, errB := model.VersionSortKey("", b.id)
	if errA != nil || errB != nil || a.id == model.NullVersion || b.id == model.NullVersion {
		return cmp.Compare(b.modified.Unix(), a.modified.Unix())
	}
	return bytes.Compare(sortA, sortB)
}

// keyHistory is everything that is known about the past of one key.
type keyHistory struct {
	entries []historyEntry    // newest first
	current *s3client.Version // nil if the key has no object now
}

// formerVersions returns the removed versions of which v is a copy, oldest first.
func formerVersions(v *s3client.Version) []s3client.FormerVersion {
	if v.FormerVersions == nil {
		return nil
	}
	return v.FormerVersions.All
}

// buildHistories returns the history of each key in a scope, given the result of listVersionsAndRenames.
func buildHistories(all []s3client.Version, scope keyScope) map[string]keyHistory {
	histories := map[string]keyHistory{}
	for key, versions := range groupByKey(all) {
		if !scope.contains(key) {
			continue
		}
		var h keyHistory
		if !versions[0].IsDeleteMarker() {
			h.current = &versions[0]
		}
		for i, v := range versions {
			h.entries = append(h.entries, historyEntry{id: v.VersionId, modified: v.LastModified, listed: &versions[i]})
		}
		histories[key] = h
	}

	formerByKey := map[string][]historyEntry{}
	for i := range all {
		copiedAt := all[i].LastModified
		for _, former := range slices.Backward(formerVersions(&all[i])) {
			if scope.contains(former.Key) {
				formerByKey[former.Key] = append(formerByKey[former.Key], historyEntry{
					id:       former.VersionId,
					modified: former.LastModified,
					listed:   &all[i],
					copiedAt: copiedAt,
				})
			}
			copiedAt = former.LastModified
		}
	}
	for key, former := range formerByKey {
		h := histories[key]
		h.entries = insertFormerVersions(h.entries, former)
		histories[key] = h
	}
	return histories
}

// insertFormerVersions merges the former versions of a key into its listed entries, whose order it keeps.
func insertFormerVersions(listed, former []historyEntry) (merged []historyEntry) {
	slices.SortFunc(former, compareEntries)
	for _, f := range former {
		for len(listed) > 0 && compareEntries(listed[0], f) < 0 {
			merged, listed = append(merged, listed[0]), listed[1:]
		}

		// An interrupted rename has not removed the version, and may not even have written its marker.
		isListed := len(listed) > 0 && listed[0].id == f.id && listed[0].modified.Unix() == f.modified.Unix()
		if !isListed {
			merged = append(merged, f)
		} else if len(merged) > 0 && merged[len(merged)-1].listed.IsRenamed {
			listed[0].copiedAt = f.copiedAt
		}
	}
	return append(merged, listed...)
}

// versionAt returns the listed version that has the content which the key had at a time, or nil if there is none. It
// fails if the key's next change was a rename of which no copy has a record.
func (h keyHistory) versionAt(at time.Time) (*s3client.Version, error) {
	var successor *s3client.Version // the entry above the one that is examined
	wasRenamed := func() bool { return successor != nil && successor.IsRenamed }
	for _, e := range h.entries {
		// The marker of a rename is removed once it hides nothing, so the date of the copy ends a version too.
		hasMoved := !e.copiedAt.IsZero() && !e.copiedAt.After(at) && !wasRenamed()
		if e.modified.After(at) || hasMoved {
			successor = e.listed
			continue
		}

		if wasRenamed() && e.copiedAt.IsZero() { // the version that was renamed is missing between the two
			break
		}
		if e.listed.IsDeleteMarker() {
			return nil, nil
		}
		return e.listed, nil
	}

	if wasRenamed() {
		return nil, fmt.Errorf("it was renamed at %s UTC, and no file has a record of that: look for it under its "+
			"new name, which the audit log shows", successor.LastModified.UTC().Format(time.DateTime))
	}
	return nil, nil
}

// restorePlan sorts keys by what a restore to a point in time means for them.
type restorePlan struct {
	// copies has the version that must become current, for each key that had another one or has none now.
	copies map[string]*s3client.Version
	// newer has the keys that have an object now, and no version from that time. That does not prove that they had
	// none: it may have expired, or have been deleted or overwritten. The value is the key that the object is known
	// to have had instead, or empty.
	newer map[string]string
	// unknown has the keys whose state at that time cannot be determined, with the reason.
	unknown   map[string]string
	unchanged int
}

// planRestore compares the current state of each key with its state at a time.
func planRestore(histories map[string]keyHistory, at time.Time) restorePlan {
	p := restorePlan{copies: map[string]*s3client.Version{}, newer: map[string]string{}, unknown: map[string]string{}}
	for key, h := range histories {
		switch then, err := h.versionAt(at); {
		case err != nil:
			p.unknown[key] = err.Error()
		case then == h.current:
			p.unchanged++
		case then != nil:
			p.copies[key] = then
		default:
			p.newer[key] = otherKeyAt(h.current, at)
		}
	}
	return p
}

// otherKeyAt returns the key that the file v had at a time, or "" if it has no record of another key.
func otherKeyAt(v *s3client.Version, at time.Time) (key string) {
	for _, former := range formerVersions(v) {
		if !former.LastModified.After(at) {
			key = former.Key
		}
	}
	if key == v.Key {
		return ""
	}
	return key
}

// mayDelete reports whether a key in p.newer can be deleted without hiding the only current copy of a renamed file.
// failed has the keys that could not be restored.
func (p restorePlan) mayDelete(key string, failed map[string]string) bool {
	if len(p.unknown) > 0 {
		return false // any newer object may be the file that was renamed
	}
	oldKey := p.newer[key]
	if oldKey == "" {
		return true
	}
	return p.copies[oldKey] != nil && p.copies[oldKey].Key == key && failed[oldKey] == ""
}

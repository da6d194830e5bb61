package check

import (
	"maps"
	"slices"
)

// ReplicaDiffers means that the destination of bucket replication does not hold the bucket's current objects.
const ReplicaDiffers ViolationKind = "replication destination differs from the bucket"

// ReplicaEqualsBucket checks that a replication destination, given as the ETag of each key, has exactly the current
// objects of the bucket.
func ReplicaEqualsBucket(c *BucketContents, replica map[string]string) (all []Violation) {
	extra := maps.Clone(replica)
	for _, v := range c.Versions {
		if !v.Latest || v.Marker {
			continue
		}
		if delete(extra, v.Key); replica[v.Key] != v.ETag {
			all = append(all, c.NewViolation(ReplicaDiffers, v.Key, "lists %+v, and the destination has %q", v,
				replica[v.Key]))
		}
	}
	for _, key := range slices.Sorted(maps.Keys(extra)) {
		all = append(all, c.NewViolation(ReplicaDiffers, key, "is absent, but the destination has %q", extra[key]))
	}
	return all
}

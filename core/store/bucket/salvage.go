package bucket

// DecodeBucketID returns the ID in an encoded row of the bucket table. ok is false if the row is malformed or the
// bucket was deleted.
func (t *Tables) DecodeBucketID(row []byte) (id BucketID, ok bool) {
	b, err := t.buckets.Decode(row)
	if in := b.Incarnation.Value; err == nil && in.Live && len(in.ID) == len(id) {
		return BucketID(in.ID), true
	}
	return id, false
}

package k2v

import (
	"context"

	"granary/core/lib/codec"
	"granary/core/store/bucket"
	"granary/core/store/table"
	"granary/core/store/table/merkle"
	"granary/core/store/table/replica"
)

// valueCharge is the number of bytes that quotas charge per live value, in addition to its size and the
// item's keys.
const valueCharge = 256

// EstimateQuotaBytes approximates the bytes that a write adds to its bucket's usage for quotas, if it
// replaces no value: the keys, the value and a fixed overhead. Deletions count as zero.
func (w Write) EstimateQuotaBytes() int64 {
	if w.Value.Deleted {
		return 0
	}
	return int64(valueCharge + len(w.PK) + len(w.SK) + len(w.Value.Bytes))
}

// usageOfIndex returns the usage of a partition key from its encoded index row. The result must depend only
// on the row, so unlike ReadIndex it cannot prefer the counts of the current replicas.
func usageOfIndex(pk, row []byte) merkle.Usage {
	var index indexRow
	if codec.Unmarshal(row, &index) != nil {
		return merkle.Usage{} // the scrub reports the row
	}
	c := index.mostCurrentCount(nil)
	if c.Counts.Entries <= 0 {
		return merkle.Usage{}
	}
	keys := c.Counts.Entries*int64(len(pk)) + c.SortKeyBytes
	return merkle.Usage{
		Count:    c.Counts.Entries,
		Bytes:    c.Counts.Bytes,
		Metadata: replica.RowCharge(len(pk), len(row)) + keys + c.Counts.Values*valueCharge,
	}
}

// Usage returns the number of live items in a bucket, the total size of their values, and the metadata bytes
// that quotas charge for them. It reads the index, which may lag the items by seconds.
//
// Errors: *quorum.Error. Cost: one round trip, regardless of the number of items.
func (s *Store) Usage(ctx context.Context, b bucket.BucketID) (merkle.Usage, error) {
	all, err := s.Tables.Usage(ctx, b[:], "k2v usage of bucket "+b.String(),
		table.UsageSpan{Table: replica.K2VIndex})
	if err != nil {
		return merkle.Usage{}, err
	}
	return all[0], nil
}

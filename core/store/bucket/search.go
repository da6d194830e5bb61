package bucket

import (
	"bytes"
	"errors"

	"granary/core/store/identity"
	"granary/core/store/table/replica"
)

// SearchQuery is a filter for listing buckets. Empty fields match every bucket.
type SearchQuery struct {
	From  string         // lowest name to return
	Text  string         // substring of the name
	Key   identity.KeyID // access key that must have a grant or be named in the policy
	Limit int            // maximum number of results; at least 1
}

// Search returns the matching buckets from this node's copy, sorted by name. It decodes only rows that can
// match.
func (s *Store) Search(q SearchQuery) (found []Bucket, err error) {
	var failed error
	text, key := []byte(q.Text), []byte(q.Key)
	err = s.tables.ViewLocal(replica.GlobalPK(), func(r *replica.Reader) error {
		return s.rows.buckets.ScanRows(r, []byte(q.From), nil, func(raw replica.Row) bool {
			if !bytes.Contains(raw.Sort, text) || !bytes.Contains(raw.Value, key) {
				return true
			}
			var row bucketRow
			row, failed = s.rows.buckets.Decode(raw.Value)
			b, live := row.toBucket(string(raw.Sort), s.policies)
			if _, granted := b.Grant(q.Key); live && (q.Key == "" || granted || b.Policy.NamesAccessKey(string(key))) {
				found = append(found, b)
			}
			return failed == nil && len(found) < q.Limit
		})
	})
	return found, errors.Join(err, failed)
}

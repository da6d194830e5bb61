package bucket

import (
	"bytes"
	"errors"

	"granary/core/store/table/replica"
)

// Search chooses buckets. An empty text chooses all.
type Search struct {
	From  string // the least name
	Text  string // a part of the name
	Key   KeyID  // has a grant, or the policy names it
	Limit int    // the most buckets; at least 1
}

// Search lists some of the buckets that this node knows, ordered by name. It decodes only rows that may fit.
func (s *Store) Search(q Search) (found []Bucket, err error) {
	var failed error
	text, key := []byte(q.Text), []byte(q.Key)
	err = s.tables.Local(replica.GlobalPK(), func(r *replica.Reader) error {
		return s.rows.buckets.ScanRows(r, []byte(q.From), nil, func(raw replica.Row) bool {
			if !bytes.Contains(raw.Sort, text) || !bytes.Contains(raw.Value, key) {
				return true
			}
			var row bucketRow
			row, failed = s.rows.buckets.Decode(raw.Value)
			b, live := row.bucket(string(raw.Sort), s.policies)
			if _, granted := b.Grant(q.Key); live && (q.Key == "" || granted || b.Policy.Names(string(key))) {
				found = append(found, b)
			}
			return failed == nil && len(found) < q.Limit
		})
	})
	return found, errors.Join(err, failed)
}

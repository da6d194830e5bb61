package object

import (
	"context"
	"errors"

	"granary/core/store/bucket"
	"granary/core/store/object/model"
	"granary/core/store/table/replica"
)

var errContentNotFetched = errors.New("the content was not fetched, because the caller did not want it")

// getIfUnwanted returns the object without its content if opts.IsUnwanted holds for it, and otherwise nil. It asks a
// quorum only if that holds for this node's copy, so the read of a changed object rarely takes an extra round trip.
func (s *Store) getIfUnwanted(ctx context.Context, b bucket.BucketID, k Key, opts GetOptions) (*Object, error) {
	var local model.ObjectRow
	err := s.tables.Store.ViewLocal(model.PartitionKeyOf(b), func(r *replica.Reader) (err error) {
		local, _, err = s.rows.Objects.Get(r, []byte(k))
		return err
	})
	if err != nil { // the ordinary read can do without this node's copy
		return nil, nil
	}
	if !local.Winner.Exists() || !opts.IsUnwanted(local.Winner.ObjectInfo(k)) {
		return nil, nil
	}

	v, f, err := s.readExistingVersion(ctx, b, k, "", model.FetchObjectArgs{})
	if err != nil {
		return nil, err
	}
	f.Close()
	if err := v.DecryptChecksums(b, k, opts.SSEC); err != nil {
		return nil, err
	}
	if !opts.IsUnwanted(v.ObjectInfo(k)) {
		return nil, nil
	}
	return &Object{s: s, cancel: func() {}, key: k, version: v, lacksContent: true}, nil
}

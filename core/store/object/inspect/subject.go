package inspect

import (
	"errors"

	"granary/core/store/bucket"
	"granary/core/store/object/model"
	"granary/core/store/table/replica"
)

// RowSubject identifies the object, version or multipart upload that a row belongs to.
type RowSubject struct {
	Bucket  bucket.BucketID
	Key     model.Key
	Version string // empty for the current object of a key, and for an upload
	Upload  bool
}

// SubjectOfRow identifies the subject of a local object, version, upload or content row, without reading that row. ok
// is false for content whose subject is deleted or unreadable, and for the rows of other tables.
func (in *Inspector) SubjectOfRow(id replica.TableID, at replica.Address) (subject RowSubject, ok bool, err error) {
	switch id {
	case replica.Object:
		return RowSubject{Bucket: model.BucketOf(at.PK), Key: model.Key(at.Sort)}, true, nil
	case replica.Version:
		return RowSubject{
			Bucket:  model.BucketOf(at.PK),
			Key:     model.ObjectKeyOf(at.Sort),
			Version: model.VersionIDOf(at.Sort),
		}, true, nil
	case replica.Upload:
		return RowSubject{Bucket: model.BucketOf(at.PK), Key: model.ObjectKeyOf(at.Sort), Upload: true}, true, nil
	case replica.Content:
		var owners [][]byte
		err = in.store.ViewLocal(at.PK, func(r *replica.Reader) (err error) {
			owners, err = in.rows.FindContentParents(r, at)
			return err
		})
		if len(owners) == 0 && (err == nil || errors.Is(err, replica.ErrUnreadable)) {
			return subject, false, nil
		}
		if err != nil {
			return subject, false, err
		}
		owner, at, err := in.store.Registry().ParseKey(owners[0])
		if err != nil {
			return subject, false, err
		}
		id, _, _ = owner.Describe()
		return in.SubjectOfRow(id, at)
	}
	return subject, false, nil
}

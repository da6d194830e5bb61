package bucket

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"granary/core/s3/lifecycle"
)

// ErrInvalidStorageClass means that a name is not that of an S3 storage class.
var ErrInvalidStorageClass = errors.New("invalid storage class")

// CheckStorageClass returns an error that wraps ErrInvalidStorageClass unless class is an S3 storage class.
func CheckStorageClass(class string) error {
	if all := lifecycle.StorageClasses(); !slices.Contains(all, class) {
		return fmt.Errorf("%w %.40q: want one of %s", ErrInvalidStorageClass, class, strings.Join(all, ", "))
	}
	return nil
}

// SetStorageClass sets the storage class of new objects whose request names no class, or STANDARD. Existing objects
// keep their class.
//
// Errors: ErrInvalidStorageClass; ErrNoSuchBucket, including when the bucket was recreated; *quorum.Error.
func (s *Store) SetStorageClass(ctx context.Context, b Bucket, class string) error {
	if err := CheckStorageClass(class); err != nil {
		return err
	}
	if class == lifecycle.ClassStandard {
		class = ""
	}
	return storageClassSetting.set(ctx, s, b, class)
}

package repository

import (
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/kopia/kopia/repo/content"

	s3client "granary/core/s3/client"
	"granary/prod/internal/system/durable"
)

const (
	// reserveBlob occupies the space that Prune needs once the destination is full.
	reserveBlob     = "granary.reserve"
	reserveBytesMin = 1 << 20
	repackBytesMax  = 32 << 20 // more than a pack
)

// IsFull reports whether an error means that the destination has no space left, or has reached its quota.
func IsFull(err error) bool {
	if e, ok := errors.AsType[*s3client.Error](err); ok && isFault(err) {
		return s3client.Classify(e) == s3client.Full ||
			strings.Contains(strings.ToLower(e.Code+e.Message), "quota")
	}
	return durable.IsOutOfSpace(err)
}

// ensureReserve sets aside the space to delete every chunk, and up to repackBytes more. It must precede any step that
// may fill the destination.
func (r *Repository) ensureReserve(ctx context.Context, repackBytes int64) error {
	const tombstoneBytes = 100 // in the index and its copy
	var chunks, packed int64
	err := r.contents.IterateContents(ctx, content.IterateOptions{}, func(info content.Info) error {
		chunks++
		packed += int64(info.PackedLength)
		return nil
	})
	if err != nil {
		return err
	}
	needed := reserveBytesMin + chunks*tombstoneBytes + min(packed, repackBytes)
	if size, err := r.storage.blobSize(ctx, reserveBlob); ignoreNotFound(err) != nil || size >= needed {
		return err
	}
	size := needed + needed/4 // so that it is rarely rewritten
	return r.storage.writeStream(ctx, reserveBlob, int(size), func() io.Reader {
		return io.LimitReader(rand.NewChaCha8([32]byte{}), size) // a file system may compress zeros
	})
}

// releaseReserve frees the reserve, and discards the changes that could not be written without it.
func (r *Repository) releaseReserve(ctx context.Context) error {
	if err := r.storage.removeBlob(ctx, reserveBlob); err != nil {
		return err
	}
	r.records = nil
	r.repairErr = nil
	r.storage.index.listed = time.Time{}
	if err := r.storage.refreshIndexListing(ctx); err != nil {
		return err
	}
	if err := r.loadIndex(ctx); err != nil {
		return err
	}
	return r.initObjects(ctx)
}

// retryIfFull calls change, and if the destination is full, calls it again without the reserve.
func (r *Repository) retryIfFull(ctx context.Context, change func(isFull bool) error) error {
	if err := change(false); !IsFull(err) {
		return err
	}
	if err := r.releaseReserve(ctx); err != nil {
		return err
	}
	return change(true)
}

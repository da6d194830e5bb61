package object

import (
	"context"
	"errors"
	"fmt"

	"granary/core/store/block"
	"granary/core/store/bucket"
	"granary/core/store/object/model"
	"granary/core/store/table"
)

// PutAtFreeKey is like Put, but stores the object under the first of the keys at which none exists, and reports
// that key in Info.Key. It replaces no object, and reads and sends the body only once.
//
// It cannot be combined with a condition, or with SSE-C, which binds the content to its key.
//
// Errors: those of Put. ErrPrecondition or ErrConflict means that all keys are taken.
func (s *Store) PutAtFreeKey(ctx context.Context, b *bucket.Bucket, keys []Key, headers []Header, size int64,
	body Body, opts WriteOptions) (Info, error) {
	if len(keys) == 0 || body.SSEC() != nil || opts.Condition.IsSet() {
		return Info{}, fmt.Errorf("write to a free key: %w: it needs keys, and accepts neither SSE-C nor a condition",
			ErrBadKey)
	}
	for _, k := range keys[1:] {
		if err := CheckKey(k); err != nil {
			return Info{}, err
		}
	}

	opts.Condition = Condition{Absent: true}
	w := newObjectWrite(b, keys[0], opts)
	w.nextKeys = keys[1:]
	return s.putBody(ctx, w, headers, size, body)
}

// advanceKeyAfter redirects w to its next key, if there is one and err means that w lost its key to another
// object. After any other error w may still take effect, and the content would be stored twice.
func (w *objectWrite) advanceKeyAfter(err error) bool {
	isKeyTaken := errors.Is(err, ErrPrecondition) || errors.Is(err, ErrConflict)
	if len(w.nextKeys) == 0 || !isKeyTaken {
		return false
	}
	w.key, w.nextKeys = w.nextKeys[0], w.nextKeys[1:]
	return true
}

// commitUnlessReserved is like commitVersion, but fails with ErrPrecondition if the key is reserved. The blocks are
// then durable, as commitFallback requires.
func (s *Store) commitUnlessReserved(ctx context.Context, w objectWrite, v model.Version, with commitContent,
	ahead *table.SpeculativeCommit) (Info, error) {
	if len(w.nextKeys) == 0 || w.IsReserved == nil || !w.IsReserved(w.key) {
		return s.commitVersion(ctx, w, v, with, ahead)
	}
	if ahead != nil {
		if _, err := ahead.Ready.Get(ctx); err != nil {
			return Info{}, err
		}
	}
	return Info{}, ErrPrecondition
}

// commitFallback commits the durable blocks of version v, whose commit to another key has failed.
//
// A reference names the key under which the orphan scan looks for its owner, so the references of the first
// attempt would not keep the blocks alive. Like a copy, the new version adds its own. Those of the first attempt
// are collected like those of any failed conditional write.
func (s *Store) commitFallback(ctx context.Context, w objectWrite, v model.Version, blocks []block.Hash) (Info, error) {
	v.ID = model.NewID(s.env)
	ref := block.Ref{Owner: block.Owner(v.ID), Key: string(w.key), Coded: v.Coded}
	g, err := s.newUploadWriter(ctx, w.bucket, ref, nil, -1, false)
	if err != nil {
		return Info{}, err
	}
	defer g.cancelUnlessCommitted()
	v.Began, v.StampHistory = g.began, &model.AttemptStamps{}

	for _, h := range blocks {
		if err := g.addReference(ctx, h, g.ref); err != nil {
			return Info{}, err
		}
	}

	return g.commitObject(ctx, -1, w, v)
}

package object

import (
	"context"
	"errors"

	"granary/core/store/block"
	"granary/core/store/table"
	"granary/core/store/table/replica"
)

// fallbackAfter returns the write to WriteOptions.FallbackKey, if there is one and err means that w lost its key
// to another object. After any other error w may still take effect, and the content would be stored twice.
func (w objectWrite) fallbackAfter(err error) (_ objectWrite, ok bool) {
	w.key, w.FallbackKey = w.FallbackKey, ""
	return w, w.key != "" && (errors.Is(err, ErrPrecondition) || errors.Is(err, ErrConflict))
}

// commitFallback commits the durable blocks of version v, whose commit to another key has failed.
//
// A reference names the key under which the orphan scan looks for its owner, so the references of the first
// attempt would not keep the blocks alive. Like a copy, the new version adds its own. Those of the first attempt
// are collected like those of any failed conditional write.
func (s *Store) commitFallback(ctx context.Context, w objectWrite, v version, blocks []block.Hash) (Info, error) {
	v.ID = s.newID()
	ref := block.Ref{Owner: block.Owner(v.ID), Key: string(w.key), Coded: v.Coded}
	g, err := s.newUploadWriter(ctx, w.bucket, ref, nil, -1, false)
	if err != nil {
		return Info{}, err
	}
	defer g.cancelUnlessCommitted()
	v.Began, v.stampHistory = g.began, &attemptStamps{}

	for _, h := range blocks {
		if err := g.addReference(ctx, h, g.ref); err != nil {
			return Info{}, err
		}
		if err := g.appendHash(h); err != nil {
			return Info{}, err
		}
	}

	var info Info
	err = g.commitUpload(ctx, -1, func(with []replica.Row, ahead *table.SpeculativeCommit) (err error) {
		info, err = s.commitVersion(ctx, w, v, with, ahead)
		return err
	})
	return info, err
}

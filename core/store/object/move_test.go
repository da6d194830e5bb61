package object

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"granary/core/store/block"
	"granary/core/store/bucket"
	"granary/sim/testtier"
)

// The move of a multipart object recognizes the copy of an earlier attempt, and the content outlives the garbage
// collection of the source. In the long tests, the object is larger than PutMax.
func TestMoveMultipartObject(t *testing.T) {
	parts := testtier.Repetitions(2, copyInFlightMax+2)
	c := newClusterOf(t, 6, block.SizeMax, flat(), quick())
	o := &hugeObject{c.upload("huge"), content(1, block.SizeMax), content(2, block.SizeMax), make([]PartRef, parts)}
	c.nodes[0].must(o.putParts)
	c.nodes[0].must(func(ctx context.Context, s *Store) error {
		source, err := o.complete(ctx, s, o.refs...)
		if err != nil {
			return err
		}
		b := &bucket.Bucket{ID: testBucket}
		move := MoveRequest{
			FromBucket: b,
			From:       o.k,
			To:         "moved",
			Prepare: func(Info) ([]Header, error) {
				_, err := s.SetTags(ctx, b, o.k, "", "k=v")
				return nil, err
			},
		}
		if _, err := s.Copier().Move(ctx, b, move); !errors.Is(err, ErrSourceChanged) {
			return fmt.Errorf("move of a source that changes: %v", err)
		}
		move.Prepare = func(Info) ([]Header, error) { return nil, nil }
		moved, err := s.Copier().Move(ctx, b, move)
		if err != nil || moved.Size != source.Size || moved.ETag != source.ETag {
			return fmt.Errorf("second move: %+v, %v", moved, err)
		}
		return deleteObject(ctx, s, "blocks")
	})
	for _, n := range c.nodes {
		n.start()
	}
	c.settle()
	c.Run(time.Minute)
	o.k = "moved"
	c.nodes[1].expectSegmentCount(parts)
	c.nodes[1].must(o.readInto(parts))
}

// A rename and a restoration record the version that they remove. A copy does not inherit the record.
func TestFormerVersions(t *testing.T) {
	c := newTestCluster(t, 1, block.SizeMax)
	c.setVersioning(bucket.Versioned)
	b, n := &bucket.Bucket{ID: testBucket, Versioning: bucket.Versioned, Trash: true}, c.nodes[0]
	original := n.writes("a", "content")
	var renamed Info
	n.must(func(ctx context.Context, s *Store) (err error) {
		keepHeaders := func(source Info) ([]Header, error) { return source.Headers, nil }
		renamed, err = s.Copier().Move(ctx, b, MoveRequest{FromBucket: b, From: "a", To: "b", Prepare: keepHeaders})
		return err
	})
	n.writes("b", "junk")

	var got []string
	n.must(func(ctx context.Context, s *Store) error {
		if err := s.Copier().MoveToFront(ctx, b, "b", renamed.VersionName, true); err != nil {
			return err
		}
		source := CopySource{Bucket: b.ID, Key: "b", Check: func(Info) error { return nil }}
		if _, err := s.Copier().Copy(ctx, b, "c", source, nil, WriteOptions{}); err != nil {
			return err
		}
		page, err := s.Lister().ListVersions(ctx, b.ID, VersionsQuery{Max: PageMax})
		for _, v := range page.Versions {
			for _, former := range v.Former {
				got = append(got, fmt.Sprint(v.Key, " was ", former.Key, " ", former.Name))
			}
		}
		return err
	})
	if want := []string{"b was a " + original, "b was b " + renamed.VersionName}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

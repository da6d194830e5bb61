package object

import (
	"context"
	"errors"
	"fmt"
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
		move := MoveRequest{FromBucket: b, From: o.k, To: "moved", Prepare: func(Info) ([]Header, error) {
			_, err := s.SetTags(ctx, b, o.k, "", "k=v")
			return nil, err
		}}
		if _, err := s.Move(ctx, b, move); !errors.Is(err, ErrSourceChanged) {
			return fmt.Errorf("move of a source that changes: %v", err)
		}
		move.Prepare = func(Info) ([]Header, error) { return nil, nil }
		moved, err := s.Move(ctx, b, move)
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
	c.nodes[1].wantsLists(parts)
	c.nodes[1].must(o.readInto(parts))
}

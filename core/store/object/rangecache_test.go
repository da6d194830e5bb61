package object

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"testing"
	"time"

	"granary/core/s3/ssec"
	"granary/core/store/bucket"
	"granary/sim/sched"
)

// rangeBlockSize exceeds InlineMax, so that even an object of one block is stored as a block.
const rangeBlockSize = 64 * kib

// rangeTest is a cluster whose object "k" holds data. Its first node reads ranges of it.
type rangeTest struct {
	*testCluster
	data []byte
	key  *ssec.Key
}

func newRangeTest(t *testing.T, blocks int, compress bool, key *ssec.Key, mutants ...string) *rangeTest {
	c := &rangeTest{testCluster: newClusterOf(t, 1, rangeBlockSize, flat(), quick(), mutants...), key: key}
	c.data = make([]byte, blocks*rangeBlockSize)
	rand.NewChaCha8([32]byte{}).Read(c.data)
	if compress {
		c.data = fmt.Appendf(nil, "%x", c.data[:len(c.data)/2])
		c.compress = true
		c.nodes[0].crash()
		c.nodes[0].boot()
		c.Run(10 * time.Second)
	}
	c.nodes[0].must(func(ctx context.Context, s *Store) error {
		_, err := s.Put(ctx, plainBucket, "k", nil, int64(len(c.data)), secret(c.data, key), WriteOptions{})
		return err
	})
	c.Run(time.Second)
	return c
}

// readWithKey reads n bytes from offset, and compares them.
func (c *rangeTest) readWithKey(key *ssec.Key, offset, n int64) error {
	return c.nodes[0].do(func(ctx context.Context, s *Store) error {
		o, err := s.Get(ctx, testBucket, "k", GetOptions{Offset: offset, Length: n, SSEC: key})
		if err != nil {
			return err
		}
		defer o.Close()
		got, err := readRange(ctx, o, offset, n)
		if err == nil && !bytes.Equal(got, c.data[offset:offset+n]) {
			err = fmt.Errorf("%d bytes from offset %d differ", n, offset)
		}
		return err
	})
}

func (c *rangeTest) mustRead(offset, n int64) {
	c.T.Helper()
	if err := c.readWithKey(c.key, offset, n); err != nil {
		c.T.Fatal(err)
	}
}

// breakDisks makes every block unreadable on every node, so that only the cache can serve a read.
func (c *rangeTest) breakDisks() {
	for _, n := range c.nodes {
		for _, h := range n.disk.Files() {
			n.disk.BreakSector(h)
		}
	}
}

// After its first range, a block is served without the disks. Whole blocks always come from a replica, and so does
// every range after a minute.
func TestConsecutiveRangesReadBlockOnce(t *testing.T) {
	for name, c := range map[string]*rangeTest{
		"plain":      newRangeTest(t, 2, false, nil),
		"compressed": newRangeTest(t, 2, true, nil),
		"SSE-C":      newRangeTest(t, 2, false, aliceKey),
	} {
		blockLen := c.nodes[0].store.blockCapacity(c.key)
		isCompressed := len(c.nodes[0].disk.Peek(c.nodes[0].disk.Files()[0])) < rangeBlockSize*3/4
		if c.compress && !isCompressed {
			t.Errorf("%s: the blocks are not compressed", name)
		}
		c.mustRead(0, 1000)
		c.mustRead(blockLen, blockLen)
		c.breakDisks()
		for offset := int64(1000); offset < blockLen; offset += 1000 {
			c.mustRead(offset, min(1000, blockLen-offset))
		}

		if c.readWithKey(c.key, 0, blockLen) == nil {
			t.Errorf("%s: a whole block came from the cache", name)
		}
		if c.readWithKey(c.key, blockLen, 1) == nil {
			t.Errorf("%s: a whole block entered the cache", name)
		}
		c.Run(time.Minute)
		if c.readWithKey(c.key, 0, 1) == nil {
			t.Errorf("%s: the cache did not expire", name)
		}
		c.checkBuffersReleased()
	}
}

// A cached block is served only to a request that has the object's key, and only while the object exists.
func TestCachedRangesAreStillChecked(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("object: a cached block is decrypted in place") {
		c := newRangeTest(t, 1, false, aliceKey, mutant)
		c.mustRead(0, 10)
		if err := c.readWithKey(aliceKey, 10, 10); (err == nil) != (mutant == "") {
			t.Errorf("mutant %q: the second range: %v", mutant, err)
		}
		for key, want := range map[*ssec.Key]error{nil: ErrEncrypted, bobKey: ErrWrongKey} {
			if err := c.readWithKey(key, 20, 10); !errors.Is(err, want) {
				t.Errorf("%v, want %v", err, want)
			}
		}
		c.nodes[1].must(func(ctx context.Context, s *Store) error { return deleteObject(ctx, s, "k") })
		if err := c.readWithKey(aliceKey, 20, 10); !errors.Is(err, ErrNoSuchKey) {
			t.Errorf("after the deletion: %v, want %v", err, ErrNoSuchKey)
		}
	}
}

// The cache keeps the 16 blocks that were used last. A slow client keeps its content after the block has been evicted.
func TestRangeCacheIsBounded(t *testing.T) {
	const cached, blocks = 16, 40
	c := newRangeTest(t, blocks, false, nil)
	slowBlock := c.data[rangeBlockSize : 2*rangeBlockSize]
	c.mustRead(rangeBlockSize, 1)
	var slow io.ReadCloser
	c.nodes[0].must(func(_ context.Context, s *Store) error {
		ctx := s.env.Background()
		o, err := s.Get(ctx, testBucket, "k", GetOptions{Offset: rangeBlockSize + 1, Length: rangeBlockSize - 1})
		if err != nil {
			return err
		}
		defer o.Close()
		slow, err = o.Open(ctx, rangeBlockSize+1, rangeBlockSize-1)
		return err
	})

	for i := int64(2); i < blocks; i++ {
		c.mustRead(0, 1) // stays in use
		c.mustRead(i*rangeBlockSize, 1)
	}
	c.nodes[0].must(func(context.Context, *Store) error {
		got, err := io.ReadAll(slow)
		if !bytes.Equal(got, slowBlock[1:]) {
			t.Error("the slow client got other content")
		}
		return errors.Join(err, slow.Close())
	})

	c.breakDisks()
	for i := range int64(blocks) {
		want := i == 0 || i > blocks-cached
		if err := c.readWithKey(nil, i*rangeBlockSize, 1); (err == nil) != want {
			t.Errorf("block %d: %v, want it to be cached: %v", i, err, want)
		}
	}
	c.checkBuffersReleased()
}

// A hit is faster than a read, so it would tell the owner of one bucket what has just been read from another.
func TestBucketsShareNoCachedBlock(t *testing.T) {
	c := newRangeTest(t, 1, false, nil)
	other := &bucket.Bucket{ID: bucket.BucketID{8}}
	c.nodes[0].must(func(ctx context.Context, s *Store) error {
		_, err := putWith(ctx, s, other, "k", c.data, WriteOptions{})
		return err
	})
	c.Run(time.Second)
	c.mustRead(0, 10)
	c.breakDisks()
	c.mustRead(10, 10)

	c.nodes[0].must(func(ctx context.Context, s *Store) error {
		o, err := s.Get(ctx, other.ID, "k", GetOptions{Length: 10})
		if err != nil {
			return err
		}
		defer o.Close()
		if _, err := readRange(ctx, o, 0, 10); err == nil {
			t.Error("the range came from the cached block of another bucket")
		}
		return nil
	})
}

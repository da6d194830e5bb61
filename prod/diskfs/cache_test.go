package diskfs

import (
	"bytes"
	"context"
	"crypto/rand"
	"os"
	"testing"
	"time"

	"granary/core/block"
	"granary/core/rt"
	"granary/prod/sched"
)

// stoppedClock is a runtime whose time the test sets.
type stoppedClock struct {
	rt.Env
	now time.Duration
}

func (c *stoppedClock) Now() time.Duration { return c.now }

// afterBulk returns a policy that admits no large file until its clock moves.
func afterBulk(t *testing.T) (*cachePolicy, *stoppedClock) {
	clock := &stoppedClock{Env: sched.New(rt.NodeID{1}, sched.Options{})}
	c, admitted := newCachePolicy(clock), 0
	for i := range 100 {
		if c.admitWrite(block.HashOf([]byte{byte(i)}), largeMin) {
			admitted++
		}
	}
	if want := cacheRate * int(cacheBurst/time.Second); admitted != want {
		t.Fatalf("%d of 100 large files entered the cache at once, want %d", admitted, want)
	}
	return c, clock
}

func TestCachePolicy(t *testing.T) {
	c, clock := afterBulk(t)
	first, other := block.HashOf([]byte{0}), block.HashOf(nil)
	if !c.admitWrite(other, largeMin-1) || !c.admitRead(other, largeMin-1) {
		t.Error("a small file bypasses the cache")
	}
	if !c.admitRead(first, largeMin) {
		t.Error("a file that was written through the cache is read from the disk")
	}
	clock.now += time.Second
	for read := 1; read < 10; read++ {
		if got := c.admitRead(other, largeMin); got != (read > 1) {
			t.Errorf("read %d goes through the cache: %v", read, got)
		}
	}
}

// Direct I/O writes and reads the same bytes, whatever their length and their place in memory.
func TestDirect(t *testing.T) {
	_, d, stop := newMachine(t).open()
	defer stop()
	d.cache, _ = afterBulk(t)
	for _, size := range []int{largeMin, largeMin + 1, largeMin + directUnit - 1, 2*largeMin + 5000} {
		for _, offset := range []int{0, 1} {
			data := make([]byte, offset+size)[offset:]
			rand.Read(data)
			h := block.HashOf(data)
			if err := d.Write(context.Background(), h, data); err != nil {
				t.Fatal(err)
			}
			got, err := d.Read(context.Background(), h, make([]byte, offset))
			if err != nil || !bytes.Equal(got[offset:], data) {
				t.Errorf("%d bytes at %d: read %d others: %v", size, offset, len(got)-offset, err)
			}
			if file, err := os.ReadFile(d.path(h)); err != nil || !bytes.Equal(file, data) {
				t.Errorf("%d bytes at %d: the file has %d others: %v", size, offset, len(file), err)
			}
		}
	}
}

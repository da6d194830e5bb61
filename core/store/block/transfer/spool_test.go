package transfer

import (
	"bytes"
	"context"
	"errors"
	"io"
	"strconv"
	"testing"
	"testing/iotest"
	"time"

	"pgregory.net/rapid"

	"granary/core/lib/aead"
	"granary/core/lib/limit"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/block/local"
	"granary/sim/sched"
)

// newCrowdedBuffers returns buffers of which other clients hold all the memory that slow clients may have.
func newCrowdedBuffers(env *sched.Env, spool SpoolFileFactory) *ClientBuffers {
	s := &ClientBuffers{
		env:        env,
		spool:      spool,
		filling:    limit.NewSemaphore(env, 1),
		delivering: limit.NewSemaphore(env, 1),
		writing:    local.NewMemory(env).NewPool("writing", 2),
	}
	s.filling.TryAcquire(limit.Client{})
	s.delivering.TryAcquire(limit.Client{})
	return s
}

// TestSpoolRoundTrip: content of any length is returned unchanged from a spool file, for uploads and
// downloads and any read pattern. The file contains no plaintext.
func TestSpoolRoundTrip(t *testing.T) {
	inSim(t, func(ctx context.Context, env *sched.Env) {
		var file *memFile
		s := newCrowdedBuffers(env, func() (SpoolFile, error) { file = &memFile{}; return file, nil })
		rapid.Check(t, func(t *rapid.T) {
			s.cipher = rapid.SampledFrom([]aead.Cipher{aead.AESGCM, aead.ChaCha20Poly1305}).Draw(t, "cipher")
			size := rapid.SampledFrom([]int{0, 1, spoolChunk - 1, spoolChunk, spoolChunk + 1,
				local.SizeMax}).Draw(t, "bytes")
			data := bytes.Repeat([]byte("content "), local.SizeMax/8)[:size]
			b, eof, err := s.BufferUpload(ctx, iotest.DataErrReader(bytes.NewReader(data)), local.SizeMax)
			if err != nil || (!eof && size < local.SizeMax) || !bytes.Equal(b.Data, data) {
				t.Fatalf("%d bytes became %d, at the end %v, %v", size, len(b.Data), eof, err)
			}
			r, _ := s.NewDownloadReader(b, b.Data)
			defer r.Close()
			read := io.ReadAll
			if rapid.Bool().Draw(t, "written") {
				read = func(r io.Reader) ([]byte, error) {
					var to bytes.Buffer
					_, err := r.(io.WriterTo).WriteTo(&to)
					return to.Bytes(), err
				}
			}
			if got, err := read(r); err != nil || !bytes.Equal(got, data) {
				t.Fatalf("%d of %d bytes delivered: %v", len(got), size, err)
			}
			if len(file.data) < size || bytes.Contains(file.data, []byte("content")) {
				t.Fatalf("the file has %.40q", file.data)
			}
		})
	})
}

// One client's stalled downloads do not force those of the next client into spool files.
func TestStalledDownloadsLeaveBuffersToOthers(t *testing.T) {
	inSim(t, func(ctx context.Context, env *sched.Env) {
		s := newClientBuffers(env, local.NewMemory(env), func() (SpoolFile, error) { return &memFile{}, nil },
			aead.AESGCM, func() bool { return false })
		for i, want := range []int{deliveringMax, deliveringReserve, 0} {
			inMemory := 0
			for range readingMax {
				b, err := s.reading.Acquire(limit.WithClient(ctx, limit.Client{Address: strconv.Itoa(i)}))
				if err != nil {
					t.Error(err)
					return
				}
				r, isSpooled := s.NewDownloadReader(b, b.Data)
				defer r.Close()
				if !isSpooled {
					inMemory++
				}
			}
			if inMemory != want {
				t.Errorf("client %d has %d downloads in memory, want %d", i, inMemory, want)
			}
		}
	})
}

// memFile is a spool file in memory, which may change what it gives back.
type memFile struct {
	data   []byte
	rotten bool
}

func (f *memFile) WriteAt(p []byte, off int64) (int, error) {
	f.data = append(f.data[:off], p...)
	return len(p), nil
}

func (f *memFile) ReadAt(p []byte, off int64) (int, error) {
	n := copy(p, f.data[off:])
	if f.rotten {
		p[n/2] ^= 1
	}
	return n, nil
}

func (f *memFile) Close() error { return nil }

// TestSlowUploadIsSpooled: a client sending 1 KiB/s yields its buffer to a fast client within seconds, and
// its block still arrives intact.
func TestSlowUploadIsSpooled(t *testing.T) {
	inSim(t, func(ctx context.Context, env *sched.Env) {
		s := newCrowdedBuffers(env, func() (SpoolFile, error) { return &memFile{}, nil })
		s.filling.Release(limit.Client{}, 1)
		data := bytes.Repeat([]byte("0123456789"), 3*spoolChunk/10)
		g := rt.NewGroup(env, ctx)
		g.Go("slow", func(ctx context.Context) error {
			b, eof, err := s.BufferUpload(ctx, &trickle{ctx, env, data}, local.SizeMax)
			if err == nil && (!eof || !bytes.Equal(b.Data, data)) {
				t.Errorf("%d of %d bytes arrived, at the end %v", len(b.Data), len(data), eof)
			}
			if err == nil {
				b.Release()
			}
			return err
		})
		if err := env.Sleep(ctx, 3*time.Second); err != nil {
			t.Fatal(err)
		}
		if s.filling.Full() || s.writing.InUse() > 0 {
			t.Error("the slow client holds memory after 3 s")
		}
		if err := g.Wait(); err != nil || s.writing.InUse() > 0 {
			t.Errorf("%v, %d buffers in use", err, s.writing.InUse())
		}
	})
}

// trickle is a body that comes with a KiB a second.
type trickle struct {
	ctx  context.Context
	env  *sched.Env
	rest []byte
}

// Read implements io.Reader.
func (t *trickle) Read(p []byte) (int, error) {
	if len(t.rest) == 0 {
		return 0, io.EOF
	}
	n := copy(p[:min(len(p), 1<<10)], t.rest)
	t.rest = t.rest[n:]
	return n, t.env.Sleep(t.ctx, time.Second)
}

// TestCorruptSpoolIsDetected: spooled content that a disk has corrupted is neither stored nor delivered.
func TestCorruptSpoolIsDetected(t *testing.T) {
	inSim(t, func(ctx context.Context, env *sched.Env) {
		s := newCrowdedBuffers(env, func() (SpoolFile, error) { return &memFile{rotten: true}, nil })
		data := make([]byte, 2*spoolChunk)
		if _, _, err := s.BufferUpload(ctx, bytes.NewReader(data), local.SizeMax); !errors.Is(err, local.ErrDisk) {
			t.Errorf("upload: %v", err)
		}
		b, err := s.writing.Acquire(ctx)
		if err != nil {
			t.Fatal(err)
		}
		r, _ := s.NewDownloadReader(b, data)
		defer r.Close()
		if got, err := io.ReadAll(r); !errors.Is(err, local.ErrDisk) || len(got) > 0 {
			t.Errorf("download: %d bytes, %v", len(got), err)
		}
		if n := s.writing.InUse(); n > 0 {
			t.Errorf("%d buffers are still held", n)
		}
	})
}

// TestNoSpool: if no spool file can be created, an upload waits for a buffer, and fails as overloaded after a
// timeout.
func TestNoSpool(t *testing.T) {
	inSim(t, func(ctx context.Context, env *sched.Env) {
		s := newCrowdedBuffers(env, func() (SpoolFile, error) { return nil, local.ErrDiskFull })
		if _, _, err := s.BufferUpload(ctx, bytes.NewReader(nil), local.SizeMax); !errors.Is(err, rpc.ErrOverloaded) {
			t.Errorf("while others fill their buffers: %v", err)
		}
		env.Go("others end", func() {
			if err := env.Sleep(ctx, time.Second); err != nil {
				t.Error(err)
			}
			s.filling.Release(limit.Client{}, 1)
		})
		b, _, err := s.BufferUpload(ctx, bytes.NewReader([]byte("x")), local.SizeMax)
		if err != nil || string(b.Data) != "x" || s.filling.UnitsInUse() > 0 {
			t.Errorf("after them: %v, %d at it", err, s.filling.UnitsInUse())
		}
	})
}

// TestReadAheadIsBounded: downloads that start together reserve at most half of the read pool, even before
// any of them holds a buffer. A single download gets a quarter.
func TestReadAheadIsBounded(t *testing.T) {
	inSim(t, func(ctx context.Context, env *sched.Env) {
		s := newClientBuffers(env, local.NewMemory(env), nil, aead.AESGCM, func() bool { return false })
		reserve := func(downloads int) (n int) {
			for range downloads {
				for own := 0; s.TryReserveReadAhead(own); own++ {
					n++
				}
			}
			return n
		}
		for downloads, want := range map[int]int{1: readingMax / 4, 1000: readingMax / 2} {
			n := reserve(downloads)
			if n != want {
				t.Errorf("%d downloads reserve %d blocks, want %d", downloads, n, want)
			}
			for range n {
				s.ReleaseReadAhead()
			}
		}
	})
}

package request

import (
	"bytes"
	"crypto/md5"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"io"
	"math/rand/v2"
	"net/http"
	"testing"
	"time"

	"granary/core/rt"
	"granary/core/s3/auth"
	"granary/sim/sched"
)

// pacedClient sends a body in pieces of random sizes, and calls beforePiece with the offset of each.
type pacedClient struct {
	data        []byte
	sent        int
	random      *rand.Rand
	beforePiece func(offset int) error
}

func (c *pacedClient) Read(p []byte) (int, error) {
	if c.sent == len(c.data) {
		return 0, io.EOF
	}
	if err := c.beforePiece(c.sent); err != nil {
		return 0, err
	}
	n := copy(p[:1+c.random.IntN(len(p))], c.data[c.sent:])
	c.sent += n
	return n, nil
}

// TestHashPipeline checks that the digests of a signed upload are correct however it moves between its own task and
// others, that only a large and fast upload with a free slot gains time, and that every upload returns its slot.
func TestHashPipeline(t *testing.T) {
	const chunk, bytesPerSecond = hashChunkUnit * hashChunkUnits, 200 << 20
	const large = pipelinedChunksMin*chunk + 12345
	content := make([]byte, large)
	rand.NewChaCha8([32]byte{}).Read(content)
	errHangUp := errors.New("the client has hung up")

	for _, c := range []struct {
		name       string
		cores      int
		size       int
		slotsTaken int64
		pauseAt    int // the client pauses for a second at this offset
		hangUpAt   int
		isDamaged  bool
		wantErr    error
		wantFaster bool
	}{
		{name: "large", cores: 4, size: large, wantFaster: true},
		{name: "whole chunks", cores: 8, size: pipelinedChunksMin * chunk, wantFaster: true},
		{name: "with a pause", cores: 4, size: large, pauseAt: 5 * chunk / 2, wantFaster: true},
		{name: "small", cores: 4, size: pipelinedChunksMin*chunk - 1},
		{name: "few cores", cores: 3, size: large},
		{name: "busy node", cores: 4, size: large, slotsTaken: 1},
		{name: "abandoned", cores: 4, size: large, hangUpAt: 5 * chunk / 2, wantErr: errHangUp},
		{name: "damaged", cores: 4, size: large, isDamaged: true, wantErr: auth.ErrContentSHA256Mismatch},
	} {
		t.Run(c.name, func(t *testing.T) {
			cpu := sched.CPU{Cores: 4}
			cpu.Speed[rt.MD5] = bytesPerSecond
			cpu.Speed[rt.SHA256] = bytesPerSecond
			s := sched.New(sched.Options{Seed: 1, Shuffle: true, YieldPerMille: 100, CPU: cpu})
			defer s.Stop()
			env, isDone := s.NewEnv(rt.NodeID{1}, "node"), false

			env.Go("upload", func() {
				defer func() { isDone = true }()
				pool := NewHashPool(env, c.cores)
				if c.slotsTaken > 0 {
					pool.slots.TryAcquire(c.slotsTaken)
				}

				var paused time.Duration
				client := &pacedClient{data: bytes.Clone(content[:c.size]), random: env.Rand("client")}
				client.beforePiece = func(offset int) error {
					if c.hangUpAt > 0 && offset >= c.hangUpAt {
						return errHangUp
					}
					if c.pauseAt > 0 && offset >= c.pauseAt && paused == 0 {
						paused = time.Second
						return env.Sleep(env.Background(), paused)
					}
					return nil
				}
				r := &Request{
					Env:     env,
					Hashes:  pool,
					Headers: http.Header{},
					HTTP:    &http.Request{Body: io.NopCloser(client), ContentLength: int64(c.size)},
				}
				r.Signature.Payload = auth.Payload{Mode: auth.Hashed, SHA256: sha256.Sum256(client.data)}
				wantETag := md5.Sum(client.data)
				if c.isDamaged {
					client.data[3*chunk] ^= 1
				}

				began := env.Now()
				body, err := r.OpenBody(FullObject)
				if err == nil {
					_, err = io.CopyBuffer(struct{ io.Writer }{io.Discard}, body, make([]byte, chunk/2))
				}
				took := env.Now() - began - paused
				r.Release()

				if !errors.Is(err, c.wantErr) {
					t.Errorf("got %v, want %v", err, c.wantErr)
				}
				if pool != nil && pool.slots.InUse() != c.slotsTaken {
					t.Errorf("%d slots are in use afterwards, want %d", pool.slots.InUse(), c.slotsTaken)
				}
				if err != nil {
					return
				}
				if sums, _ := body.Sums(); sums.ETag != hex.EncodeToString(wantETag[:]) {
					t.Errorf("the ETag is %s, want %x", sums.ETag, wantETag)
				}
				onOneCore := 2 * time.Duration(c.size) * time.Second / bytesPerSecond
				if isFaster := took < onOneCore*3/4; isFaster != c.wantFaster || took < onOneCore/2 {
					t.Errorf("it took %v, and would take %v on one core", took, onOneCore)
				}
			})
			if err := s.RunUntil(time.Minute, func() bool { return isDone }); err != nil {
				t.Fatal(err)
			}
		})
	}
}

package request

import (
	"context"
	"hash"
	"time"

	"granary/core/rt"
)

// One core would limit a fast upload to the combined speed of all its hashes. The two slowest, MD5 and SHA-256, can
// therefore run in tasks of their own, while the request's task receives the next bytes, and computes their CRC and the
// hashes of the blocks. That costs a copy and a few wake-ups for each chunk, so it is done only for a few uploads at a
// time, and only while they are fast.

const (
	// A chunk is the unit in which tasks get their bytes. It is 512 KiB, which is about a millisecond of hashing.
	hashChunkUnit  = 8 << 10
	hashChunkUnits = 64
	// pipelinedChunksMin is the size of the smallest body that uses tasks, in chunks.
	pipelinedChunksMin = 8
	// coresPerUpload is the number of cores for each upload that uses tasks: one for the request, two for the
	// digests, and one for storing the blocks. Where cores are short, the tasks were measured to cost a tenth more
	// time.
	coresPerUpload = 4
	// fastChunkTimeMax is the longest that a fast upload takes for a chunk, which makes 20 MB/s. Even a cheap core is
	// faster, so a slower upload is waiting for its client, its replicas or a busy machine, and more tasks would
	// not help.
	fastChunkTimeMax = 25 * time.Millisecond
)

// HashPool shares a node's spare cores among its uploads. It is safe for concurrent use.
type HashPool struct {
	env       rt.Env
	slots     *rt.Semaphore // one for each upload that uses tasks
	buffers   rt.Pool       // of *chunkBuffers
	chunkSize int
}

// NewHashPool returns the pool of a node with the given number of cores. With fewer than coresPerUpload, it
// returns nil, with which all hashes are computed in the request's task.
func NewHashPool(env rt.Env, cores int) *HashPool {
	if cores < coresPerUpload {
		return nil
	}
	return &HashPool{
		env:       env,
		slots:     rt.NewSemaphore(env, int64(cores/coresPerUpload)),
		buffers:   env.NewPool(),
		chunkSize: hashChunkUnit * env.BatchLimit("upload: units per hash chunk", hashChunkUnits),
	}
}

// newPipeline returns the pipeline for a body of size bytes, or nil if the body is too small to gain from one.
func (p *HashPool) newPipeline(size int64) *hashPipeline {
	if p == nil || size < pipelinedChunksMin*int64(p.chunkSize) {
		return nil
	}
	return &hashPipeline{pool: p, chunkBegan: p.env.Now()}
}

// chunkBuffers lets an upload collect one chunk while the tasks hash the previous one.
type chunkBuffers struct{ filling, hashing []byte }

// hashPipeline implements auth.DigestFeeder for one upload. It decides at the end of each chunk whether tasks hash the
// next one. Only the request's task calls its methods, and it must call release at the end.
type hashPipeline struct {
	pool       *HashPool
	md5        hash.Hash
	sha256     hash.Hash
	chunkBytes int           // the bytes of the current chunk that have arrived
	chunkBegan time.Duration // when the previous chunk ended

	buffers *chunkBuffers // nil unless the upload holds a slot of the pool
	tasks   *rt.Group     // they hash buffers.hashing; nil if there are none
}

// Begin implements auth.DigestFeeder.
func (h *hashPipeline) Begin(md5, sha256 hash.Hash) {
	h.md5 = md5
	h.sha256 = sha256
}

// Feed implements auth.DigestFeeder.
func (h *hashPipeline) Feed(p []byte) error {
	for len(p) > 0 {
		n := min(len(p), h.pool.chunkSize-h.chunkBytes)
		if h.buffers == nil {
			h.hashInRequestTask(p[:n])
		} else {
			copy(h.buffers.filling[h.chunkBytes:], p[:n])
		}
		h.chunkBytes += n
		p = p[n:]

		if h.chunkBytes == h.pool.chunkSize {
			if err := h.endChunk(); err != nil {
				return err
			}
		}
	}
	return nil
}

// Flush implements auth.DigestFeeder.
func (h *hashPipeline) Flush() error {
	if err := h.awaitTasks(); err != nil {
		return err
	}
	if h.buffers != nil {
		h.hashInRequestTask(h.buffers.filling[:h.chunkBytes])
	}
	return h.release()
}

// endChunk passes a collected chunk to the tasks, and then takes or returns the slot according to the upload's speed.
func (h *hashPipeline) endChunk() error {
	if h.buffers != nil {
		// A digest must get its chunks in order, and the other buffer is about to be filled again.
		if err := h.awaitTasks(); err != nil {
			return err
		}
		h.buffers.filling, h.buffers.hashing = h.buffers.hashing, h.buffers.filling
		h.startTasks(h.buffers.hashing)
	}

	now := h.pool.env.Now()
	isFast := now-h.chunkBegan <= fastChunkTimeMax
	h.chunkBegan = now
	h.chunkBytes = 0
	if !isFast {
		return h.release()
	}
	if h.buffers == nil && h.pool.slots.TryAcquire(1) {
		h.buffers = rt.Reuse[chunkBuffers](h.pool.buffers)
		if h.buffers.filling == nil {
			h.buffers.filling = make([]byte, h.pool.chunkSize)
			h.buffers.hashing = make([]byte, h.pool.chunkSize)
		}
	}
	return nil
}

func (h *hashPipeline) hashInRequestTask(p []byte) {
	h.forEachDigest(func(digest hash.Hash, work rt.Work) { h.writeDigest(digest, work, p) })
}

func (h *hashPipeline) startTasks(chunk []byte) {
	env := h.pool.env
	env.Sometimes("an upload was hashed on several cores", true)
	h.tasks = rt.NewGroup(env, env.Background())
	h.forEachDigest(func(digest hash.Hash, work rt.Work) {
		h.tasks.Go("hash", func(context.Context) error {
			h.writeDigest(digest, work, chunk)
			return nil
		})
	})
}

func (h *hashPipeline) forEachDigest(f func(hash.Hash, rt.Work)) {
	if h.md5 != nil {
		f(h.md5, rt.MD5)
	}
	if h.sha256 != nil {
		f(h.sha256, rt.SHA256)
	}
}

func (h *hashPipeline) writeDigest(digest hash.Hash, work rt.Work, p []byte) {
	digest.Write(p)
	h.pool.env.Charge(work, len(p))
}

// awaitTasks waits until the previous chunk is hashed. It fails only if a task has panicked, or the node is stopping.
func (h *hashPipeline) awaitTasks() error {
	if h.tasks == nil {
		return nil
	}
	tasks := h.tasks
	h.tasks = nil
	if err := tasks.Wait(); err != nil {
		h.buffers = &chunkBuffers{} // a task may still be reading the old ones, so they must not be reused
		return err
	}
	return nil
}

// release waits for the tasks, and returns the upload's slot if it has one. It drops a partly collected chunk.
func (h *hashPipeline) release() error {
	err := h.awaitTasks()
	if h.buffers != nil {
		h.pool.buffers.Put(h.buffers)
		h.pool.slots.Release(1)
		h.buffers = nil
	}
	return err
}

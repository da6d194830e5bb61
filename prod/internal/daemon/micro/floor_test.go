package micro

import (
	"bytes"
	"crypto/md5"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"syscall"
	"testing"

	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/block"
	"granary/prod/internal/network/tcp"
	"granary/prod/internal/storage/diskfs"
	"granary/prod/internal/storage/wal"
	"granary/prod/internal/system/durable"
	"granary/prod/internal/system/sched"
)

// BenchmarkFloor measures, each alone, the steps that a request cannot do without. Their sum is what it would
// cost if all else were free. Transfers count both of their ends.
func BenchmarkFloor(b *testing.B) {
	large := make([]byte, block.SizeMax)
	rand.Read(large)
	small := large[:4<<10]
	disk, err := diskfs.Open(sched.New(rt.NodeID{1}, sched.Options{}), diskfs.Options{Root: b.TempDir()})
	if err != nil {
		b.Fatal(err)
	}
	defer disk.Close()
	log, err := wal.Create(durable.Dir{}, filepath.Join(b.TempDir(), "log"), 1, true)
	if err != nil {
		b.Fatal(err)
	}
	defer log.Close()
	var files uint64
	name := func(i uint64) block.Hash { return block.HashOf(binary.AppendUvarint(nil, i)) }

	cpuOf(b, "1MiB/MD5", func() error { md5.Sum(large); return nil })
	cpuOf(b, "1MiB/SHA256", func() error { sha256.Sum256(large); return nil })
	cpuOf(b, "1MiB/BLAKE3", func() error { block.HashOf(large); return nil })
	cpuOf(b, "1MiB/HTTP", transfer(b, large))
	cpuOf(b, "1MiB/TLS", exchange(b, large))
	cpuOf(b, "1MiB/write", func() error { files++; return disk.Write(b.Context(), name(files), large) })
	cpuOf(b, "1MiB/read", func() error { _, err := disk.Read(b.Context(), name(1), large[:0]); return err })
	cpuOf(b, "4KiB/HTTP", transfer(b, small))
	cpuOf(b, "4KiB/TLS", exchange(b, small))
	cpuOf(b, "4KiB/sync", func() error {
		return log.Append(func(record []byte) []byte { return append(record, small...) })
	})
}

// cpuOf measures the CPU time of the process for each call of f.
func cpuOf(b *testing.B, name string, f func() error) {
	used := func() int64 {
		var u syscall.Rusage
		syscall.Getrusage(syscall.RUSAGE_SELF, &u)
		return u.Utime.Nano() + u.Stime.Nano()
	}
	b.Run(name, func(b *testing.B) {
		before := used()
		for b.Loop() {
			if err := f(); err != nil {
				b.Fatal(err)
			}
		}
		b.ReportMetric(float64(used()-before)/1e6/float64(b.N), "cpu-ms/op")
	})
}

// transfer returns a function that fetches data from a server of the standard library, which does nothing
// else.
func transfer(b *testing.B, data []byte) func() error {
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.Write(data) }))
	b.Cleanup(s.Close)
	var got bytes.Buffer
	return func() error {
		resp, err := s.Client().Get(s.URL)
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		got.Reset()
		_, err = io.Copy(&got, resp.Body)
		return err
	}
}

// exchange returns a function that sends data over the transport of nodes, and gets one byte back.
func exchange(b *testing.B, data []byte) func() error {
	listen := func(seed byte) *tcp.Transport {
		t, err := tcp.Listen(tcp.Config{Identity: rpc.Identity{Seed: [32]byte{seed}}, Listen: "127.0.0.1:0"})
		if err != nil {
			b.Fatal(err)
		}
		b.Cleanup(func() { t.Close() })
		t.Admit(func(rt.NodeID) bool { return true })
		return t
	}
	near, far := listen(1), listen(2)
	go func() {
		c, err := far.Accept(b.Context())
		for got := make([]byte, len(data)); err == nil; {
			if _, err = io.ReadFull(c, got); err == nil {
				_, err = c.Write(got[:1])
			}
		}
	}()
	c, err := near.Dial(b.Context(), rpc.Target{Addr: far.Addr(), Peer: far.Self(), Class: rpc.Bulk})
	if err != nil {
		b.Fatal(err)
	}
	answer := []byte{0}
	return func() error {
		_, sent := c.Write(data)
		_, err := io.ReadFull(c, answer)
		return errors.Join(sent, err)
	}
}

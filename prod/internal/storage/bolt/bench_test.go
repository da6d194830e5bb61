package bolt

import (
	"context"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"granary/core/lib/kv"
	"granary/core/store/table/rowkey"
	"granary/prod/internal/system/encryption"
)

// usage is what the process has used so far.
type usage struct{ cpuMicros, written float64 }

func used(b *testing.B) usage {
	var r syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &r); err != nil {
		b.Fatal(err)
	}
	micros := float64(r.Utime.Sec+r.Stime.Sec)*1e6 + float64(r.Utime.Usec+r.Stime.Usec)
	io, err := os.ReadFile("/proc/self/io")
	if err != nil {
		return usage{micros, 0} // not Linux
	}
	var written float64
	for line := range strings.Lines(string(io)) {
		fmt.Sscanf(line, "wchar: %f", &written)
	}
	return usage{micros, written}
}

// bucketKey is a key as rows of a few buckets have them: a prefix of 20 bytes for each bucket, then a
// sequence.
func bucketKey(n int) []byte {
	key := make([]byte, 28)
	copy(key, fmt.Sprintf("%020d", n%16))
	binary.BigEndian.PutUint64(key[20:], uint64(n))
	return key
}

// randomKey is a key as block references have them.
func randomKey(n int) []byte {
	key := make([]byte, 28)
	r := rand.New(rand.NewPCG(uint64(n), 7))
	for i := range key {
		key[i] = byte(r.Uint32())
	}
	return key
}

// fill loads rows keys of 200 bytes.
func fill(b *testing.B, s *Store, rows int, key func(int) []byte) {
	for at := 0; at < rows; {
		err := s.Update(context.Background(), func(w kv.Writer) error {
			for range 4096 {
				w.Put(key(at), make([]byte, 200))
				at++
			}
			return nil
		})
		if err != nil {
			b.Fatal(err)
		}
	}
}

const rows = 200_000

func benchmarkUpdate(b *testing.B, writers int, key func(int) []byte) {
	s, _ := open(b, filepath.Join(b.TempDir(), "kv"), DefaultOptions())
	fill(b, s, rows, key)
	var next atomic.Int64
	next.Store(rows)
	before := used(b)
	start := s.Stats()
	b.ResetTimer()
	var done sync.WaitGroup
	for range writers {
		done.Go(func() {
			for {
				n := int(next.Add(1))
				if n > rows+b.N {
					return
				}
				err := s.Update(context.Background(), func(w kv.Writer) error {
					w.Put(key(n), make([]byte, 200))
					return nil
				})
				if err != nil {
					b.Error(err)
					return
				}
			}
		})
	}
	done.Wait()
	b.StopTimer()
	after, end := used(b), s.Stats()
	n := float64(b.N)
	b.ReportMetric((after.cpuMicros-before.cpuMicros)/n, "cpu-µs/put")
	b.ReportMetric((after.written-before.written)/n, "B-written/put")
	b.ReportMetric(float64(end.Updates-start.Updates)/float64(end.Commits-start.Commits), "puts/commit")
}

func BenchmarkUpdate1writers(b *testing.B)   { benchmarkUpdate(b, 1, bucketKey) }
func BenchmarkUpdate16writers(b *testing.B)  { benchmarkUpdate(b, 16, bucketKey) }
func BenchmarkUpdate256writers(b *testing.B) { benchmarkUpdate(b, 256, bucketKey) }

func BenchmarkUpdate256writersRandom(b *testing.B) { benchmarkUpdate(b, 256, randomKey) }

// bothWays runs a benchmark on a plain store and on an encrypted one.
func bothWays(b *testing.B, f func(b *testing.B, s *Store)) {
	opts := fast()
	for _, name := range []string{"plain", "encrypted"} {
		b.Run(name, func(b *testing.B) {
			s, _ := open(b, filepath.Join(b.TempDir(), "kv"), opts)
			f(b, s)
		})
		opts.Encryption = encryption.NewKey(make([]byte, encryption.SecretSize))
	}
}

func BenchmarkGet(b *testing.B) { bothWays(b, benchmarkGet) }

func benchmarkGet(b *testing.B, s *Store) {
	fill(b, s, rows, randomKey)
	keys := make([][]byte, 4096)
	for i := range keys {
		keys[i] = randomKey(i * 17 % rows)
	}
	for b.Loop() {
		for _, key := range keys[:64] {
			err := s.View(func(r kv.Reader) error {
				if r.Get(key) == nil {
					b.Errorf("%x is missing", key)
				}
				return nil
			})
			if err != nil {
				b.Fatal(err)
			}
		}
	}
	b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/64, "ns/get")
}

func BenchmarkScan(b *testing.B) { bothWays(b, benchmarkScan) }

func benchmarkScan(b *testing.B, s *Store) {
	fill(b, s, rows, bucketKey)
	const page = 1000
	for b.Loop() {
		n := 0
		s.View(func(r kv.Reader) error {
			r.Ascend(bucketKey(3), nil, func(_, _ []byte) bool {
				n++
				return n < page
			})
			return nil
		})
		if n != page {
			b.Fatalf("%d keys", n)
		}
	}
	b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/page, "ns/key")
}

// BenchmarkOpen opens a store of 1,000,000 rows after a clean close, and after a crash.
func BenchmarkOpen(b *testing.B) {
	path := filepath.Join(b.TempDir(), "kv")
	s, _ := open(b, path, fast())
	fill(b, s, 5*rows, bucketKey)
	crashed, err := os.ReadFile(path)
	if err != nil {
		b.Fatal(err)
	}
	s.Close()
	b.Run("closed", func(b *testing.B) {
		for b.Loop() {
			s, _ := open(b, path, DefaultOptions())
			s.Close()
		}
	})
	b.Run("crashed", func(b *testing.B) {
		for b.Loop() {
			b.StopTimer()
			os.WriteFile(path+"2", crashed, 0o600)
			b.StartTimer()
			s, _ := open(b, path+"2", DefaultOptions())
			b.StopTimer()
			s.Close()
			b.StartTimer()
		}
	})
}

// BenchmarkLookup reads present and absent keys that are in the file, and none in the layers above it.
func BenchmarkLookup(b *testing.B) {
	s, _ := open(b, filepath.Join(b.TempDir(), "kv"), fast())
	fill(b, s, rows, randomKey)
	if err := (*commitEngine)(s).checkpointAndWait(); err != nil {
		b.Fatal(err)
	}
	for first, name := range []string{"hit", "miss"} {
		keys := make([][]byte, 4096)
		for i := range keys {
			keys[i] = randomKey(first*2*rows + i*17)
		}
		b.Run(name, func(b *testing.B) {
			before := used(b)
			for i := 0; b.Loop(); i++ {
				err := s.View(func(r kv.Reader) error {
					if found := r.Get(keys[i%len(keys)]) != nil; found != (name == "hit") {
						b.Errorf("key %d found: %v", i, found)
					}
					return nil
				})
				if err != nil {
					b.Fatal(err)
				}
			}
			b.ReportMetric((used(b).cpuMicros-before.cpuMicros)*1000/float64(b.N), "cpu-ns/op")
		})
	}
}

// BenchmarkLargeValues compares the two places for values of 16 KiB. It writes each together with a small row at a
// random key, like a small object, and then reads and deletes them all.
func BenchmarkLargeValues(b *testing.B) {
	for name, threshold := range map[string]int{"tree": kv.ValueMax, "files": DefaultOptions().LargeValueBytes} {
		b.Run(name, func(b *testing.B) {
			opts := DefaultOptions()
			opts.LargeValueBytes = threshold
			s, _ := open(b, filepath.Join(b.TempDir(), "kv"), opts)
			key := func(table byte, n int) []byte { return append([]byte{rowkey.First, table}, randomKey(n)...) }
			measure := func(op string, batch int, f func(w kv.Writer, n int)) {
				before := used(b)
				for n := 0; n < b.N; {
					err := s.Update(b.Context(), func(w kv.Writer) error {
						for end := min(n+batch, b.N); n < end; n++ {
							f(w, n)
						}
						return nil
					})
					if err != nil {
						b.Fatal(err)
					}
				}
				if err := (*commitEngine)(s).checkpointAndWait(); err != nil {
					b.Fatal(err)
				}
				after := used(b)
				b.ReportMetric((after.cpuMicros-before.cpuMicros)/float64(b.N), "cpu-µs/"+op)
				b.ReportMetric((after.written-before.written)/float64(b.N), "B-written/"+op)
				b.ReportMetric(float64(s.Stats().SizeBytes)/1e6, "MB-after-"+op)
			}
			value := make([]byte, 16<<10)
			measure("put", 8, func(w kv.Writer, n int) { w.Put(key(0, n), value[:150]); w.Put(key(1, n), value) })
			measure("get", 4, func(w kv.Writer, n int) { copy(value, w.Get(key(1, n*7919%b.N))) })
			measure("delete", 1000, func(w kv.Writer, n int) { w.Put(key(0, n), value[:50]); w.Delete(key(1, n)) })
		})
	}
}

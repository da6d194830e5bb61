package warmup

import (
	"context"
	"testing"
	"testing/fstest"
	"time"
)

// fakeFile is a file on a disk of 150 MB/s, of which a prefix is cached.
type fakeFile struct {
	t       *testing.T
	cached  int64
	seek    time.Duration // of a read beyond the prefix
	queue   time.Duration // for which each load waits behind other readers
	stalls  int           // number of reads that the scheduler delays
	largest int64         // of the loads
	onLoad  func()
}

func (f *fakeFile) timeRead(offset int64) time.Duration {
	if f.stalls--; f.stalls >= 0 {
		return time.Second
	}
	if offset < f.cached {
		return time.Microsecond
	}
	return f.seek
}

func (f *fakeFile) load(offset, length int64) time.Duration {
	if offset != f.cached {
		f.t.Errorf("load at %d, want %d", offset, f.cached)
	}
	f.cached, f.largest = offset+length, max(f.largest, length)
	f.onLoad()
	return f.queue + time.Duration(length)*time.Second/150e6
}

func TestOnlySlowFilesThatFitAreRead(t *testing.T) {
	const size, seek = 300e6, 8 * time.Millisecond
	for _, tt := range []struct {
		name         string
		file         fakeFile
		memory       int64
		stop         bool // during the first load
		wantCached   int64
		wantWindow   int64
		wantTooLarge bool
	}{
		{name: "cold hard disk", file: fakeFile{seek: seek}, memory: 1e9, wantCached: size, wantWindow: windowBytesMin},
		{
			name:       "many other readers",
			file:       fakeFile{seek: seek, queue: 64 * seek},
			memory:     1e9,
			wantCached: size,
			wantWindow: windowBytesMax,
		},
		{
			name:       "stopped",
			file:       fakeFile{seek: seek},
			memory:     1e9,
			stop:       true,
			wantCached: windowBytesMin,
			wantWindow: windowBytesMin,
		},
		{name: "too little memory", file: fakeFile{seek: seek}, memory: size, wantTooLarge: true},
		{name: "warm hard disk", file: fakeFile{seek: seek, cached: size}, memory: 1e9, wantCached: size},
		{name: "cold SSD", file: fakeFile{seek: 200 * time.Microsecond}, memory: 1e9},
		{name: "short of CPU time", file: fakeFile{stalls: 3}, memory: 1e9},
	} {
		t.Run(tt.name, func(t *testing.T) {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			var w Warmer
			f := &tt.file
			f.t, f.onLoad = t, func() {
				if tt.stop {
					cancel()
				}
			}
			w.warmIfCold(ctx, f, size, func() int64 { return tt.memory })
			if f.cached != tt.wantCached || f.largest != tt.wantWindow || w.IsTooLarge() != tt.wantTooLarge {
				t.Errorf("%d bytes cached in windows of up to %d, too large: %v; want %d, %d and %v", f.cached,
					f.largest, w.IsTooLarge(), tt.wantCached, tt.wantWindow, tt.wantTooLarge)
			}
			if want := tt.stop || tt.wantTooLarge; w.IsCold() != want {
				t.Errorf("cold afterwards: %v, want %v", w.IsCold(), want)
			}
		})
	}
}

func TestOnlyLongPassesAreReported(t *testing.T) {
	for size, want := range map[int64]bool{4e6: false, 300e6: true} {
		isReported := false
		w := Warmer{onPass: func(int64, time.Duration) { isReported = true }}
		f := &fakeFile{t: t, stalls: slowProbesMin, onLoad: func() {}}
		w.warmIfCold(t.Context(), f, size, func() int64 { return 1e9 })
		if f.cached != size || isReported != want {
			t.Errorf("read %d of %d bytes; reported: %t, want %t", f.cached, size, isReported, want)
		}
	}
}

func TestSmallColdFractionIsNoticed(t *testing.T) {
	// The chance that a probe misses one page in ten is below one in a billion billion.
	if !isCold(&fakeFile{cached: 900, seek: 8 * time.Millisecond}, 1000) {
		t.Error("a file of which a tenth has been evicted counts as warm")
	}
}

func TestPassIsRepeatedOnceReadersHaveWaitedAsLong(t *testing.T) {
	const (
		size = 300e6
		seek = 10 * time.Millisecond
		pass = 2 * time.Second
	)
	w := Warmer{wake: make(chan struct{}, 1)}
	f := &fakeFile{t: t, seek: seek, onLoad: func() { w.ObserveRead(seek) }}
	w.warmIfCold(t.Context(), f, size, func() int64 { return 1e9 })

	var waited time.Duration
	for ; len(w.wake) == 0 && waited < 2*pass; waited += seek {
		w.ObserveRead(slowRead - 1)
		w.ObserveRead(seek)
	}
	if waited != pass {
		t.Errorf("the next probe came after slow reads of %v, want %v", waited, pass)
	}
}

func TestSpareMemory(t *testing.T) {
	const meminfo = "MemTotal:  8000 kB\nMemAvailable:    4000 kB\n"
	for _, tt := range []struct {
		name  string
		files map[string]string
		want  int64
	}{
		{name: "not Linux"},
		{
			name: "no limit",
			want: 4000 << 10,
			files: map[string]string{
				"proc/meminfo":               meminfo,
				"proc/self/cgroup":           "0::/a\n",
				"sys/fs/cgroup/a/memory.max": "max\n",
			},
		},
		{
			name: "limit of a parent",
			want: 700,
			files: map[string]string{
				"proc/meminfo":                   meminfo,
				"proc/self/cgroup":               "0::/a/b\n",
				"sys/fs/cgroup/a/b/memory.max":   "5000\n",
				"sys/fs/cgroup/a/memory.high":    "1000\n",
				"sys/fs/cgroup/a/memory.current": "900\n",
				"sys/fs/cgroup/a/memory.stat":    "anon 300\ninactive_file 200\nactive_file 400\n",
			},
		},
		{
			name: "container with version 1",
			want: 800,
			files: map[string]string{
				"proc/meminfo":     meminfo,
				"proc/self/cgroup": "5:cpu:/x\n4:memory:/docker/id\n0::/\n",
				"sys/fs/cgroup/memory/memory.limit_in_bytes": "1000\n",
				"sys/fs/cgroup/memory/memory.usage_in_bytes": "500\n",
				"sys/fs/cgroup/memory/memory.stat":           "active_file 1\ntotal_active_file 300\n",
			},
		},
	} {
		root := fstest.MapFS{}
		for name, text := range tt.files {
			root[name] = &fstest.MapFile{Data: []byte(text)}
		}
		if got := readSpareMemory(root); got != tt.want {
			t.Errorf("%s: %d bytes, want %d", tt.name, got, tt.want)
		}
	}
}

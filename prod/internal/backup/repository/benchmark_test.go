package repository

import (
	"cmp"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"regexp"
	"runtime/debug"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"
)

// measurePhase opens the repository for one command, and reports the process's CPU time and peak memory.
func measurePhase(b *testing.B, o Options, name string, command func(*Repository)) {
	debug.FreeOSMemory()
	debug.FreeOSMemory() // also what sync.Pool holds
	if err := os.WriteFile("/proc/self/clear_refs", []byte("5"), 0); err != nil {
		b.Skipf("cannot reset the peak: %v", err)
	}
	defer LimitMemory()()
	var before, after syscall.Rusage
	syscall.Getrusage(syscall.RUSAGE_SELF, &before)
	r := must(Open(ctx, o))
	defer r.Close()
	command(r)
	syscall.Getrusage(syscall.RUSAGE_SELF, &after)
	status := must(os.ReadFile("/proc/self/status"))
	peak := must(strconv.ParseFloat(string(regexp.MustCompile(`VmHWM:\s*(\d+)`).FindSubmatch(status)[1]), 64))
	b.ReportMetric(peak*1024/1e6, name+"-MB")
	b.ReportMetric(float64(after.Utime.Nano()-before.Utime.Nano())/1e9, name+"-user-s")
}

// BenchmarkMemory stores a million tiny files in one folder, or as many as BACKUP_FILES says, and finally 16 large
// files at once. Run it with -benchtime 1x.
func BenchmarkMemory(b *testing.B) {
	count := must(strconv.Atoi(cmp.Or(os.Getenv("BACKUP_FILES"), "1000000")))
	o := inDirectory(b.TempDir())
	check(b, must(Create(ctx, o)).Close())
	var run Run
	save := func(r *Repository, next func(*Writer, int) Entry) {
		w := must(r.Begin(ctx, "cluster", time.Now()))
		manifest := must(w.CreateFile("manifest"))
		for i := range count {
			e := next(w, i)
			must(0, cmp.Or(w.Tree("current").Add(e), json.NewEncoder(manifest).Encode(e)))
		}
		check(b, manifest.Close())
		run = must(w.Commit(ctx, Outcome{Complete: true}))
	}
	measurePhase(b, o, "write", func(r *Repository) {
		save(r, func(w *Writer, i int) Entry {
			id := must(w.WriteContent(ctx, strings.NewReader(fmt.Sprintf("%032d", i)), 32))
			return Entry{Path: fmt.Sprintf("b/%08d-%.24s", i, id), Size: 32, Content: id}
		})
	})
	measurePhase(b, o, "unchanged", func(r *Repository) {
		previous := json.NewDecoder(must(r.OpenFile(ctx, run, "manifest")))
		save(r, func(w *Writer, _ int) (e Entry) {
			if err := previous.Decode(&e); err != nil || !must(w.HasContent(ctx, e.Content)) {
				b.Fatalf("%+v is absent: %v", e, err)
			}
			return e
		})
	})
	measurePhase(b, o, "read", func(r *Repository) {
		manifest := json.NewDecoder(must(r.OpenFile(ctx, run, "manifest")))
		for range count {
			var e Entry
			must(0, manifest.Decode(&e))
			must(readAll(r.OpenContent(ctx, e.Content)))
		}
	})
	measurePhase(b, o, "check", func(r *Repository) { must(r.Check(ctx, nil)) })
	measurePhase(b, o, "prune", func(r *Repository) { must(r.Prune(ctx, 1)) })
	measurePhase(b, o, "large", func(r *Repository) {
		w := must(r.Begin(ctx, "cluster", time.Now()))
		var wg sync.WaitGroup
		for range 16 {
			wg.Go(func() { must(w.WriteContent(ctx, io.LimitReader(rand.Reader, 20<<20), -1)) })
		}
		wg.Wait()
	})
}

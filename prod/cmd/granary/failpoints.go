//go:build failpoints

package main

import (
	"fmt"
	"os"
	"os/signal"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	pingcap "github.com/pingcap/failpoint"

	"granary/prod/internal/system/failpoint"
)

// In a build with failpoints, a control file can make the program kill itself. The file's path is
// $GRANARY_DATA_DIR with the suffix .die-at. The program reads and removes it at startup and on each
// SIGUSR1.
//
// For example, the line "diskfs/sync-after 3" sends SIGKILL when that failpoint is next reached for the third
// time. bench/internal/crash writes this file.
//
// A file with the suffix .slow-syncs is read in the same way. It contains a duration such as "5s", by which
// every later sync is delayed; "0s" removes the delay. Each of the two files cancels the effect of the other.
func init() {
	if len(os.Args) < 2 || (os.Args[1] != "server" && os.Args[1] != "init" && os.Args[1] != "join") {
		return
	}
	fmt.Fprintln(os.Stderr, "failpoints are built in: this binary is for tests")
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGUSR1)
	armKillPoint()
	slowDownSyncs()
	go func() {
		for range signals {
			armKillPoint()
			slowDownSyncs()
		}
	}()
}

func armKillPoint() {
	path := os.Getenv("GRANARY_DATA_DIR") + ".die-at"
	raw, err := os.ReadFile(path)
	if err != nil {
		return
	}

	os.Remove(path)
	var name string
	var pass int64
	if _, err := fmt.Sscan(string(raw), &name, &pass); err != nil {
		fmt.Fprintf(os.Stderr, "%s: %v in %q\n", path, err, raw)
		return
	}

	var passed atomic.Int64
	err = pingcap.EnableCall(failpoint.Every, func(at string) {
		if at == name && passed.Add(1) == pass {
			syscall.Kill(os.Getpid(), syscall.SIGKILL)
			select {} // block until the signal arrives
		}
	})
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
	}
}

// syncPoints lists the failpoints that directly precede a sync of metadata or blocks.
var syncPoints = []string{"wal/written", "bolt/commit-before", "diskfs/sync-before", "diskfs/folder-before",
	"pack/sync-before"}

func slowDownSyncs() {
	path := os.Getenv("GRANARY_DATA_DIR") + ".slow-syncs"
	raw, err := os.ReadFile(path)
	if err != nil {
		return
	}

	delay, err := time.ParseDuration(string(raw))
	if err == nil {
		err = pingcap.EnableCall(failpoint.Every, func(at string) {
			if slices.Contains(syncPoints, at) {
				time.Sleep(delay)
			}
		})
	}
	if err == nil {
		err = os.Remove(path) // removing the file acknowledges it to the writer
	}
	if err != nil {
		fmt.Fprintf(os.Stderr, "%s: %v\n", path, err)
	}
}

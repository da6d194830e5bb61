package repository

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/kopia/kopia/repo/blob"
)

const (
	// A lease is an empty blob that protects a run from Prune. Its name has leaseDigits of the run's ID, and as many
	// random ones. That is short enough to need no subfolder.
	leasePrefix = "reading-"
	leaseDigits = 6

	leaseRenewalInterval = time.Hour
	// leaseLifetime ends the lease of a command that was killed. It allows for a machine that sleeps through the night.
	leaseLifetime       = 24 * time.Hour
	leaseRemovalTimeout = 10 * time.Second
)

func leasePrefixOf(run RunID) string { return fmt.Sprintf("%s%.*s", leasePrefix, leaseDigits, run) }

// ProtectRun keeps Prune, on any machine, from removing a run or checkpoint until the repository is closed. If the
// destination refuses the lease, it only warns, because a restore must work with read access alone. It is not safe for
// concurrent use.
func (r *Repository) ProtectRun(ctx context.Context, run Run) {
	destination, id := r.storage.backend, blob.ID(leasePrefixOf(run.ID)+randomID()[:leaseDigits])
	renew := func(ctx context.Context) error {
		// A destination that serves only reads must not be waited for as if it had an outage.
		ctx, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		return destination.write(ctx, id, 0, func() io.Reader { return bytes.NewReader(nil) })
	}
	if err := renew(ctx); errors.Is(err, syscall.EROFS) {
		return
	} else if err != nil {
		r.warnf("cannot mark run %d as being read, so do not prune the backup until this command ends: %v",
			run.Number, err)
	}

	renewing, stop := context.WithCancel(ctx)
	var renewals sync.WaitGroup
	renewals.Go(func() {
		for sleep(renewing, leaseRenewalInterval) == nil {
			_ = renew(renewing) // the lease outlasts many failures
		}
	})
	closeBackend := r.close
	r.close = sync.OnceValue(func() error {
		stop()
		renewals.Wait()
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), leaseRemovalTimeout)
		defer cancel()
		_ = destination.remove(ctx, id) // otherwise it expires
		return closeBackend()
	})
}

// applyLeases moves the runs that are being read from removed to retained, and removes expired leases.
//
// It sets hasUnknownReader if a lease names none of the runs. That reader has a checkpoint, or a run that the previous
// call removed just as it was opened. Its chunks stay readable as long as no tombstone expires.
func (p *pruner) applyLeases(ctx context.Context, retained, removed []storedRun) (_, _ []storedRun, err error) {
	leases, err := p.storage.listPrefixes(ctx, leasePrefix)
	if err != nil {
		return nil, nil, err
	}
	for id, m := range leases {
		if p.measureAge(m) >= leaseLifetime {
			if err := p.storage.removeBlob(ctx, id); err != nil {
				return nil, nil, err
			}
			continue
		}
		isLeased := func(run storedRun) bool { return strings.HasPrefix(string(id), leasePrefixOf(run.ID)) }
		p.hasUnknownReader = p.hasUnknownReader || !slices.ContainsFunc(p.catalog.runs, isLeased)
		for _, run := range removed {
			if isLeased(run) {
				p.warnf("run %d stays for now, because a restore is reading it", run.Number)
				retained = append(retained, run)
			}
		}
		removed = slices.DeleteFunc(removed, isLeased)
	}
	slices.SortStableFunc(retained, func(a, b storedRun) int { return a.Number - b.Number })
	return retained, removed, nil
}

//go:build linux

// Package clients implements "bench clients", which runs popular S3 clients and libraries against a cluster
// of three real processes, two of which are continually killed and restarted. It also compares what mail
// clients see on granary and on Dovecot, and runs the object store test suites of other projects. Each result
// is printed and recorded in the documentation.
//
// DESIGN.md describes the scenarios, how to add a client, and how to list a known failure of a suite.
package clients

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"granary/bench/internal/harness"
)

// trial is a test of one client program or external test suite. It produces one row of the results tables in
// the documentation.
type trial interface {
	// label returns the trial's name, as used in the documentation and by -only.
	label() string
	// run executes the trial and returns the remaining cells of its row.
	run(ctx context.Context, s *testEnv) (cells []string, err error)
}

// Main runs the clients subcommand.
func Main(ctx context.Context, h *harness.Harness) error {
	var s testEnv
	cache, err := os.UserCacheDir()
	if err != nil {
		return err
	}
	h.GranaryFlag(&s.binary)
	h.WANFlag(&s.wan)
	h.Flags.StringVar(&s.cacheDir, "cache", filepath.Join(cache, "granary-clients"), "where clients are installed")
	h.Flags.IntVar(&s.fileCount, "files", 1000, "small files that each client stores; messages for mbsync")
	h.Flags.Uint64Var(&s.seed, "seed", 0, "seed of import-minio-access and import-minio-writes; 0: random")
	only := h.Flags.String("only", "", "what to run, separated by commas; mail: all of mail; empty: all of "+
		strings.Join(TrialLabels(), ","))
	if err := h.Setup(ctx); err != nil {
		return err
	}
	s.runDir = h.Dir
	if err := s.prepareTestFiles(); err != nil {
		return err
	}
	var passed, failed int
	for _, t := range allTrials() {
		if !isSelected(t, *only) {
			continue
		}
		began := time.Now()
		cells, err := t.run(ctx, &s)
		fmt.Printf("%s %5.0f s  %s: %s\n", passOrFail(err), time.Since(began).Seconds(), t.label(),
			strings.Join(cells, ", "))
		if err != nil {
			failed++
			fmt.Println("        " + strings.ReplaceAll(err.Error(), "\n", "\n        "))
			continue
		}
		passed++
		if err := updateResultsRow(resultsPage, t.label(), cells); err != nil {
			return err
		}
	}
	fmt.Printf("%d passed, %d failed\n", passed, failed)
	if failed > 0 || passed == 0 {
		return errors.New("not everything passed")
	}
	return nil
}

// isSelected reports whether the -only flag selects a trial. An empty flag selects all trials, and "mail"
// selects all mail clients.
func isSelected(t trial, only string) bool {
	_, isMail := t.(*mailClient)
	isMail = isMail || t == trial(postfixTrial{})
	names := strings.Split(only, ",")
	return only == "" || slices.Contains(names, t.label()) || (isMail && slices.Contains(names, "mail"))
}

func passOrFail(err error) string {
	if err != nil {
		return "FAIL"
	}
	return "PASS"
}

// allTrials returns every trial in execution order: S3 clients, concurrency trials, object lock trials, mail
// clients and external suites.
func allTrials() (all []trial) {
	for i := range s3Clients {
		all = append(all, &s3Clients[i])
	}
	for i := range concurrencyTrials {
		all = append(all, &concurrencyTrials[i])
	}
	for i := range objectLockTrials {
		all = append(all, &objectLockTrials[i])
	}
	all = append(all, &terraform, adminAPITrial{})
	for i := range webIdentityTrials {
		all = append(all, &webIdentityTrials[i])
	}
	for i := range replicationTrials {
		all = append(all, &replicationTrials[i])
	}
	for i := range applications {
		all = append(all, &applications[i])
	}
	for i := range importTrials {
		all = append(all, &importTrials[i])
	}
	all = append(all, accessTrial{}, writesTrial{}, mailImportTrial{}, &backupTrial{minioPeer}, &backupTrial{cephPeer})
	for i := range mailClients {
		all = append(all, &mailClients[i])
	}
	all = append(all, postfixTrial{})
	for i := range suites {
		all = append(all, &suites[i])
	}
	return all
}

// TrialLabels returns the names that -only accepts for single trials, in execution order.
func TrialLabels() (names []string) {
	for _, t := range allTrials() {
		names = append(names, t.label())
	}
	return names
}

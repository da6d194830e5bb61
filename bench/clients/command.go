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

	"granary/bench/harness"
)

// trial is a test that produces one row in the results tables: a client, race, vault, mail client or suite.
type trial interface {
	// label returns the trial's name, as used in the documentation and by -only.
	label() string
	// run executes the trial and returns the remaining cells of its row.
	run(ctx context.Context, s *scene) (cells []string, err error)
}

// Main runs the clients subcommand.
func Main(ctx context.Context, h *harness.Harness) error {
	var s scene
	cache, err := os.UserCacheDir()
	if err != nil {
		return err
	}
	h.GranaryFlag(&s.binary)
	h.WANFlag(&s.wan)
	h.Flags.StringVar(&s.cache, "cache", filepath.Join(cache, "granary-clients"), "where clients are installed")
	h.Flags.IntVar(&s.count, "files", 1000, "small files that each client stores; messages for mbsync")
	only := h.Flags.String("only", "", "what to run, separated by commas; mail: all of mail; empty: all of "+
		strings.Join(trialLabels(), ","))
	if err := h.Setup(ctx); err != nil {
		return err
	}
	s.folder = h.Dir
	if err := s.prepare(); err != nil {
		return err
	}
	var passed, failed int
	for _, t := range allTrials() {
		if !isSelected(t, *only) {
			continue
		}
		began := time.Now()
		cells, err := t.run(ctx, &s)
		fmt.Printf("%s %5.0f s  %s: %s\n", verdict(err), time.Since(began).Seconds(), t.label(),
			strings.Join(cells, ", "))
		if err != nil {
			failed++
			fmt.Println("        " + strings.ReplaceAll(err.Error(), "\n", "\n        "))
			continue
		}
		passed++
		if err := updateRow(resultsPage, t.label(), cells); err != nil {
			return err
		}
	}
	fmt.Printf("%d passed, %d failed\n", passed, failed)
	if failed > 0 || passed == 0 {
		return errors.New("not everything passed")
	}
	return nil
}

// isSelected reports whether -only names a trial.
func isSelected(t trial, only string) bool {
	_, isMail := t.(*mailClient)
	names := strings.Split(only, ",")
	return only == "" || slices.Contains(names, t.label()) || isMail && slices.Contains(names, "mail")
}

func verdict(err error) string {
	if err != nil {
		return "FAIL"
	}
	return "PASS"
}

// allTrials returns all clients, races, vaults, mail clients and suites, in that order.
func allTrials() (all []trial) {
	for i := range clients {
		all = append(all, &clients[i])
	}
	for i := range races {
		all = append(all, &races[i])
	}
	for i := range vaults {
		all = append(all, &vaults[i])
	}
	for i := range mailClients {
		all = append(all, &mailClients[i])
	}
	for i := range suites {
		all = append(all, &suites[i])
	}
	return all
}

func trialLabels() (names []string) {
	for _, t := range allTrials() {
		names = append(names, t.label())
	}
	return names
}

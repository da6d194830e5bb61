//go:build linux

// Command mail measures the mail server of real processes beside Dovecot. It times SELECT of a large mailbox,
// STORE, FETCH, APPEND, LMTP, LIST with STATUS, and IDLE. It also measures deliveries a second, and the
// memory of idle connections. It writes the results to bench/results/mail.md.
//
//	go build -o bin/ ./prod/cmd/granary ./netsim/cmd/wan && go run ./bench/mail
//
// It needs Debian's dovecot-imapd and dovecot-lmtpd. The setup "sites" needs root.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"granary/bench/dovecot"
	"granary/bench/report"
)

// plan is what to measure, and how much of it.
type plan struct {
	granary, wan string // paths of the binaries
	folder       string // for data
	messages     int    // of the large mailbox; STORE changes a tenth of them
	mailboxes    int
	connections  int
	samples      int           // of each latency
	load         time.Duration // of deliveries at full speed
	only         string
}

func main() {
	if err := run(); err != nil {
		fmt.Fprintln(os.Stderr, "mail:", err)
		os.Exit(1)
	}
}

func run() (err error) {
	var p plan
	flag.StringVar(&p.granary, "granary", "bin/granary", "path of the binary")
	flag.StringVar(&p.wan, "wan", "bin/wan", "path of the binary")
	flag.StringVar(&p.folder, "folder", "", "folder for granary's data (the temporary folder, as Dovecot's)")
	flag.IntVar(&p.messages, "messages", 100_000, "of the large mailbox")
	flag.IntVar(&p.mailboxes, "mailboxes", 100, "that are listed")
	flag.IntVar(&p.connections, "connections", 200, "that idle")
	flag.IntVar(&p.samples, "n", 31, "samples of each latency")
	flag.DurationVar(&p.load, "time", 5*time.Second, "of deliveries at full speed")
	flag.StringVar(&p.only, "only", "", "make only the measurements whose names contain this")
	setups := flag.String("setups", "dovecot,one,three,sites", "what to measure, with commas")
	out := flag.String("out", "bench/results", "folder of the results; empty: only print them")
	flag.Parse()
	if p.messages < 10 || min(p.mailboxes, p.connections, p.samples) < 1 {
		return errors.New("-messages must be at least 10, and the other counts at least 1")
	}
	for _, path := range []*string{&p.granary, &p.wan} {
		if *path, err = filepath.Abs(*path); err != nil {
			return err
		}
	}
	if p.folder, err = os.MkdirTemp(p.folder, "granary-mail-"); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(p.folder)) }()
	page, err := p.measureAll(context.Background(), strings.Split(*setups, ","))
	if err != nil {
		return err
	}
	if fmt.Print("\n", page); *out == "" {
		return nil
	}
	return os.WriteFile(filepath.Join(*out, "mail.md"), []byte(page), 0o644)
}

// measureAll measures one setup after the other, and returns the page of results.
func (p plan) measureAll(ctx context.Context, setups []string) (page string, err error) {
	machine, errMachine := report.Machine(ctx, p.folder)
	version, errVersion := dovecot.Version()
	if err := errors.Join(errMachine, errVersion); err != nil {
		return "", err
	}
	// Dovecot runs all the time: granary uses its certificate.
	other, err := dovecot.Start(ctx, dovecot.Options{Users: p.users()})
	if err != nil {
		return "", err
	}
	defer func() { err = errors.Join(err, other.Close()) }()
	r := &results{cells: map[[2]string]string{}}
	for _, name := range setups {
		s, err := p.start(ctx, name, other)
		if err != nil {
			return "", fmt.Errorf("%s: %w", name, err)
		}
		b := &bench{plan: p, server: s, results: r, setup: name}
		if err := errors.Join(b.measure(ctx), s.close()); err != nil {
			return "", fmt.Errorf("%s: %w", name, err)
		}
	}
	return r.page(machine, version, p, setups), nil
}

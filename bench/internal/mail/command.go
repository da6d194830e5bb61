//go:build linux

// Package mail implements "bench mail", which measures the mail server of real processes side by side with
// Dovecot. It times SELECT of a large mailbox, STORE, FETCH, APPEND, LMTP, LIST with STATUS, and IDLE, and
// measures the delivery rate, the CPU time of SEARCH and the memory of idle connections. It writes mail.md to
// the results directory.
//
// It needs Debian's dovecot-imapd and dovecot-lmtpd. The "sites" setup needs root.
package mail

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"granary/bench/internal/dovecot"
	"granary/bench/internal/harness"
)

// config holds the benchmark's binaries, sizes and selection of measurements.
type config struct {
	granary, wan string // paths of the binaries
	folder       string // parent of the data directories
	messages     int    // size of the large mailbox; STORE changes a tenth of its messages
	searched     int    // size of the mailbox that is searched
	mailboxes    int
	connections  int
	samples      int           // samples per latency measurement
	load         time.Duration // duration of the delivery rate measurement
	only         string
}

// Main runs the mail subcommand.
func Main(ctx context.Context, h *harness.Harness) error {
	var p config
	h.GranaryFlag(&p.granary)
	h.WANFlag(&p.wan)
	h.ResultsFlag()
	h.Flags.IntVar(&p.messages, "messages", 100_000, "of the large mailbox")
	h.Flags.IntVar(&p.searched, "searched", 20_000, "messages in the mailbox that is searched")
	h.Flags.IntVar(&p.mailboxes, "mailboxes", 100, "that are listed")
	h.Flags.IntVar(&p.connections, "connections", 200, "that idle")
	h.Flags.IntVar(&p.samples, "n", 31, "samples of each latency")
	h.Flags.DurationVar(&p.load, "time", 5*time.Second, "of deliveries at full speed")
	h.Flags.StringVar(&p.only, "only", "", "make only the measurements whose names contain this")
	setups := h.Flags.String("setups", "dovecot,one,three,sites", "what to measure, with commas")
	if err := h.Setup(ctx); err != nil {
		return err
	}
	if p.messages < 10 || min(p.searched, p.mailboxes, p.connections, p.samples) < 1 {
		return errors.New("-messages must be at least 10, and the other counts at least 1")
	}
	p.folder = h.Dir
	page, err := p.measureAll(ctx, h.MachineInfo, strings.Split(*setups, ","))
	if err != nil {
		return err
	}
	return h.WriteReport("mail.md", page)
}

// measureAll measures the setups in sequence and returns the results as Markdown.
func (c config) measureAll(ctx context.Context, machine string, setups []string) (page string, err error) {
	version, err := dovecot.Version()
	if err != nil {
		return "", err
	}
	// Dovecot runs throughout, because granary uses its certificate.
	other, err := dovecot.Start(ctx, dovecot.Options{Users: c.userPasswords()})
	if err != nil {
		return "", err
	}
	defer func() { err = errors.Join(err, other.Close()) }()
	r := &results{cells: map[[2]string]string{}}
	for _, name := range setups {
		s, err := c.startSetup(ctx, name, other)
		if err != nil {
			return "", fmt.Errorf("%s: %w", name, err)
		}
		b := &benchmark{config: c, mailServer: s, results: r, setup: name}
		if err := errors.Join(b.measureSetup(ctx), s.close()); err != nil {
			return "", fmt.Errorf("%s: %w", name, err)
		}
	}
	return r.formatMarkdown(machine, version, c, setups), nil
}

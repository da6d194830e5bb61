//go:build linux

package mail

import (
	"fmt"
	"slices"

	"granary/bench/report"
)

// metric names a measurement and its design targets for one node and for three zones.
type metric struct{ name, targetOne, targetSites string }

// results collects the measurements and prints each as it is added.
type results struct {
	rows  []metric
	cells map[[2]string]string // keyed by row name and setup
}

func (r *results) add(what metric, setup, value string) {
	if !slices.Contains(r.rows, what) {
		r.rows = append(r.rows, what)
	}
	r.cells[[2]string{what.name, setup}] = value
	fmt.Printf("%s: %s: %s\n", setup, what.name, value)
}

const reportIntro = `# Mail

Written by ` + "`go run ./bench mail`" + `. %s.

The setups are Dovecot %s (sdbox, every write synced), one node of granary, three nodes on loopback, and
three zones that are 100 ms apart (netsim/wan). All processes and the clients run on one machine; a client
is in its node's zone. IMAP has TLS. Messages have 16 KiB. Times are the median, and in parentheses the
greatest, of %d samples.

* *Cold* is the first command after a login at a node that was just restarted: %d samples.
  Dovecot has a new process then, and its files in the page cache. *Warm* SELECT: another session has the
  mailbox open.
* The large mailbox is made of copies of 100 messages. STORE is silent.
* FETCH and IDLE are at another node than APPEND and LMTP, if there is one; else the first FETCH finds what
  APPEND left in memory. Dovecot delays IDLE's news on purpose.
* Deliveries come over %d connections to one node, for %d users and %v. CPU is that of all server processes.
  Between zones each connection waits for round trips, so their number limits the rate.
* Memory is what each of %d connections adds: granary's heap and stacks without garbage, and the anonymous
  pages of Dovecot's processes, which do not hibernate. Kernel memory is not counted.

`

// formatMarkdown returns the results as Markdown.
func (r *results) formatMarkdown(machine, version string, p config, setups []string) string {
	var lines [][]string
	for _, what := range r.rows {
		line := []string{what.name}
		for _, setup := range setups {
			line = append(line, r.cells[[2]string{what.name, setup}])
		}
		lines = append(lines, append(line, what.targetOne, what.targetSites))
	}
	head := slices.Concat([]string{"what"}, setups, []string{"target, one", "target, sites"})
	return fmt.Sprintf(reportIntro, machine, version, p.samples, coldSamples, lmtpConnections,
		len(p.userPasswords()), p.load,
		p.connections) + report.MarkdownTable(head, lines)
}

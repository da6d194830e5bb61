//go:build linux

package mail

import (
	"context"
	"crypto/tls"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"granary/bench/internal/mail/internal/client"
	"granary/bench/report"
)

const (
	password           = "a password for benchmarks"
	messageBytes       = 16 << 10
	connectionsPerUser = 40 // idle connections per user; granary's limit is 50
)

// benchmark holds the state for measuring one server setup.
type benchmark struct {
	config
	mailServer
	*results
	setup string
}

func userAddress(i int) string { return fmt.Sprintf("user%d@example.org", i) }

// userPasswords returns the passwords of the benchmark users, keyed by address.
func (c config) userPasswords() map[string]string {
	users := map[string]string{}
	for i := range c.connections/connectionsPerUser + 1 {
		users[userAddress(i)] = password
	}
	return users
}

// measureSetup runs the selected measurements. The memory measurement comes last because it leaves the node slow.
func (b *benchmark) measureSetup(ctx context.Context) error {
	for _, step := range []struct {
		name string
		run  func(context.Context) error
	}{
		{"append and fetch", b.measureAppendAndFetch}, {"select and store", b.measureSelectAndStore},
		{"list", b.measureList},
		{"lmtp and idle", b.measureDeliveryLatency}, {"deliveries", b.measureDeliveryRate},
		{"search", b.measureSearch}, {"memory", b.measureIdleMemory},
	} {
		if !strings.Contains(step.name, b.only) {
			continue
		}
		began := time.Now()
		if err := step.run(ctx); err != nil {
			return fmt.Errorf("%s: %w", step.name, err)
		}
		fmt.Printf("%s: (%s took %.0f s)\n", b.setup, step.name, time.Since(began).Seconds())
	}
	return nil
}

// login opens an IMAP session over TLS and runs the given commands in it. It connects to the first node, or
// to the last node if last is set.
func (b *benchmark) login(last bool, user string, commands ...string) (*client.IMAP, error) {
	conn, err := b.dial(last, imaps)
	if err != nil {
		return nil, err
	}
	// The benchmark generated the certificate, and the server is local.
	c, err := client.Login(tls.Client(conn, &tls.Config{InsecureSkipVerify: true}), user, password)
	for i := 0; err == nil && i < len(commands); i++ {
		if _, err = c.Do("%s", commands[i]); err != nil {
			c.Close()
		}
	}
	return c, err
}

// timeCommand returns the latency of a command, whose response must contain text exactly n times.
func timeCommand(c *client.IMAP, command, text string, n int) (time.Duration, error) {
	began := time.Now()
	answer, err := c.Do("%s", command)
	took := time.Since(began)
	if got := strings.Count(answer, text); err == nil && got != n {
		err = fmt.Errorf("the response to %s contains %q %d times, want %d: %.300q", command, text, got, n, answer)
	}
	return took, err
}

// measureLatency takes n latency samples and records their median and maximum as the result for r.
func (b *benchmark) measureLatency(r metric, n int, sample func(i int) (time.Duration, error)) (err error) {
	times := make([]time.Duration, n)
	for i := range times {
		if times[i], err = sample(i); err != nil {
			return err
		}
	}
	b.addLatencies(r, times)
	return nil
}

func (b *benchmark) addLatencies(r metric, times []time.Duration) {
	slices.Sort(times)
	b.add(r, b.setup, fmt.Sprintf("%s (%s)", report.FormatNumber(report.Millis(times[len(times)/2])),
		report.FormatNumber(report.Millis(times[len(times)-1]))))
}

// generateMessage returns a message of about 16 KiB, which differs for each number. It compresses to about a half.
func generateMessage(number int) []byte {
	random := rand.New(rand.NewPCG(uint64(number), 0))
	text := fmt.Appendf(nil, "Date: Mon, 2 Nov 2026 10:00:00 +0100\r\nMessage-ID: <%d@example.net>\r\n"+
		"From: Alice Sender <alice@example.net>\r\nTo: Bob Reader <bob@example.org>, carol@example.org\r\n"+
		"Subject: Message number %[1]d\r\nMIME-Version: 1.0\r\n"+
		"Content-Type: text/plain; charset=utf-8\r\n\r\n", number)
	for len(text) < messageBytes {
		for range 9 {
			text = fmt.Appendf(text, "%x ", random.Uint32()>>4)
		}
		text = append(text, "\r\n"...)
	}
	return text
}

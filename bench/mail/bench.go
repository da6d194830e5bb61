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

	"granary/bench/mail/client"
	"granary/bench/report"
)

const (
	password     = "a password for benchmarks"
	messageBytes = 16 << 10
	perUser      = 40 // idle connections; granary allows a user 50
)

// bench is one run against one server.
type bench struct {
	plan
	server
	*results
	setup string
}

func user(i int) string { return fmt.Sprintf("user%d@example.org", i) }

// users returns the users with their passwords.
func (p plan) users() map[string]string {
	users := map[string]string{}
	for i := range p.connections/perUser + 1 {
		users[user(i)] = password
	}
	return users
}

// measure makes the selected measurements. That of memory comes last: it leaves a node slow.
func (b *bench) measure(ctx context.Context) error {
	for _, step := range []struct {
		name string
		run  func(context.Context) error
	}{
		{"append and fetch", b.appendAndFetch}, {"select and store", b.selectAndStore}, {"list", b.list},
		{"lmtp and idle", b.deliverOne}, {"deliveries", b.deliverMany}, {"memory", b.idleMemory},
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

// login opens a session with TLS, and runs some commands in it.
func (b *bench) login(last bool, user string, commands ...string) (*client.IMAP, error) {
	conn, err := b.dial(last, imaps)
	if err != nil {
		return nil, err
	}
	// The certificate is our own, and the server is on this machine.
	c, err := client.Login(tls.Client(conn, &tls.Config{InsecureSkipVerify: true}), user, password)
	for i := 0; err == nil && i < len(commands); i++ {
		if _, err = c.Do("%s", commands[i]); err != nil {
			c.Close()
		}
	}
	return c, err
}

// timed returns how long a command takes. Its answer must have a text n times.
func timed(c *client.IMAP, command, text string, n int) (time.Duration, error) {
	began := time.Now()
	answer, err := c.Do("%s", command)
	took := time.Since(began)
	if got := strings.Count(answer, text); err == nil && got != n {
		err = fmt.Errorf("the answer to %s has %q %d times, not %d: %.300q", command, text, got, n, answer)
	}
	return took, err
}

// latency adds a row with the median and the greatest of n samples.
func (b *bench) latency(r row, n int, sample func(i int) (time.Duration, error)) (err error) {
	times := make([]time.Duration, n)
	for i := range times {
		if times[i], err = sample(i); err != nil {
			return err
		}
	}
	b.addTimes(r, times)
	return nil
}

func (b *bench) addTimes(r row, times []time.Duration) {
	slices.Sort(times)
	b.add(r, b.setup, fmt.Sprintf("%s (%s)", report.Short(report.Millis(times[len(times)/2])),
		report.Short(report.Millis(times[len(times)-1]))))
}

// message returns a message of about 16 KiB, which differs for each number. It compresses to about a half.
func message(number int) []byte {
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
